//! `detected_level`: the severity of an entry, derived from its labels, its metadata or its line.
//! It is a pure function of the entry, so readers compute it and the push path does not.
//!
//! Invariants: nothing is allocated. A line is scanned once for its structure and at most once more
//! for a word.

mod headers;
mod words;

use tailwater_model::Labels;

use crate::pipeline::json_scan::{block_end, string_end};

/// Name of the label.
pub const LABEL: &str = "detected_level";

/// Version of [`of_line`]. Blocks store its results with this number, and queries use only those of
/// the current version. Raise it with every change that gives any line another level.
pub const RULE_VERSION: u8 = 1;

/// Results of [`of_line`], by their number.
pub const NAMES: [&str; Level::COUNT] = ["trace", "debug", "info", "warn", "error", "fatal", "critical", "unknown"];

/// Severity level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Level {
    Trace,
    Debug,
    Info,
    Warn,
    Error,
    Fatal,
    Critical,
    Unknown,
}

impl Level {
    /// Number of levels.
    pub(crate) const COUNT: usize = 8;

    /// Label value.
    pub(crate) const fn as_str(self) -> &'static str {
        NAMES[self as usize]
    }

    /// Parses the name of a level in any case.
    fn from_name(value: &[u8]) -> Option<Self> {
        // The usual spellings, without a comparison per letter.
        match value {
            b"info" | b"INFO" => return Some(Self::Info),
            b"debug" | b"DEBUG" => return Some(Self::Debug),
            _ => {}
        }
        let is = |name: &str| value.eq_ignore_ascii_case(name.as_bytes());
        let level = match value.first()?.to_ascii_lowercase() {
            b't' if is("trace") || is("trc") => Self::Trace,
            b'd' if is("debug") || is("dbg") => Self::Debug,
            b'i' if is("info") || is("inf") || is("information") || is("informational") => Self::Info,
            b'w' if is("warn") || is("wrn") || is("warning") => Self::Warn,
            b'e' if is("error") || is("err") => Self::Error,
            b'f' if is("fatal") => Self::Fatal,
            b'c' if is("critical") || is("crit") => Self::Critical,
            b'n' if is("notice") => Self::Info,
            b's' if is("severe") => Self::Error,
            b'a' if is("alert") => Self::Critical,
            b'e' if is("emerg") || is("emergency") => Self::Fatal,
            b'p' if is("panic") => Self::Fatal,
            _ => return None,
        };
        Some(level)
    }

    /// Parses the value of a level field: a name, or a number of pino and bunyan.
    fn from_value(value: &[u8]) -> Option<Self> {
        Some(match value {
            b"10" => Self::Trace,
            b"20" => Self::Debug,
            b"30" => Self::Info,
            b"40" => Self::Warn,
            b"50" => Self::Error,
            b"60" => Self::Fatal,
            name => return Self::from_name(name),
        })
    }
}

/// Names of labels, metadata and JSON fields that contain the level. Among labels, earlier names
/// take precedence.
pub const LEVEL_LABELS: [&str; 14] = [
    "level",
    "LEVEL",
    "Level",
    "log.level",
    "severity",
    "SEVERITY",
    "Severity",
    "SeverityText",
    "lvl",
    "LVL",
    "Lvl",
    "severity_text",
    "Severity_Text",
    "SEVERITY_TEXT",
];

/// The same names for logfmt keys, compared without case. Earlier names take precedence.
const KEYS: [&[u8]; 6] = [b"level", b"log.level", b"severity", b"severitytext", b"lvl", b"severity_text"];

/// OpenTelemetry's numeric severity.
pub(crate) const SEVERITY_NUMBER: &str = "severity_number";

/// Maximum depth of nested objects that are searched; the line's own object has depth 1.
const MAX_JSON_DEPTH: usize = 2;

