//! Writing of changes. Those of one process that wait for the same day share one replacement of its
//! manifest.
//!
//! Invariants:
//! * Changes are applied one after the other, each with its own conditions and outcome.
//! * New partitions are written before the manifest that names them.
//! * A change is refused only on the basis of current data: a version that was just read, or one
//!   that the write has replaced.
//! * A change stays queued until it has an outcome or its caller is gone, so cancelling the caller
//!   that writes costs the others nothing but time.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::stream::{StreamExt as _, TryStreamExt as _, iter};
use parking_lot::Mutex;
use tailwater_model::TenantId;
use tokio::time::{Instant, sleep, sleep_until};

use super::draft::{Draft, NextVersion};
use super::manifest::DocumentKey;
use super::manifest_cache::{CachedDocument, ManifestSlot};
use super::{Catalog, Change, Committed, Day, MAX_ATTEMPTS, MAX_CONCURRENT_READS, RACE_BACKOFF, Root, names};
use crate::objects::Version;
use crate::{Error, ErrorKind};

/// Maximum age of a cached manifest that a change tries first if other processes write too. A
/// failed attempt costs more requests than a read.
const MAX_OPTIMISTIC_AGE: Duration = Duration::from_secs(5);

/// Pause between writes of a manifest of a crowded tenant. Google allows one write per second to a
/// name.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);

/// Number of races lost in a row after which a tenant is crowded.
const CROWDED_RACES: u32 = 4;

/// Maximum number of changes that wait for one manifest. Further ones fail.
const MAX_QUEUED: usize = 4096;

/// The changes that wait for one manifest.
#[derive(Debug, Default)]
pub(super) struct CommitQueue {
    waiting: Mutex<Vec<Weak<Pending>>>,
    /// End of the last write. The holder of the lock writes for all.
    turn: tokio::sync::Mutex<Option<Instant>>,
}

#[derive(Debug)]
struct Pending {
    change: Change,
    /// True if a write may have made the change.
    tried: AtomicBool,
    /// True once the outcome is set. It stays so after the caller has taken that.
    is_settled: AtomicBool,
    outcome: Mutex<Option<Result<Committed, Error>>>,
}

impl Pending {
    fn settle(&self, outcome: Result<Committed, Error>) {
        self.is_settled.store(true, Ordering::SeqCst);
        *self.outcome.lock() = Some(outcome);
    }
}

impl CommitQueue {
    /// Adds a change. Returns false if the queue is full.
    fn push(&self, pending: &Arc<Pending>) -> bool {
        let mut waiting = self.waiting.lock();
        waiting.retain(|pending| pending.strong_count() > 0);

        let has_room = waiting.len() < MAX_QUEUED;
        if has_room {
            waiting.push(Arc::downgrade(pending));
        }
        has_room
    }

    fn unsettled(&self) -> Vec<Arc<Pending>> {
        let waiting = self.waiting.lock();
        waiting.iter().filter_map(Weak::upgrade).filter(|pending| !pending.is_settled.load(Ordering::SeqCst)).collect()
    }
}

/// Result of an attempt to write the queued changes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Attempt {
    /// All of them have an outcome.
    Settled,
    /// The manifest must be read again.
    Outdated,
    /// Another process has written first.
    Lost,
}

impl Catalog {
    /// Makes a change in this process. `tried`: an earlier attempt may have made it.
    pub(super) async fn commit_here(
        &self,
        tenant: &TenantId,
        day: Day,
        change: &Change,
        tried: bool,
    ) -> Result<Committed, Error> {
        let key = (tenant.clone(), day);
        let slot = self.days.slot(&key);
        let pending = Arc::new(Pending {
            change: change.clone(),
            tried: AtomicBool::new(tried),
            is_settled: AtomicBool::new(false),
            outcome: Mutex::default(),
        });
        if !slot.queue.push(&pending) {
            let what = self.objects.url_of(&names::manifest_path(tenant, day));
            return Err(Error::unavailable(what, format!("{MAX_QUEUED} changes wait for it already")));
        }

        let mut last_write = slot.queue.turn.lock().await;
        if !pending.is_settled.load(Ordering::SeqCst) {
            if let Some(last) = *last_write
                && self.is_crowded(tenant)
            {
                sleep_until(last + WRITE_INTERVAL).await;
            }

            let written = Box::pin(self.write_queued(&slot, tenant, day)).await;
            *last_write = Some(Instant::now());
            self.days.set_weight(&key, slot.cached().map_or(0, |cached| cached.value.memory()));
            written?;
        }

        let outcome = pending.outcome.lock().take();
        outcome.unwrap_or(Err(Error::Conflict))
    }

