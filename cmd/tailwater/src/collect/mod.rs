//! The part that `stream` and `agent` share: runs sources, a program and the shipper, and ends them
//! in this order.

pub(crate) mod args;
mod destination;
pub(crate) mod flags;
pub(crate) mod report;

use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tailwater_agent::Shipper;
use tailwater_source::{Checkpoints, NoticeKind, Options, Program, Sink, Sources};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::block_in_place;
use tokio::time::{sleep, timeout};
use xxhash_rust::xxh3::xxh3_64;

use self::args::CollectArgs;
use self::report::Outcome;
use crate::client::{Endpoint, HttpClient};
use crate::error::Error;
use crate::project::state_folder;
use crate::signals::INTERRUPTED_EXIT_CODE;
use crate::terminal::{Screen, print_status};

/// Time for which a server may store nothing at the end.
pub(crate) const PATIENCE: Duration = Duration::from_secs(5);
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);
/// Time for the other sources to see the last lines of a program.
const SETTLE_TIME: Duration = Duration::from_millis(300);
const ECHO_TIME: Duration = Duration::from_millis(100);

/// The default state file for the sources and the server that `identity` describes.
pub(crate) fn default_state(folder: &Path, identity: impl IntoIterator<Item = String>) -> PathBuf {
    folder.join(format!("positions/{:016x}.state", xxh3_64(Vec::from_iter(identity).join("\n").as_bytes())))
}

/// Creates the sink with the positions of a state file.
pub(crate) fn open_sink(
    state: Option<&Path>,
    args: &CollectArgs,
    prints_lines: bool,
) -> Result<Arc<Sink>, tailwater_source::Error> {
    let (checkpoints, warning) = state.map(Checkpoints::open).transpose()?.unwrap_or_default();
    let sink = Sink::new(checkpoints, args.buffer, prints_lines);
    if let Some(text) = warning {
        sink.notify(NoticeKind::Warning, "state", text);
    } else if !sink.checkpoints.is_empty() {
        sink.notify(NoticeKind::Info, "tailwater", "continuing after the last run");
    }
    Ok(sink)
}

pub(crate) struct Collection {
    pub(crate) sources: Sources,
    pub(crate) program: Option<(Program, Arc<Options>)>,
    pub(crate) shipper: Shipper,
    pub(crate) endpoint: Arc<Endpoint>,
    /// The state file and the disk buffer.
    pub(crate) own_paths: Vec<PathBuf>,
}

impl Collection {
    /// Collects until the sources or the program end, or until a signal. `printing` consumes the
    /// terminal's queue; its result is `None` after a second signal.
    pub(crate) async fn run<T>(self, printing: impl Future<Output = T>) -> Result<(Outcome, Option<T>), Error> {
        let Self { sources, program, shipper, endpoint, own_paths } = self;
        let (sink, delivery, started) = (Arc::clone(&shipper.sink), Arc::clone(&shipper.delivery), Instant::now());
        let [interrupt, terminate, quit, hangup] =
            [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::quit(), SignalKind::hangup()]
                .map(|kind| signal(kind).map_err(|error| Error::Failed(format!("cannot listen for signals: {error}"))));
        let (mut interrupt, mut terminate, mut quit, mut hangup) = (interrupt?, terminate?, quit?, hangup?);
        // Under `nohup` neither output is a terminal.
        let has_terminal = io::stdout().is_terminal() || io::stderr().is_terminal();
        let own_paths = own_paths.iter().flat_map(|path| [path.clone(), path.with_added_extension("tmp")]);
        let own_paths = own_paths.chain(state_folder()).flat_map(std::path::absolute).collect();
        let settle_time = if sources.is_empty() { SETTLE_TIME / 10 } else { SETTLE_TIME };
        let mut shipping = tokio::spawn(shipper.run(HttpClient::new(endpoint)));
        let reading = tokio::spawn(sources.run(Arc::clone(&sink), own_paths));
        let work = async {
            let mut exit_code = 0;
            if let Some((program, options)) = &program {
                exit_code = program.run(Arc::clone(&sink), Arc::clone(options)).await;
                sleep(settle_time).await;
                sink.stop();
            }
            let read = reading.await;
            sink.stop();
            sink.to_server.close();
            let shipped = match timeout(MAINTENANCE_INTERVAL, &mut shipping).await {
                Ok(shipped) => shipped,
                Err(_) => {
                    sink.notify(NoticeKind::Info, "tailwater", "sending the remaining lines; Ctrl-C gives up");
                    shipping.await
                }
            };
            read.and(shipped).map_err(|error| Error::Failed(format!("collecting has ended early: {error}")))?;
            block_in_place(|| sink.maintain(true));
            sink.to_terminal.close();
            Ok::<_, Error>((exit_code, Some(printing.await)))
        };
        let (mut work, mut last_signal) = (Box::pin(work), None);
        let (exit_code, printed) = loop {
            // Signals come first: one that has ended the program must not count as a later one.
            tokio::select! {
                biased;
                () = sleep(MAINTENANCE_INTERVAL) => {
                    block_in_place(|| sink.maintain(false));
                    continue;
                }
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
                _ = quit.recv() => {}
                _ = hangup.recv(), if has_terminal => {}
                result = &mut work => break result?,
            }
            // `timeout` and shells send one signal both to the process and to its group.
            let is_echo = last_signal.replace(Instant::now()).is_some_and(|at: Instant| at.elapsed() < ECHO_TIME);
            if !is_echo && sink.is_stopped() {
                block_in_place(|| sink.maintain(true));
                print_status(
                    "\ninterrupted; unsent lines of programs and syslog are lost, the next run sends the others",
                );
                break (INTERRUPTED_EXIT_CODE, None);
            }
            // A program gets the signals instead, and its end stops the rest.
            if program.is_none() {
                sink.stop();
            }
        };
        let delivery = *delivery.lock();
        Ok((Outcome { ledger: sink.ledger(), delivery, duration: started.elapsed(), exit_code }, printed))
    }
}

/// Prints the ledger with the command's `own` figures, and decides on the exit code.
pub(crate) fn conclude(outcome: &Outcome, own: &[String], args: &CollectArgs, screen: Screen) -> Result<(), Error> {
    let is_incomplete = outcome.delivery.postponed + outcome.ledger.sum(|counts| counts.errors) > 0;
    if !args.quiet || outcome.has_losses() || outcome.delivery.postponed > 0 {
        // Starts a new line after the `^C` that the terminal shows.
        let begin = if screen.err_is_terminal { "\n" } else { "" };
        print_status(&format!("{begin}{}", outcome.ledger_text(own, screen.err)));
    }
    match outcome.exit_code {
        0 if outcome.has_losses() || (args.no_follow && is_incomplete) => Err(Error::AlreadyReported),
        0 => Ok(()),
        code => Err(Error::Exit(code)),
    }
}
