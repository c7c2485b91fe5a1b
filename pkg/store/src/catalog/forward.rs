//! Forwarding of changes to the committer: the member that writes a day's manifest for all.
//!
//! Members write manifests themselves until a tenant is crowded, which means that they get in each
//! other's way. The committer then writes all their changes together, once per second.
//!
//! Invariants:
//! * The committer has no privilege. It writes by compare-and-swap, so any number of committers and
//!   direct writers are safe.
//! * Only changes that cannot take effect twice are forwarded. After a failure they are sent to the
//!   next member, and at last written here.
//! * A committer may have been given another store. A flush counts only once this store shows it.
//! * After a forwarded change, this process uses no manifest that it has read before.

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tailwater_model::TenantId;
use tokio::time::{Instant, sleep, timeout};

use super::manifest::text;
use super::{Catalog, Change, Committed, Day, Root, names};
use crate::Error;
use crate::block::BlockVersion;
use crate::block_version::WriteVersion;

/// Number of logs in a day from which its tenant is crowded.
const CROWDED_LOGS: usize = 8;

/// Time for which a tenant stays crowded after the last sign of it.
const CROWDED_TIME: Duration = Duration::from_secs(300);

/// Maximum number of crowded tenants. The manifests of further ones are written directly.
const MAX_CROWDED: usize = 1 << 16;

/// Interval at which a direct write checks whether its tenant has become crowded.
const CROWDED_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Number of members that are asked to make a change.
const MAX_COMMITTERS: usize = 2;

/// Time limit for the answer of a committer. It covers the write under way and the next one, even
/// if the store throttles one of them.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(8);

/// The other members of a cluster.
pub trait Committers: fmt::Debug + Send + Sync {
    /// Sends a request to [`Catalog::answer`] of the member that has this rank for the manifest at
    /// `path`. Returns `None` if that is this process, or if there is no such member.
    fn send(&self, path: &str, rank: usize, request: Bytes) -> Option<BoxFuture<'static, Result<Bytes, String>>>;

    /// Returns true if all members can read partitions.
    fn know_partitions(&self) -> bool;
}

/// The catalog's knowledge of the processes that share its store.
#[derive(Debug, Default)]
pub(super) struct Sharing {
    write_version: OnceLock<WriteVersion>,
    committers: OnceLock<Arc<dyn Committers>>,
    /// Time of the last sign that a tenant is crowded.
    crowded: Mutex<HashMap<TenantId, Instant>>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Request {
    /// URL of the sender's store.
    store: String,
    #[serde(with = "text")]
    tenant: TenantId,
    day: Day,
    change: Change,
    /// True if an earlier attempt may have made the change.
    tried: bool,
}

impl Catalog {
    /// Lets large days have partitions while blocks of version 2 may be written. The releases that
    /// cannot read the one cannot read the other. Only the first call has an effect.
    pub fn allow_partitions(&self, write_version: WriteVersion) {
        self.sharing.write_version.get_or_init(|| write_version);
    }

    /// Lets the changes of crowded tenants be forwarded. Only the first call has an effect.
    pub fn set_committers(&self, committers: Arc<dyn Committers>) {
        self.sharing.committers.get_or_init(|| committers);
    }

    /// Returns true if the changes of a tenant wait for those of other members.
    #[must_use]
    pub fn is_crowded(&self, tenant: &TenantId) -> bool {
        self.sharing.crowded.lock().get(tenant).is_some_and(|at| at.elapsed() < CROWDED_TIME)
    }

    /// Makes a change that another member has forwarded, and returns the answer.
    ///
    /// # Errors
    /// As [`Self::commit`], or the request is invalid.
    pub fn answer<'a>(&'a self, request: &'a [u8]) -> BoxFuture<'a, Result<Bytes, Error>> {
        Box::pin(async move {
            let invalid = |error: serde_json::Error| Error::corrupt("a forwarded change", error.to_string());
            let Request { store, tenant, day, change, tried } = serde_json::from_slice(request).map_err(invalid)?;
            if store != self.objects.url() {
                let reason = format!("a forwarded change is for the store {store}");
                return Err(Error::Unavailable { what: self.objects.url(), reason });
            }
            self.check_days_of_blocks(&tenant, day, &change)?;

            self.note_crowded(&tenant);
            let committed = self.commit_here(&tenant, day, &change, tried).await?;
            Ok(to_json(&committed))
        })
    }

