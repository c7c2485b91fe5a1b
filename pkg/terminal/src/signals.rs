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
            if first.get_or_insert_with(Instant::now).elapsed() > EndSignals::ECHO_TIME {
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
    signals: [Signal; 4],
    /// Under `nohup` neither output is a terminal, and SIGHUP is ignored.
    has_terminal: bool,
    last: Option<Instant>,
}

impl EndSignals {
    /// `timeout` and shells send one signal both to the process and to its group.
    const ECHO_TIME: Duration = Duration::from_millis(100);

    /// Installs the signal handlers. Requires a runtime.
    pub fn listen() -> Result<Self, Error> {
        let signals = [
            listen(SignalKind::interrupt())?,
            listen(SignalKind::terminate())?,
            listen(SignalKind::quit())?,
            listen(SignalKind::hangup())?,
        ];
        let has_terminal = io::stdout().is_terminal() || io::stderr().is_terminal();
        Ok(Self { signals, has_terminal, last: None })
    }

    /// Waits for the next request. Cancel-safe.
    pub async fn next(&mut self) {
        let [interrupt, terminate, quit, hangup] = &mut self.signals;
        loop {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
                _ = quit.recv() => {}
                _ = hangup.recv(), if self.has_terminal => {}
            }
            if self.last.replace(Instant::now()).is_none_or(|last| last.elapsed() > Self::ECHO_TIME) {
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
