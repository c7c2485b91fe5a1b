//! The kind of a field, as far as its name tells.

use tailwater_meaning::{FieldRole, level};

/// Last words of the names of times. Only the values tell whether a `db_time` is one.
const TIME_WORDS: [&str; 13] =
    ["timestamp", "ts", "t", "date", "datetime", "at", "epoch", "year", "month", "day", "hour", "minute", "uptime"];
/// Words of the names of durations.
const DURATION_WORDS: [&str; 10] =
    ["duration", "latency", "took", "elapsed", "dur", "rt", "rtt", "wait", "delay", "lag"];
/// Words that make a name with `time` that of a duration.
const TIMED_WORDS: [&str; 8] = ["response", "request", "upstream", "query", "exec", "execution", "processing", "total"];
/// Units at the end of the names of durations.
const UNIT_WORDS: [&str; 9] = ["ms", "us", "ns", "s", "sec", "secs", "seconds", "millis", "micros"];
/// Last words of the names of IDs, and of other numbers without an order.
const ID_WORDS: [&str; 16] = [
    "id", "uid", "uuid", "guid", "rid", "pid", "tid", "seq", "sequence", "offset", "port", "key", "token", "trace",
    "span", "session",
];
/// Words of the names of what a release changes.
const RELEASE_WORDS: [&str; 10] =
    ["version", "ver", "release", "build", "commit", "revision", "rev", "image", "deploy", "sha"];

/// Words of the names that describe any body, and those that do so after [`RESPONSE_WORDS`].
const BODY_WORDS: [&str; 2] = ["etag", "bytes"];
const CONTENT_WORDS: [&str; 4] = ["content", "body", "length", "size"];
const RESPONSE_WORDS: [&str; 5] = ["res", "resp", "response", "sent", "downstream"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// `detected_level`.
    Level,
    /// A field from which that is detected.
    WrittenLevel,
    Status,
    Error,
    Release,
    Duration,
    Time,
    Id,
    /// The size, type or hash of a body. It follows from the route and the outcome.
    Body,
    Other,
}

impl Kind {
    pub(super) fn of(name: &str) -> Self {
        let name = name.strip_suffix("_extracted").unwrap_or(name);
        let words = words(name);
        let last = words.last().map_or("", String::as_str);
        let has_any = |known: &[&str]| words.iter().any(|word| known.contains(&word.as_str()));

        // A parser joins the names of nested fields, as in `res_statusCode` and `err_code`.
        let roles = [name, name.rsplit('_').next().unwrap_or(name), name.split('_').next().unwrap_or(name)];
        match roles.into_iter().find_map(|part| FieldRole::of(part.as_bytes())) {
            _ if name == level::LABEL => Self::Level,
            _ if level::LEVEL_LABELS.contains(&name) || name == level::SEVERITY_NUMBER => Self::WrittenLevel,
            Some(FieldRole::Status) => Self::Status,
            Some(FieldRole::Error) => Self::Error,
            _ if has_any(&DURATION_WORDS) || (last == "time" && has_any(&TIMED_WORDS)) => Self::Duration,
            _ if has_any(&RELEASE_WORDS) => Self::Release,
            _ if ID_WORDS.contains(&last) => Self::Id,
            _ if TIME_WORDS.contains(&last) || has_any(&["uptime", "timestamp"]) => Self::Time,
            _ if UNIT_WORDS.contains(&last) && words.len() > 1 => Self::Duration,
            _ if has_any(&BODY_WORDS) || (last == "length" && has_any(&["content"])) => Self::Body,
            _ if has_any(&RESPONSE_WORDS) && has_any(&CONTENT_WORDS) => Self::Body,
            _ => Self::Other,
        }
    }

    /// Returns true for the fields that say how something ended, and not where or why.
    pub(super) fn is_outcome(self) -> bool {
        matches!(self, Self::Level | Self::WrittenLevel | Self::Status | Self::Error)
    }
}

/// Splits `http_responseTime` into `http`, `response` and `time`.
fn words(name: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut follows_small_letter = false;
    for character in name.chars() {
        if character == '_' || (character.is_ascii_uppercase() && follows_small_letter) {
            words.push(String::new());
        }
        if let Some(word) = words.last_mut().filter(|_word| character != '_') {
            word.push(character.to_ascii_lowercase());
        }
        follows_small_letter = character.is_ascii_lowercase();
    }

    words.retain(|word| !word.is_empty());
    words
}
