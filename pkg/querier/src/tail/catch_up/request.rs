//! The next request of a catch-up to one of its sources: to the log, or to blocks.

use std::time::Duration;

use tailwater_model::{Seq, SeqRange, Timestamp};
use tailwater_wire::log::{ReadChunk, StateRequest};

use super::{PendingOutcome, ReadOutcome, SourceProgress};
use crate::tail::delivered::SourceKey;
use crate::tail::log_access::LogAccess;
use crate::tail::unnamed_logs::{FoundStart, position_of_source};

/// Timeout of a single request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

impl SourceProgress {
    pub(super) fn request(&self, logs: &LogAccess, origin: Timestamp, max_bytes: usize) -> PendingOutcome {
        if self.held.is_some() {
            return Box::pin(std::future::ready(Ok(ReadOutcome::Held)));
        }
        let no_reader = || -> PendingOutcome { Box::pin(std::future::ready(Err("no member serves it".to_owned()))) };
        let (Some(after), Some(through)) = (self.after, self.through) else {
            let Some(source) = logs.source(&self.source_key) else { return no_reader() };
            if self.after.is_some() {
                let state = source.reader.state(StateRequest::default());
                return Box::pin(async move { with_timeout(state).await.map(|state| ReadOutcome::Head(state.head)) });
            }
            let age = logs.clock.now().since(origin);
            return Box::pin(find_start(logs.clone(), self.source_key.clone(), age));
        };
        // A range of which lines were sent keeps its end.
        let through =
            self.resume_after.map_or(through, |(end, _)| if end > after { through.min(end) } else { through });
        let (source, through) = if self.from_blocks {
            (logs.blocks(&self.source_key, through), through)
        } else if self.trimmed > after {
            let through = through.min(self.trimmed);
            (logs.blocks(&self.source_key, through), through)
        } else {
            (logs.source(&self.source_key), through)
        };
        let Some(source) = source else { return no_reader() };
        let range = SeqRange::new(after, through);
        let chunk = source.read(&logs.feed.query, range, max_bytes);

        let is_from_blocks = self.from_blocks || self.trimmed > after;
        let has_reported = self.doubted_through > after;
        let logs = logs.clone();
        let source_key = self.source_key.clone();
        Box::pin(async move {
            let chunk = with_timeout(chunk).await?;
            if let Some(gap) = chunk.gap.filter(|_| !is_from_blocks && logs.log_set.catch_up_blocks().is_some()) {
                // Blocks are read next. They lack what a log has lost before its flush.
                let state = with_timeout(source.reader.state(StateRequest::default())).await?;
                if state.stored_through < gap.range.through {
                    return Ok(ReadOutcome::Chunk(chunk, Some(gap.range)));
                }
            }

            // The reader of a flushed log reads blocks too.
            let needs_check = !has_reported && (is_from_blocks || logs.is_in_blocks(&source_key, through));
            let may_lack =
                needs_check && with_timeout(logs.blocks_may_lack(&source_key, passed(range, &chunk))).await?;
            Ok(ReadOutcome::Chunk(chunk, may_lack.then_some(range)))
        })
    }
}

async fn find_start(logs: LogAccess, source_key: SourceKey, age: Duration) -> Result<ReadOutcome, String> {
    let FoundStart { after, is_from_blocks } = position_of_source(&logs, &source_key, age).await?;
    let skipped = SeqRange::new(Seq::BEGINNING, after);
    let needs_check = is_from_blocks && !skipped.is_empty();

    // An accepted loss may be of any age, and would be reported to tails for ever.
    let may_lack =
        needs_check && with_timeout(logs.log_set.has_open_loss(&source_key.tenant, source_key.log, skipped)).await?;
    Ok(ReadOutcome::Start(after, may_lack.then_some(skipped)))
}

/// Returns the batches of a range that the tail will not read again after this chunk of blocks.
fn passed(range: SeqRange, chunk: &ReadChunk) -> SeqRange {
    let end = if chunk.through > range.after { chunk.through } else { range.through };
    // Of a log without a known end, the tail keeps the position of its last line.
    let last_line = chunk.batch.lines.last().map_or(range.after, |line| line.seq);
    SeqRange::new(range.after, if end == Seq::MAX { last_line } else { end })
}

async fn with_timeout<T>(response: impl Future<Output = Result<T, impl ToString>>) -> Result<T, String> {
    match tokio::time::timeout(REQUEST_TIMEOUT, response).await {
        Ok(answer) => answer.map_err(|error| error.to_string()),
        Err(_elapsed) => Err(format!("no response within {} s", REQUEST_TIMEOUT.as_secs())),
    }
}
