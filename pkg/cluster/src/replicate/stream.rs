//! Replication stream: sends the records of the local log to one replica and receives its
//! acknowledgements.
//!
//! Invariants:
//! * At most [`MAX_IN_FLIGHT_BYTES`] and one chunk of records are unacknowledged.
//! * The stream ends when the node acknowledges nothing for [`ACK_TIMEOUT`], or for
//!   [`CATCH_UP_ACK_TIMEOUT`] while the replica is catching up. An owner that is slow itself waits
//!   for [`PATIENT_TIMEOUT`].

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use tailwater_model::Seq;
use tailwater_wire::log::LogFuture;
use tailwater_wire::peer::{ReplicatedRecord, ReplicationSource, ReplicationStart};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until, timeout};

use super::metrics::ReplicatorMetrics;
use super::progress::ReplicationProgress;
use super::transport::{ReplicaConnection, ReplicaTransport};
use crate::member::Member;

/// Unacknowledged bytes at which no more records are sent.
pub(super) const MAX_IN_FLIGHT_BYTES: usize = 4 << 20;

/// Assumed size of a record without its payload.
const RECORD_OVERHEAD_BYTES: usize = 64;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Time for which an up-to-date replica may leave records unacknowledged.
pub(super) const ACK_TIMEOUT: Duration = Duration::from_secs(1);

/// [`ACK_TIMEOUT`] of a replica that is catching up.
const CATCH_UP_ACK_TIMEOUT: Duration = Duration::from_secs(5);

/// [`ACK_TIMEOUT`] of an owner that is slow itself. A new stream would send the same records again.
const PATIENT_TIMEOUT: Duration = Duration::from_secs(120);

/// Interval at which the flush checkpoint is read. It is also read at every acknowledgement.
const FLUSH_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Reason why a replication stream ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct StreamEnd {
    pub(super) reason: String,
    /// True if the node stopped responding, false if the stream broke.
    pub(super) stuck: bool,
}

impl StreamEnd {
    fn broken(reason: &dyn ToString) -> Self {
        Self { reason: reason.to_string(), stuck: false }
    }
}

/// Writes a replica of `source` on a member until the stream breaks.
pub(super) async fn write_replica(
    source: Arc<dyn ReplicationSource>,
    transport: Arc<dyn ReplicaTransport>,
    owner: String,
    member: Member,
    progress: Arc<ReplicationProgress>,
    metrics: ReplicatorMetrics,
) -> StreamEnd {
    let start = ReplicationStart { log: source.log_id(), owner, flushed_through: source.flushed_through() };
    let flushed_through = start.flushed_through;
    let connection = match timeout(CONNECT_TIMEOUT, transport.replicate(&member, start)).await {
        Ok(Ok(connection)) => connection,
        Ok(Err(error)) => return StreamEnd::broken(&error),
        Err(_) => return StreamEnd { reason: format!("it did not begin within {CONNECT_TIMEOUT:?}"), stuck: true },
    };
    if !source.accepts_replica(connection.head) {
        return StreamEnd::broken(&"its replica is ahead of the WAL");
    }

    // A new replica begins after the flush checkpoint.
    let head = if connection.head == Seq::BEGINNING { flushed_through } else { connection.head };
    let mut writer = ReplicaWriter {
        in_flight: VecDeque::new(),
        in_flight_bytes: 0,
        waiting_since: Instant::now(),
        last_sent: head,
        catch_up_target: None,
        caught_up: false,
        sent_flushed_through: flushed_through,
        name: member.name,
        stream_id: progress.next_stream_id(),
        progress,
        metrics,
    };
    writer.run(&*source, connection, head).await
}

/// State of a replication stream.
struct ReplicaWriter {
    /// Unacknowledged chunks: last batch and size in bytes of each.
    in_flight: VecDeque<(Seq, usize)>,
    in_flight_bytes: usize,
    /// Time of the last progress, or since when an acknowledgement is due.
    waiting_since: Instant,
    /// Last batch that was sent.
    last_sent: Seq,
    /// Value of `last_sent` when the log had no more records for the first time.
    catch_up_target: Option<Seq>,
    caught_up: bool,
    /// Last flush checkpoint that was sent.
    sent_flushed_through: Seq,
    name: String,
    /// Distinguishes the stream from earlier ones to the same node.
    stream_id: u64,
    progress: Arc<ReplicationProgress>,
    metrics: ReplicatorMetrics,
}

impl Drop for ReplicaWriter {
    fn drop(&mut self) {
        self.metrics.in_flight_bytes.dec_by(self.in_flight_bytes as i64);
        self.progress.on_stream_end(&self.name, self.stream_id);
    }
}

