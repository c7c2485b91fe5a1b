//! A tail that survives broken connections.
//!
//! States: connecting → reading → (disconnected → waiting → connecting)*. The tail ends when the
//! user stops it, when the server refuses it permanently, or at the first disconnect if
//! reconnecting is off.
//!
//! Invariants:
//! * The first connection requests the history that the user asked for.
//! * Later connections send the token of the last printed frame, if the server gives tokens. They
//!   also request everything since [`PrintedLines::resume_start`], for servers that ignore the
//!   token.
//! * A token is stored only after its frame has been printed. Lines printed after it arrive again
//!   on the next connection and are skipped as far as [`PrintedLines`] remembers them.
//! * After a draining notice the tail reconnects to one of the nodes that the notice names. A
//!   tail with TLS skips those without it. If none remains, it returns to its own address.
//! * Output is flushed before the tail waits.
//! * A server that has sent pings is considered dead after [`PING_TIMEOUT`] without data.

use std::collections::VecDeque;
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::{FutureExt as _, StreamExt as _};
use tailwater_model::{Backoff, Timestamp};
use tailwater_wire::frame::{Notice, decode_tail};
use tokio::time::{sleep, timeout};
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::CloseFrame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_util::sync::CancellationToken;

use super::event::TailEvent;
use super::ledger::Ledger;
use super::printed::{PrintDecision, PrintedLines};
use super::resume_file::ResumeFile;
use crate::response::{DroppedLines, LogEntry, log_entries};
use crate::socket::{self, Socket};
use crate::tail::writer::EntryWriter;
use crate::timer::wait_until;
use crate::{ClientError, CloseCause, Endpoint, Error, RefusalCause, error_chain};

const TAIL_PATH: &str = "/loki/api/v1/tail";
const READ_BUFFER_BYTES: usize = 128 << 10;
/// History limit of later connections. If more lines arrived during a disconnect, some are missing
/// and a gap is reported.
const RECONNECT_LIMIT: u32 = 100_000;
const FIRST_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(10);
/// A connection that lasted this long resets the backoff.
const STABLE_CONNECTION_TIME: Duration = Duration::from_secs(5);
/// Loki and Tailwater ping every second.
const PING_TIMEOUT: Duration = Duration::from_secs(15);
const CLOSE_TIMEOUT: Duration = Duration::from_millis(300);
/// Bound on the nodes that are taken from a draining notice.
const MAX_NODES: usize = 64;

/// Query and options of a tail.
#[derive(Clone, Debug)]
pub struct TailOptions {
    /// A log query of LogQL.
    pub query: String,
    /// Start of the history.
    pub start: Timestamp,
    /// Maximum lines of history, at least 1.
    pub limit: u32,
    /// Seconds to wait for late lines.
    pub delay_for: u8,
    /// If false, the first broken connection is an error.
    pub reconnect: bool,
    /// File that keeps the position from one run to the next.
    pub resume_file: Option<PathBuf>,
}

/// The end of a connection.
enum ConnectionEnd {
    Stopped,
    /// The server is shutting down and has named other nodes.
    Moved,
    Disconnected {
        reason: String,
    },
}

/// A tail that writes each line once through `R`, however often it must reconnect.
pub struct ReconnectingTail<R> {
    endpoint: Arc<Endpoint>,
    options: TailOptions,
    stop: CancellationToken,
    renderer: R,
    printed: PrintedLines,
    ledger: Ledger,
    first_connected: Option<Instant>,
    /// Token of the last printed frame.
    token: Option<String>,
    resume_file: ResumeFile,
    /// The connection was opened with a token and no frame has confirmed it yet.
    token_unconfirmed: bool,
    /// Nodes to try before `endpoint`.
    other_nodes: VecDeque<Arc<Endpoint>>,
    reports_lag: bool,
}

impl<R: EntryWriter> ReconnectingTail<R> {
    /// Creates a tail. It connects in [`Self::run`].
    pub fn new(endpoint: Arc<Endpoint>, options: TailOptions, stop: CancellationToken, renderer: R) -> Self {
        Self {
            endpoint,
            options,
            stop,
            renderer,
            printed: PrintedLines::default(),
            ledger: Ledger::default(),
            first_connected: None,
            token: None,
            resume_file: ResumeFile::default(),
            token_unconfirmed: false,
            other_nodes: VecDeque::new(),
            reports_lag: false,
        }
    }

    /// Asks for [`TailEvent::Behind`].
    pub(crate) fn with_lag(self) -> Self {
        Self { reports_lag: true, ..self }
    }