/// Returns `detected_level` of an entry, as Loki would have added it when it accepted the entry.
#[must_use]
pub fn detect<'a>(stream: &'a Labels, metadata: &[(&'a str, &'a str)], line: &[u8]) -> &'a str {
    if let Some((_, value)) = metadata.iter().find(|(n, _)| *n == LABEL) {
        return normalize(value);
    }
    from_labels(stream.iter()).or_else(|| from_metadata(metadata)).unwrap_or_else(|| from_line(line).as_str())
}

/// Returns the level that the text of a line shows, as an index into [`NAMES`].
#[must_use]
pub fn of_line(line: &[u8]) -> u8 {
    from_line(line) as u8
}

/// Returns the index of the name whose value [`from_labels`] takes.
pub(crate) fn position_of_label(names: &[&str]) -> Option<usize> {
    LEVEL_LABELS.iter().find_map(|wanted| names.iter().position(|name| name == wanted))
}

/// Normalises an explicit level. Unknown values stay as they are.
pub(crate) fn normalize(value: &str) -> &str {
    match Level::from_value(value.as_bytes()) {
        Some(level) => level.as_str(),
        None => value,
    }
}

/// Returns the level in a list of labels.
pub(crate) fn from_labels<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> Option<&'a str> {
    let mut best = LEVEL_LABELS.len();
    let mut found = None;
    for (name, value) in pairs {
        // All names start with one of these letters.
        if matches!(name.as_bytes().first(), Some(b'l' | b'L' | b's' | b'S'))
            && let Some(rank) = LEVEL_LABELS[..best].iter().position(|n| *n == name)
        {
            (best, found) = (rank, Some(value));
        }
    }
    found.map(normalize)
}

/// Returns the level in structured metadata, as text or number.
pub(crate) fn from_metadata<'a>(metadata: &[(&'a str, &'a str)]) -> Option<&'a str> {
    if metadata.is_empty() {
        return None;
    }
    from_labels(metadata.iter().copied()).or_else(|| {
        let (_, number) = metadata.iter().find(|(n, _)| *n == SEVERITY_NUMBER)?;
        Some(from_number(number).as_str())
    })
}

pub(crate) fn from_number(text: &str) -> Level {
    match text.parse::<i64>() {
        Err(_) => Level::Info,
        Ok(1..=4) => Level::Trace,
        Ok(5..=8) => Level::Debug,
        Ok(9..=12) => Level::Info,
        Ok(13..=16) => Level::Warn,
        Ok(17..=20) => Level::Error,
        Ok(21..=24) => Level::Fatal,
        Ok(_) => Level::Unknown,
    }
}

/// Detects the level in a line.
pub(crate) fn from_line(line: &[u8]) -> Level {
    let start = line.iter().position(|b| *b > b' ').unwrap_or(line.len());
    let level_name = if line.get(start) == Some(&b'{') {
        let mut number = None;
        // A number is a level only in a log record, which has other fields too.
        in_json(&line[start + 1..], &mut number).or_else(|| number.filter(|_| line.contains(&b',')))
    } else if let Some(level) = headers::klog(line) {
        return level;
    } else if memchr::memchr(b'=', line).is_some() {
        in_logfmt(line)
    } else {
        None
    };
    level_name
        .and_then(Level::from_value)
        .or_else(|| headers::syslog(line))
        .or_else(|| words::first(line))
        .unwrap_or(Level::Unknown)
}

