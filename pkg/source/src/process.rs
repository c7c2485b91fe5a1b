//! Runs a program and reads both of its outputs. It stays in our process group and keeps standard
//! input, so the terminal's Ctrl-C and the user's answers reach it.

use std::ffi::OsString;
use std::io::{self, IsTerminal as _};
use std::os::fd::OwnedFd;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use rustix::fs::{Mode, OFlags};
use rustix::process::{Pid, Signal};
use rustix::{pty, termios};
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe::Receiver;
use tokio::process::{Child, Command};
use tokio::signal::unix::{self, SignalKind};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::assembler::wait_until;
use crate::context::{BACKOFF, Context};
use crate::pipe::{PipeLines, READ_BYTES, last_overwrite};
use crate::queue::Retention;
use crate::{Event, NoticeKind, Options, Sink};

const KILL_DELAY: Duration = Duration::from_secs(5);
/// Silence after the end of the program at which reading ends. A daemon may keep the pipes open.
const DRAIN_SILENCE: Duration = Duration::from_secs(1);
const SILENCE_HINT_DELAY: Duration = Duration::from_secs(10);
const PROMPT_DELAY: Duration = Duration::from_millis(250);
/// A run of this length resets the backoff of `restart`.
const STABLE_RUN: Duration = Duration::from_secs(10);
const NOT_EXECUTABLE: u8 = 126;
const NOT_FOUND: u8 = 127;

/// A program to run.
#[derive(Clone, Debug)]
pub struct Program {
    /// A path, or a name that is searched for on the `PATH`.
    pub path: OsString,
    /// The arguments, which no shell interprets.
    pub arguments: Vec<OsString>,
    /// It shares our standard input.
    pub has_input: bool,
    /// Connect its standard output to a pseudo-terminal.
    pub pty: bool,
    /// Start it again whenever it ends.
    pub restart: bool,
}

/// The state that the supervisor shares with the reader.
#[derive(Clone, Copy, Default)]
struct Phase {
    is_interrupted: bool,
    has_exited: bool,
}

struct Signals {
    interrupt: unix::Signal,
    terminate: unix::Signal,
    hangup: unix::Signal,
}

impl Signals {
    fn listen() -> io::Result<Self> {
        Ok(Self {
            interrupt: unix::signal(SignalKind::interrupt())?,
            terminate: unix::signal(SignalKind::terminate())?,
            hangup: unix::signal(SignalKind::hangup())?,
        })
    }

    async fn next(&mut self) -> Signal {
        let Self { interrupt, terminate, hangup } = self;
        tokio::select! {
            _ = interrupt.recv() => Signal::INT,
            _ = terminate.recv() => Signal::TERM,
            _ = hangup.recv() => Signal::HUP,
        }
    }
}

impl Program {
    /// The name in labels and notices.
    pub fn name(&self) -> String {
        Path::new(&self.path).file_name().unwrap_or(&self.path).to_string_lossy().into_owned()
    }

