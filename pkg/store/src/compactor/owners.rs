//! Distribution of the work on manifests over the members of a cluster.
//!
//! The owner of a manifest or partition merges, converts and purges its blocks, and removes expired
//! streams from them. Everything else stays with the leader. That includes the expiry of days,
//! because the size limit must not count blocks that retention is about to remove.
//!
//! Invariants:
//! * Members with the same view agree on the owner. With different views a manifest has two owners
//!   or none for a while, which repeats or delays work and changes no answer.
//! * The number of members that look at a tenant without work does not grow with the cluster.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use tailwater_model::TenantId;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::CompactionWorker;
use crate::catalog::{Day, Partition};

/// Number of members that look at all days of a tenant in a round, besides those with known work.
const VISITORS: usize = 3;

const ONE_DAY: Duration = Duration::from_secs(24 * 3600);

/// The members that share the work on manifests. Clones share the value. Until it is set, the
/// leader owns all manifests.
#[derive(Clone, Debug, Default)]
pub struct Owners(Arc<RwLock<Option<Names>>>);

/// Hashes of the names of members.
#[derive(Debug)]
struct Names {
    me: u64,
    all: Vec<u64>,
}

impl Owners {
    /// Sets the members. This process, whose name is `me`, owns nothing unless it is among them.
    pub fn set<'a>(&self, me: &str, members: impl IntoIterator<Item = &'a str>) {
        let all = members.into_iter().map(|name| xxh3_64(name.as_bytes())).collect();
        *self.0.write() = Some(Names { me: xxh3_64(me.as_bytes()), all });
    }

    /// Returns the number of members, or 0 if this process is not among them.
    fn count(&self) -> usize {
        let names = self.0.read();
        names.as_ref().filter(|names| names.all.contains(&names.me)).map_or(0, |names| names.all.len())
    }

    /// Returns a value that changes with the members.
    pub(super) fn fingerprint(&self) -> u64 {
        let names = self.0.read();
        names.iter().flat_map(|names| &names.all).fold(0, |sum, name| sum.wrapping_add(*name))
    }

    /// Returns true if this process has the highest rendezvous hash for a key; `None` if unset.
    fn owns(&self, key: &str) -> Option<bool> {
        let names = self.0.read();
        let Names { me, all } = names.as_ref()?;

        let score = |name: u64| xxh3_64_with_seed(key.as_bytes(), name);
        let mine = score(*me);
        Some(all.iter().all(|name| score(*name) <= mine) && all.contains(me))
    }

    /// Returns true if it is the turn of this process to look at a tenant.
    fn has_turn(&self, tenant: &TenantId, round: u64) -> bool {
        let period = self.count().div_ceil(VISITORS).max(1) as u64;
        let me = self.0.read().as_ref().map_or(0, |names| names.me);
        xxh3_64_with_seed(tenant.as_str().as_bytes(), me) % period == round % period
    }
}

impl CompactionWorker {
    /// Returns true if this process has any work in the store.
    pub(super) fn takes_part(&self) -> bool {
        (self.is_leader)() || self.settings.owners.count() > 0
    }

    /// Returns true if this process owns the manifest of a day.
    pub(super) fn owns(&self, tenant: &TenantId, day: Day) -> bool {
        self.owns_key(&format!("{tenant}/{day}"))
    }

    pub(super) fn owns_partition(&self, partition: &Partition) -> bool {
        self.owns_key(&partition.key.to_string())
    }

    fn owns_key(&self, key: &str) -> bool {
        self.settings.owners.owns(key).unwrap_or_else(|| (self.is_leader)())
    }

    /// Returns true if this process looks at a tenant in the round with this number.
    pub(super) fn visits(&self, tenant: &TenantId, round: u64) -> bool {
        let now = self.clock.now();
        let recent = [now, now.saturating_sub(ONE_DAY)].map(|time| Day::from_nanos(time.nanos()));
        let had_work = self.summaries.lock().get_mut(tenant).is_some_and(|known| std::mem::take(&mut known.had_work));

        had_work
            || (self.is_leader)()
            || self.settings.owners.has_turn(tenant, round)
            || recent.into_iter().any(|day| self.owns(tenant, day) || self.owns_known_partition(tenant, day))
    }

    /// Returns true if this process owns a partition that it has seen in the manifest of a day,
    /// which it reads whenever it flushes to it.
    fn owns_known_partition(&self, tenant: &TenantId, day: Day) -> bool {
        // Asking for the manifests of all tenants would displace others from the cache.
        let root = if self.catalog.is_crowded(tenant) { self.catalog.cached_root(tenant, day) } else { None };
        root.is_some_and(|root| root.partitions.iter().any(|partition| self.owns_partition(partition)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(size: usize) -> Vec<Owners> {
        let names: Vec<_> = (0..size).map(|number| format!("ingester-{number}")).collect();
        let member = |me: &String| {
            let owners = Owners::default();
            owners.set(me, names.iter().map(String::as_str));
            owners
        };
        names.iter().map(member).collect()
    }

    fn owner_of(cluster: &[Owners], key: &str) -> usize {
        let owners: Vec<_> = (0..cluster.len()).filter(|number| cluster[*number].owns(key) == Some(true)).collect();
        assert_eq!(owners.len(), 1, "{key}");
        owners[0]
    }

    #[test]
    fn keys_spread_and_move_only_to_a_new_member() {
        let before = cluster(4);
        let after = cluster(5);

        let mut counts = [0; 5];
        for number in 0..1000 {
            let key = format!("tenant-{number}/2024-02-29");
            let owner = owner_of(&after, &key);
            assert!(owner == 4 || owner == owner_of(&before, &key));
            counts[owner] += 1;
        }
        assert!(counts.iter().all(|count| (150..250).contains(count)), "{counts:?}");
    }

    #[test]
    fn every_member_of_a_large_cluster_has_one_turn_per_period() {
        let tenant = TenantId::parse("t").unwrap();
        for member in cluster(300) {
            assert_eq!((0..100).filter(|round| member.has_turn(&tenant, *round)).count(), 1);
        }
    }

    /// Members of different releases must agree.
    #[test]
    fn owners_are_those_of_all_releases() {
        let cluster = cluster(5);
        let owners: Vec<_> = (1..10).map(|day| owner_of(&cluster, &format!("shop/2024-02-0{day}"))).collect();
        assert_eq!(owners, [2, 0, 3, 2, 1, 1, 2, 4, 4]);
    }
}
