//! Read plan of a query: blocks and the logs of its tenant.
//!
//! If the querier reads blocks itself ([`crate::LogSet::queries_read_store`]), each log has a
//! **read boundary**. Lines up to it are read from blocks, later ones from the log. Logs without a
//! boundary, because they are unavailable or removed, are read from blocks entirely. Each line is
//! therefore read once, regardless of concurrent flushes, merges and trims
//! (`docs/adr/0012-reads-over-many-logs.md`).
//!
//! Invariants:
//! * A boundary may be too low, never too high. Blocks are read with a catalog that is at least as
//!   new as the boundaries. If the log has trimmed lines after its boundary, the query is retried
//!   with a new one.
//! * Unavailable logs cause a warning, or an error if partial results are disabled. They may have
//!   flushed lines just before, so the query is first retried without their boundary.

mod positions;

use std::sync::Arc;

use futures_util::future::join_all;
use tailwater_model::{LogId, Seq, TenantId};
use tailwater_wire::log::{LogError, LogFuture, LogReader, ReadScope, TOO_OLD_FOR_VIEWS, add_warnings};

pub(crate) use self::positions::FlushedPositionsByTenant;
use self::positions::{CachedLogState, FlushedPosition, FlushedPositions};
use crate::{Error, LogCoverage, Querier, TenantLogs};

/// The words with which a member of any release refuses a query that has a stage of a later one.
pub(crate) const QUERY_REFUSED: &str = "the query is refused";

/// Maximum number of attempts if logs are trimmed during a query.
const MAX_ATTEMPTS: usize = 4;

/// Logs and blocks that a query reads.
struct ReadPlan {
    /// Blocks first, if the querier reads them.
    reads: Vec<(Arc<dyn LogReader>, ReadScope)>,
    /// Errors of unavailable logs.
    unavailable: Vec<LogError>,
    /// Warning about logs that may be unknown.
    warning: Option<String>,
    /// The first read is of blocks.
    has_blocks: bool,
}

/// Results of all successful reads of a query.
pub(crate) struct Responses<T> {
    /// Blocks first, then one per log.
    pub(crate) values: Vec<T>,
    /// Reasons for missing lines.
    pub(crate) warnings: Vec<String>,
    /// Number of logs queried, also unavailable ones, plus one for blocks.
    pub(crate) logs: u64,
}

impl Querier {
    /// Creates the read plan of a query. With `as_of`, blocks are read up to these positions at
    /// most, and logs without a position only from blocks.
    ///
    /// # Errors
    /// [`Error::NoIngester`], or a log is unavailable and partial results are disabled.
    async fn read_plan(
        &self,
        logs: TenantLogs,
        flushed: &FlushedPositions,
        as_of: Option<&[(LogId, Seq)]>,
    ) -> Result<ReadPlan, Error> {
        let TenantLogs { coverage, readers, .. } = logs;
        let last_batch = |log: LogId| as_of.map_or(Some(Seq::MAX), |as_of| position_of(as_of, log));
        let wanted = readers.iter().filter(|reader| last_batch(reader.log_id()).is_some());
        // A log that reads its own blocks returns all lines of earlier logs, whatever their
        // positions.
        let names_ended_log =
            as_of.unwrap_or_default().iter().any(|(log, _)| readers.iter().all(|reader| reader.log_id() != *log));
        let blocks = if names_ended_log { self.log_set().store() } else { self.blocks() };
        let Some(blocks) = blocks else {
            let reads: Vec<_> = wanted.map(|reader| (Arc::clone(reader), ReadScope::All)).collect();
            if reads.is_empty() {
                return Err(Error::NoIngester);
            }
            return Ok(ReadPlan { reads, unavailable: Vec::new(), warning: None, has_blocks: false });
        };
        let warning = match coverage_doubt(coverage, &readers) {
            Some(error) if !self.config().allow_partial => return Err(error),
            doubt => doubt.as_ref().map(coverage_warning),
        };
        let (cached, fresh_since) = flushed.get(&readers).await;
        let (mut positions, mut logs, mut unavailable) = (Vec::new(), Vec::new(), Vec::new());
        for reader in wanted.cloned() {
            let log = reader.log_id();
            let last = last_batch(log).unwrap_or(Seq::MAX);
            match cached.get(&log) {
                Some(CachedLogState { position: Some(FlushedPosition { through, .. }), .. }) => {
                    positions.push((log, last.min(*through)));
                    if *through < last {
                        logs.push((reader, ReadScope::LogOnly { after: *through }));
                    }
                }
                Some(CachedLogState { unavailable: Some(error), .. }) => unavailable.push(error.clone()),
                _ => unavailable
                    .push(LogError::Unavailable { log, reason: "it did not report its WAL position".to_owned() }),
            }
        }
        for (log, last) in as_of.unwrap_or_default() {
            if position_of(&positions, *log).is_none() {
                positions.push((*log, *last));
            }
        }
        // Among lines of one stream and time, those of this log come last, so it is the newest.
        let log_id = positions.iter().map(|(log, _)| *log).max().unwrap_or(LogId::from_u128(0));
        let mut reads = vec![(blocks.through(positions.into(), log_id, fresh_since), ReadScope::All)];
        reads.extend(logs);
        Ok(ReadPlan { reads, unavailable, warning, has_blocks: true })
    }

