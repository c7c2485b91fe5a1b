//! The level and the source of a line, as sessions and counts name them.

/// The stream label with the ID of the agent that has pushed a line.
pub const AGENT_LABEL: &str = "agent_id";

/// The `service_name` of streams whose service is not known.
pub(crate) const NO_SERVICE: &str = "unknown_service";

/// The source of lines without any label that names one.
pub(crate) const NO_SOURCE: &str = "unknown";

/// Severity of a line. Lines without a level rank with `Info`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Level {
    Trace,
    Debug,
    Info,
    Unknown,
    Warn,
    Error,
    Fatal,
}

impl Level {
    /// The levels of an agent's counts, in their order. `trace` counts as `debug`.
    pub const COUNTED: [&str; 6] = ["unknown", "debug", "info", "warn", "error", "fatal"];

    pub(crate) const ALL: [Self; 7] =
        [Self::Trace, Self::Debug, Self::Info, Self::Unknown, Self::Warn, Self::Error, Self::Fatal];

    /// The level of a value of `detected_level`.
    #[must_use]
    pub fn of_detected(value: &str) -> Self {
        match value {
            "trace" => Self::Trace,
            "debug" => Self::Debug,
            "info" => Self::Info,
            "warn" => Self::Warn,
            "error" => Self::Error,
            "fatal" | "critical" => Self::Fatal,
            _ => Self::Unknown,
        }
    }

    pub(crate) fn parse(name: &str) -> Option<Self> {
        match name.trim().to_ascii_lowercase().as_str() {
            "unknown" => Some(Self::Unknown),
            "warning" => Some(Self::Warn),
            "err" => Some(Self::Error),
            name => Some(Self::of_detected(name)).filter(|level| *level != Self::Unknown),
        }
    }

    /// The name in small letters.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Trace => "trace",
            Self::Debug => "debug",
            Self::Info => "info",
            Self::Unknown => "unknown",
            Self::Warn => "warn",
            Self::Error => "error",
            Self::Fatal => "fatal",
        }
    }

    /// The index in [`Level::COUNTED`].
    #[must_use]
    pub fn counted_as(self) -> usize {
        match self {
            Self::Unknown => 0,
            Self::Trace | Self::Debug => 1,
            Self::Info => 2,
            Self::Warn => 3,
            Self::Error => 4,
            Self::Fatal => 5,
        }
    }
}

/// The source of a line whose labels `get` looks up. [`crate::Filter`] mirrors this in LogQL.
pub fn source_of<'a>(get: impl Fn(&str) -> Option<&'a str>) -> &'a str {
    let get = |name| get(name).filter(|value| !value.is_empty());
    let stem = |path: &'a str| {
        let name = path.rsplit('/').next().unwrap_or(path);
        name.rsplit_once('.').map(|(stem, _)| stem).filter(|stem| !stem.is_empty()).unwrap_or(name)
    };
    let service = get("service_name").filter(|name| *name != NO_SERVICE);
    service.or_else(|| get("filename").map(stem)).or_else(|| get("job")).unwrap_or(NO_SOURCE)
}
