//! The output of capture commands: results go to standard output, and warnings to standard error.

use std::fmt::Display;
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use serde::Serialize;
use tailwater_capture::{Capture, observe_progress};
use tailwater_recorder::Reporter;
use tailwater_terminal::progress::{self, ProgressLine, Share};
use tailwater_terminal::{escape, print_status};

use super::error::CommandError;

/// The name under which the program stands in for logtap.
pub(super) const LOGTAP: &str = "logtap";

pub(super) const REPORTER: Reporter =
    Reporter { on_status: |text| print_status(&escape::one_line(text)), on_warning: |text| warn(text) };

/// The name, the output format and the time limit of a call.
#[derive(Clone, Copy)]
pub(super) struct Output {
    /// The words before a command's name.
    pub(super) program: &'static str,
    pub(super) is_json: bool,
    /// The value of `--timeout`.
    #[cfg_attr(not(feature = "kubernetes"), expect(dead_code, reason = "it limits calls to a cluster"))]
    pub(super) timeout: Option<Duration>,
}

impl Output {
    /// Prints a result. Its JSON is one line.
    pub(super) fn summary(self, result: &(impl Serialize + Display)) -> Result<(), CommandError> {
        if self.is_json { print_json_line(result) } else { print(&result.to_string()) }
    }

    /// Prints a result. Its JSON is indented.
    pub(super) fn document(self, result: &(impl Serialize + Display)) -> Result<(), CommandError> {
        if self.is_json { print_json_document(result) } else { print(&result.to_string()) }
    }
}

/// Prints text for people. JSON has other escapes, so it must not pass here.
pub(super) fn print(text: &str) -> Result<(), CommandError> {
    Ok(writeln!(progress::stdout(), "{}", escape::message(text.trim_end()))?)
}

pub(super) fn print_json_line(value: &impl Serialize) -> Result<(), CommandError> {
    print_json(&serde_json::to_string(value).unwrap_or_default())
}

pub(super) fn print_json_document(value: &impl Serialize) -> Result<(), CommandError> {
    print_json(&serde_json::to_string_pretty(value).unwrap_or_default())
}

fn print_json(json: &str) -> Result<(), CommandError> {
    Ok(writeln!(progress::stdout(), "{}", escape::json_document(json))?)
}

/// Shows the passes over captures until the result is dropped.
pub(super) fn show_passes() -> ProgressLine {
    observe_progress(|pass| {
        let share = Share { done: pass.done, total: pass.total };
        progress::update(Some(share), &format!("{} {}", pass.action, pass.subject));
    });
    ProgressLine::start("working", false)
}

pub(super) fn warn(text: impl Display) {
    print_status(&format!("warning: {}", escape::one_line(&text.to_string())));
}

pub(super) fn print_losses(capture: &Capture) {
    for line in capture.losses().to_string().lines() {
        print_status(line);
    }
}

/// Works on a capture, and then reports what it lacks.
pub(super) fn with_capture(
    dir: &Path,
    work: impl FnOnce(&Capture) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let capture = Capture::open(dir)?;
    let outcome = work(&capture);
    print_losses(&capture);
    outcome
}
