//! `<tenant>/removals.json`: the rules by which lines have left a tenant's blocks.
//!
//! It has rules and not IDs of blocks, because a backup or a leftover may have the same lines in
//! blocks from before a merge.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tailwater_logql::matchers::Matchers;
use tailwater_model::spans::Spans;
use tailwater_model::{TenantId, Timestamp};
use tailwater_wire::log::{BlockGap, GapCause, GapsRequest};

use super::RemovalTimes;
use super::batches::{RemovalKind, RemovedBatches};
use super::retention::{Periods, Retention};
use crate::Error;
use crate::catalog::{BatchRange, BlockMeta, Day, names};
use crate::deletes::{DeleteRequest, Deletion};
use crate::objects::Objects;
use crate::record::{self, Stored};

/// Maximum number of removals of a tenant. Beyond it the oldest are forgotten.
const MAX_REMOVALS: usize = 4096;

/// Lines that are removed on purpose.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Removal {
    /// Earliest timestamp in nanoseconds.
    pub(super) start: i64,
    /// Latest timestamp in nanoseconds.
    pub(super) end: i64,
    pub(super) cause: Cause,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Cause {
    /// The size limit takes all lines of the range.
    SizeLimit,
    /// Retention takes the streams whose period had passed at a time in nanoseconds.
    Retention { periods: Periods, at: i64 },
    /// A request takes the lines that pass its query.
    DeleteRequest { query: String },
}

/// A removal that has taken effect.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct PastRemoval {
    /// Lines that were accepted after this time in nanoseconds are not affected.
    pub(super) accepted_until: i64,
    #[serde(flatten)]
    pub(super) removal: Removal,
}

#[derive(Debug, Default, Deserialize, Serialize)]
pub(super) struct History {
    /// The list may lack removals up to this time in nanoseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) forgotten_until: Option<i64>,
    /// The oldest comes first.
    pub(super) removals: Vec<PastRemoval>,
    /// Release 0.4.0 drops this field when it writes the object, which is how it is noticed.
    #[serde(skip_serializing_if = "Option::is_none")]
    batches: Option<RemovedBatches>,
}

impl Removal {
    /// All lines up to a timestamp.
    pub(crate) fn by_size_limit(end: i64) -> Self {
        Self { start: i64::MIN, end, cause: Cause::SizeLimit }
    }

    /// All lines that have expired by now.
    pub(crate) fn by_retention(retention: &Retention, now: Timestamp) -> Self {
        let cause = Cause::Retention { periods: retention.periods(), at: retention.last_expiry(now).nanos() };
        Self { start: i64::MIN, end: i64::MAX, cause }
    }

    pub(crate) fn by_request(request: &DeleteRequest) -> Self {
        Self { start: request.start, end: request.end, cause: Cause::DeleteRequest { query: request.query.clone() } }
    }

    pub(crate) fn concerns(&self, day: Day) -> bool {
        self.start <= *day.range().end() && self.end >= *day.range().start()
    }

    /// Restricts the removal to one day.
    pub(crate) fn within(self, day: Day) -> Self {
        let (start, end) = day.range().into_inner();
        Self { start: self.start.max(start), end: self.end.min(end), ..self }
    }

    /// Restricts the removal to a day and all earlier ones.
    pub(crate) fn through(self, day: Day) -> Self {
        Self { end: self.end.min(*day.range().end()), ..self }
    }

    pub(super) fn until(self, accepted_until: Timestamp) -> PastRemoval {
        PastRemoval { accepted_until: accepted_until.nanos(), removal: self }
    }
}

impl PastRemoval {
    /// Returns true if this removal has taken all lines of the other.
    fn includes(&self, other: &Self) -> bool {
        let has_its_lines = match (&self.removal.cause, &other.removal.cause) {
            (Cause::SizeLimit, _) => true,
            (Cause::Retention { periods, at }, Cause::Retention { periods: its_periods, at: its_time }) => {
                periods == its_periods && at >= its_time
            }
            (Cause::Retention { periods, at }, _) => periods.have_all_passed(other.removal.end, Timestamp(*at)),
            (Cause::DeleteRequest { query }, Cause::DeleteRequest { query: its_query }) => query == its_query,
            (Cause::DeleteRequest { .. }, _) => false,
        };
        let has_its_range = self.removal.start <= other.removal.start && self.removal.end >= other.removal.end;
        has_its_lines && has_its_range && self.accepted_until >= other.accepted_until
    }
}

impl History {
    pub(super) async fn read(objects: &Objects, tenant: &TenantId) -> Result<Self, Error> {
        Ok(record::read(objects, &names::removals_path(tenant)).await?.unwrap_or_default())
    }

    /// Returns the history that an edit continues.
    fn of(stored: Stored<Self>, now: Timestamp) -> Self {
        match stored {
            Stored::Valid(history) => history,
            Stored::Absent => Self::default(),
            Stored::Damaged => Self { forgotten_until: Some(now.nanos()), ..Self::default() },
        }
    }

    /// Returns the removed batches. Without a list, no removal so far is known by its batches.
    fn removed_batches(&self) -> RemovedBatches {
        let last_removal = self.removals.iter().map(|past| past.accepted_until).max();
        self.batches.clone().unwrap_or_else(|| RemovedBatches::unlisted_until(last_removal.max(self.forgotten_until)))
    }

