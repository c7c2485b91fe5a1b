//! The tails of a benchmark: some check the lines that they receive, others are idle.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use tailwater_client::socket::{self, Socket};
use tailwater_client::{ClientError, Endpoint, error_chain};
use tailwater_model::Timestamp;
use tailwater_wire::frame::decode_tail;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tokio_tungstenite::tungstenite::Message;

use super::delivery::DeliveryTracker;
use super::line::LineScanner;

const TAIL_PATH: &str = "/loki/api/v1/tail";
const BUSY_READ_BUFFER: usize = 128 << 10;
const IDLE_READ_BUFFER: usize = 1 << 10;
/// Pause of slow tails after each frame, while lines are pushed.
const SLOW_READ_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadPace {
    Full,
    /// Pauses after each frame while lines are pushed.
    Slow,
}

/// Phase of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RunPhase {
    Pushing,
    /// All lines have been pushed, and some may still arrive.
    Settling,
    Over,
}

pub(crate) struct BenchTail {
    task: JoinHandle<TailOutcome>,
    lines: Arc<AtomicU64>,
}

pub(crate) struct TailOutcome {
    pub(crate) delivery: DeliveryTracker,
    /// The server's reason if it closed the tail.
    pub(crate) closed: Option<String>,
}

pub(crate) struct BenchTailOptions<'a> {
    pub(crate) query: &'a str,
    /// Identifies the run.
    pub(crate) tag: &'a str,
    /// Number of streams in the run.
    pub(crate) streams: u32,
    /// Seconds to wait for late lines.
    pub(crate) delay_for: u8,
}

impl BenchTail {
    /// Opens a tail that checks its lines.
    ///
    /// # Errors
    /// The server refuses the tail.
    pub(crate) async fn open(
        endpoint: &Endpoint,
        options: &BenchTailOptions<'_>,
        pace: ReadPace,
        phase: watch::Receiver<RunPhase>,
    ) -> Result<Self, ClientError> {
        let socket = connect(endpoint, options.query, options.delay_for, BUSY_READ_BUFFER).await?;
        let lines = Arc::new(AtomicU64::new(0));
        let reader = TailReader {
            socket,
            scanner: LineScanner::new(options.tag),
            delivery: DeliveryTracker::new(options.streams),
            last_line_at: None,
            lines: Arc::clone(&lines),
            pace,
            phase,
        };
        Ok(Self { task: tokio::spawn(reader.run()), lines })
    }

    /// Number of lines received so far.
    pub(crate) fn lines(&self) -> u64 {
        self.lines.load(Ordering::Relaxed)
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.task.is_finished()
    }

    /// Waits for the end of the tail.
    pub(crate) async fn end(self, streams: u32) -> TailOutcome {
        self.task
            .await
            .unwrap_or_else(|e| TailOutcome { delivery: DeliveryTracker::new(streams), closed: Some(e.to_string()) })
    }
}

struct TailReader {
    socket: Socket,
    scanner: LineScanner,
    delivery: DeliveryTracker,
    last_line_at: Option<Instant>,
    lines: Arc<AtomicU64>,
    pace: ReadPace,
    phase: watch::Receiver<RunPhase>,
}

impl TailReader {
    async fn run(mut self) -> TailOutcome {
        let mut over = self.phase.clone();
        let mut pushed = self.phase.clone();

        let closed = loop {
            let message = tokio::select! {
                biased;
                message = self.socket.next() => message,
                _ = over.wait_for(|p| *p == RunPhase::Over) => break None,
            };
            match message {
                Some(Ok(Message::Text(text))) => self.record_frame(text.as_bytes()),
                Some(Ok(Message::Binary(bytes))) => self.record_frame(&bytes),
                Some(Ok(Message::Close(frame))) => {
                    break Some(frame.map_or_else(String::new, |f| f.reason.to_string()));
                }
                Some(Ok(_)) => continue,
                Some(Err(e)) => break Some(error_chain(&e)),
                None => break Some("the connection was closed".to_owned()),
            }

            if self.pace == ReadPace::Slow && *self.phase.borrow() == RunPhase::Pushing {
                tokio::select! {
                    () = sleep(SLOW_READ_INTERVAL) => {}
                    _ = pushed.wait_for(|p| *p > RunPhase::Pushing) => {}
                }
            }
        };
        TailOutcome { delivery: self.delivery, closed }
    }

    fn record_frame(&mut self, frame: &[u8]) {
        let now = Timestamp::now();
        let delivery = &mut self.delivery;
        let before = delivery.lines;

        let broken = self.scanner.scan(frame, |header| delivery.record(header, now));
        delivery.broken += broken;

        if delivery.lines > before {
            delivery.frames += 1;
            delivery.bytes += frame.len() as u64;

            let now = Instant::now();
            if let Some(last_line_at) = self.last_line_at.replace(now)
                && *self.phase.borrow() == RunPhase::Pushing
            {
                delivery.longest_silence = delivery.longest_silence.max(now.duration_since(last_line_at));
            }
        }
        self.lines.store(delivery.lines, Ordering::Relaxed);

        // Frames with dropped entries are rare, so others are not parsed.
        if memchr::memmem::rfind(frame, b"\"dropped_entries\"").is_some()
            && let Ok(frame) = decode_tail(frame)
        {
            delivery.reported_dropped += frame.dropped.len() as u64;
        }
    }
}

/// Opens tails whose sockets are never read.
///
/// # Errors
/// The error of the first tail that cannot be opened.
pub(crate) async fn open_stuck(endpoint: &Endpoint, query: &str, count: u32) -> Result<Vec<Socket>, ClientError> {
    let mut sockets = Vec::new();
    for _ in 0..count {
        sockets.push(connect(endpoint, query, 0, IDLE_READ_BUFFER).await?);
    }
    Ok(sockets)
}

/// Opens tails with queries that match no line. They answer pings until `phase` is over.
///
/// # Errors
/// The error of the first tail that cannot be opened.
pub(crate) async fn open_idle(
    endpoint: &Arc<Endpoint>,
    queries: impl Iterator<Item = String>,
    phase: &watch::Receiver<RunPhase>,
) -> Result<Vec<JoinHandle<()>>, ClientError> {
    let mut tasks = Vec::new();
    for query in queries {
        let socket = connect(endpoint, &query, 0, IDLE_READ_BUFFER).await?;
        tasks.push(tokio::spawn(answer_pings(socket, phase.clone())));
    }
    Ok(tasks)
}

/// Reads a socket until it closes or the run is over.
async fn answer_pings(mut socket: Socket, mut phase: watch::Receiver<RunPhase>) {
    loop {
        let message = tokio::select! {
            message = socket.next() => message,
            _ = phase.wait_for(|phase| *phase == RunPhase::Over) => return,
        };

        match message {
            Some(Ok(message)) if !message.is_close() => {}
            _ => return,
        }
    }
}

async fn connect(endpoint: &Endpoint, query: &str, delay_for: u8, read_buffer: usize) -> Result<Socket, ClientError> {
    let start = Timestamp::now().nanos().to_string();
    let delay_for = delay_for.to_string();
    let parameters = [("query", query), ("start", start.as_str()), ("limit", "1"), ("delay_for", delay_for.as_str())];
    socket::open(endpoint, &endpoint.target(TAIL_PATH, &parameters), read_buffer).await
}