    /// The counts of received and missed lines so far.
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Prints lines until the user stops the tail.
    ///
    /// # Errors
    /// The server refuses the tail, the first connection fails, the connection breaks and
    /// reconnecting is off, or the output cannot be written.
    pub async fn run(&mut self, out: &mut impl Write, on_event: &mut dyn FnMut(TailEvent)) -> Result<(), Error> {
        let (resume_file, token) = ResumeFile::open(self.options.resume_file.clone())?;
        self.resume_file = resume_file;
        self.token = token;
        if self.token.is_some() {
            self.printed.token_received();
        }

        let outcome = self.run_connections(out, on_event).await;

        // Lines count as printed only once they are flushed.
        out.flush()?;
        self.resume_file.write(self.token.as_deref())?;
        if self.options.resume_file.is_some() {
            self.report_position(on_event);
        }
        outcome
    }

    /// Warns if the next run will not continue at the last printed line.
    fn report_position(&self, on_event: &mut dyn FnMut(TailEvent)) {
        let lines = if self.token.is_some() { self.printed.lines_after_token() } else { self.ledger.lines };
        if lines > 0 {
            on_event(TailEvent::ResumeFileBehind { lines });
        } else if self.token.is_none() && self.first_connected.is_some() {
            on_event(TailEvent::NoPosition);
        }
    }

    async fn run_connections(
        &mut self,
        out: &mut impl Write,
        on_event: &mut dyn FnMut(TailEvent),
    ) -> Result<(), Error> {
        let mut backoff = Backoff::new(FIRST_BACKOFF, MAX_BACKOFF);
        let mut disconnect_reported = false;

        loop {
            let connecting_since = Instant::now();
            let reason = match self.connect().await {
                Ok(None) => return Ok(()),
                Ok(Some(socket)) => {
                    self.connected(connecting_since, on_event);
                    disconnect_reported = false;

                    let lines_before = self.ledger.lines;
                    let end = self.read_frames(socket, out, on_event).await?;
                    out.flush()?;
                    if connecting_since.elapsed() >= STABLE_CONNECTION_TIME || self.ledger.lines > lines_before {
                        backoff.reset();
                    }

                    match end {
                        ConnectionEnd::Stopped => return Ok(()),
                        ConnectionEnd::Moved if self.options.reconnect => {
                            // Nodes that all shut down must not send the tail from one to the other
                            // without a pause.
                            if self.stopped_during(backoff.next_delay()).await {
                                return Ok(());
                            }
                            continue;
                        }
                        ConnectionEnd::Moved => "the server is shutting down".to_owned(),
                        ConnectionEnd::Disconnected { reason } => reason,
                    }
                }
                Err(error) if self.token_is_refused(&error, RefusalCause::ResumeTokenOfOtherQuery) => {
                    return Err(Error::Failed(self.other_query_message()));
                }
                Err(error) if self.token_is_refused(&error, RefusalCause::ResumeTokenInvalid) => {
                    self.token = None;
                    on_event(TailEvent::TokenRejected);
                    continue;
                }
                // A node from a draining notice may be down too.
                Err(_) if !self.other_nodes.is_empty() => continue,
                Err(e) if self.first_connected.is_some() && e.is_temporary() => e.to_string(),
                Err(e) => return Err(e.into()),
            };

            let cause = CloseCause::of(&reason);
            // After a reconnect, the server may still count this tail's earlier connection.
            let has_no_room = cause == CloseCause::TooManyTails && self.ledger.reconnects == 0;
            if cause == CloseCause::Permanent || has_no_room {
                return Err(Error::TailClosed { cause, reason });
            }
            if !self.options.reconnect {
                return Err(Error::Failed(format!("the tail ended: {reason}")));
            }
            if cause == CloseCause::MaxDuration {
                continue;
            }

            if !disconnect_reported {
                disconnect_reported = true;
                on_event(TailEvent::Disconnected { reason });
            }
            if self.stopped_during(backoff.next_delay()).await {
                return Ok(());
            }
        }
    }

    fn token_is_refused(&self, error: &ClientError, cause: RefusalCause) -> bool {
        self.token_unconfirmed && error.refusal_cause() == Some(cause)
    }

    /// Waits for `duration`. Returns early with true if the user stops the tail.
    async fn stopped_during(&mut self, duration: Duration) -> bool {
        tokio::select! {
            () = self.stop.cancelled() => true,
            () = sleep(duration) => false,
        }
    }

