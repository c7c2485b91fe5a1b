//! The part that `stream` and `agent` share: runs sources and a program for the agent's run loop,
//! and turns signals into its end.

pub(crate) mod args;
pub(crate) mod brokers;
pub(crate) mod flags;
pub(crate) mod reading;
pub(crate) mod report;

use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tailwater_agent::{Agent, AgentOptions, Fanout, Server};
use tailwater_client::{Endpoint, HttpClient};
use tailwater_source::{Checkpoints, NoticeKind, Options, Program, Sink, Sources};
use tailwater_terminal::signals::{EndSignals, INTERRUPTED_EXIT_CODE};
use tailwater_terminal::{Screen, print_status};
use tokio::task::{JoinError, block_in_place};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use xxhash_rust::xxh3::xxh3_64;

use self::args::CollectArgs;
use self::report::Outcome;
use crate::error::Error;
use crate::project::state_folder;

/// Time for which a server may store nothing at the end.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// Time after which the user is told that the command waits for the server.
const DRAIN_NOTICE_DELAY: Duration = Duration::from_secs(1);
/// Time between two cuts of the terminal's backlog after Ctrl-C.
const SKIP_INTERVAL: Duration = Duration::from_secs(1);
/// Time for the other sources to see the last lines of a program.
const SETTLE_TIME: Duration = Duration::from_millis(300);

/// The default state file for the sources that `identity` describes.
pub(crate) fn default_state(folder: &Path, identity: impl IntoIterator<Item = String>) -> PathBuf {
    let identity = Vec::from_iter(identity).join("\n");
    folder.join(format!("{:016x}.state", xxh3_64(identity.as_bytes())))
}

/// Creates the sink with the positions of a state file.
pub(crate) fn open_sink(
    state: Option<&Path>,
    sources: &Sources,
    args: &CollectArgs,
    prints_lines: bool,
) -> Result<Arc<Sink>, tailwater_source::Error> {
    let (checkpoints, warning) = match state {
        Some(path) if args.state.is_some() => Checkpoints::open(path)?,
        Some(path) => Checkpoints::open_among_others(path, sources)?,
        None => (Checkpoints::default(), None),
    };

    let sink = Sink::new(checkpoints, args.buffer, prints_lines);
    if let Some(text) = &warning
        && sources.skip_history()
    {
        let text = format!("{text}, with their last lines (--tail). Earlier lines since the last run may be missing");
        sink.notify(NoticeKind::Gap, "state", text);
    } else if let Some(text) = warning {
        sink.notify(NoticeKind::Warning, "state", format!("{text}, so lines may be repeated"));
    } else if !sink.checkpoints.is_empty() {
        sink.notify(NoticeKind::Info, "tailwater", "continuing after the last run");
    }
    Ok(sink)
}

/// The sources of a command, and the server that gets their lines.
pub(crate) struct Collection {
    pub(crate) sources: Sources,
    pub(crate) program: Option<(Program, Arc<Options>)>,
    pub(crate) fanout: Arc<Fanout>,
    pub(crate) options: AgentOptions,
    pub(crate) endpoint: Arc<Endpoint>,
    /// True if a source has lines with their own times, which may need backfill.
    pub(crate) has_own_times: bool,
    /// The state file and the disk buffer.
    pub(crate) own_paths: Vec<PathBuf>,
}

impl Collection {
    /// Collects until the sources or the program end, or until a signal. `printing` consumes the
    /// terminal's queue; its result is `None` if it was not waited for.
    pub(crate) async fn run<T>(self, printing: impl Future<Output = T>) -> Result<(Outcome, Option<T>), Error> {
        let started = Instant::now();
        let fanout = Arc::clone(&self.fanout);
        let sink = fanout.sink();
        let has_program = self.program.is_some();
        let mut signals = EndSignals::listen()?;

        let abort = CancellationToken::new();
        let mut work = Box::pin(async {
            let exit_code = Box::pin(self.collect(&abort)).await?;
            Ok::<_, Error>((exit_code, Some(printing.await)))
        });

        let mut is_interrupted = false;
        let (exit_code, printed) = loop {
            tokio::select! {
                biased;
                () = signals.next() => {
                    if sink.is_stopped() {
                        abort.cancel();
                        sink.to_terminal.skip_backlog();
                        let printed = match timeout(DRAIN_TIMEOUT, &mut work).await {
                            Ok(result) => result?.1,
                            Err(_) => None,
                        };
                        break (INTERRUPTED_EXIT_CODE, printed);
                    }

                    is_interrupted = true;
                    // A program gets the signals instead, and its end stops the rest.
                    if !has_program {
                        sink.stop();
                    }
                }
                result = &mut work => break result?,
                // After Ctrl-C nobody wants to watch a flood scroll by.
                () = sleep(SKIP_INTERVAL), if is_interrupted && io::stdout().is_terminal() => {
                    sink.to_terminal.skip_backlog();
                }
            }
        };

        // It counts the lines that the terminal has skipped since the end of delivery.
        block_in_place(|| sink.maintain(false));
        let outcome =
            Outcome { ledger: sink.ledger(), delivery: fanout.delivery(), duration: started.elapsed(), exit_code };
        Ok((outcome, printed))
    }

