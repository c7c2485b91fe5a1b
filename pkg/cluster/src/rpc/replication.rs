//! Replication between nodes: the owner's side of a call, and the encoding of records.
//!
//! Invariants:
//! * Records arrive in the order in which they were sent, or the call has failed.
//! * The payloads of a message have at most [`MAX_PIECE_BYTES`]. Larger payloads are sent in parts
//!   before their record.
//! * Unprocessed data is bounded by the window of the stream, [`MAX_QUEUED_MESSAGES`], and the
//!   records that the replica is writing.

use std::pin::pin;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use tailwater_model::{LogId, Seq, SeqRange, Timestamp};
use tailwater_wire::log::{LogError, LogFuture};
use tailwater_wire::peer::{ReplicatedRecord, ReplicationStart};
use tokio::sync::{Mutex, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::peer::Peer;
use super::proto::copied_record::What;
use super::proto::copy_down;
use super::proto::copy_up::What as Up;
use super::requests::{decode_tenant, encode_log_id};
use super::{MAX_PIECE_BYTES, proto};

/// Maximum number of messages that wait to be sent.
const MAX_QUEUED_MESSAGES: usize = 2;

/// Maximum number of records per message.
const MAX_MESSAGE_RECORDS: usize = 4096;

/// Assumed size of a record without its payload, in bytes.
const RECORD_OVERHEAD_BYTES: usize = 256;

/// Maximum size of a payload. A batch of a log has at most 2 GiB.
const MAX_PAYLOAD_BYTES: usize = (2 << 30) + (64 << 20);

/// Call that writes a replica on another node. Dropping it ends the call there.
pub struct ReplicationCall {
    /// Last batch of the replica when the call started.
    pub head: Seq,
    log: LogId,
    description: String,
    peer: Arc<Peer>,
    up: mpsc::Sender<proto::CopyUp>,
    down: Mutex<Streaming<proto::CopyDown>>,
}

impl ReplicationCall {
    pub(super) fn start(peer: Arc<Peer>, start: ReplicationStart) -> LogFuture<Self> {
        Box::pin(async move {
            let (description, log) = (peer.description(), start.log);
            let mut client = peer.host_client().await.map_err(|reason| peer.unavailable(&description, log, &reason))?;
            let (up, queue) = mpsc::channel(MAX_QUEUED_MESSAGES);
            let ReplicationStart { log: _, owner, flushed_through } = start;
            let begin =
                Up::Begin(proto::CopyBegin { log: encode_log_id(log), owner, in_blocks: flushed_through.get() });
            // The channel is empty.
            let _ = up.try_send(proto::CopyUp { what: Some(begin) });
            let response = client.copy(ReceiverStream::new(queue)).await;
            let mut down = response.map_err(|status| peer.call_error(&status, log, &description))?.into_inner();
            let first = down.message().await.map_err(|status| peer.call_error(&status, log, &description))?;
            match first.and_then(|down| down.what) {
                Some(copy_down::What::Head(head)) => {
                    Ok(Self { head: Seq::new(head), log, description, peer, up, down: Mutex::new(down) })
                }
                _ => Err(peer.unavailable(&description, log, "it did not report the replica's position")),
            }
        })
    }

    /// Sends records. Waits while the queue is full. If the future is dropped, some records may
    /// have been sent, and the call must be restarted.
    ///
    /// # Errors
    /// The call has ended; [`ReplicationCall::next_ack`] returns the reason.
    pub async fn send(&self, records: Vec<ReplicatedRecord>) -> Result<(), LogError> {
        for message in encode_messages(records) {
            self.send_message(message).await?;
        }
        Ok(())
    }

    /// Sends the flush checkpoint of the log.
    ///
    /// # Errors
    /// As [`ReplicationCall::send`].
    pub async fn mark_flushed(&self, through: Seq) -> Result<(), LogError> {
        self.send_message(Up::InBlocks(through.get())).await
    }

    async fn send_message(&self, what: Up) -> Result<(), LogError> {
        let sent = self.up.send(proto::CopyUp { what: Some(what) }).await;
        sent.map_err(|_| LogError::Unavailable {
            log: self.log,
            reason: format!("{}: the replica stream has ended", self.description),
        })
    }

    /// Returns the next acknowledged position: everything up to it is written. Cancel safe.
    ///
    /// # Errors
    /// The call has failed or ended.
    pub async fn next_ack(&self) -> Result<Seq, LogError> {
        let message = self.down.lock().await.message().await;
        match message
            .map_err(|status| self.peer.call_error(&status, self.log, &self.description))?
            .and_then(|down| down.what)
        {
            Some(copy_down::What::Acknowledged(through)) => Ok(Seq::new(through)),
            Some(copy_down::What::Head(_)) => {
                Err(self.peer.unavailable(&self.description, self.log, "it reported the replica's position twice"))
            }
            None => Err(self.peer.unavailable(&self.description, self.log, "it ended the replication stream")),
        }
    }
}

/// Groups records into messages.
fn encode_messages(records: Vec<ReplicatedRecord>) -> impl Iterator<Item = Up> {
    let mut records = records.into_iter().peekable();
    // Rest of the next record's payload, if that exceeds a message.
    let mut oversized: Option<Bytes> = None;
    std::iter::from_fn(move || {
        if let Some(ReplicatedRecord::Batch { payload, .. }) = records.peek_mut()
            && oversized.is_none()
            && payload.len() > MAX_PIECE_BYTES
        {
            oversized = Some(std::mem::take(payload));
        }
        if let Some(payload) = &mut oversized {
            if !payload.is_empty() {
                return Some(Up::Payload(payload.split_to(payload.len().min(MAX_PIECE_BYTES))));
            }
            oversized = None;
            let records = records.next().iter().map(encode_record).collect();
            return Some(Up::Records(proto::CopiedRecords { records }));
        }
        let (mut group, mut bytes) = (Vec::new(), 0);
        while group.len() < MAX_MESSAGE_RECORDS
            && let Some(record) =
                records.next_if(|next| bytes + record_size(next) <= MAX_PIECE_BYTES + RECORD_OVERHEAD_BYTES)
        {
            bytes += record_size(&record);
            group.push(encode_record(&record));
        }
        (!group.is_empty()).then_some(Up::Records(proto::CopiedRecords { records: group }))
    })
}

/// Returns the size of a record in bytes.
pub(super) fn record_size(record: &ReplicatedRecord) -> usize {
    match record {
        ReplicatedRecord::Batch { payload, .. } => RECORD_OVERHEAD_BYTES + payload.len(),
        ReplicatedRecord::Missing { .. } => RECORD_OVERHEAD_BYTES,
    }
}

fn encode_record(record: &ReplicatedRecord) -> proto::CopiedRecord {
    let what = match record {
        ReplicatedRecord::Batch { seq, accepted_at, tenant, tenant_lines, min, max, lines, payload } => {
            What::Batch(proto::CopiedBatch {
                seq: seq.get(),
                accepted_at: accepted_at.0,
                tenant: tenant.to_string(),
                tenant_lines: *tenant_lines,
                min: *min,
                max: *max,
                lines: *lines,
                payload: payload.clone(),
            })
        }
        ReplicatedRecord::Missing { range, lost } => {
            let (first, last) = (range.first().get(), range.through.get());
            What::Missing(proto::MissingBatches { first, last, lost: *lost })
        }
    };
    proto::CopiedRecord { what: Some(what) }
}

/// Message from the owner to a replica.
pub(super) enum ReplicationMessage {
    Records(Vec<ReplicatedRecord>),
    Flushed(Seq),
}

/// Decodes the messages after the first one of a call.
#[derive(Default)]
pub(super) struct ReplicationDecoder {
    /// Received parts of the next record's payload.
    payload: BytesMut,
}

impl ReplicationDecoder {
    /// Decodes a message. Returns `None` for a part of a payload.
    pub(super) fn decode(&mut self, up: proto::CopyUp) -> Result<Option<ReplicationMessage>, Status> {
        match up.what {
            Some(Up::Payload(part)) => {
                if self.payload.len() + part.len() > MAX_PAYLOAD_BYTES {
                    return Err(Status::invalid_argument("a record is too large"));
                }
                self.payload.extend_from_slice(&part);
                Ok(None)
            }
            Some(Up::Records(records)) => {
                let records = records.records.into_iter().map(|record| self.record(record));
                let records: Vec<_> = records.collect::<Result<_, _>>()?;
                Ok((!records.is_empty()).then_some(ReplicationMessage::Records(records)))
            }
            Some(Up::InBlocks(through)) => Ok(Some(ReplicationMessage::Flushed(Seq::new(through)))),
            Some(Up::Begin(_)) | None => Err(Status::invalid_argument("neither records nor anything else")),
        }
    }

    fn record(&mut self, record: proto::CopiedRecord) -> Result<ReplicatedRecord, Status> {
        let oversized = std::mem::take(&mut self.payload).freeze();
        match record.what {
            Some(What::Batch(batch)) if oversized.is_empty() || batch.payload.is_empty() => {
                Ok(ReplicatedRecord::Batch {
                    seq: Seq::new(batch.seq),
                    accepted_at: Timestamp(batch.accepted_at),
                    tenant: decode_tenant(&batch.tenant)?,
                    tenant_lines: batch.tenant_lines,
                    min: batch.min,
                    max: batch.max,
                    lines: batch.lines,
                    payload: if oversized.is_empty() { batch.payload } else { oversized },
                })
            }
            Some(What::Missing(missing)) if oversized.is_empty() => {
                let range = SeqRange::inclusive(Seq::new(missing.first), Seq::new(missing.last));
                Ok(ReplicatedRecord::Missing { range, lost: missing.lost })
            }
            _ => Err(Status::invalid_argument("a record that cannot be understood")),
        }
    }
}

/// Returns the next message if it has arrived already.
pub(super) fn next_ready(messages: &mut Streaming<proto::CopyUp>) -> Option<Result<proto::CopyUp, Status>> {
    use futures_util::FutureExt as _;
    let next = pin!(messages.message());
    next.now_or_never()?.transpose()
}
