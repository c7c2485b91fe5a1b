//! Rows for reading: the message first, then the error, then the other fields.

use jiff::tz::TimeZone;
use tailwater_meaning::{Level, Reading, TimeReader, level};
use tailwater_model::Timestamp;

use super::lines::prefix;
use super::row::{DIM, PLAIN, Row};
use crate::fields::{self, Parsed};

const MAX_TIME_BYTES: usize = 64;

/// Returns the message with its error.
pub(super) fn statement(reading: &Reading) -> String {
    match reading.error.as_ref().filter(|error| !reading.message.contains(*error)) {
        Some(error) => format!("{}: {error}", reading.message.trim_end_matches(':')),
        None => reading.message.clone(),
    }
}

/// Lays out JSON or logfmt without level and time, which have columns. Other text gets the error
/// of its metadata. Returns `None` if the text stays as it is. Fields end at about `max_bytes`.
pub(super) fn laid_out(text: &str, metadata: &[(&str, &str)], max_bytes: usize) -> Option<Row> {
    let Parsed { mut fields, is_whole } = fields::parse(text);
    if !is_whole || fields.is_empty() {
        let error =
            Reading::of(b"", metadata).error.filter(|error| text.len() <= max_bytes && !text.contains(error))?;
        let gap = if text.is_empty() { "" } else { ": " };
        return Some(Row::of(text, PLAIN).with(gap, PLAIN).with(&error, PLAIN));
    }

    // A record without a message is read as text, whose message is the record or a part of it.
    let reading = Reading::of(text.as_bytes(), metadata);
    let is_value = fields.iter().any(|(_, value)| value.trim() == reading.message);
    let has_message = is_value || !fields.iter().any(|(name, _)| is_written_in(&reading.message, name));
    let statement = statement(&reading);
    let said = [Some(&statement), Some(&reading.message), reading.error.as_ref()];
    let is_said = |value: &str| said.iter().flatten().any(|text| *text == value.trim());

    fields.retain(|(name, value)| !has_message || !(is_said(value) || is_template(name)));
    fields.retain(|(name, value)| !is_level(name, value) && !is_time(name, value));
    fields.sort_by_key(|(_, value)| value.contains('\n'));

    let mut row = if has_message { Row::of(&statement, PLAIN) } else { Row::default() };
    for (name, value) in &fields {
        if row.width() > max_bytes {
            return Some(row.with(" …", DIM));
        }

        let gap = if row.width() == 0 { "" } else { "  " };
        let shown = prefix(value, max_bytes);
        row = row.with(&format!("{gap}{name}="), DIM).with(shown, PLAIN);
        if shown.len() < value.len() {
            return Some(row.with(" …", DIM));
        }
    }
    (row.width() > 0).then_some(row)
}

/// Returns true if the text has the field as JSON or logfmt write it.
fn is_written_in(text: &str, name: &str) -> bool {
    let key = name.split('.').next().unwrap_or(name);
    text.contains(&format!("{name}="))
        || text.contains(&format!("\"{name}\":"))
        || text.contains(&format!("\"{key}\":"))
}

fn is_template(name: &str) -> bool {
    name == "@mt" || name == "MessageTemplate"
}

fn is_level(name: &str, value: &str) -> bool {
    let may_be_level = name == "@l" || name.to_ascii_lowercase().contains("level");
    level::LEVEL_LABELS.contains(&name) || (may_be_level && Level::from_name(value.as_bytes()).is_some())
}

fn is_time(name: &str, value: &str) -> bool {
    let value = prefix(value, MAX_TIME_BYTES);
    let record = match name.split_once('.') {
        Some((object, key)) => serde_json::json!({ object: { key: value } }),
        None => serde_json::json!({ name: value }),
    };
    TimeReader::new(TimeZone::UTC).read(record.to_string().as_bytes(), Timestamp::now()).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::draw::Charset;

    fn shown(text: &str, metadata: &[(&str, &str)]) -> Option<String> {
        laid_out(text, metadata, 1000).map(|row| row.encode(1000, Charset::MONOCHROME))
    }

    #[test]
    fn rows_begin_with_message_and_error() {
        for (text, row) in [
            (
                r#"{"level":50,"time":1700000000000,"err":{"message":"db down","stack":"a\nb"},"pid":1,"msg":"failed"}"#,
                r"failed: db down  pid=1  err.stack=a\nb",
            ),
            (r#"{"@t":"2023-11-14T22:13:20Z","@mt":"order {Id} lost","@l":"Error","Id":7}"#, "order 7 lost  Id=7"),
            (r#"level=info msg="set port=80" port=80 time=12ms"#, "set port=80  port=80  time=12ms"),
            (r#"{"level":"info","a":{"b":1}}"#, "a.b=1"),
            (r#"{"t":{"$date":"2023-11-14T22:13:20Z"},"msg":"not saved: full","err":"full"}"#, "not saved: full"),
            ("level=info a=1 b=2", "a=1  b=2"),
        ] {
            assert_eq!(shown(text, &[]).unwrap(), row);
        }
    }

    #[test]
    fn text_gets_the_error_of_its_metadata() {
        assert_eq!(shown("mail failed", &[("exception_message", "SMTP 421")]).unwrap(), "mail failed: SMTP 421");
        assert_eq!(shown("mail failed", &[]), None);
    }
}
