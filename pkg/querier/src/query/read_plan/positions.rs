//! Cache of the flush checkpoints of logs, which queries use as read boundaries.
//!
//! Invariant: positions are cached for [`REFRESH_INTERVAL`], or until the set of logs changes: a
//! log that has left it has just added blocks. One query at a time refreshes them, and waits for
//! each log at most [`LIVING_TIMEOUT`].

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use parking_lot::Mutex;
use tailwater_model::{LogId, Seq, TenantId};
use tailwater_wire::log::{LogError, LogReader, LogState, StateRequest};

use crate::TenantLogs;

/// The logs of a tenant. Every change of the set makes a new allocation.
type Readers = Arc<[Arc<dyn LogReader>]>;

/// Time for which flushed positions are cached.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// Time for which they are cached while a log is unavailable.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum age of the last known position of an unresponsive log. The log may still respond to the
/// query.
const MAX_POSITION_AGE: Duration = Duration::from_secs(60);

/// Timeout of a request for a flushed position if no holder of the log seems to run.
const STATE_TIMEOUT: Duration = Duration::from_millis(500);

/// The timeout otherwise. It covers the failure of a silent owner and the answer of its replica.
const LIVING_TIMEOUT: Duration = Duration::from_secs(8);

/// Maximum number of tenants with positions of their own. Further ones displace all.
const MAX_TENANTS: usize = 4096;

/// Last known flush checkpoint of a log.
#[derive(Clone, Debug)]
pub(super) struct FlushedPosition {
    /// All batches up to this one are in blocks.
    pub(super) through: Seq,
    /// Time at which the position was known.
    at: Instant,
}

/// Result of the last request for a log's state.
#[derive(Clone, Debug)]
pub(super) struct CachedLogState {
    pub(super) position: Option<FlushedPosition>,
    /// Error of the last request.
    pub(super) unavailable: Option<LogError>,
}

#[derive(Default)]
struct CachedLogStates {
    /// The logs at the last refresh.
    readers: Readers,
    /// Current logs.
    logs: HashMap<LogId, CachedLogState>,
    /// Time of the last refresh. `None`: the next query refreshes.
    at: Option<Instant>,
    /// The same by the clock of the runtime, which a simulation advances.
    refreshed_at: Option<tokio::time::Instant>,
}

/// Cache of the flush checkpoints of a set of logs.
#[derive(Default)]
pub(super) struct FlushedPositions {
    state: Mutex<CachedLogStates>,
    /// Held by the query that refreshes the cache.
    refresh_lock: tokio::sync::Mutex<()>,
}

/// The caches of all tenants.
#[derive(Default)]
pub(crate) struct FlushedPositionsByTenant {
    /// For as long as all tenants have the same logs.
    shared: Arc<FlushedPositions>,
    own: Mutex<HashMap<TenantId, Arc<FlushedPositions>>>,
}

impl FlushedPositionsByTenant {
    pub(super) fn of(&self, tenant: &TenantId, logs: &TenantLogs) -> Arc<FlushedPositions> {
        if logs.layout == 0 {
            return Arc::clone(&self.shared);
        }

        let mut own = self.own.lock();
        if own.len() >= MAX_TENANTS && !own.contains_key(tenant) {
            own.clear();
        }
        Arc::clone(own.entry(tenant.clone()).or_default())
    }

    /// Makes the next query of a tenant refresh its positions.
    pub(crate) fn expire(&self, tenant: &TenantId) {
        self.shared.expire();
        if let Some(own) = self.own.lock().get(tenant) {
            own.expire();
        }
    }
}

impl FlushedPositions {
    /// Returns the states of these logs, refreshed if necessary, and the time since which they are
    /// known.
    pub(super) async fn get(&self, readers: &Readers) -> (HashMap<LogId, CachedLogState>, Instant) {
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
        let age = state.at.and(state.refreshed_at)?.elapsed();
        let have_all_answered = state.logs.values().all(|state| state.unavailable.is_none());
        let max_age = match (must_be_fresh, have_all_answered) {
            (true, false) => RETRY_INTERVAL,
            // An older failure would make queries warn of a log that has long been back.
            (true, true) | (false, false) => REFRESH_INTERVAL,
            (false, true) => MAX_POSITION_AGE,
        };
        let is_valid = age <= max_age && Arc::ptr_eq(&state.readers, readers);
        is_valid.then(|| (state.logs.clone(), state.fresh_since()))
    }

    async fn refresh(&self, readers: &Readers) {
        let results = join_all(readers.iter().map(|reader| ask_state(&**reader))).await;
        // Taken after the responses: a catalog read from now on includes the blocks that they refer
        // to.
        let now = Instant::now();
        let mut state = self.state.lock();
        let mut previous_states = std::mem::take(&mut state.logs);
        for (reader, result) in readers.iter().zip(results) {
            let log = reader.log_id();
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
        state.readers = Arc::clone(readers);
        state.at = Some(now);
        state.refreshed_at = Some(tokio::time::Instant::now());
    }

    /// Records that a log has trimmed all batches up to `through`, which are therefore in blocks.
    pub(super) fn mark_trimmed(&self, log: LogId, through: Seq) {
        let mut state = self.state.lock();
        state.at = None;
        let cached = state.logs.entry(log).or_insert(CachedLogState { position: None, unavailable: None });
        let through = cached.position.as_ref().map_or(Seq::BEGINNING, |position| position.through).max(through);
        cached.position = Some(FlushedPosition { through, at: Instant::now() });
    }

    /// Makes the next query refresh the cache.
    fn expire(&self) {
        self.state.lock().at = None;
    }

    /// Removes the position of an unavailable log until the next refresh. Returns false if it had
    /// none.
    pub(super) fn mark_unavailable(&self, log: LogId, error: &LogError) -> bool {
        let mut state = self.state.lock();
        let Some(cached) = state.logs.get_mut(&log) else { return false };
        cached.unavailable = Some(error.clone());
        cached.position.take().is_some()
    }
}

async fn ask_state(reader: &dyn LogReader) -> Result<LogState, LogError> {
    let asked_at = tokio::time::Instant::now();
    let mut state = reader.state(StateRequest::default());
    loop {
        if let Ok(result) = tokio::time::timeout(STATE_TIMEOUT, &mut state).await {
            return result;
        }
        if !reader.has_living_holder() || asked_at.elapsed() >= LIVING_TIMEOUT {
            let reason = "it did not say in time where its log is".to_owned();
            return Err(LogError::Unavailable { log: reader.log_id(), reason });
        }
    }
}

impl CachedLogStates {
    /// Returns the minimum age of the catalog for these positions.
    fn fresh_since(&self) -> Instant {
        let latest = self.logs.values().filter_map(|cached| cached.position.as_ref()).map(|position| position.at).max();
        latest.max(self.at).unwrap_or_else(Instant::now)
    }
}