    /// Queries the logs and blocks of a tenant concurrently, each with the result of `request`.
    ///
    /// # Errors
    /// [`Error::NoIngester`], blocks are unreadable, a log fails for another reason than being
    /// unavailable, all logs are unavailable, or one is and partial results are disabled.
    pub(crate) async fn query_all<T>(
        &self,
        tenant: &TenantId,
        request: impl Fn(&dyn LogReader, ReadScope) -> LogFuture<T> + Send + Sync,
    ) -> Result<Responses<T>, Error> {
        self.query_as_of(tenant, None, request).await
    }

    /// Like [`Querier::query_all`], with the plan for `as_of`. Each request must end at the
    /// position of its reader's log.
    pub(crate) async fn query_as_of<T>(
        &self,
        tenant: &TenantId,
        as_of: Option<&[(LogId, Seq)]>,
        request: impl Fn(&dyn LogReader, ReadScope) -> LogFuture<T> + Send + Sync,
    ) -> Result<Responses<T>, Error> {
        let mut attempt = 1;
        loop {
            self.log_set().renew().await;
            let logs = self.log_set().logs_of(tenant);
            let flushed = self.flushed_positions().of(tenant, &logs);
            let ReadPlan { reads, unavailable, warning, has_blocks } = self.read_plan(logs, &flushed, as_of).await?;
            let log_count = (reads.len() + unavailable.len()) as u64;
            let results = join_all(reads.iter().map(|(reader, scope)| request(&**reader, *scope))).await;
            if has_blocks && flushed.update_from_errors(&results, attempt) {
                attempt += 1;
                continue;
            }
            let mut responses =
                Responses { values: Vec::with_capacity(results.len()), warnings: Vec::new(), logs: log_count };
            let mut missing = unavailable;
            for (number, result) in results.into_iter().enumerate() {
                match result {
                    Ok(response) => responses.values.push(response),
                    Err(error @ LogError::Unavailable { .. }) if number > 0 || !has_blocks => missing.push(error),
                    Err(LogError::Unavailable { reason, .. }) => return Err(Error::Store(reason)),
                    Err(error) => return Err(error.into()),
                }
            }
            if responses.values.is_empty() || !self.config().allow_partial {
                if let Some(error) = missing.into_iter().next() {
                    return Err(error.into());
                }
                return Ok(responses);
            }
            add_warnings(&mut responses.warnings, warning);
            add_warnings(&mut responses.warnings, missing.iter().map(|error| partial_warning(error, has_blocks)));
            return Ok(responses);
        }
    }
}

impl FlushedPositions {
    /// Updates the flushed positions from errors. Returns whether the query should be retried.
    fn update_from_errors<T>(&self, results: &[Result<T, LogError>], attempt: usize) -> bool {
        let mut retry = false;
        for (number, result) in results.iter().enumerate() {
            match result {
                Err(LogError::Trimmed { log, through }) => {
                    self.mark_trimmed(*log, *through);
                    retry |= attempt < MAX_ATTEMPTS;
                }
                // The member is too old for this query, and answers others.
                Err(LogError::Unavailable { reason, .. })
                    if reason.contains(TOO_OLD_FOR_VIEWS) || reason.contains(QUERY_REFUSED) => {}
                // The first result is that of the blocks. One tenant's unreadable blocks must not
                // make a log unavailable for all tenants.
                Err(error @ LogError::Unavailable { log, .. }) if attempt == 1 && number > 0 => {
                    retry |= self.mark_unavailable(*log, error);
                }
                _ => {}
            }
        }
        retry
    }
}

/// Returns true if a member is too old for a query. Released members say so only in words.
pub(crate) fn is_refusal(error: &Error) -> bool {
    error.to_string().contains(QUERY_REFUSED)
}

/// Warning for results from blocks alone.
const NO_INGESTER_WARNING: &str = "the answer is partial: there is no active ingester, so unflushed lines are missing";

/// Returns the position of a log in a list.
pub(crate) fn position_of(positions: &[(LogId, Seq)], log: LogId) -> Option<Seq> {
    positions.iter().find(|(known, _)| *known == log).map(|(_, position)| *position)
}

/// Returns the reason why logs may be missing from a list.
pub(crate) fn coverage_doubt(coverage: LogCoverage, readers: &[Arc<dyn LogReader>]) -> Option<Error> {
    match coverage {
        LogCoverage::Unknown(reason) => Some(Error::UnknownLogs(reason)),
        LogCoverage::Unverified if readers.is_empty() => Some(Error::NoIngester),
        LogCoverage::Unverified | LogCoverage::Complete => None,
    }
}

/// Returns the warning for a [`coverage_doubt`].
pub(crate) fn coverage_warning(doubt: &Error) -> String {
    match doubt {
        Error::NoIngester => NO_INGESTER_WARNING.to_owned(),
        other => format!("the answer may be partial: {other}"),
    }
}

/// Returns the warning for an unavailable log.
fn partial_warning(error: &LogError, in_blocks: bool) -> String {
    let what = if in_blocks { "its unflushed lines" } else { "its lines" };
    format!("the answer is partial: {error}; {what} are missing")
}

#[cfg(test)]
mod tests;
