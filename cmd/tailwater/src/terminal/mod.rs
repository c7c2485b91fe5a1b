//! Output to people and programs: colours on a terminal, plain text in a pipe, foreign control
//! characters escaped.

pub(crate) mod escape;
pub(crate) mod level;
pub(crate) mod render;
pub(crate) mod style;
pub(crate) mod table;

use std::io::{self, IsTerminal as _, Write as _};

use clap::{Args, ValueEnum};
use jiff::tz::TimeZone;
use parking_lot::Mutex;

use self::style::Palette;

/// The limit of kept messages. Beyond it, those in the middle are dropped.
const MAX_DIVERTED: usize = 200;

/// Format of log entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum OutputFormat {
    /// Time, level, source and line in aligned columns
    #[default]
    Default,
    /// The line alone
    Raw,
    /// One JSON object per line: labels, line, timestamp
    Jsonl,
}

/// Time zone of printed times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum DisplayZone {
    /// Time zone of this machine
    #[default]
    #[value(alias = "Local")]
    Local,
    /// Coordinated universal time
    #[value(alias = "UTC")]
    Utc,
}

/// Flags of all commands that print log entries.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Output")]
pub(crate) struct OutputArgs {
    /// Format of the entries
    #[arg(short, long, value_enum, default_value_t, value_name = "FORMAT")]
    pub(crate) output: OutputFormat,
    /// Print no colours (as with NO_COLOR set, or when standard output is not a terminal)
    #[arg(long)]
    pub(crate) no_color: bool,
    /// Omit the labels, also from JSON
    #[arg(long, conflicts_with = "include_common_labels")]
    pub(crate) no_labels: bool,
    /// Print every label of every line, including those that all lines share
    #[arg(long)]
    pub(crate) include_common_labels: bool,
    /// Time zone of the printed times
    #[arg(short = 'z', long, value_enum, default_value_t, value_name = "ZONE")]
    pub(crate) timezone: DisplayZone,
}

impl OutputArgs {
    pub(crate) fn zone(&self) -> TimeZone {
        match self.timezone {
            DisplayZone::Local => TimeZone::system(),
            DisplayZone::Utc => TimeZone::UTC,
        }
    }
}

/// Capabilities of standard output and standard error.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Screen {
    pub(crate) out_is_terminal: bool,
    pub(crate) out: Palette,
    pub(crate) err: Palette,
    pub(crate) err_is_terminal: bool,
}

impl Screen {
    /// Checks the streams of the process and `NO_COLOR`, `CLICOLOR_FORCE` and `TERM`.
    pub(crate) fn detect(no_color: bool) -> Self {
        let set = |name: &str| std::env::var_os(name).is_some_and(|v| !v.is_empty());
        let forbidden = no_color || set("NO_COLOR") || std::env::var_os("TERM").is_some_and(|t| t == "dumb");
        let forced = set("CLICOLOR_FORCE") && std::env::var_os("CLICOLOR_FORCE").is_some_and(|v| v != "0");
        let (out, err) = (io::stdout().is_terminal(), io::stderr().is_terminal());
        let palette = |terminal: bool| Palette::new(!forbidden && (terminal || forced));
        Self { out_is_terminal: out, out: palette(out), err: palette(err), err_is_terminal: err }
    }
}

/// The messages that wait while a viewer has the screen, and how many of them it has taken.
static DIVERTED: Mutex<Option<(Vec<String>, usize)>> = Mutex::new(None);

/// Prints a message to standard error. Write errors are ignored, because standard error may be
/// closed.
pub(crate) fn print_status(message: &str) {
    if let Some((messages, taken)) = DIVERTED.lock().as_mut() {
        if messages.len() >= MAX_DIVERTED {
            messages.remove(MAX_DIVERTED / 2);
            *taken = (*taken).min(messages.len());
        }
        messages.push(message.to_owned());
        if io::stderr().is_terminal() {
            return;
        }
    }
    let _closed = writeln!(io::stderr().lock(), "{message}");
}

/// Keeps messages from the screen until [`restore_status`].
pub(crate) fn divert_status() {
    DIVERTED.lock().get_or_insert_default();
}

/// The newest kept message, if it is new.
pub(crate) fn take_new_status() -> Option<String> {
    let mut diverted = DIVERTED.lock();
    let (messages, taken) = diverted.as_mut()?;
    messages.last().filter(|_| std::mem::replace(taken, messages.len()) < messages.len()).cloned()
}

/// Prints the kept messages.
pub(crate) fn restore_status() {
    let diverted = DIVERTED.lock().take().filter(|_| io::stderr().is_terminal());
    diverted.into_iter().flat_map(|(messages, _)| messages).for_each(|message| print_status(&message));
}
