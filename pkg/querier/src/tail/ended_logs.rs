//! Logs that have come to a tail and ended while its client was away.
//!
//! Its token does not name them, and their owners can no longer tell where they stood when the tail
//! began. Blocks have the acceptance times of their lines, from which that position follows.
//!
//! Invariant: the token that a session starts with names every ended log that has lines of the
//! tail, or the client is told that lines may be missing.

use std::time::Duration;

use tailwater_model::{Seq, SeqRange, TenantId, Timestamp};
use tokio::time::timeout;

use crate::EndedLog;
use crate::resume::{ResumePoint, ResumeToken};
use crate::tail::catch_up::LostRange;
use crate::tail::delivered::SourceKey;
use crate::tail::log_access::LogAccess;

/// Time after its end for which a log may still be listed, and so be among the sources of a feed.
const LISTED_TIME: Duration = Duration::from_secs(120);

/// Time by which the clock of an ingester may be behind that of the tail's first querier.
const CLOCK_MARGIN: Duration = Duration::from_secs(5);

/// Time for which the blocks of one tenant may delay the tail.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(20);

/// Size of the lines that one read returns, in bytes.
const CHUNK_BYTES: usize = 1 << 20;

/// Adds the ended logs to a token. Returns a loss if blocks cannot be read.
pub(crate) async fn add_ended_logs(logs: &LogAccess, token: &mut ResumeToken) -> Option<LostRange> {
    let age = logs.clock.now().since(token.origin);
    let ended = logs.log_set.ended_within(age.saturating_add(LISTED_TIME));
    let since = token.origin.saturating_sub(CLOCK_MARGIN);

    for tenant in logs.feed.key().tenants.iter().map(|tenant| tenant.view.tenant()) {
        let key = |ended: &EndedLog| SourceKey { log: ended.log, tenant: tenant.clone() };
        let unknown: Vec<_> = ended.iter().filter(|it| !token.resume_point.has_start_of(&key(it))).copied().collect();
        let Some(first) = unknown.first() else { continue };

        let found = timeout(SEARCH_TIMEOUT, starts(logs, tenant, &unknown, since)).await;
        match found.unwrap_or_else(|_elapsed| Err("the store has not answered in time".to_owned())) {
            Ok(starts) => {
                for (source_key, start) in starts {
                    token.resume_point.set_start(source_key, start);
                }
            }
            Err(reason) => {
                tracing::warn!(%tenant, reason, "a resumed tail goes on without the logs that have ended meanwhile");
                let after = Seq::BEGINNING;
                return Some(LostRange { source_key: key(first), after, through: None, lines: 0, reason: "log_gone" });
            }
        }
    }
    None
}

/// Returns the last batch before `since` for those logs that a session will read.
async fn starts(
    logs: &LogAccess,
    tenant: &TenantId,
    ended: &[EndedLog],
    since: Timestamp,
) -> Result<Vec<(SourceKey, Seq)>, String> {
    let first_batches = logs.log_set.first_batches_since(tenant, since).await?;

    let mut starts = Vec::new();
    for EndedLog { log, head } in ended {
        let source_key = SourceKey { log: *log, tenant: tenant.clone() };
        let before_lines = match first_batches.get(log) {
            Some(first) => before_first_line(logs, &source_key, first.previous(), since).await?,
            None => None,
        };

        // A listed log is read even if it has no lines.
        if let Some(start) = before_lines.or_else(|| logs.source(&source_key).and(*head)) {
            starts.push((source_key, start));
        }
    }
    Ok(starts)
}

/// Returns the batch before the first matching line that was accepted since a time.
async fn before_first_line(
    logs: &LogAccess,
    source_key: &SourceKey,
    mut after: Seq,
    since: Timestamp,
) -> Result<Option<Seq>, String> {
    let Some(blocks) = logs.blocks(source_key, Seq::MAX) else { return Ok(None) };
    loop {
        let chunk = blocks.read(&logs.feed.query, SeqRange::new(after, Seq::MAX), CHUNK_BYTES);
        let chunk = chunk.await.map_err(|error| error.to_string())?;
        if let Some(line) = chunk.batch.lines.iter().find(|line| line.accepted_at >= since) {
            return Ok(Some(line.seq.previous()));
        }
        if chunk.through <= after || chunk.through == Seq::MAX {
            return Ok(None);
        }
        after = chunk.through;
    }
}

impl ResumePoint {
    /// Returns true if it is known where the tail begins in a source.
    fn has_start_of(&self, source_key: &SourceKey) -> bool {
        match self {
            Self::Checkpoints(checkpoints) => checkpoints.iter().any(|it| it.source_id(source_key).is_some()),
            Self::History(history) => history.checkpoint.source_id(source_key).is_some(),
            Self::CatchUp { checkpoints, target, unfinished, .. } => {
                let is_awaited = unfinished.iter().any(|(key, after)| key == source_key && after.is_none());
                !is_awaited && checkpoints.iter().chain([target]).any(|it| it.source_id(source_key).is_some())
            }
        }
    }

    /// Records that the lines of a source up to a batch do not belong to the tail.
    fn set_start(&mut self, source_key: SourceKey, start: Seq) {
        let checkpoint = match self {
            Self::Checkpoints(checkpoints) => checkpoints.last_mut(),
            Self::History(history) => Some(&mut history.checkpoint),
            Self::CatchUp { target, unfinished, .. } => {
                if let Some((_, after)) = unfinished.iter_mut().find(|(key, _)| *key == source_key) {
                    *after = Some(start);
                    return;
                }
                Some(target)
            }
        };
        if let Some(checkpoint) = checkpoint {
            checkpoint.add(source_key, start);
        }
    }
}
