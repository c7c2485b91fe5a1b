//! Decides whether a line is absent from the catalog on purpose.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tailwater_logql::LogQuery;
use tailwater_model::{DeletionMode, TenantId, TenantLimits, Timestamp};

use super::batches::RemovalKind;
use super::history::{Cause, History, PastRemoval, Removal, record_batches};
use super::retention::{DayRetention, Retention};
use super::retention_clock::read_retention_time;
use crate::catalog::{BatchRange, BlockMeta, Day};
use crate::deletes::{DeleteFilter, DeletedLines, Deletes, Deletion};
use crate::entries::{Entries, Run};
use crate::objects::Objects;
use crate::{Error, ErrorKind};

/// The settings by which a store loses lines on purpose.
#[derive(Clone)]
pub struct Policy {
    /// Source of each tenant's retention and deletion mode.
    pub limits: Arc<dyn TenantLimits>,
    /// The delete requests of the store.
    pub deletes: Arc<Deletes>,
    /// True if retention and delete requests are applied.
    pub retention: bool,
    /// True if the period of retention begins when a line arrives.
    pub retention_from_arrival: bool,
}

#[cfg(test)]
impl Policy {
    /// The policy of a command that lacks the configuration of the servers.
    pub(crate) fn unconfigured(store: &Objects) -> Self {
        let limits = Arc::new(Arc::new(tailwater_model::Limits::default()));
        let deletes = Arc::new(Deletes::new(store.clone(), Arc::new(tailwater_model::SystemClock), Duration::MAX));
        Self { limits, deletes, retention: false, retention_from_arrival: false }
    }
}

impl fmt::Debug for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Policy").field("retention", &self.retention).finish_non_exhaustive()
    }
}

/// All that is known about the removals from a tenant's day.
pub(crate) struct Reasons {
    /// The lines that may have left the catalog.
    pub(crate) removable: Arc<LineRules>,
    /// The lines that no listed block may have.
    pub(crate) deleted: Arc<LineRules>,
    /// The tenant's records may lack removals up to this time.
    pub(crate) forgotten_until: Timestamp,
}

impl Reasons {
    /// Reads the records. Removals precede their effect, so the catalog must be read first.
    ///
    /// # Errors
    /// The store is unavailable.
    pub(crate) async fn read(
        objects: &Objects,
        policy: &Policy,
        tenant: &TenantId,
        day: Day,
        now: Timestamp,
    ) -> Result<Self, Error> {
        let mut is_unreadable = false;
        let requests = or_empty(policy.deletes.list(tenant).await, &mut is_unreadable)?;
        let history = or_empty(History::read(objects, tenant).await, &mut is_unreadable)?;
        let limits = policy.limits.limits(tenant);

        // The requests and the settings also explain what flushes and earlier releases have done.
        let mut removable = history.removals;
        let mut deleted = Vec::new();
        let erases = policy.retention && limits.deletion_mode == DeletionMode::FilterAndDelete;
        for request in requests.iter() {
            if let Some(processed_at) = request.processed_at {
                removable.push(Removal::by_request(request).until(Timestamp(processed_at)));
                deleted.push(Removal::by_request(request).until(Timestamp(request.created_at)));
            } else if erases && policy.deletes.is_due(request, now) {
                removable.push(Removal::by_request(request).until(Timestamp::MAX));
            }
        }
        if policy.retention
            && let Ok(retention) = Retention::new(&limits)
            && retention.has_period()
        {
            let now = read_retention_time(objects, now).await?;
            let accepted_until =
                if policy.retention_from_arrival { now.saturating_sub(retention.period) } else { Timestamp::MAX };
            removable.push(Removal::by_retention(&retention, now).until(accepted_until));
        }

        let forgotten_until = history.forgotten_until.map_or(Timestamp::MIN, Timestamp);
        Ok(Self {
            removable: Arc::new(LineRules::new(removable, day, limits.discover_log_levels)),
            deleted: Arc::new(LineRules::new(deleted, day, limits.discover_log_levels)),
            forgotten_until: if is_unreadable { Timestamp::MAX } else { forgotten_until },
        })
    }
}

fn or_empty<T: Default>(read: Result<T, Error>, is_unreadable: &mut bool) -> Result<T, Error> {
    match read {
        Err(error) if error.kind() == ErrorKind::Corrupt => {
            *is_unreadable = true;
            Ok(T::default())
        }
        read => read,
    }
}

/// Removals that are compiled for the lines of one day.
#[derive(Debug)]
pub struct LineRules {
    day: Day,
    expiries: Vec<Expiry>,
    deletions: Arc<[Deletion]>,
    detect_level: bool,
}

/// The lines of a day that retention or the size limit has taken.
#[derive(Debug)]
struct Expiry {
    /// Latest timestamp in nanoseconds.
    end: i64,
    accepted_until: Timestamp,
    kind: RemovalKind,
    /// The retention and its time, if some streams have stayed.
    streams: Option<(Retention, Timestamp)>,
}