    /// Reads and delivers everything. Returns the exit code of the program.
    async fn collect(self, abort: &CancellationToken) -> Result<u8, Error> {
        let Self { sources, program, fanout, options, endpoint, has_own_times, own_paths } = self;
        let sink = Arc::clone(fanout.sink());

        // An on-demand agent connects before its first push, and keeps to that one connection.
        // Its lines are for sessions, which backfill would not reach.
        let http = if options.on_demand.is_some() {
            HttpClient::with_dedicated_connection(endpoint)
        } else {
            HttpClient::new(endpoint).with_backfill(has_own_times || sources.has_brokers())
        };
        let agent = Agent::with_one_server(fanout, options, Server::new("server", http));

        let has_read = CancellationToken::new();
        let reading = async {
            let exit_code = read(sources, program, &sink, &own_paths).await;
            sink.stop();
            has_read.cancel();
            exit_code
        };
        let announce_drain = async {
            has_read.cancelled().await;
            sleep(DRAIN_NOTICE_DELAY).await;
            sink.notify(NoticeKind::Info, "tailwater", "sending the remaining lines; Ctrl-C aborts");
            std::future::pending().await
        };
        let result = tokio::select! {
            biased;
            result = agent.run(reading, abort.cancelled(), || ()) => result,
            never = announce_drain => never,
        };
        sink.to_terminal.close();

        let exit_code = result.and_then(|read| Ok(read?));
        exit_code.map_err(|error| Error::Failed(format!("collecting has ended early: {error}")))
    }
}

/// Runs the sources to their end, or to that of the program. Returns its exit code.
async fn read(
    sources: Sources,
    program: Option<(Program, Arc<Options>)>,
    sink: &Arc<Sink>,
    own_paths: &[PathBuf],
) -> Result<u8, JoinError> {
    let with_temporary = own_paths.iter().flat_map(|path| [path.clone(), path.with_added_extension("tmp")]);
    let excluded = with_temporary.chain(state_folder()).flat_map(std::path::absolute).collect();
    // Even alone, the signal that has ended a program must arrive before the stop.
    let settle_time = if sources.is_empty() { SETTLE_TIME / 10 } else { SETTLE_TIME };
    let reading = tokio::spawn(sources.run(Arc::clone(sink), excluded));

    let mut exit_code = 0;
    if let Some((program, options)) = program {
        exit_code = program.run(Arc::clone(sink), options).await;
        sleep(settle_time).await;
        sink.stop();
    }

    reading.await?;
    Ok(exit_code)
}

/// Prints the ledger with the command's `own` figures, and decides on the exit code.
pub(crate) fn conclude(outcome: &Outcome, own: &[String], args: &CollectArgs, screen: Screen) -> Result<(), Error> {
    if !args.quiet || outcome.has_losses() || outcome.delivery.postponed > 0 {
        // Starts a new line after the `^C` that the terminal shows.
        let begin = if screen.err_is_terminal { "\n" } else { "" };
        print_status(&format!("{begin}{}", outcome.ledger_text(own, screen.err)));
    }

    let is_incomplete = outcome.delivery.postponed > 0 || outcome.ledger.sum(|counts| counts.errors) > 0;
    match outcome.exit_code {
        0 if outcome.has_losses() || (args.no_follow && is_incomplete) => Err(Error::AlreadyReported),
        0 => Ok(()),
        code => Err(Error::Exit(code)),
    }
}
