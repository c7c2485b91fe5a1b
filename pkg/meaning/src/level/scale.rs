//! The levels, their order and their names.

const MAX_NAME_BYTES: usize = "informational".len();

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
        // The usual spellings need no conversion.
        match value {
            b"info" | b"INFO" => return Some(Self::Info),
            b"debug" | b"DEBUG" => return Some(Self::Debug),
            _ => {}
        }

        Some(match in_small_letters(value, &mut [0; MAX_NAME_BYTES])? {
            b"trace" | b"trc" => Self::Trace,
            b"debug" | b"dbg" => Self::Debug,
            b"info" | b"inf" | b"information" | b"informational" | b"notice" => Self::Info,
            b"warn" | b"wrn" | b"warning" => Self::Warn,
            b"error" | b"err" | b"severe" => Self::Error,
            b"fatal" | b"emerg" | b"emergency" | b"panic" => Self::Fatal,
            b"critical" | b"crit" | b"alert" => Self::Critical,
            _ => return None,
        })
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
    #[must_use]
    pub fn from_text(value: &[u8]) -> Option<Self> {
        // Go's `slog` writes the levels between two names as `WARN+2`.
        let name = match value {
            [name @ .., b'+' | b'-', b'0'..=b'9'] => name,
            [name @ .., b'1'..=b'9'] if name.eq_ignore_ascii_case(b"debug") => name,
            name => name,
        };

        Some(match in_small_letters(name, &mut [0; MAX_NAME_BYTES])? {
            b"trce" | b"trac" | b"vrb" | b"verbose" | b"finer" | b"finest" | b"silly" => Self::Trace,
            b"dbug" | b"debu" | b"debg" | b"fine" | b"config" => Self::Debug,
            b"log" | b"note" | b"noti" | b"success" | b"infos" => Self::Info,
            b"warni" | b"warnung" | b"avertissement" | b"advertencia" => Self::Warn,
            b"eror" | b"erro" | b"dpanic" | b"schwerwiegend" | b"grave" => Self::Error,
            b"ftl" | b"fata" | b"pnc" | b"pani" => Self::Fatal,
            b"crt" | b"criti" => Self::Critical,
            _ => return Self::from_name(name),
        })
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

fn in_small_letters<'a>(name: &[u8], buffer: &'a mut [u8; MAX_NAME_BYTES]) -> Option<&'a [u8]> {
    let small = buffer.get_mut(..name.len())?;
    for (small, byte) in small.iter_mut().zip(name) {
        *small = byte.to_ascii_lowercase();
    }
    Some(small)
}