    /// Opens a connection. Returns `None` if the user stops the tail meanwhile.
    async fn connect(&mut self) -> Result<Option<Socket>, ClientError> {
        let (start, limit) = match (self.printed.resume_start(), self.first_connected) {
            (Some(start), _) => (start, RECONNECT_LIMIT),
            // Nothing was printed yet. Lines since the first connection are new, so the user's
            // limit does not apply.
            (None, Some(first)) if first.elapsed() > STABLE_CONNECTION_TIME => (self.options.start, RECONNECT_LIMIT),
            (None, _) => (self.options.start, self.options.limit),
        };

        let endpoint = self.other_nodes.pop_front().unwrap_or_else(|| Arc::clone(&self.endpoint));
        self.token_unconfirmed = self.token.is_some();
        let target = endpoint.target(
            TAIL_PATH,
            &[
                ("query", &self.options.query),
                ("start", &start.nanos().to_string()),
                ("limit", &limit.to_string()),
                ("delay_for", &self.options.delay_for.to_string()),
                // Only Tailwater knows these three. Other servers ignore them.
                ("resume", self.token.as_deref().unwrap_or("true")),
                ("notices", "true"),
                // Ledger frames give tokens to a tail that has no lines.
                ("ledger", "true"),
            ],
        );

        tokio::select! {
            () = self.stop.cancelled() => Ok(None),
            socket = socket::open(&endpoint, &target, READ_BUFFER_BYTES) => socket.map(Some),
        }
    }

    /// Reports an open connection and prepares for the lines that it repeats.
    fn connected(&mut self, connecting_since: Instant, on_event: &mut dyn FnMut(TailEvent)) {
        if self.first_connected.is_none() {
            self.first_connected = Some(connecting_since);
            on_event(TailEvent::Connected);
            return;
        }

        on_event(TailEvent::Reconnected);
        self.ledger.reconnects += 1;

        let lines = self.printed.lines_after_token();
        let may_repeat = self.printed.forgotten_after_token();
        if !self.token_unconfirmed {
            self.printed.expect_repeats_by_time();
        } else if lines > 0 {
            self.printed.expect_repeats_after_token();
            on_event(TailEvent::StaleToken { lines, may_repeat });
        }
    }

    async fn read_frames(
        &mut self,
        mut socket: Socket,
        out: &mut impl Write,
        on_event: &mut dyn FnMut(TailEvent),
    ) -> Result<ConnectionEnd, Error> {
        let disconnected = |reason: String| Ok(ConnectionEnd::Disconnected { reason });
        let mut pinged = false;

        loop {
            if self.stop.is_cancelled() {
                close(&mut socket).await;
                return Ok(ConnectionEnd::Stopped);
            }

            // Messages that are ready are printed without a flush in between.
            let message = match socket.next().now_or_never() {
                Some(message) => message,
                None => {
                    out.flush()?;

                    let next_write = self.resume_file.next_write();
                    if next_write.is_some_and(|at| at <= Instant::now()) {
                        self.resume_file.write(self.token.as_deref())?;
                        continue;
                    }

                    let read_timeout = if pinged { PING_TIMEOUT } else { Duration::MAX };
                    tokio::select! {
                        () = self.stop.cancelled() => continue,
                        () = wait_until(next_write) => continue,
                        message = timeout(read_timeout, socket.next()) => match message {
                            Ok(message) => message,
                            Err(_) => {
                                return disconnected(format!("no data from the server for {} s", PING_TIMEOUT.as_secs()));
                            }
                        },
                    }
                }
            };

            let moved = match message {
                Some(Ok(Message::Text(text))) => self.print_frame(text.as_bytes(), out, on_event)?,
                Some(Ok(Message::Binary(bytes))) => {
                    self.print_frame(String::from_utf8_lossy(&bytes).as_bytes(), out, on_event)?
                }
                Some(Ok(Message::Ping(_))) => {
                    pinged = true;
                    false
                }
                Some(Ok(Message::Close(frame))) => {
                    let reason = frame.map(|f| f.reason.to_string()).filter(|reason| !reason.is_empty());
                    return disconnected(reason.unwrap_or_else(|| "closed by the server".to_owned()));
                }
                Some(Ok(_)) => false,
                Some(Err(e)) => return disconnected(error_chain(&e)),
                None => return disconnected("closed by the server".to_owned()),
            };
            if moved {
                close(&mut socket).await;
                return Ok(ConnectionEnd::Moved);
            }
        }
    }