/// Returns the first string in a JSON object whose key is one of the names. Sets `number` to the
/// first numeric `level` that it passes in the outermost object.
fn in_json<'a>(object: &'a [u8], number: &mut Option<&'a [u8]>) -> Option<&'a [u8]> {
    let mut at = 0;
    let mut depth = 1;
    loop {
        at += memchr::memchr3(b'"', b'{', b'}', object.get(at..)?)?;
        match object[at] {
            b'{' => depth += 1,
            b'}' => depth -= 1,
            _ => {
                let end = string_end(object, at + 1)?;
                let key = &object[at + 1..end];
                at = end + 1;
                let colon = at + object.get(at..)?.iter().position(|b| !b.is_ascii_whitespace())?;
                if object[colon] != b':' {
                    continue;
                }
                at = colon + 1;
                let value = at + object.get(at..)?.iter().position(|b| !b.is_ascii_whitespace())?;
                if object[value] == b'[' {
                    at = block_end(object, value, b'[', b']')?;
                    continue;
                }
                if object[value] != b'"' {
                    if depth == 1 && number.is_none() && key == b"level" {
                        *number = object[value..].split(|b| !b.is_ascii_digit() && *b != b'.').next();
                    }
                    continue;
                }
                let end = string_end(object, value + 1)?;
                at = end + 1;
                if depth <= MAX_JSON_DEPTH && LEVEL_LABELS.iter().any(|n| n.as_bytes() == key) {
                    return Some(&object[value + 1..end]);
                }
                continue;
            }
        }
        at += 1;
        if depth == 0 {
            return None;
        }
    }
}

/// Returns the logfmt value of the name with the highest precedence.
fn in_logfmt(line: &[u8]) -> Option<&[u8]> {
    let mut best = KEYS.len();
    let mut found = None;
    let mut at = 0;
    while let Some(next) = line.get(at..).and_then(|rest| memchr::memchr2(b'=', b'"', rest)) {
        let sign = at + next;
        if line[sign] == b'"' {
            // A quote that does not start a value invalidates the pair.
            at = word_end(line, sign + 1);
            continue;
        }
        let key = &line[at..sign];
        let key = match key {
            [.., b' ', b'l', b'e', b'v', b'e', b'l'] => KEYS[0],
            _ => &key[key.iter().rposition(|b| *b <= b' ').map_or(0, |i| i + 1)..],
        };
        let value = if line.get(sign + 1) == Some(&b'"') {
            let end = string_end(line, sign + 2).unwrap_or(line.len());
            at = end + 1;
            &line[sign + 2..end]
        } else {
            at = word_end(line, sign + 1);
            &line[sign + 1..at]
        };
        if let Some(rank) = KEYS[..best].iter().position(|k| *k == key || k.eq_ignore_ascii_case(key)) {
            found = Some(value);
            best = rank;
            if rank == 0 {
                // `level=notice` has no level, as in Loki.
                return found.filter(|value| *value != b"notice");
            }
        }
    }
    found
}

