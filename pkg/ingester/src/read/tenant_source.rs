//! All places with a tenant's entries: blocks, the write-ahead log and memory. For queriers that
//! read blocks themselves, the log alone.
//!
//! A search reads blocks up to the read boundary, and the log after it
//! (docs/adr/0009-one-boundary.md). The boundary is taken before the catalog is read. The catalog
//! then lists all blocks up to the boundary. Entries of blocks after it are skipped by position.

use std::sync::Arc;
use std::time::Instant;

use tailwater_model::{LogId, Seq, SeqRange, TenantId, Timestamp};
use tailwater_store::block_reader::BlockReader;
use tailwater_store::deletes::Deletion;
use tailwater_store::removals::RemovalMemory;
use tailwater_store::scan::{EntrySource, Unit};
use tailwater_wire::log::{LogError, ReadScope};

use crate::log::{Account, ArrivalLog, LogEnd, LogSnapshot, ReadBoundary};
use crate::tenant::Tenants;

/// The places with the entries of all tenants.
pub(crate) struct TenantSources {
    pub(crate) log: Arc<ArrivalLog>,
    pub(crate) tenants: Arc<Tenants>,
    pub(crate) history: Option<BlockReader>,
    pub(crate) flushes_columns: bool,
}

impl TenantSources {
    /// Returns the source of a tenant's entries up to now. Queries register no tenant.
    pub(crate) fn open(self, tenant: &TenantId, scope: ReadScope) -> TenantSource {
        let Self { log, tenants, history, flushes_columns } = self;
        // Taken first: a tenant that is registered after the lookup has only later batches.
        let end = log.end();
        let account = match tenants.get(tenant) {
            Some(registered) => Arc::clone(&registered.account),
            None => Arc::new(Account::new(tenant.clone())),
        };
        TenantSource { log, end, account, history, scope, flushes_columns }
    }
}

/// Source of a tenant's entries for searches; see [the module](self).
#[derive(Clone)]
pub(crate) struct TenantSource {
    pub(crate) log: Arc<ArrivalLog>,
    /// End of the log before `account` was looked up. No read may report a later position, because
    /// later batches of the tenant may have another account.
    pub(crate) end: LogEnd,
    pub(crate) account: Arc<Account>,
    /// Reader of blocks, or `None` if lines are in memory only.
    pub(crate) history: Option<BlockReader>,
    /// Places that the search may read.
    pub(crate) scope: ReadScope,
    /// True if flushes write columns.
    pub(crate) flushes_columns: bool,
}

impl TenantSource {
    pub(super) fn removals(&self) -> Option<&Arc<RemovalMemory>> {
        self.history.as_ref()?.removals()
    }

    /// Brings the known removals up to date for a read of the batches after a position.
    pub(crate) fn renew_removals(&self, after: Seq) -> impl Future<Output = ()> + use<> {
        let reads_flushed = after < self.log.flushed_through();
        let applies_deletes = self.history.as_ref().and_then(BlockReader::deletes).is_some();
        let removals = self.removals().filter(|_| reads_flushed || applies_deletes).cloned();
        let tenant = self.account.tenant.clone();
        async move {
            if let Some(removals) = removals {
                removals.renew(&tenant, reads_flushed).await;
            }
        }
    }

    /// Returns true if a search of the log may find flushed lines that have expired in blocks.
    fn may_have_expired(&self, snapshot: &LogSnapshot, (first, last): (i64, i64)) -> bool {
        let Some(removals) = self.removals().filter(|_| snapshot.boundary < self.log.flushed_through()) else {
            return false;
        };
        let oldest = snapshot.units.iter().map(|unit| unit.times().0).min();
        oldest.is_some_and(|oldest| removals.has_expired_in(&self.account.tenant, (first.max(oldest), last)))
    }