    /// Gives all queued changes an outcome.
    async fn write_queued(&self, slot: &ManifestSlot<Root>, tenant: &TenantId, day: Day) -> Result<(), Error> {
        let _guard = slot.lock.lock().await;
        self.list_days(tenant, &BTreeSet::from([day])).await?;

        let path = names::manifest_path(tenant, day);
        let key = DocumentKey { tenant: tenant.as_str(), day: Some(day) };
        let mut previous =
            slot.cached().filter(|cached| !self.is_shared() || cached.read_at.elapsed() <= MAX_OPTIMISTIC_AGE);
        let mut lost = 0;
        let mut backoff = RACE_BACKOFF;
        for _ in 0..MAX_ATTEMPTS {
            // Taken before the read, so that no change is refused for a version older than itself.
            let batch = slot.queue.unsettled();
            let is_cached = previous.is_some();
            let cached = match previous.take() {
                Some(cached) => cached,
                None => self.validate(slot.fetch(&self.objects, &path, key).await?, &path)?,
            };

            match self.attempt(slot, tenant, day, &cached, is_cached, &batch).await? {
                Attempt::Settled => return Ok(()),
                Attempt::Outdated => {}
                Attempt::Lost => {
                    lost += 1;
                    if lost == CROWDED_RACES {
                        self.note_crowded(tenant);
                    }
                    self.metrics.conflicts.inc();
                    sleep(backoff.next_delay()).await;
                }
            }
        }
        Err(Error::Conflict)
    }

    /// Applies changes to a version of the manifest, and replaces that version.
    async fn attempt(
        &self,
        slot: &ManifestSlot<Root>,
        tenant: &TenantId,
        day: Day,
        current: &CachedDocument<Root>,
        is_cached: bool,
        batch: &[Arc<Pending>],
    ) -> Result<Attempt, Error> {
        let mut draft = Draft::new(&current.value, self.max_partition_weight);
        let mut outcomes = Vec::new();
        for pending in batch {
            let numbers = draft.parts_of(&pending.change);
            let outcome = match self.load_parts(tenant, day, &mut draft, &numbers).await {
                Ok(true) => Ok(draft.apply(&pending.change, &numbers, pending.tried.load(Ordering::SeqCst))),
                Ok(false) => return Ok(Attempt::Outdated),
                // A damaged partition must not keep the changes of others.
                Err(error) if error.kind() == ErrorKind::Corrupt => Err(error),
                Err(error) => return Err(error),
            };
            outcomes.push(outcome);
        }

        let is_done = |outcome: &Result<Committed, Error>| matches!(outcome, Ok(Committed::Done));
        if draft.is_changed {
            // Neighbours that cannot be read stay as they are.
            let neighbours = draft.light_neighbours();
            let _loaded = self.load_parts(tenant, day, &mut draft, &neighbours).await;

            for (pending, outcome) in batch.iter().zip(&outcomes) {
                pending.tried.fetch_or(is_done(outcome), Ordering::SeqCst);
            }
            if !self
                .write_version(slot, tenant, day, current.version.as_ref(), draft.finish(self.may_partition()))
                .await?
            {
                return Ok(Attempt::Lost);
            }
        } else if is_cached && !outcomes.iter().all(is_done) {
            // An uncertain write may have succeeded since.
            return Ok(Attempt::Outdated);
        }

        for (pending, outcome) in batch.iter().zip(outcomes) {
            pending.settle(outcome);
        }
        Ok(Attempt::Settled)
    }

    /// Loads parts into a draft. Returns false if one of them was replaced and deleted.
    async fn load_parts(
        &self,
        tenant: &TenantId,
        day: Day,
        draft: &mut Draft,
        numbers: &[usize],
    ) -> Result<bool, Error> {
        for number in numbers {
            let Some(partition) = draft.unloaded(*number) else { continue };
            let Some(content) = Box::pin(self.partition(tenant, day, &partition)).await? else { return Ok(false) };
            draft.load(*number, content);
        }
        Ok(true)
    }

    /// Writes the next version. Returns false if the manifest is no longer `current`.
    pub(super) async fn write_version(
        &self,
        slot: &ManifestSlot<Root>,
        tenant: &TenantId,
        day: Day,
        current: Option<&Version>,
        next: NextVersion,
    ) -> Result<bool, Error> {
        let NextVersion { root, new, replaced } = next;
        let writes = iter(new).map(|(id, content)| Box::pin(self.write_partition(tenant, day, id, content)));
        writes.buffer_unordered(MAX_CONCURRENT_READS).try_collect::<()>().await?;

        // After a lost race the new partitions stay. A repeated request may have put them in use.
        let path = names::manifest_path(tenant, day);
        let key = DocumentKey { tenant: tenant.as_str(), day: Some(day) };
        if slot.replace(&self.objects, &path, key, root, current).await?.is_none() {
            return Ok(false);
        }

        self.metrics.writes.inc();
        let paths = replaced.into_iter().map(|id| names::partition_path(tenant, day, id)).collect();
        self.replaced.add(paths, &self.objects);
        Ok(true)
    }
}