/// Returns the end of the word at `from`.
fn word_end(line: &[u8], from: usize) -> usize {
    line.get(from..).and_then(|rest| rest.iter().position(|b| *b <= b' ')).map_or(line.len(), |i| from + i)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(text: &str) -> &'static str {
        from_line(text.as_bytes()).as_str()
    }

    fn labels(pairs: &[(&str, &str)]) -> Labels {
        Labels::from_pairs(pairs.iter().map(|(n, v)| ((*n).into(), (*v).into())).collect())
    }

    #[test]
    fn level_sources_have_a_fixed_precedence() {
        let none = labels(&[("app", "a")]);
        let stream = labels(&[("app", "a"), ("severity", "WRN"), ("lvl", "trace")]);
        let text = b"level=fatal";
        assert_eq!(detect(&stream, &[("level", "debug")], text), "warn");
        assert_eq!(detect(&none, &[("level", "debug")], text), "debug");
        assert_eq!(detect(&none, &[("level", "Odd")], text), "Odd");
        assert_eq!(detect(&none, &[("severity_number", "10"), ("Level", "err")], text), "error");
        assert_eq!(detect(&none, &[], text), "fatal");
        assert_eq!(detect(&stream, &[("detected_level", "ERR")], text), "error");
        assert_eq!(detect(&stream, &[("detected_level", "own")], text), "own");
    }

    #[test]
    fn severity_numbers_follow_opentelemetry() {
        let of = |n: &str| from_number(n).as_str();
        assert_eq!(
            ["-1", "0", "1", "8", "9", "13", "20", "24", "25", "x"].map(of),
            ["unknown", "unknown", "trace", "debug", "info", "warn", "error", "fatal", "unknown", "info"]
        );
    }

    #[test]
    fn json_level_is_the_first_known_key() {
        assert_eq!(line(r#"{"msg":"level","level":"warn"}"#), "warn");
        assert_eq!(line(r#" { "a" : {"lvl" : "dbg"} , "level":"error"}"#), "debug");
        assert_eq!(line(r#"{"a":{"b":{"level":"TRC"}}}"#), "unknown", "too deep, and TRC is no word");
        assert_eq!(line(r#"{"tags":["level",{"level":"debug"}],"level":"warn"}"#), "warn");
        assert_eq!(line(r#"{"level":50,"x":"y"}"#), "error");
        assert_eq!(line(r#"{"level":"odd","msg":"fatal crash"}"#), "fatal", "no level there, so the words count");
        assert_eq!(line(r#"{"m":"a \" level\":","level":"info"#), "info");
    }

    #[test]
    fn logfmt_level_is_the_highest_ranked_key() {
        assert_eq!(line("lvl=debug LEVEL=Warning"), "warn");
        assert_eq!(line("msg=\"level=debug\" severity=\"ERROR\""), "error");
        assert_eq!(line("a=b log.level=fatal"), "fatal");
        assert_eq!(line("mylevel=debug x=1"), "debug", "the word, not the key");
        assert_eq!(line("level=odd x=1"), "unknown");
    }

    #[test]
    fn level_words_must_stand_alone() {
        assert_eq!(line("first warn then error"), "warn");
        assert_eq!(line("[ERROR] (info)"), "error");
        assert_eq!(line("Critical! err"), "critical");
        assert_eq!(line("terror, errors, information, the_error, at:error"), "unknown");
        assert_eq!(line("ERR 42"), "error");
        assert_eq!(line(""), "unknown");
        assert_eq!(line("\x1b[31merror\x1b[0m"), "unknown", "an escape is no end");
    }

    #[test]
    fn levels_of_known_formats_are_detected() {
        for (text, level) in [
            ("W0307 09:15:02.000731      12 trace.go:9] error budget is low", "warn"),
            ("F20260307 09:15:02.000731 12 main.cc:9] no disk", "fatal"),
            ("E1234 is a part number", "unknown"),
            (r#"{"name":"api","level": 20,"msg":"error page drawn"}"#, "debug"),
            (r#"{"level":30,"severity":"ERROR"}"#, "error"),
            (r#"{"player":{"level":50},"level":500}"#, "unknown"),
            ("<28>1 2026-03-07T09:15:02Z gw ntpd - - - clock error", "warn"),
            ("<14>Mar  7 09:15:02 gw app: level=error", "error"),
            ("<200> items", "unknown"),
            ("Mar  7 09:15:02 gw.lan local3.crit fan stopped", "critical"),
            ("[Sat Mar 07 09:15:02 2026] [mpm_event:notice] [pid 3] error log opened", "info"),
            ("[Sat Mar 07 09:15:02 2026] [rewrite:trace3] [pid 3] rule applied", "trace"),
            ("2026/03/07 09:15:02 [emerg] 1#1: bind() failed", "fatal"),
            ("07-Mar-2026 09:15:02 SEVERE [main] stopped", "error"),
            ("an alert was sent without notice", "unknown"),
        ] {
            assert_eq!(line(text), level, "{text}");
        }
        assert_eq!(["Informational", "crit", "40", "41"].map(normalize), ["info", "critical", "warn", "41"]);
    }

    #[test]
    fn incidental_words_are_no_levels() {
        for text in [
            r#"{"error": false,"warning":[],"err":""}"#,
            r#"{"trace":"7f3a","info":{"a":1}}"#,
            "{'error': None}",
            "saved err=<nil> error= fatal=0\r",
            "saved, error: null",
            "rotated error.log for info@example.org with no error",
        ] {
            assert_eq!(line(text), "unknown", "{text}");
        }
        for text in [r#"{"err":"timeout"}"#, "error: null pointer", "ERROR: 0", "err=0x1f", "warn=0 error=2"] {
            assert_eq!(line(text), "error", "{text}");
        }
    }
}
