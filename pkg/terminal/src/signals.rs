//! Signals. The first SIGINT or SIGTERM asks the command to stop, the second one ends the process.
//! SIGHUP reloads files.

use std::io::{self, IsTerminal as _};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use signal_hook::low_level::emulate_default_handler;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// A signal handler cannot be installed.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen for signals: {0}")]
pub struct Error(io::Error);

/// Exit code after the second signal (128 + SIGINT).
pub const INTERRUPTED_EXIT_CODE: u8 = 130;

/// Installs the signal handlers, and returns a token that is cancelled once the user asks the
/// command to stop. Requires a runtime.
pub fn stop_on_signal() -> Result<CancellationToken, Error> {
    let mut interrupt = listen(SignalKind::interrupt())?;
    let mut terminate = listen(SignalKind::terminate())?;
    let stop = CancellationToken::new();
    let requested = stop.clone();

    tokio::spawn(async move {
        let mut first = None;
        loop {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }

            let first = first.get_or_insert_with(Instant::now);
            if first.elapsed() > EndSignals::ECHO_TIME {
                std::process::exit(INTERRUPTED_EXIT_CODE.into());
            }
            requested.cancel();
        }
    });
    Ok(stop)
}

fn listen(kind: SignalKind) -> Result<Signal, Error> {
    signal(kind).map_err(Error)
}

/// True once [`EndSignals`] receives the signals, so that the command ends in order.
static ENDS_IN_ORDER: AtomicBool = AtomicBool::new(false);

/// Calls `clean_up` before SIGINT, SIGTERM or SIGHUP ends the process, for commands that block. The
/// process still dies of the signal, as shells expect. A later [`EndSignals`] takes over.
pub fn clean_up_on_signal(clean_up: fn()) -> Result<(), Error> {
    let deadly = [SIGINT, SIGTERM, SIGHUP].into_iter().filter(|signal| !is_ignored(*signal));
    let mut signals = Signals::new(deadly).map_err(Error)?;

    let wait = move || {
        for signal in signals.forever() {
            if !ENDS_IN_ORDER.load(Ordering::Relaxed) {
                clean_up();
                crate::progress::end();
                let _does_not_return = emulate_default_handler(signal);
            }
        }
    };
    std::thread::Builder::new().name("signals".to_owned()).spawn(wait).map_err(Error)?;
    Ok(())
}

/// Returns true if the parent has turned the signal off, as `nohup` does. A handler would undo
/// that. Only Linux tells; elsewhere a process without a terminal is taken to run under `nohup`.
fn is_ignored(signal: i32) -> bool {
    tailwater_os::process::ignores_signal(signal).unwrap_or_else(|| signal == SIGHUP && !has_terminal())
}

fn has_terminal() -> bool {
    io::stdout().is_terminal() || io::stderr().is_terminal()
}

/// Each request to end, for commands that must restore the terminal and save their state.
pub struct EndSignals {
    interrupt: Signal,
    terminate: Signal,
    quit: Signal,
    hangup: Signal,
    /// False under `nohup`, where SIGHUP is ignored.
    has_terminal: bool,
    last: Option<Instant>,
}

impl EndSignals {
    /// The time within which two signals count as one. `timeout` and shells send one signal both to
    /// the process and to its group.
    const ECHO_TIME: Duration = Duration::from_millis(100);

    /// Installs the signal handlers. Requires a runtime.
    pub fn listen() -> Result<Self, Error> {
        let signals = Self {
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
            quit: listen(SignalKind::quit())?,
            hangup: listen(SignalKind::hangup())?,
            has_terminal: has_terminal(),
            last: None,
        };

        ENDS_IN_ORDER.store(true, Ordering::Relaxed);
        Ok(signals)
    }

    /// Waits for the next request. Cancel-safe.
    pub async fn next(&mut self) {
        loop {
            tokio::select! {
                _ = self.interrupt.recv() => {}
                _ = self.terminate.recv() => {}
                _ = self.quit.recv() => {}
                _ = self.hangup.recv(), if self.has_terminal => {}
            }

            let previous = self.last.replace(Instant::now());
            if previous.is_none_or(|previous| previous.elapsed() > Self::ECHO_TIME) {
                return;
            }
        }
    }
}

/// SIGHUP: requests to reload files.
pub struct Hangup(Signal);

impl Hangup {
    /// Installs the signal handler, so that SIGHUP no longer ends the process. Requires a runtime.
    pub fn listen() -> Result<Self, Error> {
        listen(SignalKind::hangup()).map(Self)
    }

    /// Waits for the next signal. Returns false if there will be none. Cancel-safe.
    pub async fn next(&mut self) -> bool {
        self.0.recv().await.is_some()
    }
}
