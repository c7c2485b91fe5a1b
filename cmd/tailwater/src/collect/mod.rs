//! The part that `stream` and `agent` share: runs sources, a program and the shipper, and ends them
//! in this order.

pub(crate) mod args;
pub(crate) mod flags;
pub(crate) mod report;

use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tailwater_agent::Shipper;
use tailwater_client::{Endpoint, HttpClient};
use tailwater_source::{Checkpoints, NoticeKind, Options, Program, Sink, Sources};
use tailwater_terminal::signals::{EndSignals, INTERRUPTED_EXIT_CODE};
use tailwater_terminal::{Screen, print_status};
use tokio::task::block_in_place;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use xxhash_rust::xxh3::xxh3_64;

use self::args::CollectArgs;
use self::report::Outcome;
use crate::error::Error;
use crate::project::state_folder;

/// Time for which a server may store nothing at the end.
pub(crate) const PATIENCE: Duration = Duration::from_secs(5);
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);
/// Time for the other sources to see the last lines of a program.
const SETTLE_TIME: Duration = Duration::from_millis(300);

/// The default state file for the sources that `identity` describes.
pub(crate) fn default_state(folder: &Path, identity: impl IntoIterator<Item = String>) -> PathBuf {
    folder.join(format!("{:016x}.state", xxh3_64(Vec::from_iter(identity).join("\n").as_bytes())))
}

/// Creates the sink with the positions of a state file.
pub(crate) fn open_sink(
    state: Option<&Path>,
    sources: &Sources,
    args: &CollectArgs,
    prints_lines: bool,
) -> Result<Arc<Sink>, tailwater_source::Error> {
    let open = |path| {
        if args.state.is_some() { Checkpoints::open(path) } else { Checkpoints::open_among_others(path, sources) }
    };
    let (checkpoints, warning) = state.map(open).transpose()?.unwrap_or_default();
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
    /// terminal's queue; its result is `None` if it was not waited for.
    pub(crate) async fn run<T>(self, printing: impl Future<Output = T>) -> Result<(Outcome, Option<T>), Error> {
        let (sink, delivery, started) =
            (Arc::clone(&self.shipper.sink), Arc::clone(&self.shipper.delivery), Instant::now());
        let (mut signals, has_program) = (EndSignals::listen()?, self.program.is_some());
        let abort = CancellationToken::new();
        let aborted = abort.clone();
        let mut work = Box::pin(async { Ok::<_, Error>((self.collect(aborted).await?, Some(printing.await))) });
        let mut is_interrupted = false;
        let (exit_code, printed) = loop {
            tokio::select! {
                biased;
                () = signals.next() => {
                    if sink.is_stopped() {
                        abort.cancel();
                        sink.to_terminal.skip_backlog();
                        let printed = timeout(PATIENCE, &mut work).await.ok().transpose()?.and_then(|(_, printed)| printed);
                        break (INTERRUPTED_EXIT_CODE, printed);
                    }
                    is_interrupted = true;
                    // A program gets the signals instead, and its end stops the rest.
                    if !has_program {
                        sink.stop();
                    }
                }
                result = &mut work => break result?,
                () = sleep(MAINTENANCE_INTERVAL) => {
                    // After Ctrl-C nobody wants to watch a flood scroll by.
                    if is_interrupted && io::stdout().is_terminal() {
                        sink.to_terminal.skip_backlog();
                    }
                    block_in_place(|| sink.maintain(false));
                }
            }
        };
        block_in_place(|| sink.maintain(false));
        let delivery = *delivery.lock();
        Ok((Outcome { ledger: sink.ledger(), delivery, duration: started.elapsed(), exit_code }, printed))
    }

    /// Reads and delivers everything. Returns the exit code of the program.
    async fn collect(self, aborted: CancellationToken) -> Result<u8, Error> {
        let Self { sources, program, shipper, endpoint, own_paths } = self;
        let sink = Arc::clone(&shipper.sink);
        let own_paths = own_paths.iter().flat_map(|path| [path.clone(), path.with_added_extension("tmp")]);
        let own_paths = own_paths.chain(state_folder()).flat_map(std::path::absolute).collect();
        // Even alone, the signal that has ended a program must arrive before the stop.
        let settle_time = if sources.is_empty() { SETTLE_TIME / 10 } else { SETTLE_TIME };
        let mut shipping =
            tokio::spawn(shipper.run(HttpClient::new(endpoint), async move { aborted.cancelled().await }));
        let (reading, mut exit_code) = (tokio::spawn(sources.run(Arc::clone(&sink), own_paths)), 0);
        if let Some((program, options)) = program {
            exit_code = program.run(Arc::clone(&sink), options).await;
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
        block_in_place(|| sink.maintain(true));
        sink.to_terminal.close();
        read.and(shipped)
            .map(|()| exit_code)
            .map_err(|error| Error::Failed(format!("collecting has ended early: {error}")))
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
