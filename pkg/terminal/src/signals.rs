//! Signals. The first SIGINT or SIGTERM asks the command to stop, the second one ends the process.
//! SIGHUP reloads files.

use std::io::{self, IsTerminal as _};
use std::time::{Duration, Instant};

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
        Ok(Self {
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
            quit: listen(SignalKind::quit())?,
            hangup: listen(SignalKind::hangup())?,
            has_terminal: io::stdout().is_terminal() || io::stderr().is_terminal(),
            last: None,
        })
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
