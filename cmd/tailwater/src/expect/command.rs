//! The command of `expect`. It stays in our process group and keeps standard input, so it can ask
//! its user. Its standard output goes to standard error, which leaves the former to the lines.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::process::ExitStatus;

use rustix::process::{Pid, Signal, getpgrp, kill_process};
use rustix::termios::tcgetpgrp;
use tokio::process::Command;
use tokio::signal::unix::{self, SignalKind};

use crate::error::Error;

/// Shells add this to the number of a signal to make an exit code.
const SIGNAL_EXIT_BASE: u8 = 128;

/// The requests to end the process.
pub(super) struct Signals {
    interrupt: unix::Signal,
    terminate: unix::Signal,
}

impl Signals {
    pub(super) fn listen() -> Result<Self, Error> {
        let listen =
            |kind| unix::signal(kind).map_err(|error| Error::Failed(format!("cannot listen for signals: {error}")));
        Ok(Self { interrupt: listen(SignalKind::interrupt())?, terminate: listen(SignalKind::terminate())? })
    }

    /// Runs some work until a signal arrives.
    pub(super) async fn unless_ended<T>(&mut self, work: impl Future<Output = T>) -> Result<T, Error> {
        tokio::select! {
            biased;
            signal = self.next() => Err(ended_by(signal)),
            result = work => Ok(result),
        }
    }

    async fn next(&mut self) -> Signal {
        tokio::select! {
            _ = self.interrupt.recv() => Signal::INT,
            _ = self.terminate.recv() => Signal::TERM,
        }
    }
}

fn ended_by(signal: Signal) -> Error {
    Error::Exit(SIGNAL_EXIT_BASE + signal.as_raw() as u8)
}

/// Runs a program to its end, and passes signals on to it. Returns the description of its failure.
///
/// # Errors
/// It cannot be started, or this process was asked to end.
pub(super) async fn run(
    program: &OsStr,
    arguments: &[OsString],
    signals: &mut Signals,
) -> Result<Option<String>, Error> {
    let name = program.display();
    let mut child = Command::new(program).args(arguments).stdout(io::stderr()).spawn().map_err(|error| {
        Error::Usage(match error.kind() {
            io::ErrorKind::NotFound => {
                format!("cannot run {name}: not found (for a shell command, write -- sh -c '…')")
            }
            _ => format!("cannot run {name}: {error}"),
        })
    })?;

    let mut ending = None;
    let status: ExitStatus = loop {
        let signal = tokio::select! {
            biased;
            signal = signals.next() => signal,
            status = child.wait() => break status.map_err(|error| Error::Failed(format!("{name}: {error}")))?,
        };

        // A terminal sends Ctrl-C to the program too, and many take a second one for an emergency.
        let has_got_it = signal == Signal::INT && ending.is_none() && is_in_foreground();
        if !has_got_it && let Some(pid) = child.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            let _may_have_ended = kill_process(pid, signal);
        }
        ending = Some(signal);
    };

    match ending {
        Some(signal) => Err(ended_by(signal)),
        None => Ok((!status.success()).then(|| format!("{name} has failed ({status})"))),
    }
}

fn is_in_foreground() -> bool {
    File::open("/dev/tty").is_ok_and(|terminal| tcgetpgrp(terminal).is_ok_and(|group| group == getpgrp()))
}