    pub(super) fn has(&self, removal: &PastRemoval) -> bool {
        self.removals.iter().any(|known| known.includes(removal))
    }

    pub(super) fn add(&mut self, removal: PastRemoval) {
        self.removals.retain(|known| !removal.includes(known));
        self.removals.push(removal);
        if self.removals.len() > MAX_REMOVALS {
            let oldest = self.removals.remove(0);
            self.forgotten_until = self.forgotten_until.max(Some(oldest.accepted_until));
        }
    }
}

/// Records why lines of a tenant are about to be removed from some blocks. All of these lines were
/// accepted until a time.
///
/// # Errors
/// The store fails. The lines must then stay.
pub(crate) async fn record_reasons(
    objects: &Objects,
    tenant: &TenantId,
    removals: &[Removal],
    blocks: &[Arc<BlockMeta>],
    accepted_until: Timestamp,
    now: Timestamp,
) -> Result<(), Error> {
    record::update(objects, &names::removals_path(tenant), |stored| {
        let mut history = History::of(stored, now);
        let mut batches = history.removed_batches();

        let mut is_changed = false;
        for removal in removals {
            let kind = RemovalKind::of(removal);
            // Without blocks, the rule stands for the lines that flushes have left out. A clock
            // that was ahead may have accepted them.
            let accepted_until =
                if blocks.is_empty() { accepted_until.max(batches.accepted_until(&kind)) } else { accepted_until };
            if !history.has(&removal.clone().until(accepted_until)) {
                // With the present time, the other blocks of this round need no further rule.
                history.add(removal.clone().until(accepted_until.max(now)));
                is_changed = true;
            }

            for block in blocks.iter().filter(|block| block.overlaps(removal.start, removal.end)) {
                batches.add_block(block, &kind);
            }
        }

        is_changed |= history.batches.as_ref() != Some(&batches);
        history.batches = Some(batches);
        is_changed.then_some(history)
    })
    .await
}

/// Records that a flush is about to leave out lines of some batches, because one of these requests
/// deletes them. `accepted_until` is the present, or their latest acceptance time if that is later.
///
/// # Errors
/// The store fails. The flush must then wait.
pub async fn record_unflushed_deletions(
    objects: &Objects,
    tenant: &TenantId,
    deletions: &[Deletion],
    removed: BatchRange,
    accepted_until: Timestamp,
) -> Result<(), Error> {
    let kinds: Vec<_> = deletions.iter().map(|deletion| RemovalKind::of_deletion(&deletion.query)).collect();
    record_batches(objects, tenant, &kinds, removed, accepted_until).await
}

/// Lists batches that lose lines for one of these causes.
pub(super) async fn record_batches(
    objects: &Objects,
    tenant: &TenantId,
    kinds: &[RemovalKind],
    removed: BatchRange,
    accepted_until: Timestamp,
) -> Result<(), Error> {
    record::update(objects, &names::removals_path(tenant), |stored| {
        let mut history = History::of(stored, accepted_until);
        let mut batches = history.removed_batches();
        for kind in kinds {
            batches.add(removed, accepted_until, kind);
        }

        let is_changed = history.batches.as_ref() != Some(&batches);
        history.batches = Some(batches);
        is_changed.then_some(history)
    })
    .await
}

/// Returns the timestamps at which retention or the size limit may have taken lines of a selector.
///
/// # Errors
/// The store fails, or the record is corrupt.
pub async fn expired_times(objects: &Objects, tenant: &TenantId, selector: &Matchers) -> Result<Spans, Error> {
    let mut times = Vec::new();
    for PastRemoval { removal, .. } in History::read(objects, tenant).await?.removals {
        let last = match &removal.cause {
            Cause::SizeLimit => Some(removal.end),
            Cause::Retention { periods, at } => periods.last_expired(selector, Timestamp(*at)),
            Cause::DeleteRequest { .. } => None,
        };
        times.extend(last.map(|last| (removal.start, last.min(removal.end))));
    }
    Ok(times.into_iter().collect())
}

/// Returns the batches from which lines that a reader wants may have been removed on purpose.
///
/// # Errors
/// The store fails, or the record is corrupt.
pub(crate) async fn removed_batches(
    objects: &Objects,
    request: GapsRequest<'_>,
    times: &RemovalTimes,
) -> Result<Vec<BlockGap>, Error> {
    let history = History::read(objects, request.tenant).await?;
    let batches = history.removed_batches();
    let mut gaps = batches.gaps(request);

    // Earlier releases list no batches. The tenant's time is that of the removal, and the store's
    // that of the removed lines, so the earlier one holds.
    let of_tenant = batches.unlisted_until.unwrap_or(i64::MIN).min(times.all.until);
    let before_reasons = Some(times.unrecorded.until).filter(|until| *until > 0).unwrap_or(i64::MIN);
    let unlisted_until = of_tenant.max(before_reasons);
    if unlisted_until > i64::MIN && Timestamp(unlisted_until) >= request.wanted.earliest().by_log {
        gaps.extend(request.all(GapCause::Unknown));
    }
    Ok(gaps)
}