    pub(super) fn may_partition(&self) -> bool {
        let Sharing { write_version, committers, .. } = &self.sharing;
        write_version.get().is_some_and(|version| version.get() > BlockVersion::V1)
            && committers.get().is_none_or(|committers| committers.know_partitions())
    }

    pub(super) fn note_crowded(&self, tenant: &TenantId) {
        if self.sharing.committers.get().is_none() {
            return;
        }

        let mut crowded = self.sharing.crowded.lock();
        if crowded.len() >= MAX_CROWDED {
            crowded.retain(|_, at| at.elapsed() < CROWDED_TIME);
        }
        if crowded.len() < MAX_CROWDED {
            crowded.insert(tenant.clone(), Instant::now());
        }
    }

    /// Notes a tenant as crowded if many members write to this day.
    pub(super) fn note_writers(&self, tenant: &TenantId, root: &Root) {
        if root.manifest.covered.len() >= CROWDED_LOGS || !root.partitions.is_empty() {
            self.note_crowded(tenant);
        }
    }

    /// Makes a change here, or has the committer make it.
    pub(super) async fn commit_anywhere(
        &self,
        tenant: &TenantId,
        day: Day,
        change: &Change,
    ) -> Result<Committed, Error> {
        let Some(committers) = self.sharing.committers.get().filter(|_| change.is_repeatable()) else {
            return self.commit_here(tenant, day, change, false).await;
        };

        let path = names::manifest_path(tenant, day);
        let key = (tenant.clone(), day);
        let slot = self.days.slot(&key);
        if let Some(cached) = slot.cached() {
            self.note_writers(tenant, &cached.value);
        }

        let mut tried = false;
        if !self.is_crowded(tenant) {
            tokio::select! {
                biased;
                committed = self.commit_here(tenant, day, change, false) => return committed,
                () = self.until_crowded(tenant, &path) => tried = true,
            }
        }

        // Queries of this process must find the day as soon as the change is made.
        self.list_days(tenant, &BTreeSet::from([day])).await?;
        for rank in 0..MAX_COMMITTERS {
            let store = self.objects.url();
            let request = to_json(&Request { store, tenant: tenant.clone(), day, change: change.clone(), tried });
            let Some(answer) = committers.send(&path, rank, request) else { break };
            let answer =
                timeout(FORWARD_TIMEOUT, answer).await.unwrap_or_else(|_| Err("no response in time".to_owned()));

            match answer.and_then(|json| serde_json::from_slice::<Committed>(&json).map_err(|error| error.to_string()))
            {
                Ok(committed) => {
                    let guard = slot.lock.lock().await;
                    slot.invalidate();
                    drop(guard);

                    if self.confirms(tenant, day, change, committed).await? {
                        self.metrics.forwarded.inc();
                        return Ok(committed);
                    }
                    self.metrics.forward_failures.inc();
                    tried |= committed == Committed::Done;
                    break;
                }
                Err(reason) => {
                    self.metrics.forward_failures.inc();
                    tracing::debug!(%tenant, %day, rank, reason, "a committer has not confirmed a change");
                    tried = true;
                }
            }
        }
        self.commit_here(tenant, day, change, tried).await
    }

    /// Returns false if this store's `covered` contradicts a committer's answer.
    async fn confirms(&self, tenant: &TenantId, day: Day, change: &Change, answer: Committed) -> Result<bool, Error> {
        let Some(advance) = change.covered else { return Ok(true) };

        let covered = self.covered(tenant, day, advance.log).await?;
        Ok(match answer {
            Committed::Done => covered >= advance.to,
            Committed::Stale(actual) => covered == actual,
            Committed::Gone(_) => true,
        })
    }

    /// Resolves once a tenant is crowded. It is so if the store throttles the writes to `path`.
    async fn until_crowded(&self, tenant: &TenantId, path: &str) {
        while !self.is_crowded(tenant) {
            sleep(CROWDED_CHECK_INTERVAL).await;
            if self.objects.is_throttled(path) {
                self.note_crowded(tenant);
            }
        }
    }
}

fn to_json(message: &impl Serialize) -> Bytes {
    serde_json::to_vec(message).expect("plain data is always JSON").into()
}