impl LineRules {
    /// A removal that cannot be compiled explains nothing.
    pub(super) fn new(removals: Vec<PastRemoval>, day: Day, detect_level: bool) -> Self {
        let mut expiries = Vec::new();
        let mut deletions = Vec::new();
        for PastRemoval { accepted_until, removal } in removals.into_iter().filter(|past| past.removal.concerns(day)) {
            let Removal { start, end, cause } = removal;

            let accepted_until = Timestamp(accepted_until);
            match cause {
                Cause::SizeLimit => {
                    expiries.push(Expiry { end, accepted_until, kind: RemovalKind::SizeLimit, streams: None });
                }
                Cause::Retention { periods, at } => {
                    let Ok(retention) = periods.compile() else { continue };
                    let streams = match retention.day_retention(day, Timestamp(at)) {
                        DayRetention::Everything => continue,
                        DayRetention::SomeStreams(_) => Some((retention, Timestamp(at))),
                        DayRetention::Nothing => None,
                    };
                    expiries.push(Expiry { end, accepted_until, kind: RemovalKind::Retention, streams });
                }
                Cause::DeleteRequest { query } => {
                    let Ok(query) = LogQuery::parse(&query) else { continue };
                    let accepted_before = Some(accepted_until.saturating_add(Duration::from_nanos(1)));
                    deletions.push(Deletion { id: String::new(), start, end, query: query.into(), accepted_before });
                }
            }
        }
        Self { day, expiries, deletions: deletions.into(), detect_level }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.expiries.is_empty() && self.deletions.is_empty()
    }

    /// Returns true if they surely match all lines up to a timestamp that had arrived by a time.
    pub(crate) fn match_all(&self, max: i64, arrived: Timestamp) -> bool {
        self.expiries
            .iter()
            .any(|expiry| expiry.streams.is_none() && max <= expiry.end && arrived <= expiry.accepted_until)
    }

    /// Returns true if they may match a line of the block.
    pub(crate) fn may_match(&self, block: &BlockMeta) -> bool {
        self.expiries.iter().any(|expiry| block.min <= expiry.end)
            || self.deletions.iter().any(|deletion| deletion.overlaps(block.min, block.max))
    }

    /// Returns a filter for one thread.
    #[must_use]
    pub fn filter(&self) -> LineFilter<'_> {
        let eraser = DeleteFilter::new(Arc::clone(&self.deletions), self.detect_level);
        LineFilter { rules: self, eraser, used_expiries: Vec::new() }
    }
}

/// Applies [`LineRules`] on one thread.
#[derive(Debug)]
pub struct LineFilter<'a> {
    rules: &'a LineRules,
    eraser: DeleteFilter,
    /// The kinds of the expiries that have matched a line.
    used_expiries: Vec<RemovalKind>,
}

impl LineFilter<'_> {
    /// Returns true if a delete request names the stream and time of a run.
    pub(crate) fn may_delete(&mut self, run: &Run) -> bool {
        self.eraser.start_run(run) != DeletedLines::None
    }

    /// Returns for each entry whether it matches no rule.
    pub fn kept(&mut self, entries: &Entries) -> Vec<bool> {
        let LineRules { day, expiries, .. } = self.rules;
        let mut kept = self.eraser.kept(entries).unwrap_or_else(|| vec![true; entries.lines() as usize]);
        for expiry in expiries {
            let mut is_used = false;
            for run in &entries.runs {
                if expiry.streams.as_ref().is_some_and(|(retention, at)| retention.keeps(&run.stream.labels, *day, *at))
                {
                    continue;
                }
                let lines = entries.entries(run).iter().zip(entries.positions(run));
                for ((span, position), is_kept) in lines.zip(kept.iter_mut().skip(run.first as usize)) {
                    let has_expired = span.timestamp <= expiry.end && position.accepted_at <= expiry.accepted_until;
                    *is_kept &= !has_expired;
                    is_used |= has_expired;
                }
            }
            if is_used && !self.used_expiries.contains(&expiry.kind) {
                self.used_expiries.push(expiry.kind.clone());
            }
        }
        kept
    }

    /// Ends the filter, which has removed lines of `batches`.
    #[must_use]
    pub fn into_left_out(self, batches: BatchRange) -> LeftOut {
        let mut kinds = self.used_expiries;
        kinds.extend(self.eraser.used().iter().map(|deletion| RemovalKind::of_deletion(&deletion.query)));
        LeftOut { batches, kinds }
    }
}

/// Batches of which a repeated flush leaves out lines, and why. A store that has gone back does not
/// know of their removal, so readers hear of it only if this is recorded.
#[derive(Debug)]
pub struct LeftOut {
    batches: BatchRange,
    kinds: Vec<RemovalKind>,
}

impl LeftOut {
    /// Adds the batches to the tenant's removals.
    ///
    /// # Errors
    /// The store fails.
    pub async fn record(&self, objects: &Objects, tenant: &TenantId, accepted_until: Timestamp) -> Result<(), Error> {
        record_batches(objects, tenant, &self.kinds, self.batches, accepted_until).await
    }
}