    /// Prints a frame. Returns whether the tail should move to another node.
    fn print_frame(
        &mut self,
        frame: &[u8],
        out: &mut impl Write,
        on_event: &mut dyn FnMut(TailEvent),
    ) -> Result<bool, Error> {
        if frame.starts_with(br#"{"streams":[],"ledger":"#) {
            self.accept_ledger(frame, out, on_event)?;
            return Ok(false);
        }

        let frame = match decode_tail(frame) {
            Ok(frame) => frame,
            Err(e) => {
                on_event(TailEvent::InvalidFrame(e.to_string()));
                return Ok(false);
            }
        };

        let was_unconfirmed = std::mem::take(&mut self.token_unconfirmed);
        if was_unconfirmed && frame.resumed.is_none() {
            // The server ignores tokens, so it repeats lines by time.
            self.token = None;
            self.printed.expect_repeats_by_time();
        }

        self.print_entries(&log_entries(frame.streams), out, on_event)?;

        if !frame.dropped.is_empty() {
            let dropped: Vec<_> = frame.dropped.into_iter().map(DroppedLines::from).collect();
            self.ledger.dropped += dropped.iter().map(|dropped| dropped.count).sum::<u64>();
            self.ledger.has_uncounted |= dropped.iter().any(|dropped| dropped.reason.is_some());
            out.flush()?;
            on_event(TailEvent::Dropped(dropped));
        }

        self.store_token(frame.resume, out)?;

        let mut moved = false;
        for mut notice in frame.notices {
            if let Notice::Draining { nodes } = &mut notice {
                moved = self.set_other_nodes(nodes);
                if self.other_nodes.is_empty() {
                    // The user must not be told that the tail moves.
                    nodes.clear();
                }
            }

            let event = TailEvent::Notice(notice);
            out.flush()?;
            if event.is_lasting_gap() {
                self.ledger.gaps += 1;
            }
            on_event(event);
        }
        Ok(moved)
    }

    /// Takes the token and the lag of a frame without lines.
    fn accept_ledger(
        &mut self,
        frame: &[u8],
        out: &mut impl Write,
        on_event: &mut dyn FnMut(TailEvent),
    ) -> Result<(), Error> {
        let ledger: serde_json::Value = serde_json::from_slice(frame).unwrap_or_default();

        // Servers that send ledgers do not ignore tokens.
        self.token_unconfirmed = false;
        self.store_token(ledger["resume"].as_str().map(str::to_owned), out)?;

        if self.reports_lag {
            let lag = Duration::from_millis(ledger["behind_ms"].as_u64().unwrap_or(0));
            on_event(TailEvent::Behind(lag));
        }
        Ok(())
    }

    /// Prints the entries that no earlier connection has printed.
    fn print_entries(
        &mut self,
        entries: &[LogEntry],
        out: &mut impl Write,
        on_event: &mut dyn FnMut(TailEvent),
    ) -> Result<(), Error> {
        self.renderer.widen_source_column(entries);

        for entry in entries {
            match self.printed.check(entry) {
                PrintDecision::Skip => {
                    self.ledger.repeats += 1;
                    continue;
                }
                PrintDecision::PrintAfterGap => {
                    self.ledger.gaps += 1;
                    out.flush()?;
                    on_event(TailEvent::Gap);
                }
                PrintDecision::Print => {}
            }

            self.renderer.write(out, entry)?;
            self.ledger.lines += 1;
            self.ledger.bytes += entry.line.len() as u64;
        }
        Ok(())
    }

    /// Keeps the token of a printed frame, and writes the resume file if that is due.
    fn store_token(&mut self, token: Option<String>, out: &mut impl Write) -> Result<(), Error> {
        if token.is_some() {
            self.token = token;
            self.printed.token_received();
            self.resume_file.mark_changed();
        }

        if self.resume_file.next_write().is_some_and(|at| at <= Instant::now()) {
            out.flush()?;
            self.resume_file.write(self.token.as_deref())?;
        }
        Ok(())
    }

    /// Takes the nodes of a draining notice. Returns whether the tail can move to one of them
    /// without loss.
    fn set_other_nodes(&mut self, nodes: &[String]) -> bool {
        let nodes = nodes.iter().take(MAX_NODES).filter_map(|node| self.endpoint.with_addr(node));
        self.other_nodes = nodes.map(Arc::new).collect();
        if self.other_nodes.is_empty() {
            return false;
        }

        // All tails of the node receive the notice at the same time: spread them.
        self.other_nodes.rotate_left(fastrand::usize(..self.other_nodes.len()));
        self.token.is_some()
    }

    fn other_query_message(&self) -> String {
        match &self.options.resume_file {
            Some(file) => format!(
                "--resume-file {}: it belongs to a tail of another query; name another file, or delete this one",
                file.display()
            ),
            None => "the server says that this tail belongs to another query".to_owned(),
        }
    }
}

/// Closes a socket, without a long wait for the server's answer.
async fn close(socket: &mut Socket) {
    let frame = CloseFrame { code: CloseCode::Normal, reason: "".into() };
    let _answer = timeout(CLOSE_TIMEOUT, async {
        if socket.close(Some(frame)).await.is_ok() {
            while let Some(Ok(_)) = socket.next().await {}
        }
    })
    .await;
}

#[cfg(test)]
mod tests;
