//! Reads of the log by position, one chunk at a time.
//!
//! Invariant: no chunk has a line whose removal is recorded. The log reports its flushed batches as
//! a gap instead, like trimmed ones. The reader then gets the remaining lines from blocks, and the
//! cause from the store.

use std::sync::Arc;

use bytes::Bytes;
use tailwater_model::SeqRange;
use tailwater_store::Error;
use tailwater_store::scan::{Cancel, Evaluator};
use tailwater_wire::log::{Gap, LogError, MatchedBatch, ReadChunk, ReadRequest};

use super::TenantSource;
use crate::flush::FlushTrigger;
use crate::match_reader::{MatchReader, ReadStep, ReaderPosition};

/// Maximum text of a chunk, in bytes, whatever the request allows.
const MAX_CHUNK_BYTES: usize = 64 << 20;

fn empty_batch(at: ReaderPosition) -> MatchedBatch {
    MatchedBatch { through: at.position, watermark: at.watermark, text: Bytes::new(), lines: Vec::new() }
}

/// Implements [`tailwater_wire::log::LogReader::read`].
///
/// # Errors
/// The disk failed. Or an unflushed batch has a deleted line, and its flush was requested.
pub(crate) fn chunk(
    source: &TenantSource,
    request: &ReadRequest,
    flush_trigger: &FlushTrigger,
    cancel: &Cancel,
) -> Result<ReadChunk, LogError> {
    let TenantSource { log, end, account, .. } = source;
    let through = request.range.through.min(end.seq);
    let evaluator = Evaluator::new(&request.view, Arc::clone(&request.query), request.detect_level);
    let start = ReaderPosition::after(request.range.after);
    let mut reader = MatchReader::new(Arc::clone(log), Arc::clone(account), evaluator, start);
    let max_bytes = request.max_bytes.min(MAX_CHUNK_BYTES);
    reader.note_backfill();
    if let Some(removals) = source.removals().cloned() {
        reader.check_removals(removals.check(account.tenant.clone(), log.flushed_through()));
    }
    let mut gap = None;
    let batch = loop {
        let step = match reader.step(through, max_bytes, false) {
            ReadStep::OnDisk => {
                let (_, _, at) = reader.disk_read_start();
                let fetched = log.fetch_from_disk(account, at.position, through, at.seen);
                let unavailable = |error: Error| LogError::Unavailable { log: log.id(), reason: error.to_string() };
                reader.push_fetched(fetched.map_err(unavailable)?).map_or(ReadStep::More, ReadStep::Gap)
            }
            step => step,
        };
        match step {
            ReadStep::Lines(batch) => break batch,
            ReadStep::Gap(first) if gap.is_none() && first.range.after == request.range.after => gap = Some(first),
            // A chunk reports only a gap at its start. This chunk ends before the new gap, and the
            // next one begins with it.
            ReadStep::Gap(later) => {
                break empty_batch(ReaderPosition { position: later.range.after, ..reader.delivered() });
            }
            ReadStep::More | ReadStep::OnDisk if !cancel.is_set() => {}
            ReadStep::More | ReadStep::OnDisk | ReadStep::Done => break empty_batch(reader.delivered()),
        }
    };

    let flushed = log.flushed_through();
    match reader.first_removed() {
        None => Ok(ReadChunk { through: batch.through, gap, batch, backfill: reader.into_backfill() }),
        Some(removed) if removed <= flushed => {
            let range = SeqRange::new(request.range.after, through.min(flushed));
            Ok(ReadChunk { gap: Some(Gap { range, lines: 0 }), ..ReadChunk::empty(range.through) })
        }
        Some(_) => {
            flush_trigger.request();
            Err(LogError::Unavailable {
                log: log.id(),
                reason: "it waits for a flush to drop deleted lines".to_owned(),
            })
        }
    }
}
