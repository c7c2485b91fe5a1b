//! Writes the rows that have changed, no faster than the terminal reads.
//!
//! The system takes many kilobytes that the terminal has not read. So each write ends with a
//! request for the cursor's position, and the next one waits for the answer. Writes are large while
//! answers are quick, and small on a slow link. Each one takes its rows from the newest frame.

use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};

const MIN_PIECE_BYTES: usize = 400;
const MAX_PIECE_BYTES: usize = 256 << 10;
/// An answer that takes this much longer than the quickest one shows a slow link.
const SLOW: Duration = Duration::from_millis(100);
/// For a terminal that has not answered yet. Some never do.
const FIRST_PATIENCE: Duration = Duration::from_millis(80);
const PATIENCE: Duration = Duration::from_secs(3);
const REQUEST: &str = "\x1b[6n";

#[derive(Default)]
struct State {
    wanted: Vec<String>,
    /// `None` for a row whose content is unknown.
    shown: Vec<Option<String>>,
    /// Sequences that go before the next rows.
    sequences: String,
    /// The row at which the next write begins.
    turn: usize,
    requests: u64,
    answers: u64,
    is_closing: bool,
    has_ended: bool,
}

impl State {
    /// The changed rows from the turn on, as far as they fit.
    fn take_piece(&mut self, max_bytes: usize) -> String {
        let (mut piece, rows, first) = (String::new(), self.wanted.len(), self.turn);
        self.shown.resize(rows, None);
        for row in (0..rows).map(|step| (first + step) % rows) {
            let text = &self.wanted[row];
            if self.shown[row].as_ref() == Some(text) {
                continue;
            }
            if !piece.is_empty() && piece.len() + text.len() > max_bytes {
                break;
            }
            // Each row is placed, so that a wrong guess of a width spoils no other.
            let _infallible = write!(piece, "\x1b[{}H\x1b[K{text}", row + 1);
            (self.shown[row], self.turn) = (Some(text.clone()), row + 1);
        }
        let sequences = std::mem::take(&mut self.sequences);
        if piece.is_empty() { sequences } else { format!("{sequences}\x1b[?2026h{piece}\x1b[?2026l") }
    }
}

#[derive(Default)]
pub(super) struct Painter {
    state: Mutex<State>,
    changed: Condvar,
}

impl Painter {
    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state.lock());
        self.changed.notify_all();
    }

    pub(super) fn show(&self, rows: Vec<String>, is_urgent: bool) {
        self.change(|state| {
            // The status line shows the effect of most keys.
            state.turn = if is_urgent { rows.len().saturating_sub(1) } else { state.turn };
            state.wanted = rows;
        });
    }

    pub(super) fn forget_screen(&self) {
        self.change(|state| (state.shown, state.wanted) = Default::default());
    }

    pub(super) fn send(&self, sequence: &str) {
        self.change(|state| state.sequences.push_str(sequence));
    }

    pub(super) fn note_answer(&self) {
        self.change(|state| state.answers = state.requests.min(state.answers + 1));
    }

    pub(super) fn close(&self) {
        self.change(|state| state.is_closing = true);
    }

    pub(super) fn has_ended(&self) -> bool {
        self.state.lock().has_ended
    }

    /// Ends only after the last answer, which the shell would otherwise get.
    pub(super) fn run(&self) {
        let (mut state, mut max_bytes, mut quickest) = (self.state.lock(), MIN_PIECE_BYTES, SLOW * 5);
        while !state.is_closing || !state.sequences.is_empty() {
            let is_answering = state.answers > 0;
            let mut piece = state.take_piece(if is_answering { max_bytes } else { MAX_PIECE_BYTES });
            if piece.is_empty() {
                self.changed.wait(&mut state);
                continue;
            }
            let (began, is_asking) = (Instant::now(), is_answering || state.requests == 0);
            if is_asking {
                piece.push_str(REQUEST);
                state.requests += 1;
            }
            if MutexGuard::unlocked(&mut state, || {
                io::stdout().write_all(piece.as_bytes()).and_then(|()| io::stdout().flush())
            })
            .is_err()
            {
                break;
            }
            if !is_asking {
                // Without answers, only a write that blocks shows a slow link.
                let pause = began.elapsed().min(PATIENCE / 3);
                self.changed.wait_while_for(&mut state, |state| !state.is_closing, pause);
                continue;
            }
            let patience = if is_answering { PATIENCE } else { FIRST_PATIENCE };
            if self.changed.wait_while_for(&mut state, |state| state.answers < state.requests, patience).timed_out()
                && is_answering
            {
                // The answer is lost, or another program has read it.
                state.requests = state.answers;
            }
            let took = began.elapsed();
            quickest = quickest.min(took);
            max_bytes = match took - quickest {
                extra if extra > SLOW => (max_bytes / 8).max(MIN_PIECE_BYTES),
                extra if extra < SLOW / 3 && piece.len() * 2 > max_bytes => (max_bytes * 3).min(MAX_PIECE_BYTES),
                _ => max_bytes,
            };
        }
        state.has_ended = true;
    }
}
