//! Writes the rows that have changed, no faster than the terminal reads.
//!
//! The system takes many kilobytes that the terminal has not read. So each write ends with a
//! request for the cursor's position, and the next one waits for the reply. Writes are large while
//! replies are quick, and small on a slow link. Each one takes its rows from the newest frame.

use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};

use super::modes::{self, SYNCHRONIZED};

const MIN_PIECE_BYTES: usize = 400;
const MAX_PIECE_BYTES: usize = 256 << 10;
/// A reply that takes this much longer than the quickest one shows a slow link.
const SLOW: Duration = Duration::from_millis(100);
/// The wait for a terminal that has not replied yet. Some never do.
const FIRST_REPLY_TIMEOUT: Duration = Duration::from_millis(80);
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_BLIND_PAUSE: Duration = Duration::from_secs(1);
const CURSOR_REQUEST: &str = "\x1b[6n";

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
    replies: u64,
    is_closing: bool,
    has_ended: bool,
}

impl State {
    /// Takes the waiting sequences, and the changed rows from the turn on as far as they fit.
    fn take_piece(&mut self, max_bytes: usize) -> String {
        let rows = self.wanted.len();
        let first = self.turn;
        self.shown.resize(rows, None);

        let mut piece = String::new();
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
            self.shown[row] = Some(text.clone());
            self.turn = row + 1;
        }

        let sequences = std::mem::take(&mut self.sequences);
        if piece.is_empty() {
            return sequences;
        }
        format!("{sequences}{}{piece}{}", modes::set(SYNCHRONIZED), modes::reset(SYNCHRONIZED))
    }
}

/// The size of writes, which follows the delay of replies.
struct Pace {
    max_bytes: usize,
    quickest_reply: Duration,
}

impl Pace {
    fn adapt(&mut self, written_bytes: usize, delay: Duration) {
        self.quickest_reply = self.quickest_reply.min(delay);
        let extra_delay = delay - self.quickest_reply;

        if extra_delay > SLOW {
            self.max_bytes = (self.max_bytes / 8).max(MIN_PIECE_BYTES);
        } else if extra_delay < SLOW / 3 && written_bytes * 2 > self.max_bytes {
            self.max_bytes = (self.max_bytes * 3).min(MAX_PIECE_BYTES);
        }
    }
}

pub(super) fn write_now(text: &str) -> io::Result<()> {
    io::stdout().write_all(text.as_bytes())?;
    io::stdout().flush()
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

    pub(super) fn show(&self, rows: Vec<String>, is_after_key: bool) {
        self.change(|state| {
            // The status line shows the effect of most keys.
            if is_after_key {
                state.turn = rows.len().saturating_sub(1);
            }
            state.wanted = rows;
        });
    }

    pub(super) fn forget_screen(&self) {
        self.change(|state| {
            state.shown.clear();
            state.wanted.clear();
        });
    }

    pub(super) fn send(&self, sequence: &str) {
        self.change(|state| state.sequences.push_str(sequence));
    }

    pub(super) fn note_reply(&self) {
        self.change(|state| state.replies = state.requests.min(state.replies + 1));
    }

    pub(super) fn close(&self) {
        self.change(|state| state.is_closing = true);
    }

    pub(super) fn has_ended(&self) -> bool {
        self.state.lock().has_ended
    }

    /// Writes until it is closed. It ends only after the last reply, which the shell would
    /// otherwise get.
    pub(super) fn run(&self) {
        let mut state = self.state.lock();
        let mut pace = Pace { max_bytes: MIN_PIECE_BYTES, quickest_reply: SLOW * 5 };

        while !state.is_closing || !state.sequences.is_empty() {
            let has_replied = state.replies > 0;
            let mut piece = state.take_piece(if has_replied { pace.max_bytes } else { MAX_PIECE_BYTES });
            if piece.is_empty() {
                self.changed.wait(&mut state);
                continue;
            }

            let began = Instant::now();
            let is_asking = has_replied || state.requests == 0;
            if is_asking {
                piece.push_str(CURSOR_REQUEST);
                state.requests += 1;
            }
            if MutexGuard::unlocked(&mut state, || write_now(&piece)).is_err() {
                break;
            }

            if !is_asking {
                // Without replies, only a write that blocks shows a slow link.
                let pause = began.elapsed().min(MAX_BLIND_PAUSE);
                self.changed.wait_while_for(&mut state, |state| !state.is_closing, pause);
                continue;
            }

            let timeout = if has_replied { REPLY_TIMEOUT } else { FIRST_REPLY_TIMEOUT };
            let waited = self.changed.wait_while_for(&mut state, |state| state.replies < state.requests, timeout);
            if waited.timed_out() && has_replied {
                // The reply is lost, or another program has read it.
                state.requests = state.replies;
            }
            pace.adapt(piece.len(), began.elapsed());
        }

        state.has_ended = true;
    }
}
