//! Read plan of a query: blocks and all logs.
//!
//! If the querier reads blocks itself ([`LogSet::blocks`](crate::LogSet::blocks)), each log has a
//! **read boundary**. Lines up to it are read from blocks, later ones from the log. Logs without a
//! boundary, because they are unavailable or removed, are read from blocks entirely. Each line is
//! therefore read once, regardless of concurrent flushes, merges and trims
//! (`docs/adr/0012-reads-over-many-logs.md`).
//!
//! Invariants:
//! * A boundary may be too low, never too high. Blocks are read with a catalog that is at least as
//!   new as the boundaries. If the log has trimmed lines after its boundary, the query is retried
//!   with a new one.
//! * Boundaries are cached for [`REFRESH_INTERVAL`], or until the set of logs changes: a log that
//!   has ended has just added blocks. One query at a time refreshes them, with a timeout of
//!   [`STATE_TIMEOUT`] per log.
//! * Unavailable logs cause a warning, or an error if partial results are disabled. They may have
//!   flushed lines just before, so the query is first retried without their boundary.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use parking_lot::Mutex;
use tailwater_model::{LogId, Seq};
use tailwater_wire::log::{LogError, LogFuture, LogReader, ReadScope, StateRequest, TOO_OLD_FOR_VIEWS, add_warnings};

use crate::{Error, LogCoverage, Querier};

/// The logs of a [`LogSet`](crate::LogSet). Every change of the set makes a new allocation.
type Readers = Arc<[Arc<dyn LogReader>]>;

/// Time for which flushed positions are cached.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// Time for which they are cached while a log is unavailable.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum age of the last known position of an unresponsive log. The log may still respond to the
/// query.
const MAX_POSITION_AGE: Duration = Duration::from_secs(60);

/// The words with which a member of any release refuses a query that has a stage of a later one.
pub(crate) const QUERY_REFUSED: &str = "the query is refused";

/// Timeout of requests for flushed positions.
const STATE_TIMEOUT: Duration = Duration::from_millis(500);

/// Maximum number of attempts if logs are trimmed during a query.
const MAX_ATTEMPTS: usize = 4;

/// Last known flush checkpoint of a log.
#[derive(Clone, Debug)]
struct FlushedPosition {
    /// All batches up to this one are in blocks.
    through: Seq,
    /// Time at which the position was known.
    at: Instant,
}

/// Result of the last request for a log's state.
#[derive(Clone, Debug)]
struct CachedLogState {
    position: Option<FlushedPosition>,
    /// Error of the last request.
    unavailable: Option<LogError>,
}

#[derive(Default)]
struct CachedLogStates {
    /// The logs at the last refresh.
    readers: Readers,
    /// Current logs.
    logs: HashMap<LogId, CachedLogState>,
    /// Time of the last refresh. `None`: the next query refreshes.
    at: Option<Instant>,
}

/// Cache of the flush checkpoints of all logs.
#[derive(Default)]
pub(crate) struct FlushedPositions {
    state: Mutex<CachedLogStates>,
    /// Held by the query that refreshes the cache.
    refresh_lock: tokio::sync::Mutex<()>,
}

/// Logs and blocks that a query reads.
pub(crate) struct ReadPlan {
    /// Blocks first, if the querier reads them.
    pub(crate) reads: Vec<(Arc<dyn LogReader>, ReadScope)>,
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

impl FlushedPositions {
    /// Returns the states of these logs, refreshed if necessary, and the time since which they are
    /// known.
    async fn get(&self, readers: &Readers) -> (HashMap<LogId, CachedLogState>, Instant) {
        if let Some(cached) = self.cached(readers, true) {
            return cached;
        }
        let guard = match self.refresh_lock.try_lock() {
            Ok(guard) => guard,
            Err(_refreshing) => {
                // Another query is refreshing the cache. Older values suffice if they are of the
                // same logs.
                if let Some(cached) = self.cached(readers, false) {
                    return cached;
                }
                self.refresh_lock.lock().await
            }
        };
        if let Some(cached) = self.cached(readers, true) {
            return cached;
        }
        self.refresh(readers).await;
        drop(guard);
        let state = self.state.lock();
        (state.logs.clone(), state.fresh_since())
    }

