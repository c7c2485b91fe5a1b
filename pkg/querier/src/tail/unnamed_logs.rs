//! The start of a resumed tail in logs that its token does not name.
//!
//! A log that has ended or restarted cannot tell where it stood when the tail began. Blocks have
//! the acceptance times of their lines, from which that position follows.
//!
//! Invariant: the token that a session starts with names every ended log that has lines of the
//! tail, or the client is told that lines may be missing.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use tailwater_logql::LogQuery;
use tailwater_model::{LogId, Seq, SeqRange, TenantId, Timestamp};
use tailwater_wire::log::{LogReader, MatchedLine, StateRequest};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::log_position::position_at;
use crate::resume::{ResumePoint, ResumeToken};
use crate::tail::catch_up::{LOG_GONE, LostRange};
use crate::tail::delivered::SourceKey;
use crate::tail::feed::FeedTenant;
use crate::tail::log_access::{LogAccess, blocks_of};
use crate::tail::sources::Source;
use crate::{EndedLog, LogEnding, LogSet};

/// Time after its end for which a log may still be listed, and so be among the sources of a feed.
pub(crate) const LISTED_TIME: Duration = Duration::from_secs(120);

/// Time by which the clock of an ingester may be behind that of the tail's first querier.
pub(crate) const CLOCK_MARGIN: Duration = Duration::from_secs(5);

/// Time for which a search of blocks may delay the tail.
pub(crate) const SEARCH_TIMEOUT: Duration = Duration::from_secs(60);

/// Delay before unreadable blocks are read again.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_secs(2);

const OTHER_TENANT: &str = "the tail does not include the tenant";

/// A token that names the ended logs with lines of its tail.
pub(crate) struct CompletedToken {
    pub(crate) token: ResumeToken,
    /// Set if blocks could not be read.
    pub(crate) lost: Option<LostRange>,
    /// Flushed logs whose blocks may lack the first lines of the tail.
    pub(crate) doubtful: Vec<LogId>,
}

/// Where a tail begins in the ended logs of a tenant.
struct Starts {
    /// The last batch before the tail, for those logs that a session will read.
    positions: Vec<(SourceKey, Seq)>,
    /// See [`CompletedToken::doubtful`].
    doubtful: Vec<LogId>,
}

/// Returns the ended logs that may have lines of a tail and that its token does not name.
pub(crate) fn unnamed_ended_logs(logs: &LogAccess, token: &ResumeToken) -> BTreeMap<TenantId, Vec<EndedLog>> {
    let age = logs.clock.now().since(token.origin).saturating_add(LISTED_TIME);
    let mut read_anyway: HashSet<_> = logs.logs_since(token.origin).into_keys().collect();
    read_anyway.extend(logs.feed.logs().iter().map(|reader| reader.log_id()));

    let mut unnamed = BTreeMap::new();
    for tenant in logs.feed.key().tenants.iter().map(|tenant| tenant.view.tenant()) {
        let mut ended = logs.log_set.ended_within(age, tenant, token.origin);
        ended.retain(|it| it.may_have_tenant || read_anyway.contains(&it.log));
        ended.retain(|it| !token.resume_point.has_start_of(&SourceKey { log: it.log, tenant: tenant.clone() }));
        if !ended.is_empty() {
            unnamed.insert(tenant.clone(), ended);
        }
    }
    unnamed
}

/// Adds to a token where its tail begins in these logs.
pub(crate) async fn complete_token(
    logs: LogAccess,
    mut token: ResumeToken,
    unnamed: BTreeMap<TenantId, Vec<EndedLog>>,
) -> CompletedToken {
    let since = token.origin.saturating_sub(CLOCK_MARGIN);
    let deadline = Instant::now() + SEARCH_TIMEOUT;

    let mut lost = None;
    let mut doubtful = Vec::new();
    for (tenant, ended) in unnamed {
        let search = async {
            loop {
                match starts(&logs, &tenant, &ended, since).await {
                    Ok(starts) => return starts,
                    Err(reason) => tracing::debug!(%tenant, reason, "the blocks of ended WALs cannot be read yet"),
                }
                sleep(RETRY_INTERVAL).await;
            }
        };

        let Ok(starts) = timeout_at(deadline, search).await else {
            tracing::warn!(%tenant, "a resumed tail continues without the WALs that ended while it was disconnected");
            let source_key = ended.first().map(|ended| SourceKey { log: ended.log, tenant });
            let after = Seq::BEGINNING;
            lost =
                source_key.map(|source_key| LostRange { source_key, after, through: None, lines: 0, reason: LOG_GONE });
            continue;
        };
        doubtful.extend(starts.doubtful);
        for (source_key, start) in starts.positions {
            token.resume_point.set_start(source_key, start);
        }
    }
    CompletedToken { token, lost, doubtful }
}

