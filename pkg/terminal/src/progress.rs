//! One line of progress on standard error, for work that takes long.
//!
//! Invariants:
//! * Only a terminal gets the line, and only while no viewer, pager or other job has the screen.
//! * One thread draws the line. Other output erases it first, and it returns after a pause. Quick
//!   work therefore shows nothing, and a flow of results does not flicker.

use std::io::{self, IsTerminal as _, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};
use parking_lot::Mutex;
use rustix::termios::{LocalModes, tcgetattr, tcgetpgrp};

use crate::escape;

/// The time from the start, and from other output, until the line is drawn.
const PAUSE: Duration = Duration::from_millis(300);
const REDRAW_INTERVAL: Duration = Duration::from_millis(100);
const MAX_END_WAIT: Duration = Duration::from_secs(1);
const BAR_STEPS: u64 = 100;
const WITH_BAR: &str = "[{bar:16}] {wide_msg}";
const WITH_SPINNER: &str = "{spinner} {wide_msg}";

static LINE: Mutex<Option<Line>> = Mutex::new(None);
/// True while a result on the terminal lacks its line break.
static IS_WITHIN_RESULT: AtomicBool = AtomicBool::new(false);

/// The part of some work that is done, in any unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Share {
    /// The amount that is done.
    pub done: u64,
    /// The whole amount.
    pub total: u64,
}

impl Share {
    /// A part of a span of time.
    pub fn of_time(done: Duration, total: Duration) -> Self {
        let micros = |span: Duration| u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
        Self { done: micros(done), total: micros(total) }
    }

    /// Rounds down, so that only finished work has 100.
    fn percent(self) -> u64 {
        let percent = (u128::from(self.done) * 100).checked_div(self.total.into());
        percent.map_or(100, |percent| percent.min(100) as u64)
    }
}

struct Line {
    share: Option<Share>,
    text: String,
    hidden_until: Instant,
    /// Set while the line is on the screen.
    bar: Option<ProgressBar>,
}

impl Line {
    fn draw(&mut self) {
        let bar = self.bar.get_or_insert_with(|| ProgressBar::new(BAR_STEPS));
        let template = if self.share.is_some() { WITH_BAR } else { WITH_SPINNER };
        let style = ProgressStyle::with_template(template).expect("the templates are valid");

        bar.set_style(style.progress_chars("=> ").tick_chars("|/-\\ "));
        bar.set_message(describe(self.share, &self.text));
        bar.set_position(self.share.map_or(0, Share::percent));
        bar.tick();
    }

    fn erase(&mut self) {
        if let Some(bar) = self.bar.take() {
            bar.finish_and_clear();
        }
        self.hidden_until = Instant::now() + PAUSE;
    }
}

fn describe(share: Option<Share>, text: &str) -> String {
    let text = escape::one_line(text);
    match share {
        Some(share) => format!("{} %, {text}", share.percent()),
        None => text,
    }
}

/// Shows the line until it is dropped. A process has one line; a second one shows nothing.
#[must_use = "the line ends when this is dropped"]
pub struct ProgressLine {
    /// Ends the drawing thread when it is dropped. `None` if nothing is shown.
    drawing: Option<mpsc::Sender<()>>,
}

impl ProgressLine {
    /// Begins with `text`, which [`update`] replaces.
    pub fn start(text: &str, quiet: bool) -> Self {
        let mut line = LINE.lock();
        if quiet || line.is_some() || !io::stderr().is_terminal() {
            return Self { drawing: None };
        }

        let (drawing, ended) = mpsc::channel();
        let draw_until_ended = move || {
            while ended.recv_timeout(REDRAW_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                redraw();
            }
        };
        if std::thread::Builder::new().name("progress".to_owned()).spawn(draw_until_ended).is_err() {
            return Self { drawing: None };
        }

        *line = Some(Line { share: None, text: text.to_owned(), hidden_until: Instant::now() + PAUSE, bar: None });
        Self { drawing: Some(drawing) }
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        if self.drawing.is_some() {
            end();
        }
    }
}

/// Erases the line for good. It stays if a stopped terminal holds up a write, so that a signal
/// still ends the process.
pub(crate) fn end() {
    if let Some(mut line) = LINE.try_lock_for(MAX_END_WAIT).and_then(|mut line| line.take()) {
        line.erase();
    }
}

/// Replaces the content of the line, if there is one. With a share it reads `42 %, TEXT`. The text
/// may be foreign.
pub fn update(share: Option<Share>, text: &str) {
    if let Some(line) = LINE.lock().as_mut() {
        line.share = share;
        text.clone_into(&mut line.text);
    }
}

/// Erases the line, and keeps it away while `print` runs. `print` must not use this module.
pub(crate) fn without_line<T>(print: impl FnOnce() -> T) -> T {
    let mut line = LINE.lock();
    if let Some(line) = line.as_mut() {
        line.erase();
    }
    print()
}

fn redraw() {
    let mut line = LINE.lock();
    let Some(line) = line.as_mut() else { return };

    if Instant::now() >= line.hidden_until && is_screen_free() {
        line.draw();
    }
}

fn is_screen_free() -> bool {
    let terminal = io::stderr();
    // Pagers, editors and the viewer read single keys.
    let reads_keys = tcgetattr(&terminal).is_ok_and(|modes| !modes.local_modes.contains(LocalModes::ICANON));
    let is_in_background = tcgetpgrp(&terminal).is_ok_and(|group| group != rustix::process::getpgrp());

    !reads_keys && !is_in_background && !IS_WITHIN_RESULT.load(Ordering::Relaxed)
}

/// Standard output for results that may meet the line on one terminal.
pub struct ResultOutput {
    out: io::StdoutLock<'static>,
    is_terminal: bool,
}

/// Locks standard output.
pub fn stdout() -> ResultOutput {
    let out = io::stdout().lock();
    ResultOutput { is_terminal: out.is_terminal(), out }
}

impl Write for ResultOutput {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !self.is_terminal || bytes.is_empty() {
            return self.out.write(bytes);
        }

        without_line(|| {
            IS_WITHIN_RESULT.store(!bytes.ends_with(b"\n"), Ordering::Relaxed);
            self.out.write_all(bytes).map(|()| bytes.len())
        })
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_finished_work_has_a_hundred_percent() {
        for (done, total, percent) in
            [(0, 7, 0), (999, 1000, 99), (7, 7, 100), (9, 7, 100), (u64::MAX / 2, u64::MAX, 49)]
        {
            assert_eq!(Share { done, total }.percent(), percent, "{done} of {total}");
        }
    }

    #[test]
    fn text_stays_in_one_line() {
        let text = describe(Some(Share { done: 21, total: 50 }), "a\n\x1b[2Jb");

        assert!(text.starts_with("42 %, a"), "{text}");
        assert!(!text.contains(['\n', '\x1b']), "{text}");
    }
}