    fn readable_units(&self, range: SeqRange, times: (i64, i64)) -> Result<Vec<Unit>, LogError> {
        if let ReadScope::LogOnly { after } = self.scope {
            return self.log_units(after, range, times);
        }
        // Deleted entries are removed from blocks but not from memory. After a deletion, as much as
        // possible is therefore read from blocks.
        let has_deleted = self.history.as_ref().is_some_and(|history| history.has_deleted(&self.account.tenant))
            || self.log.before_rollback() > Seq::BEGINNING;
        // Columns on a local disk answer much sooner than lines in memory.
        let has_near_columns = self.flushes_columns && self.history.as_ref().is_some_and(BlockReader::is_near);
        let boundary = if has_deleted || has_near_columns { ReadBoundary::Highest } else { ReadBoundary::Lowest };
        let mut snapshot = self.log.snapshot(&self.account, range, times, boundary);
        if self.may_have_expired(&snapshot, times) {
            snapshot = self.log.snapshot(&self.account, range, times, ReadBoundary::Highest);
        }

        let Some(history) = &self.history else { return Ok(snapshot.units) };
        if range.after > Seq::BEGINNING && range.after >= snapshot.boundary {
            return Ok(snapshot.units);
        }
        let mut units = history.units(&self.account.tenant, times, (self.log.id(), snapshot.boundary), range)?;
        units.extend(snapshot.units);
        Ok(units)
    }

    /// The units of the log after `boundary`.
    ///
    /// While lines are held, the caller's boundary must stay before them, because it may not know
    /// held blocks. Batches that were trimmed beyond them are therefore read from blocks here. So
    /// are flushed batches whose lines may have expired.
    ///
    /// # Errors
    /// [`LogError::Trimmed`]: batches after the boundary are only in blocks.
    fn log_units(&self, boundary: Seq, range: SeqRange, times: (i64, i64)) -> Result<Vec<Unit>, LogError> {
        let in_log = SeqRange { after: range.after.max(boundary), ..range };
        let mut snapshot = self.log.snapshot(&self.account, in_log, times, ReadBoundary::At(boundary));
        let may_have_expired = self.may_have_expired(&snapshot, times);
        if may_have_expired {
            snapshot = self.log.snapshot(&self.account, in_log, times, ReadBoundary::Highest);
        }

        // Without a write-ahead log, evicted batches are lost: blocks do not have them either.
        if snapshot.boundary <= boundary || !self.log.is_durable() {
            return Ok(snapshot.units);
        }
        let reads_blocks = may_have_expired || self.log.listed_through() < snapshot.boundary;
        let Some(history) = self.history.as_ref().filter(|_| reads_blocks) else {
            return Err(LogError::Trimmed { log: self.log.id(), through: snapshot.boundary });
        };
        let trimmed = SeqRange { after: range.after.max(boundary), through: range.through.min(snapshot.boundary) };
        if trimmed.is_empty() {
            return Ok(snapshot.units);
        }
        // The blocks of a replica were listed by another process.
        let fresh_since = self.log.is_replica().then(Instant::now);
        let mut units = history.units_of_log(&self.account.tenant, times, (self.log.id(), trimmed), fresh_since)?;
        units.extend(snapshot.units);
        Ok(units)
    }
}

impl EntrySource for TenantSource {
    fn log(&self) -> LogId {
        self.log.id()
    }

    fn collect(&self, range: SeqRange, times: (i64, i64)) -> Result<Vec<Unit>, LogError> {
        // Read first, because a flush may advance it while the units are collected.
        let boundary = if let ReadScope::LogOnly { after } = self.scope { after } else { self.log.flushed_through() };
        let mut units = self.readable_units(range, times)?;
        units.extend(self.log.lost_unit(self.history.as_ref(), &self.account.tenant, boundary, range, times));
        // A read that continues an earlier one has had the warning.
        units.extend(self.log.doubt().filter(|_| range.after == Seq::BEGINNING));
        Ok(units)
    }

    fn detects_levels(&self) -> bool {
        let deletes = self.history.as_ref().and_then(BlockReader::deletes);
        deletes.is_some_and(|deletes| deletes.detects_levels(&self.account.tenant))
    }

    fn deletions(&self) -> Result<Arc<[Deletion]>, LogError> {
        let Some(history) = &self.history else { return Ok(Arc::default()) };
        let active = history.deletions(&self.account.tenant, self.log.id())?;
        let Some(deletes) = history.deletes() else { return Ok(active) };
        let unflushed_since = self.log.listed_until();
        // A caller with an outdated boundary also reads batches that have just been flushed.
        let reads_flushed = matches!(self.scope, ReadScope::LogOnly { after } if after < self.log.flushed_through());
        Ok(deletes.with_backlog(
            &self.account.tenant,
            active,
            if reads_flushed { Timestamp::MIN } else { unflushed_since },
        ))
    }
}
