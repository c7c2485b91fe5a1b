//! The level and the source of a line, as sessions and counts name them.

use tailwater_meaning::Level;

/// The stream label with the ID of the agent that has pushed a line.
pub const AGENT_LABEL: &str = "agent_id";

/// The `service_name` of streams whose service is not known.
pub(crate) const NO_SERVICE: &str = "unknown_service";

/// The source of lines without any label that names one.
pub(crate) const NO_SOURCE: &str = "unknown";

/// The levels of an agent's counts, in their order. `trace` counts as `debug`.
pub const COUNTED_LEVELS: [&str; 6] = ["unknown", "debug", "info", "warn", "error", "fatal"];

/// Returns the level that sessions name for a value of `detected_level`. They have no `critical`.
#[must_use]
pub fn level_of(detected: &str) -> Level {
    match Level::of_detected(detected) {
        Level::Critical => Level::Fatal,
        level => level,
    }
}

/// Returns the index of a level in [`COUNTED_LEVELS`].
#[must_use]
pub fn counted_as(level: Level) -> usize {
    match level {
        Level::Unknown => 0,
        Level::Trace | Level::Debug => 1,
        Level::Info => 2,
        Level::Warn => 3,
        Level::Error => 4,
        Level::Fatal | Level::Critical => 5,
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
