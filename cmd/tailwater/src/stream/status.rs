//! The status line. It is the last line of the output and is erased before anything is printed, so
//! the terminal's scrollback stays intact.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tailwater_agent::Delivery;
use tailwater_model::format::{format_count, format_number};
use tailwater_source::Sink;
use tailwater_terminal::escape;
use tailwater_terminal::render::cut_to_cells;
use tailwater_terminal::style::Palette;
use unicode_width::UnicodeWidthStr as _;

pub(super) const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
const DEFAULT_COLUMNS: usize = 80;

pub(super) fn columns() -> usize {
    let size = rustix::termios::tcgetwinsize(io::stdout()).ok().filter(|size| size.ws_col > 1);
    size.map_or(DEFAULT_COLUMNS, |size| size.ws_col.into())
}

pub(super) struct StatusLine {
    pub(super) is_enabled: bool,
    pub(super) palette: Palette,
    pub(super) delivery: Arc<Mutex<Delivery>>,
    pub(super) filters: String,
    /// Parts that are shown if there is room.
    pub(super) hints: Vec<String>,
    /// An unfinished line of the program, which takes the place of the status.
    pub(super) prompt: Option<String>,
    pub(super) state: State,
}

#[derive(Default)]
pub(super) struct State {
    /// The text on the screen.
    drawn: String,
    figures: String,
    /// The time of the figures, and the lines until then.
    measured: Option<(Instant, u64)>,
}

impl StatusLine {
    pub(super) fn erase(&mut self, out: &mut impl Write) -> io::Result<()> {
        if std::mem::take(&mut self.state.drawn).is_empty() { Ok(()) } else { out.write_all(b"\r\x1b[K") }
    }

    /// Draws the line if it has changed. `waiting` is the number of lines during a pause.
    pub(super) fn draw(&mut self, out: &mut impl Write, sink: &Sink, waiting: Option<u64>) -> io::Result<()> {
        // A line that wraps could not be erased.
        let text = match &self.prompt {
            Some(prompt) => cut_to_cells(prompt, columns() - 1),
            None if self.is_enabled => self.palette.inverse(self.text(sink, waiting, columns() - 1)).to_string(),
            None => return Ok(()),
        };
        if text != self.state.drawn {
            self.erase(out)?;
            out.write_all(text.as_bytes())?;
            self.state.drawn = text;
        }
        Ok(())
    }

    fn text(&mut self, sink: &Sink, waiting: Option<u64>, cells: usize) -> String {
        if self.state.measured.is_none_or(|(at, lines)| lines == 0 || at.elapsed() >= REFRESH_INTERVAL) {
            self.measure(sink);
        }
        let pause = waiting.map(|lines| format!("PAUSED, {} waiting · ", format_count(lines, "line")));
        let mut text = format!(" {}{} ", pause.unwrap_or_default(), self.state.figures);
        if !self.filters.is_empty() {
            text = format!("{text}· filter: {} ", escape::one_line(&self.filters));
        }
        for hint in &self.hints {
            let hint = if waiting.is_some() { hint.replace("pause", "resume") } else { hint.clone() };
            text = Some(format!("{text}· {hint} ")).filter(|longer| longer.width() <= cells).unwrap_or(text);
        }
        cut_to_cells(&text, cells)
    }

    fn measure(&mut self, sink: &Sink) {
        let ledger = sink.ledger();
        let (lines, gaps) = (ledger.sum(|counts| counts.lines), ledger.sum(|counts| counts.gaps));
        let before = self.state.measured.replace((Instant::now(), lines));
        let rate = before
            .map_or(0.0, |(at, before)| (lines - before) as f64 / at.elapsed().max(REFRESH_INTERVAL).as_secs_f64());
        let mut parts = vec![
            format_count(ledger.sum(|counts| (counts.lines > 0).into()), "source"),
            format!("{} lines/s", format_number(rate.round() as u64)),
            format!("{} dropped", format_number(ledger.sum(|counts| counts.dropped) + self.delivery.lock().refused)),
        ];
        parts.extend((gaps > 0).then(|| format_count(gaps, "possible gap")));
        self.state.figures = parts.join(" · ");
    }
}