    /// Returns the cached states if they are of these logs. With `must_be_fresh`, they must
    /// also be recent enough.
    fn cached(&self, readers: &Readers, must_be_fresh: bool) -> Option<(HashMap<LogId, CachedLogState>, Instant)> {
        let state = self.state.lock();
        let age = state.at?.elapsed();
        let is_new = !must_be_fresh
            || age <= RETRY_INTERVAL
            || (age <= REFRESH_INTERVAL && state.logs.values().all(|state| state.unavailable.is_none()));
        let is_valid = is_new && age <= MAX_POSITION_AGE && Arc::ptr_eq(&state.readers, readers);
        is_valid.then(|| (state.logs.clone(), state.fresh_since()))
    }

    async fn refresh(&self, readers: &Readers) {
        let request = |reader: &Arc<dyn LogReader>| {
            let (log, state) = (reader.log_id(), reader.state(StateRequest::default()));
            async move {
                let timed_out = |_elapsed| {
                    Err(LogError::Unavailable { log, reason: "it did not say in time where its log is".to_owned() })
                };
                let state = tokio::time::timeout(STATE_TIMEOUT, state).await.unwrap_or_else(timed_out);
                (log, state)
            }
        };
        let results = join_all(readers.iter().map(request)).await;
        // Taken after the responses: a catalog read from now on includes the blocks that they refer
        // to.
        let now = Instant::now();
        let mut state = self.state.lock();
        let mut previous_states = std::mem::take(&mut state.logs);
        for (log, result) in results {
            let previous = previous_states.remove(&log).and_then(|cached| cached.position);
            let previous = previous.filter(|position| now.duration_since(position.at) <= MAX_POSITION_AGE);
            let cached = match result {
                Ok(result) => {
                    // Positions never decrease, even if the current reader knows less than the
                    // previous one.
                    let through =
                        previous.map_or(Seq::BEGINNING, |previous| previous.through).max(result.flushed_through);
                    CachedLogState { position: Some(FlushedPosition { through, at: now }), unavailable: None }
                }
                Err(error) => CachedLogState { position: previous, unavailable: Some(error) },
            };
            state.logs.insert(log, cached);
        }
        (state.readers, state.at) = (Arc::clone(readers), Some(now));
    }

    /// Records that a log has trimmed all batches up to `through`, which are therefore in blocks.
    fn mark_trimmed(&self, log: LogId, through: Seq) {
        let mut state = self.state.lock();
        state.at = None;
        let cached = state.logs.entry(log).or_insert(CachedLogState { position: None, unavailable: None });
        let through = cached.position.as_ref().map_or(Seq::BEGINNING, |position| position.through).max(through);
        cached.position = Some(FlushedPosition { through, at: Instant::now() });
    }

    /// Makes the next query refresh the cache.
    pub(crate) fn expire(&self) {
        self.state.lock().at = None;
    }

