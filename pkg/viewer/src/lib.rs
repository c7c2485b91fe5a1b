//! The viewer of logs: the web page's twin in a terminal.
//!
//! ```text
//! server ─▶ source (tasks) ─▶ app: log or overview ─▶ draw ─▶ tty ─▶ terminal ─▶ keys ─▶ app
//! ```
//!
//! Invariants:
//! * The loop never waits for the terminal or the server, so neither can delay a key or the tail.
//! * A screen that does not change writes no byte.

mod actions;
mod app;
mod backend;
mod commands;
mod dialog;
mod draw;
mod fields;
pub mod filter;
mod line;
mod log;
mod overview;
mod plain;
mod route;
mod save;
mod tty;
mod window;

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::process::{Signal, getpid, kill_process};
use tailwater_client::Endpoint;
use tailwater_terminal::signals::{self, EndSignals};
use tailwater_terminal::take_new_status;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use self::app::{App, Effect};
use self::backend::Source;
pub use self::plain::print_plain;
pub use self::route::{Focus, Link, Route, nanos};
use self::tty::Terminal;
pub use self::tty::is_available;

/// Lines that the viewer keeps in memory unless the user chooses another number.
pub const DEFAULT_KEPT_LINES: u32 = 200_000;
/// When it is full, the tail stops reading, and the server keeps the lines.
const MAX_QUEUED_NEWS: usize = 16;
const FRAME_INTERVAL: Duration = Duration::from_millis(105);
/// From this rate on, frames come half as often.
const BUSY_LINES_PER_SECOND: f64 = 50.0;
const IDLE_INTERVAL: Duration = Duration::from_millis(500);

/// Why the viewer cannot run. It shows the errors of requests itself.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The terminal cannot be opened or set up.
    #[error("cannot use the terminal: {0}")]
    Terminal(#[from] io::Error),
    /// The handlers that restore the terminal cannot be installed.
    #[error(transparent)]
    Signals(#[from] signals::Error),
}

/// Returns rows that stand above the viewer.
pub(crate) type Panel = Box<dyn Fn() -> Vec<String> + Send>;

/// The first screen of the viewer, and its settings.
pub struct Options {
    /// The filter and the time range.
    pub route: Route,
    /// Lines to keep in memory.
    pub max_lines: usize,
    /// Uses no colours.
    pub no_color: bool,
    /// Keys and patterns are those of logtap where they differ.
    pub is_logtap: bool,
    /// Rows of the calling command, above the lines.
    pub panel: Option<Panel>,
    /// Begins with a replay from the route's focus.
    pub replay_speed: Option<f64>,
    /// The first text of the status line.
    pub note: Option<String>,
}

impl Options {
    /// The default settings for a route.
    pub fn new(route: Route) -> Self {
        Self {
            route,
            max_lines: DEFAULT_KEPT_LINES as usize,
            no_color: false,
            is_logtap: false,
            panel: None,
            replay_speed: None,
            note: None,
        }
    }
}

/// Shows the viewer until the user quits or a signal arrives. Messages of
/// [`tailwater_terminal::print_status`] appear in its status line, and on standard error at its
/// end.
pub async fn show(endpoint: Arc<Endpoint>, options: Options) -> Result<(), Error> {
    let listen = |number: Signal| signal(SignalKind::from_raw(number.as_raw()));
    let mut ends = EndSignals::listen()?;
    let mut resizes = listen(Signal::WINCH)?;
    let mut suspends = listen(Signal::TSTP)?;
    let (sender, mut news) = mpsc::channel(MAX_QUEUED_NEWS);
    let mut app = App::new(Source { endpoint, news: sender }, options);
    let mut terminal = Terminal::open()?;
    let mut due = Instant::now();
    let mut drawn = Instant::now();
    let mut is_after_key = false;
    loop {
        if Instant::now() >= due {
            if let Some(text) = take_new_status() {
                app.say(text);
            }
            app.size = tty::size();
            app.tick(is_after_key);
            let (width, height) = app.size;
            terminal.show(draw::draw(&mut app, width, height), std::mem::take(&mut is_after_key));
            let is_replaying = app.log().is_some_and(|log| log.replay.is_some());
            drawn = Instant::now();
            due = drawn + if is_replaying { FRAME_INTERVAL } else { IDLE_INTERVAL };
        }
        tokio::select! {
            biased;
            () = ends.next() => return Ok(()),
            key = terminal.keys.recv() => {
                let Some(key) = key else { return Ok(()) };
                app.press(&key);
                due = drawn;
                is_after_key = true;
            }
            _ = resizes.recv() => {
                terminal.forget_screen();
                due = drawn;
            }
            _ = suspends.recv() => {
                drop(terminal);
                // Another thread may get the signal, and this one runs on for a moment.
                let mut continued = listen(Signal::CONT)?;
                kill_process(getpid(), Signal::STOP).map_err(io::Error::from)?;
                continued.recv().await;
                terminal = Terminal::open()?;
                due = drawn;
                terminal.take_clicks(app.takes_clicks);
            }
            Some(letter) = news.recv() => {
                let is_busy = app.log().is_some_and(|log| log.lines_per_second() >= BUSY_LINES_PER_SECOND);
                let interval = match letter.1 {
                    backend::News::Pages(_) | backend::News::Summary(_) => Duration::ZERO,
                    _ => FRAME_INTERVAL * (1 + u32::from(is_busy)),
                };
                app.take_news(letter);
                due = due.min(drawn + interval);
            }
            () = tokio::time::sleep_until(due.into()) => {}
        }
        for effect in app.effects.drain(..) {
            match effect {
                Effect::Copy(text) => terminal.copy(text),
                Effect::TakeClicks(is_on) => terminal.take_clicks(is_on),
                Effect::Ring => terminal.ring(),
                Effect::Quit => return Ok(()),
            }
        }
    }
}
