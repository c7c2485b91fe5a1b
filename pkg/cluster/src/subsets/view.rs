//! The logs that may have unflushed lines of each tenant, as one member knows them. No I/O.
//!
//! Invariants:
//! * A log has a tenant if its owner does in any layout from the log's floor on.
//! * A floor that is too low is harmless. A log whose floor is unknown has all tenants.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quick_cache::sync::Cache;
use tailwater_model::{LogId, TenantId};
use tailwater_wire::log::LogReader;
use tokio::time::Instant;

use super::CACHED_TENANTS;
use super::layouts::Layouts;
use crate::directory::Logs;
use crate::member::{MemberState, Members};

/// Time for which open tails wait for the floor of a log. Gossip and the store bring it within
/// seconds, and a tail never gets rid of a log.
const FLOOR_TIMEOUT: Duration = Duration::from_secs(10);

/// The oldest layout under which a log may have accepted lines that are not in blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Floor {
    Known(u64),
    /// It is unknown since this time.
    Awaited(Instant),
    /// It has been awaited for [`FLOOR_TIMEOUT`].
    Missing,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct LogEntry {
    id: LogId,
    owner: Option<Arc<str>>,
    floor: Floor,
}

/// See the module documentation.
pub(super) struct View {
    pub(super) layouts: Arc<Layouts>,
    pub(super) logs: Logs,
    /// In the order of `logs`.
    entries: Vec<LogEntry>,
    by_tenant: Cache<TenantId, Logs>,
    /// Start of the last read of the store that has found these layouts.
    pub(super) confirmed_at: Mutex<Option<Instant>>,
}

impl View {
    /// Returns the view that follows `previous`, or `None` if nothing differs.
    pub(super) fn updated(previous: &Self, layouts: &Arc<Layouts>, logs: &Logs, members: &Members) -> Option<Self> {
        let now = Instant::now();
        let before: HashMap<_, _> = previous.entries.iter().map(|entry| (entry.id, entry.floor)).collect();
        // A member that is joining announces 0 until it has looked at its log.
        let ready = members.members.iter().filter(|it| it.state != MemberState::Joining || it.floor > Some(0));
        let announced: HashMap<_, _> = ready.filter_map(|it| Some((it.own_log()?, it.floor.unwrap_or(0)))).collect();

        let entry = |log: &Arc<dyn LogReader>| {
            let id = log.log_id();
            let earlier = before.get(&id).copied();
            let owner = log.owner();
            // The floor of a log that returns under a new name holds for the old name only.
            let remembered = || {
                let floor = layouts.floors.get(&id.to_string()).copied().max(earlier.and_then(Floor::known))?;
                layouts.ingesters.iter().any(|stay| Some(stay.name.as_str()) == owner.as_deref()).then_some(floor)
            };
            let floor = match (announced.get(&id).copied().or_else(remembered), earlier) {
                (Some(floor), _) => Floor::Known(floor.min(layouts.newest())),
                (None, Some(Floor::Awaited(since))) if now < since + FLOOR_TIMEOUT => Floor::Awaited(since),
                (None, Some(_)) => Floor::Missing,
                (None, None) => Floor::Awaited(now),
            };
            LogEntry { id, owner, floor }
        };
        let entries: Vec<_> = logs.iter().map(entry).collect();

        let is_same =
            Arc::ptr_eq(&previous.layouts, layouts) && Arc::ptr_eq(&previous.logs, logs) && previous.entries == entries;
        (!is_same).then(|| Self { layouts: Arc::clone(layouts), logs: Arc::clone(logs), entries, ..Self::empty() })
    }

    pub(super) fn empty() -> Self {
        Self {
            layouts: Arc::default(),
            logs: Arc::default(),
            entries: Vec::new(),
            by_tenant: Cache::new(CACHED_TENANTS),
            confirmed_at: Mutex::default(),
        }
    }

    /// Returns the logs of a tenant, as one allocation for as long as this view lasts.
    pub(super) fn logs_of(&self, tenant: &TenantId) -> Logs {
        if !self.layouts.has_subsets() {
            return Arc::clone(&self.logs);
        }
        if let Some(logs) = self.by_tenant.get(tenant) {
            return logs;
        }

        let logs: Logs = self.select(tenant, u64::MAX).map(|(log, _)| Arc::clone(log)).collect();
        self.by_tenant.insert(tenant.clone(), Arc::clone(&logs));
        logs
    }

    /// Returns the logs that have a tenant, or had it in a layout from `since` on.
    pub(super) fn select<'a>(
        &'a self,
        tenant: &'a TenantId,
        since: u64,
    ) -> impl Iterator<Item = (&'a Arc<dyn LogReader>, Floor)> {
        let oldest = self.known_floors().map(|(_, floor)| floor).fold(since, u64::min);
        let residence = self.layouts.ranking(tenant).residence(oldest, self.layouts.newest());

        let has_tenant = move |entry: &LogEntry| match (entry.floor, &entry.owner) {
            (Floor::Known(floor), Some(owner)) => residence.last_layout(owner) >= Some(floor.min(since)),
            _ => true,
        };
        let logs = self.logs.iter().zip(&self.entries);
        logs.filter(move |(_, entry)| has_tenant(entry)).map(|(log, entry)| (log, entry.floor))
    }

    pub(super) fn known_floors(&self) -> impl Iterator<Item = (LogId, u64)> {
        self.entries.iter().filter_map(|entry| Some((entry.id, entry.floor.known()?)))
    }

    pub(super) fn floor_of(&self, log: LogId) -> Option<u64> {
        self.entries.iter().find(|entry| entry.id == log)?.floor.known()
    }

    pub(super) fn has_log_of(&self, name: &str) -> bool {
        self.entries.iter().any(|entry| entry.owner.as_deref() == Some(name))
    }
}

impl Floor {
    fn known(self) -> Option<u64> {
        match self {
            Self::Known(floor) => Some(floor),
            Self::Awaited(_) | Self::Missing => None,
        }
    }
}