    /// Runs the program and passes signals on to it. Returns its exit code as a shell would.
    pub fn run(&self, sink: Arc<Sink>, options: Arc<Options>) -> BoxFuture<'_, u8> {
        Box::pin(async move {
            let context = Context::new(sink, options, self.name(), String::new());
            self.run_and_restart(&context).await.unwrap_or_else(|error| {
                let (code, reason) = match error.kind() {
                    io::ErrorKind::NotFound => {
                        (NOT_FOUND, "not found (for a shell command, write -- sh -c '…')".to_owned())
                    }
                    _ => (NOT_EXECUTABLE, error.to_string()),
                };

                let text = format!("cannot run {}: {reason}", self.path.display());
                context.sink.notify(NoticeKind::Error, &context.name, text);
                code
            })
        })
    }

    async fn run_and_restart(&self, context: &Arc<Context>) -> io::Result<u8> {
        let mut signals = Signals::listen()?;
        let mut backoff = BACKOFF;
        loop {
            let (mut child, pipes) = self.spawn()?;
            let started = Instant::now();
            let phase = watch::Sender::new(Phase::default());
            let reading = self.read(context, child.id().unwrap_or_default(), pipes, phase.subscribe());
            let (code, ()) = tokio::join!(supervise(context, &mut child, &mut signals, &phase), reading);
            let code = code?;
            let restarts = self.restart && !phase.borrow().is_interrupted;
            let next = if restarts { ", restarting it" } else { "" };

            context.sink.notify(NoticeKind::Ended, &context.name, format!("ended with exit code {code}{next}"));
            if started.elapsed() > STABLE_RUN {
                backoff.reset();
            }
            if !restarts || tokio::time::timeout(backoff.next_delay(), signals.next()).await.is_ok() {
                return Ok(code);
            }
        }
    }

    fn spawn(&self) -> io::Result<(Child, [Receiver; 2])> {
        let pipe = || io::pipe().map(|(ours, theirs)| (OwnedFd::from(ours), OwnedFd::from(theirs)));
        let (out, child_out) = if self.pty { open_pty()? } else { pipe()? };
        let (err, child_err) = pipe()?;
        let mut command = Command::new(&self.path);
        command
            .args(&self.arguments)
            .stdin(if self.has_input { Stdio::inherit() } else { Stdio::null() })
            .stdout(child_out)
            .stderr(child_err);
        if std::env::var_os("PYTHONUNBUFFERED").is_none() {
            command.env("PYTHONUNBUFFERED", "1");
        }

        let pipes = [receiver(out)?, receiver(err)?];
        Ok((command.spawn()?, pipes))
    }

    async fn read(&self, context: &Arc<Context>, pid: u32, pipes: [Receiver; 2], mut phase: watch::Receiver<Phase>) {
        let name = &context.name;
        let sink = &context.sink;
        let pid = pid.to_string();
        let streams = ["stdout", "stderr"].map(|output| {
            context.stream(name, &[("service_name", name), ("job", "process"), ("stream", output)], &[("pid", &pid)])
        });
        let mut lines = PipeLines::new(context, &streams);

        lines.is_terminal = self.pty;
        let [mut out, mut err] = pipes;
        let mut is_open = [true; 2];
        let mut buffers = [vec![0; READ_BYTES], vec![0; READ_BYTES]];
        let mut hint_at = (!self.pty).then(|| Instant::now() + SILENCE_HINT_DELAY);
        let mut prompt_of = None;
        let mut leave_at = None;
        let is_interactive = self.has_input && io::stdin().is_terminal();

        while is_open.contains(&true) && leave_at.is_none_or(|at| Instant::now() < at) {
            let Phase { is_interrupted, has_exited } = *phase.borrow_and_update();
            if is_interrupted && has_exited {
                // A daemon that keeps writing must not outlast Ctrl-C.
                leave_at.get_or_insert(Instant::now() + DRAIN_SILENCE);
            }

            let [out_buffer, err_buffer] = &mut buffers;
            let either = async {
                tokio::select! {
                    length = out.read(out_buffer), if is_open[0] => (0, length),
                    length = err.read(err_buffer), if is_open[1] => (1, length),
                }
            };

            let began = Instant::now();
            let mut read = None;
            tokio::select! {
                biased;
                result = either => read = Some(result),
                () = wait_until(lines.assembler.deadline()) => {}
                _ = phase.changed() => {}
                () = sleep(DRAIN_SILENCE), if has_exited => break,
                () = sleep(PROMPT_DELAY), if prompt_of.is_some() => {
                    let text = last_overwrite(lines.readers[prompt_of.take().unwrap_or(0)].unfinished());
                    sink.to_terminal.push(Event::Prompt(String::from_utf8_lossy(text).into_owned()), Retention::Kept);
                }
                () = wait_until(hint_at) => {
                    hint_at = None;
                    let text = "no output yet; some programs buffer their output in a pipe, so try --pty";
                    sink.notify(NoticeKind::Info, name, text);
                }
            }

            lines.add_idle(began.elapsed());
            if let Some((output, length)) = read {
                // The end of a pseudo-terminal is an error.
                let length = length.unwrap_or(0);
                lines.push(output, &buffers[output][..length]);
                is_open[output] = length > 0;
                hint_at = None;
                prompt_of = (is_interactive && !lines.readers[output].unfinished().is_empty()).then_some(output);
            }

            lines.assembler.release_due();
            if context.options.blocks_when_full && !is_interrupted {
                sink.send(lines.take());
                tokio::select! {
                    () = sink.room() => {}
                    _ = phase.wait_for(|phase| phase.is_interrupted) => {}
                }
            } else {
                sink.send_evictable(lines.take()).await;
            }
        }

        sink.send(lines.finish());
    }
}

