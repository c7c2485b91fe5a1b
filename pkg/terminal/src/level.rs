//! Detection of a line's level from its labels, or else from its text.

use tailwater_model::LabelSet;

/// Labels that may hold a level, in order of preference.
const LEVEL_LABELS: [&str; 6] = ["level", "detected_level", "severity", "lvl", "severity_text", "loglevel"];
const MAX_SCANNED_BYTES: usize = 200;

/// The severity of a line, from the lowest to the highest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Neither the labels nor the line name a level.
    Unknown,
    /// The finest detail of a program's work.
    Trace,
    /// Detail for developers.
    Debug,
    /// Normal operation.
    Info,
    /// Something may be wrong.
    Warn,
    /// An operation has failed.
    Error,
    /// The program cannot go on.
    Fatal,
}

impl Level {
    /// Finds the level in the labels, or else in the line.
    pub fn detect(labels: &LabelSet, line: &str) -> Self {
        let mut from_labels = LEVEL_LABELS.iter().filter_map(|name| labels.get(name)).map(Self::from_name);
        if let Some(level) = from_labels.find(|level| *level != Self::Unknown) {
            return level;
        }

        let needs_capitals = labels.get("detected_level").is_some();
        Self::from_line(line, needs_capitals)
    }

    /// Returns a name of at most five characters.
    pub fn tag(self) -> &'static str {
        match self {
            Self::Unknown => "",
            Self::Trace => "TRACE",
            Self::Debug => "DEBUG",
            Self::Info => "INFO",
            Self::Warn => "WARN",
            Self::Error => "ERROR",
            Self::Fatal => "FATAL",
        }
    }

    /// Returns the LogQL stage for this level and above. Lines without a level count as info.
    pub fn filter_stage(self) -> Option<&'static str> {
        match self {
            Self::Unknown | Self::Trace => None,
            Self::Debug => Some(r#"| detected_level != "trace""#),
            Self::Info => Some(r#"| detected_level !~ "trace|debug""#),
            Self::Warn => Some(r#"| detected_level =~ "warn|error|critical|fatal""#),
            Self::Error => Some(r#"| detected_level =~ "error|critical|fatal""#),
            Self::Fatal => Some(r#"| detected_level =~ "critical|fatal""#),
        }
    }

    /// Parses the value of a flag.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        match Self::from_name(text) {
            Self::Unknown => Err("write trace, debug, info, warn, error or fatal"),
            level => Ok(level),
        }
    }

    fn from_name(name: &str) -> Self {
        let is = |names: &[&str]| names.iter().any(|n| name.eq_ignore_ascii_case(n));
        if is(&["trace", "trc"]) {
            Self::Trace
        } else if is(&["debug", "dbg"]) {
            Self::Debug
        } else if is(&["info", "inf", "information", "notice"]) {
            Self::Info
        } else if is(&["warn", "warning", "wrn"]) {
            Self::Warn
        } else if is(&["error", "err", "eror"]) {
            Self::Error
        } else if is(&["fatal", "critical", "crit", "panic", "emergency", "emerg", "alert"]) {
            Self::Fatal
        } else {
            Self::Unknown
        }
    }

    /// Finds the first word near the start of the line that names a level. The name of a field,
    /// as in `"err":null` or `error=nil`, is not a level. Where the server has found none, only
    /// capitals count, so that `no error` is none.
    fn from_line(line: &str, needs_capitals: bool) -> Self {
        let bytes = line.as_bytes();
        let mut start = 0;
        for word in bytes[..bytes.len().min(MAX_SCANNED_BYTES)].split(|b| !b.is_ascii_alphanumeric()) {
            let end = start + word.len();
            let level = line.get(start..end).map_or(Self::Unknown, Self::from_name);
            let is_prose = needs_capitals && word.iter().any(u8::is_ascii_lowercase);
            let is_field_name = matches!(bytes[end..], [b'=', ..] | [b'"', b':', ..]);
            if level != Self::Unknown && !is_prose && !is_field_name {
                return level;
            }
            start = end + 1;
        }
        Self::Unknown
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tailwater_model::{Category, LabelPair};

    fn level(labels: &[(&str, &str)], line: &str) -> Level {
        let pair =
            |(n, v): &(&str, &str)| LabelPair { name: (*n).into(), value: (*v).into(), category: Category::Stream };
        Level::detect(&LabelSet::from_pairs(labels.iter().map(pair).collect()), line)
    }

    #[test]
    fn level_prefers_labels_to_text() {
        assert_eq!(level(&[("level", "WARN")], "error"), Level::Warn);
        assert_eq!(level(&[("detected_level", "unknown")], "2026 [ERROR] x"), Level::Error);
        assert_eq!(level(&[("detected_level", "critical")], ""), Level::Fatal);
    }

    #[test]
    fn field_names_are_not_levels() {
        assert_eq!(level(&[("detected_level", "unknown")], r#"{"msg":"ok","err":null}"#), Level::Unknown);
        assert_eq!(level(&[], "msg=grün error=nil"), Level::Unknown);
        assert_eq!(level(&[], "err=nil level=info"), Level::Info);
        assert_eq!(level(&[], "größe error: too large"), Level::Error);
    }

    #[test]
    fn level_matches_whole_words_only() {
        assert_eq!(level(&[], r#"{"level":"debug"}"#), Level::Debug);
        assert_eq!(level(&[], "lvl=info msg=x"), Level::Info);
        assert_eq!(level(&[], "information desk terror"), Level::Info);
        assert_eq!(level(&[], "terrors inform debugger"), Level::Unknown);
        assert_eq!(level(&[], &"ä".repeat(500)), Level::Unknown);
    }
}