/// Returns the position of a log `age` ago, as far as it matters to a source of a tail.
pub(crate) async fn position_of_source(
    logs: &LogAccess,
    source_key: &SourceKey,
    age: Duration,
) -> Result<FoundStart, String> {
    let reader = logs.source(source_key).ok_or("no member serves it")?.reader;
    let search = logs.start_search(&source_key.tenant).ok_or(OTHER_TENANT)?;
    let since = logs.clock.now().saturating_sub(age).saturating_sub(CLOCK_MARGIN);
    let position = search.position(reader.as_ref(), age).await;

    // A feed keeps a flushed log among its sources after the reader has ceased to answer.
    let (Err(_), Some(LogEnding::Flushed(head))) = (&position, logs.log_set.ending(source_key.log)) else {
        return position;
    };
    let in_blocks = async {
        let stored = logs.log_set.batches_since(&source_key.tenant, since).await?;
        let before_lines = search.before_first_line(source_key.log, &stored, since).await?;
        Ok(FoundStart { after: before_lines.unwrap_or(head), is_from_blocks: true })
    };
    timeout(SEARCH_TIMEOUT, in_blocks).await.unwrap_or(position)
}

async fn starts(logs: &LogAccess, tenant: &TenantId, ended: &[EndedLog], since: Timestamp) -> Result<Starts, String> {
    let search = logs.start_search(tenant).ok_or(OTHER_TENANT)?;
    let stored = logs.log_set.batches_since(tenant, since).await?;

    let mut positions = Vec::new();
    let mut doubtful = Vec::new();
    for EndedLog { log, head, .. } in ended {
        let source_key = SourceKey { log: *log, tenant: tenant.clone() };
        let before_lines = search.before_first_line(*log, &stored, since).await?;

        // A log that was given up is reported as a whole.
        let skipped = head.map(|head| SeqRange::new(Seq::BEGINNING, before_lines.unwrap_or(head)));
        if let Some(skipped) = skipped.filter(|skipped| !skipped.is_empty())
            && logs.log_set.has_open_loss(tenant, *log, skipped).await?
        {
            doubtful.push(*log);
        }

        // A listed log is read even if it has no lines.
        if let Some(start) = before_lines.or_else(|| logs.source(&source_key).and(*head)) {
            positions.push((source_key, start));
        }
    }
    Ok(Starts { positions, doubtful })
}

/// The search for the first matching line of a tenant that a log has accepted since some time.
pub(crate) struct StartSearch<'a> {
    pub(crate) log_set: &'a dyn LogSet,
    pub(crate) query: &'a Arc<LogQuery>,
    pub(crate) tenant: &'a FeedTenant,
}

/// A position that was found by its time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FoundStart {
    pub(crate) after: Seq,
    /// The position is after any lines that the blocks lack.
    pub(crate) is_from_blocks: bool,
}

impl StartSearch<'_> {
    /// Returns the position of a listed log `age` ago. It may be too early.
    pub(crate) async fn position(&self, reader: &dyn LogReader, age: Duration) -> Result<FoundStart, String> {
        let asked_at = Instant::now();
        let position = position_at(reader, age).await.map_err(|error| error.to_string());
        let position = position.map(|after| FoundStart { after, is_from_blocks: false });
        if position.as_ref().is_ok_and(|start| start.after > Seq::BEGINNING) || !self.log_set.store_outage().is_zero() {
            return position;
        }

        // After a restart or its end, a log knows no times of flushed batches. The tenant may have
        // been there long before the tail.
        let in_blocks = async {
            let state = reader.state(StateRequest::default()).await.map_err(|error| error.to_string())?;
            let has_no_times = state.flushed_through == Seq::BEGINNING || state.watermark == Timestamp::MIN;
            if has_no_times || (position.is_err() && state.flushed_through < state.head) {
                return position.clone();
            }

            let since = state.watermark.saturating_sub(age.saturating_add(asked_at.elapsed()));
            let stored = self.log_set.batches_since(self.tenant.view.tenant(), since).await?;
            let before_lines = self.before_first_line(reader.log_id(), &stored, since).await?;
            Ok(FoundStart { after: before_lines.unwrap_or(Seq::MAX).min(state.flushed_through), is_from_blocks: true })
        };
        timeout(SEARCH_TIMEOUT, in_blocks).await.ok().and_then(Result::ok).map_or(position, Ok)
    }

    /// Returns the batch before the first matching line in blocks that was accepted since a time. A
    /// merged block may have a day of earlier lines, so this is a binary search.
    pub(crate) async fn before_first_line(
        &self,
        log: LogId,
        stored: &HashMap<LogId, SeqRange>,
        since: Timestamp,
    ) -> Result<Option<Seq>, String> {
        let Some(mut rest) = stored.get(&log).copied() else { return Ok(None) };
        let blocks = Source::new(blocks_of(self.log_set, log, Seq::MAX).ok_or("there are no blocks")?, self.tenant);

        // Most often all lines are late enough, which the first read shows.
        let mut middle = rest.after;
        let mut before = None;
        while !rest.is_empty() {
            match self.first_line(&blocks, SeqRange::new(middle, rest.through)).await? {
                Some(line) if line.accepted_at < since => rest.after = line.seq.max(middle.next()),
                Some(line) => {
                    before = Some(line.seq.previous());
                    rest.through = middle;
                }
                None => rest.through = middle,
            }
            middle = Seq::new(rest.after.get().midpoint(rest.through.get()));
        }
        Ok(before)
    }

    async fn first_line(&self, blocks: &Source, mut range: SeqRange) -> Result<Option<MatchedLine>, String> {
        while !range.is_empty() {
            let chunk = blocks.read(self.query, range, 1).await.map_err(|error| error.to_string())?;
            if !chunk.batch.lines.is_empty() || chunk.through <= range.after {
                return Ok(chunk.batch.lines.into_iter().next());
            }
            range.after = chunk.through;
        }
        Ok(None)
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