fn receiver(pipe: OwnedFd) -> io::Result<Receiver> {
    rustix::io::ioctl_fionbio(&pipe, true)?;
    Receiver::from_owned_fd_unchecked(pipe)
}

/// Passes signals on until the program has ended and its outputs are read. Returns its exit code.
async fn supervise(
    context: &Context,
    child: &mut Child,
    signals: &mut Signals,
    phase: &watch::Sender<Phase>,
) -> io::Result<u8> {
    let mut status = None;
    let mut kill_at = None;
    loop {
        let was_interrupted = phase.borrow().is_interrupted;
        let signal = tokio::select! {
            biased;
            signal = signals.next() => if was_interrupted && signal == Signal::INT { Signal::TERM } else { signal },
            () = context.sink.stopped(), if !was_interrupted => Signal::TERM,
            () = wait_until(kill_at) => Signal::KILL,
            result = child.wait(), if status.is_none() => {
                phase.send_modify(|phase| phase.has_exited = true);
                status = Some(result?);
                continue;
            }
            () = phase.closed(), if status.is_some() => break,
        };

        phase.send_modify(|phase| phase.is_interrupted = true);
        if signal == Signal::KILL {
            kill_at = None;
        } else if signal != Signal::INT {
            kill_at.get_or_insert(Instant::now() + KILL_DELAY);
        }

        if (signal != Signal::INT || !is_in_foreground())
            && let Some(pid) = child.id().and_then(|pid| Pid::from_raw(pid.try_into().ok()?))
        {
            let _already_ended = rustix::process::kill_process(pid, signal);
        }
    }

    let code = status.and_then(|status| status.code().or(status.signal().map(|signal| 128 + signal)));
    Ok(code.unwrap_or(1) as u8)
}

/// Returns true if a terminal sends its Ctrl-C to our whole process group.
fn is_in_foreground() -> bool {
    std::fs::File::open("/dev/tty").is_ok_and(|tty| termios::tcgetpgrp(tty) == Ok(rustix::process::getpgrp()))
}

/// Opens both ends of a pseudo-terminal, ours first. It does not become a controlling terminal.
fn open_pty() -> io::Result<(OwnedFd, OwnedFd)> {
    let ours = pty::openpt(pty::OpenptFlags::RDWR | pty::OpenptFlags::NOCTTY)?;
    rustix::io::fcntl_setfd(&ours, rustix::io::FdFlags::CLOEXEC)?;
    pty::grantpt(&ours)?;
    pty::unlockpt(&ours)?;

    let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
    let theirs = rustix::fs::open(pty::ptsname(&ours, Vec::new())?, flags, Mode::empty())?;
    let default_size = termios::Winsize { ws_row: 24, ws_col: 120, ws_xpixel: 0, ws_ypixel: 0 };
    termios::tcsetwinsize(&theirs, termios::tcgetwinsize(io::stdout()).unwrap_or(default_size))?;
    Ok((ours, theirs))
}