impl ReplicaWriter {
    async fn run(&mut self, source: &dyn ReplicationSource, connection: ReplicaConnection, head: Seq) -> StreamEnd {
        let ReplicaConnection { mut sink, mut acks, .. } = connection;
        let mut records = source.records(head);
        self.progress.on_ack(&self.name, self.stream_id, head);
        let mut sending: Option<LogFuture<()>> = None;
        let mut flush_check = interval(FLUSH_CHECK_INTERVAL);
        flush_check.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let has_room = sending.is_none() && self.in_flight_bytes < MAX_IN_FLIGHT_BYTES;
            let ack_timeout = if self.progress.is_patient() {
                PATIENT_TIMEOUT
            } else if self.caught_up {
                ACK_TIMEOUT
            } else {
                CATCH_UP_ACK_TIMEOUT
            };
            let deadline = self.waiting_since + ack_timeout;
            let is_waiting = !self.in_flight.is_empty() || sending.is_some();
            tokio::select! {
                biased;
                ack = acks.next() => match ack {
                    Some(Ok(through)) => {
                        self.on_ack(through);
                        let flushed_through = source.flushed_through();
                        if sending.is_none() && flushed_through > self.sent_flushed_through {
                            self.waiting_since = Instant::now();
                            self.sent_flushed_through = flushed_through;
                            sending = Some(sink.mark_flushed(flushed_through));
                        }
                    }
                    Some(Err(error)) => return StreamEnd::broken(&error),
                    None => return StreamEnd::broken(&"its stream ended"),
                },
                sent = async {
                    match &mut sending {
                        Some(sending) => sending.await,
                        None => std::future::pending().await,
                    }
                } => {
                    sending = None;
                    if let Err(error) = sent {
                        return StreamEnd::broken(&error);
                    }
                }
                chunk = records.next(), if has_room => match chunk {
                    Some(Ok(chunk)) => {
                        self.on_send(&chunk);
                        sending = Some(sink.send(chunk));
                    }
                    Some(Err(error)) => return StreamEnd::broken(&error),
                    None => return StreamEnd::broken(&"the WAL is closed"),
                },
                _ = flush_check.tick() => {
                    let flushed_through = source.flushed_through();
                    if sending.is_none() && flushed_through > self.sent_flushed_through {
                        if !is_waiting {
                            self.waiting_since = Instant::now();
                        }
                        self.sent_flushed_through = flushed_through;
                        sending = Some(sink.mark_flushed(flushed_through));
                    }
                }
                // The branches are polled in order: at this one, the log has no more records.
                () = std::future::ready(()), if has_room && self.catch_up_target.is_none() => {
                    self.catch_up_target = Some(self.last_sent);
                    self.update_caught_up(self.in_flight.is_empty());
                }
                () = sleep_until(deadline), if is_waiting => {
                    return StreamEnd { reason: format!("it acknowledged nothing for {ack_timeout:?}"), stuck: true };
                }
            }
        }
    }

    fn on_send(&mut self, chunk: &[ReplicatedRecord]) {
        let sizes = chunk.iter().map(|record| match record {
            ReplicatedRecord::Batch { payload, .. } => payload.len() + RECORD_OVERHEAD_BYTES,
            ReplicatedRecord::Missing { .. } => RECORD_OVERHEAD_BYTES,
        });
        let bytes: usize = sizes.sum();
        let Some(last) = chunk.last().map(ReplicatedRecord::last) else { return };
        if self.in_flight.is_empty() {
            self.waiting_since = Instant::now();
        }
        self.last_sent = last;
        self.in_flight.push_back((last, bytes));
        self.in_flight_bytes += bytes;
        self.metrics.in_flight_bytes.inc_by(bytes as i64);
        self.metrics.sent_records.inc_by(chunk.len() as u64);
        self.metrics.sent_bytes.inc_by(bytes as u64);
    }

    fn on_ack(&mut self, through: Seq) {
        while let Some((_, bytes)) = self.in_flight.pop_front_if(|(last, _)| *last <= through) {
            self.in_flight_bytes -= bytes;
            self.metrics.in_flight_bytes.dec_by(bytes as i64);
        }
        // A repeated position is no progress.
        if self.progress.on_ack(&self.name, self.stream_id, through) {
            self.waiting_since = Instant::now();
        }
        self.update_caught_up(self.catch_up_target.is_some_and(|target| through >= target));
    }

    /// Marks the replica as up to date once it has reached the catch-up target.
    fn update_caught_up(&mut self, reached_target: bool) {
        if reached_target && !self.caught_up {
            self.caught_up = true;
            self.progress.on_caught_up(&self.name, self.stream_id);
        }
    }
}
