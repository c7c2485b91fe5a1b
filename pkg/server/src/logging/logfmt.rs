//! Log messages as logfmt: `ts`, `level` and `msg`, the fields of the message and of its spans, and
//! `module`.
//!
//! Invariant: a message is one line, in which no key occurs twice.

use std::fmt::{self, Write as _};

use tracing::field::{Field, Visit};
use tracing::span::Record;
use tracing::{Event, Subscriber};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields, FormattedFields};
use tracing_subscriber::registry::LookupSpan;

pub(super) struct Logfmt;

/// Pairs `key=value`, each followed by a newline.
#[derive(Default)]
struct Pairs(String);

impl Visit for Pairs {
    fn record_str(&mut self, field: &Field, value: &str) {
        let key = if field.name() == "message" { "msg" } else { field.name() };
        let is_plain = !value.is_empty() && value.chars().all(|c| c.is_ascii_graphic() && !"\"=\\".contains(c));
        // Writing to a `String` cannot fail.
        let _written =
            if is_plain { writeln!(self.0, "{key}={value}") } else { writeln!(self.0, "{key}={}", Quoted(value)) };
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.record_str(field, &format!("{value:?}"));
    }
}

/// A text in quotes, with the escapes of JSON. No control character reaches a terminal.
struct Quoted<'a>(&'a str);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_char('"')?;
        for c in self.0.chars() {
            match c {
                '"' | '\\' => write!(f, "\\{c}")?,
                '\n' => f.write_str("\\n")?,
                _ if c.is_control() => write!(f, "\\u{:04x}", u32::from(c))?,
                _ => f.write_char(c)?,
            }
        }
        f.write_char('"')
    }
}

impl<'w> FormatFields<'w> for Logfmt {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'w>, fields: R) -> fmt::Result {
        let mut pairs = Pairs::default();
        fields.record(&mut pairs);
        writer.write_str(&pairs.0)
    }

    fn add_fields(&self, current: &'w mut FormattedFields<Self>, fields: &Record<'_>) -> fmt::Result {
        self.format_fields(current.as_writer(), fields)
    }
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> FormatEvent<S, Self> for Logfmt {
    fn format_event(&self, context: &FmtContext<'_, S, Self>, mut out: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        let mut pairs = Pairs::default();
        event.record(&mut pairs);
        for span in context.event_scope().into_iter().flatten() {
            pairs.0.push_str(span.extensions().get::<FormattedFields<Self>>().map_or("", |fields| &fields.fields));
        }

        let metadata = event.metadata();
        write!(out, "ts={:.6} level={}", jiff::Timestamp::now(), metadata.level().as_str().to_ascii_lowercase())?;

        let mut keys = vec!["ts", "level", "module"];
        for (key, value) in pairs.0.lines().filter_map(|pair| pair.split_once('=')) {
            if !keys.contains(&key) {
                keys.push(key);
                write!(out, " {key}={value}")?;
            }
        }
        writeln!(out, " module={}", metadata.target())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_values_have_no_control_characters() {
        assert_eq!(Quoted("a \"é\\\n\x1b\u{9b}").to_string(), r#""a \"é\\\n\u001b\u009b""#);
    }
}
