//! The start of a resumed tail in logs that its token does not name.
//!
//! A log that has ended or restarted cannot tell where it stood when the tail began. Blocks have
//! the acceptance times of their lines, from which that position follows.
//!
//! Invariant: the token that a session starts with names every ended log that has lines of the
//! tail, or the client is told that lines may be missing.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use tailwater_model::{LogId, Seq, SeqRange, TenantId, Timestamp};
use tailwater_wire::log::StateRequest;
use tokio::time::{Instant, timeout};

use crate::EndedLog;
use crate::log_position::position_at;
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
    let age = logs.clock.now().since(token.origin).saturating_add(LISTED_TIME);
    let since = token.origin.saturating_sub(CLOCK_MARGIN);
    let mut read_anyway: HashSet<_> = logs.logs_since(token.origin).into_keys().collect();
    read_anyway.extend(logs.feed.logs().iter().map(|reader| reader.log_id()));

    let mut lost = None;
    for tenant in logs.feed.key().tenants.iter().map(|tenant| tenant.view.tenant()) {
        let key = |ended: &EndedLog| SourceKey { log: ended.log, tenant: tenant.clone() };
        let mut unknown = logs.log_set.ended_within(age, tenant, token.origin);
        unknown.retain(|ended| ended.may_have_tenant || read_anyway.contains(&ended.log));
        unknown.retain(|ended| !token.resume_point.has_start_of(&key(ended)));
        let Some(first) = unknown.first() else { continue };

        match within_timeout(starts(logs, tenant, &unknown, since)).await {
            Ok(starts) => {
                for (source_key, start) in starts {
                    token.resume_point.set_start(source_key, start);
                }
            }
            Err(reason) => {
                tracing::warn!(%tenant, reason, "a resumed tail goes on without the logs that have ended meanwhile");
                let after = Seq::BEGINNING;
                lost = Some(LostRange { source_key: key(first), after, through: None, lines: 0, reason: "log_gone" });
            }
        }
    }
    lost
}

/// Returns the position of a listed log `age` ago, as far as it matters to a source of a tail.
pub(crate) async fn position_of_source(logs: &LogAccess, source_key: &SourceKey, age: Duration) -> Result<Seq, String> {
    let asked_at = Instant::now();
    let reader = logs.source(source_key).ok_or("nobody answers for it")?.reader;
    let position = position_at(reader.as_ref(), age).await.map_err(|error| error.to_string());
    if position.as_ref().is_ok_and(|position| *position > Seq::BEGINNING) || !logs.log_set.store_outage().is_zero() {
        return position;
    }

    // After a restart or its end, a log knows no times of flushed batches. The tenant may have been
    // there long before the tail.
    let in_blocks = async {
        let state = reader.state(StateRequest::default()).await.map_err(|error| error.to_string())?;
        if state.flushed_through == Seq::BEGINNING || (position.is_err() && state.flushed_through < state.head) {
            return position.clone();
        }

        let since = state.watermark.saturating_sub(age.saturating_add(asked_at.elapsed()));
        let first_batches = logs.log_set.first_batches_since(&source_key.tenant, since).await?;
        let before_lines = before_first_line(logs, source_key, &first_batches, since).await?;
        Ok(before_lines.unwrap_or(Seq::MAX).min(state.flushed_through))
    };
    within_timeout(in_blocks).await.or(position)
}

async fn within_timeout<T>(search: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    timeout(SEARCH_TIMEOUT, search).await.unwrap_or_else(|_elapsed| Err("the store has not answered in time".into()))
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
    for EndedLog { log, head, .. } in ended {
        let source_key = SourceKey { log: *log, tenant: tenant.clone() };
        let before_lines = before_first_line(logs, &source_key, &first_batches, since).await?;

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
    first_batches: &HashMap<LogId, Seq>,
    since: Timestamp,
) -> Result<Option<Seq>, String> {
    let Some(mut after) = first_batches.get(&source_key.log).map(|first| first.previous()) else { return Ok(None) };
    let blocks = logs.blocks(source_key, Seq::MAX).ok_or("there are no blocks")?;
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
