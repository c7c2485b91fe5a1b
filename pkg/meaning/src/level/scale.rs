//! The levels, their order and their names.

/// The severity of an entry. Blocks store the number of the variant, so the order never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Level {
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
    /// Another name for that, which Loki keeps apart.
    Critical,
    /// The entry names no level.
    Unknown,
}

impl Level {
    /// The levels, by their number.
    pub const ALL: [Self; 8] =
        [Self::Trace, Self::Debug, Self::Info, Self::Warn, Self::Error, Self::Fatal, Self::Critical, Self::Unknown];

    /// Returns the value of `detected_level`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Trace => "trace",
            Self::Debug => "debug",
            Self::Info => "info",
            Self::Warn => "warn",
            Self::Error => "error",
            Self::Fatal => "fatal",
            Self::Critical => "critical",
            Self::Unknown => "unknown",
        }
    }

    /// Returns the level of a value of `detected_level`.
    #[must_use]
    pub fn of_detected(value: &str) -> Self {
        Self::ALL.into_iter().find(|level| level.name() == value).unwrap_or(Self::Unknown)
    }

    /// Returns the level as which filters count it: `Unknown` as `Info`, and `Critical` as `Fatal`.
    #[must_use]
    pub const fn for_filters(self) -> Self {
        match self {
            Self::Unknown => Self::Info,
            Self::Critical => Self::Fatal,
            level => level,
        }
    }

    /// Returns true if a filter for `lowest` and above passes this level.
    #[must_use]
    pub const fn is_at_least(self, lowest: Self) -> bool {
        self.for_filters() as u8 >= lowest.for_filters() as u8
    }

    /// Parses the name of a level in any case, as labels and users spell it.
    #[must_use]
    pub fn from_name(value: &[u8]) -> Option<Self> {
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
    pub(super) fn from_value(value: &[u8]) -> Option<Self> {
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

    /// Parses a name, or one of the abbreviations and rarer names that loggers write into lines.
    pub(crate) fn from_text(value: &[u8]) -> Option<Self> {
        const NAMES: [(Level, &[&str]); 6] = [
            (Level::Trace, &["trce", "trac", "vrb", "verbose", "finer", "finest", "silly"]),
            (Level::Debug, &["dbug", "debu", "fine", "config"]),
            (Level::Info, &["log", "note", "success"]),
            (Level::Error, &["eror", "erro", "dpanic"]),
            (Level::Fatal, &["ftl", "fata", "pnc", "pani"]),
            (Level::Critical, &["crt"]),
        ];

        // Go's `slog` writes the levels between two names as `WARN+2`.
        let name = match value {
            [name @ .., b'+' | b'-', b'0'..=b'9'] => name,
            name => name,
        };
        let is_named = |names: &[&str]| names.iter().any(|known| name.eq_ignore_ascii_case(known.as_bytes()));
        Self::from_name(name).or_else(|| NAMES.iter().find(|(_, names)| is_named(names)).map(|(level, _)| *level))
    }

    /// Parses the initial of a level, also with the number of a debug level.
    pub(super) fn from_letter(value: &[u8]) -> Option<Self> {
        Some(match value {
            b"V" => Self::Trace,
            [b'D'] | [b'D', b'1'..=b'5'] => Self::Debug,
            b"I" => Self::Info,
            b"W" => Self::Warn,
            b"E" => Self::Error,
            b"F" => Self::Fatal,
            _ => return None,
        })
    }
}
