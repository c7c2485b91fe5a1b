//! Log output of the process on standard error, and the log level, which `/log_level` shows and
//! changes.

mod logfmt;

use std::io::{self, Write};
use std::sync::OnceLock;

use tailwater_config::Config;
use tailwater_text::escape;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, Registry, reload};

use self::logfmt::Logfmt;

/// Loki's names of the levels.
const LEVELS: [(&str, LevelFilter); 4] = [
    ("debug", LevelFilter::DEBUG),
    ("info", LevelFilter::INFO),
    ("warn", LevelFilter::WARN),
    ("error", LevelFilter::ERROR),
];

type Level = reload::Handle<LevelFilter, Registry>;

/// The log level. It is global because `tracing` has one subscriber per process.
static LEVEL: OnceLock<Level> = OnceLock::new();

/// Standard error for events, which quote queries and names of other users. Each write is a whole
/// event. The escapes of JSON are also those of logfmt.
struct EscapedStderr;

impl Write for EscapedStderr {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        io::stderr().write_all(escape::json_document(&String::from_utf8_lossy(event)).as_bytes())?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

/// Starts the log output with `server.log_level` and `server.log_format`. Only the first call has
/// an effect, and only if no other subscriber of `tracing` is set.
pub fn init(config: &Config) {
    let (level, handle) = reload::Layer::new(level_of(&config.server.log_level).unwrap_or(LevelFilter::INFO));
    let lines = tracing_subscriber::fmt::layer().with_writer(|| EscapedStderr).with_ansi(false);
    let lines = if config.server.log_format == "json" {
        lines.json().flatten_event(true).boxed()
    } else {
        lines.fmt_fields(Logfmt).event_format(Logfmt).boxed()
    };

    // The SDK of MCP logs several lines for each request, and some of them quote its arguments.
    let without_mcp = filter_fn(|event| !event.target().starts_with("rmcp"));

    if tracing_subscriber::registry().with(level).with(without_mcp).with(lines).try_init().is_ok() {
        let _first = LEVEL.set(handle);
    }
}

/// The name of the current level.
pub(crate) fn level() -> &'static str {
    let now = LEVEL.get().and_then(|handle| handle.with_current(|level| *level).ok());
    let now = now.unwrap_or_else(LevelFilter::current);
    LEVELS.iter().find(|(_, level)| *level == now).map_or("info", |(name, _)| name)
}

/// Changes the level.
///
/// # Errors
/// Loki's text for an unknown level, or a text that the output is not controlled by [`init`].
pub(crate) fn set_level(name: &str) -> Result<(), String> {
    let level = level_of(name).ok_or_else(|| format!("unrecognized log level {name:?}"))?;
    let handle = LEVEL.get().ok_or("the log level of this process cannot be changed")?;
    handle.modify(|now| *now = level).map_err(|error| error.to_string())
}

fn level_of(name: &str) -> Option<LevelFilter> {
    LEVELS.iter().find(|(known, _)| *known == name).map(|(_, level)| *level)
}
