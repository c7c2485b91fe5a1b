//! Signals. The first SIGINT or SIGTERM asks the command to stop, the second one ends the process.
//! SIGHUP reloads files.

use std::io::{self, IsTerminal as _};
use std::time::{Duration, Instant};

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

use crate::error::Error;

/// Exit code after the second signal (128 + SIGINT).
pub(crate) const INTERRUPTED_EXIT_CODE: u8 = 130;

/// Set once the user asks the command to stop. Cheap to clone.
#[derive(Clone)]
pub(crate) struct StopSignal(watch::Receiver<bool>);

impl StopSignal {
    /// Installs the signal handlers. Requires a runtime.
    pub(crate) fn listen() -> Result<Self, Error> {
        let failed = |e| Error::Failed(format!("cannot listen for signals: {e}"));
        let mut interrupt = signal(SignalKind::interrupt()).map_err(failed)?;
        let mut terminate = signal(SignalKind::terminate()).map_err(failed)?;
        let (sender, receiver) = watch::channel(false);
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
                sender.send_replace(true);
            }
        });
        Ok(Self(receiver))
    }

    /// Creates a signal that its sender triggers, for commands with their own end and for tests.
    pub(crate) fn manual() -> (watch::Sender<bool>, Self) {
        let (sender, receiver) = watch::channel(false);
        (sender, Self(receiver))
    }

    pub(crate) fn is_requested(&self) -> bool {
        *self.0.borrow()
    }

    /// Returns once a stop has been requested. Cancel-safe.
    pub(crate) async fn wait(&mut self) {
        if self.0.wait_for(|requested| *requested).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// Each request to end, for commands that must restore the terminal and save their state.
pub(crate) struct EndSignals {
    signals: [Signal; 4],
    /// Under `nohup` neither output is a terminal, and SIGHUP is ignored.
    has_terminal: bool,
    last: Option<Instant>,
}

impl EndSignals {
    /// `timeout` and shells send one signal both to the process and to its group.
    const ECHO_TIME: Duration = Duration::from_millis(100);

    /// Installs the signal handlers. Requires a runtime.
    pub(crate) fn listen() -> Result<Self, Error> {
        let [interrupt, terminate, quit, hangup] =
            [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::quit(), SignalKind::hangup()]
                .map(|kind| signal(kind).map_err(|e| Error::Failed(format!("cannot listen for signals: {e}"))));
        let has_terminal = io::stdout().is_terminal() || io::stderr().is_terminal();
        Ok(Self { signals: [interrupt?, terminate?, quit?, hangup?], has_terminal, last: None })
    }

    /// Waits for the next request. Cancel-safe.
    pub(crate) async fn next(&mut self) {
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
pub(crate) struct Hangup(Signal);

impl Hangup {
    /// Installs the signal handler, so that SIGHUP no longer ends the process. Requires a runtime.
    pub(crate) fn listen() -> Result<Self, Error> {
        signal(SignalKind::hangup()).map(Self).map_err(|e| Error::Failed(format!("cannot listen for signals: {e}")))
    }

    /// Waits for the next signal. Returns false if there will be none. Cancel-safe.
    pub(crate) async fn next(&mut self) -> bool {
        self.0.recv().await.is_some()
    }
}