    /// Removes the position of an unavailable log until the next refresh. Returns false if it had
    /// none.
    fn mark_unavailable(&self, log: LogId, error: &LogError) -> bool {
        let mut state = self.state.lock();
        let Some(cached) = state.logs.get_mut(&log) else { return false };
        cached.unavailable = Some(error.clone());
        cached.position.take().is_some()
    }
}

impl CachedLogStates {
    /// Returns the minimum age of the catalog for these positions.
    fn fresh_since(&self) -> Instant {
        let latest = self.logs.values().filter_map(|cached| cached.position.as_ref()).map(|position| position.at).max();
        latest.max(self.at).unwrap_or_else(Instant::now)
    }
}

impl Querier {
    /// Creates the read plan of a query. With `as_of`, blocks are read up to these positions at
    /// most, and logs without a position only from blocks.
    ///
    /// # Errors
    /// [`Error::NoIngester`], or a log is unavailable and partial results are disabled.
    pub(crate) async fn read_plan(&self, as_of: Option<&[(LogId, Seq)]>) -> Result<ReadPlan, Error> {
        let (coverage, readers) = self.current_logs();
        let last_batch = |log: LogId| as_of.map_or(Some(Seq::MAX), |as_of| position_of(as_of, log));
        let wanted = readers.iter().filter(|reader| last_batch(reader.log_id()).is_some());
        let Some(blocks) = self.blocks() else {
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
        let (cached, fresh_since) = self.flushed_positions().get(&readers).await;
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
                    .push(LogError::Unavailable { log, reason: "it did not say where its log is".to_owned() }),
            }
        }
        for (log, last) in as_of.unwrap_or_default() {
            if position_of(&positions, *log).is_none() {
                positions.push((*log, *last));
            }
        }
        // Any log's ID is valid here, because each log is read up to its own boundary.
        let log_id = positions.first().map_or(LogId::from_u128(0), |(log, _)| *log);
        let mut reads = vec![(blocks.through(positions.into(), log_id, fresh_since), ReadScope::All)];
        reads.extend(logs);
        Ok(ReadPlan { reads, unavailable, warning, has_blocks: true })
    }

    /// Queries all logs and blocks concurrently. `request` creates the request for each.
    ///
    /// # Errors
    /// [`Error::NoIngester`], blocks are unreadable, a log fails for another reason than being
    /// unavailable, all logs are unavailable, or one is and partial results are disabled.
    pub(crate) async fn query_all<T>(
        &self,
        request: impl Fn(&dyn LogReader, ReadScope) -> LogFuture<T> + Send + Sync,
    ) -> Result<Responses<T>, Error> {
        self.query_as_of(None, request).await
    }

    /// Like [`Querier::query_all`], with the plan for `as_of`. Each request must end at the
    /// position of its reader's log.
    pub(crate) async fn query_as_of<T>(
        &self,
        as_of: Option<&[(LogId, Seq)]>,
        request: impl Fn(&dyn LogReader, ReadScope) -> LogFuture<T> + Send + Sync,
    ) -> Result<Responses<T>, Error> {
        let mut attempt = 1;
        loop {
            let ReadPlan { reads, unavailable, warning, has_blocks } = self.read_plan(as_of).await?;
            let log_count = (reads.len() + unavailable.len()) as u64;
            let results = join_all(reads.iter().map(|(reader, scope)| request(&**reader, *scope))).await;
            if has_blocks && self.update_from_errors(&results, attempt) {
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

impl Querier {
    /// Updates the flushed positions from errors. Returns whether the query should be retried.
    fn update_from_errors<T>(&self, results: &[Result<T, LogError>], attempt: usize) -> bool {
        let mut retry = false;
        for (number, result) in results.iter().enumerate() {
            match result {
                Err(LogError::Trimmed { log, through }) => {
                    self.flushed_positions().mark_trimmed(*log, *through);
                    retry |= attempt < MAX_ATTEMPTS;
                }
                // The member is too old for this query, and answers others.
                Err(LogError::Unavailable { reason, .. })
                    if reason.contains(TOO_OLD_FOR_VIEWS) || reason.contains(QUERY_REFUSED) => {}
                // The first result is that of the blocks. One tenant's unreadable blocks must not
                // make a log unavailable for all tenants.
                Err(error @ LogError::Unavailable { log, .. }) if attempt == 1 && number > 0 => {
                    retry |= self.flushed_positions().mark_unavailable(*log, error);
                }
                _ => {}
            }
        }
        retry
    }
}

/// Warning for results from blocks alone.
const NO_INGESTER_WARNING: &str =
    "the answer is partial: there is no active ingester, lines that are not in blocks yet are missing";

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
    let what = if in_blocks { "its lines since the last ones that are in blocks" } else { "its lines" };
    format!("the answer is partial: {error}; {what} are missing")
}

#[cfg(test)]
mod tests;
