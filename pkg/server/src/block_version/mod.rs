//! Decides which version of blocks this process writes (docs/adr/0025-block-versions.md).
//!
//! The wanted version is `storage.block_version`, or without it the one in the store's marker. In a
//! cluster it is written only while every member can read it (see [`readers`]).
//!
//! Invariants:
//! * Version 1 is written while the marker is unknown, and in a cluster also while the roster is.
//! * A change in gossip takes effect without a request to the store.

mod readers;
mod store;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use serde::Serialize;
use tailwater_cluster::Members;
use tailwater_model::{Clock, LogLimiter};
use tailwater_store::Error;
use tailwater_store::block::BlockVersion;
use tailwater_store::block_version::{Marker, MemberRecords, WriteVersion};
use tailwater_store::objects::Objects;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use self::readers::ClusterView;
pub(crate) use self::readers::OlderReader;
use self::store::StoreMarker;
use crate::cluster::Cluster;
use crate::cluster::roster_sync::RosterSync;
use crate::first_start::DataFolder;

/// Longest delay of the start for the marker.
const START_TIMEOUT: Duration = Duration::from_secs(2);

/// Interval at which the version is decided again, and the marker is written if it is outdated.
const TICK: Duration = Duration::from_secs(1);

/// Interval at which members read the marker otherwise.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Time in which gossip or the marker tell the version of a member that has started.
const NEWCOMER_TIME: Duration = Duration::from_secs(5);

static FAILURES: LogLimiter = LogLimiter::new(Duration::from_secs(60));

/// The version that a process writes, and the reason for it. `/ring` shows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct VersionStatus {
    /// Number of the version that is written now.
    pub(crate) writing: u32,
    /// Number of the version that the configuration or the store asks for.
    pub(crate) wanted: u32,
    /// The members that cannot read the wanted version.
    pub(crate) held_back_by: Vec<OlderReader>,
}

/// Properties of the process that concern the version.
pub(crate) struct VersionOptions {
    /// Value of `storage.block_version`.
    pub(crate) configured: Option<BlockVersion>,
    pub(crate) data_folder: DataFolder,
    pub(crate) is_clustered: bool,
}

/// Keeps a [`WriteVersion`] up to date. Dropping it ends its background tasks.
pub(crate) struct BlockVersions {
    shared: Arc<Shared>,
    tasks: Mutex<JoinSet<()>>,
}

/// State of the background tasks.
struct Shared {
    options: VersionOptions,
    marker: StoreMarker,
    clock: Arc<dyn Clock>,
    cluster: OnceLock<JoinedCluster>,
    /// True once this member has had time to hear of the others.
    has_entered: AtomicBool,
    write_version: WriteVersion,
    status: Mutex<VersionStatus>,
    /// The members that hold the version back, reported or not, and since when they do.
    older_since: Mutex<BTreeMap<String, Instant>>,
    /// True if gossip or the roster report something that the marker lacks.
    is_marker_outdated: AtomicBool,
    version_gauge: Gauge,
    held_back_gauge: Gauge,
}

/// The sources of knowledge about other members.
struct JoinedCluster {
    id: String,
    me: String,
    members: watch::Receiver<Arc<Members>>,
    roster: Weak<RosterSync>,
}

impl BlockVersions {
    /// Reads or creates the marker. It must be called before the process writes other objects. If
    /// the store does not answer soon, that continues in the background.
    pub(crate) async fn open(objects: Objects, options: VersionOptions, clock: Arc<dyn Clock>) -> Self {
        let lowest = BlockVersion::V1.number();
        let shared = Arc::new(Shared {
            marker: StoreMarker::new(objects, options.configured, options.data_folder),
            options,
            clock,
            cluster: OnceLock::new(),
            has_entered: AtomicBool::new(false),
            write_version: WriteVersion::default(),
            status: Mutex::new(VersionStatus { writing: lowest, wanted: lowest, held_back_by: Vec::new() }),
            older_since: Mutex::default(),
            is_marker_outdated: AtomicBool::new(false),
            version_gauge: Gauge::default(),
            held_back_gauge: Gauge::default(),
        });
        shared.decide();

        let (attempted, mut was_attempted) = watch::channel(false);
        let mut tasks = JoinSet::new();
        tasks.spawn(Arc::clone(&shared).keep_marker(attempted));

        let _in_time = timeout(START_TIMEOUT, was_attempted.changed()).await;
        shared.marker.note_started();
        Self { shared, tasks: Mutex::new(tasks) }
    }

    /// Returns the handle from which flushes and the compactor learn the version.
    pub(crate) fn write_version(&self) -> WriteVersion {
        self.shared.write_version.clone()
    }

    pub(crate) fn status(&self) -> VersionStatus {
        self.shared.status.lock().clone()
    }

    /// Begins to follow the members of the cluster.
    pub(crate) fn join(&self, cluster: &Cluster) {
        let Some(roster) = &cluster.roster else { return };

        self.shared.cluster.get_or_init(|| JoinedCluster {
            id: cluster.local.cluster_id.clone(),
            me: cluster.local.name.clone(),
            members: cluster.members.clone(),
            roster: Arc::downgrade(roster),
        });
        self.tasks.lock().spawn(Arc::clone(&self.shared).follow_members(cluster.members.clone()));
    }

    /// Records this member in the marker while `entering` makes it known to the others, and then
    /// allows the wanted version. Without the record, a member that finds its log in the roster
    /// would take it for one of an earlier release.
    pub(crate) async fn enter(&self, entering: impl Future<Output = ()>) {
        // The background task repeats it after a failure.
        let recording = timeout(START_TIMEOUT, Box::pin(self.shared.sync()));
        let (_in_time, ()) = tokio::join!(recording, entering);

        self.shared.has_entered.store(true, Ordering::SeqCst);
        self.shared.decide();
    }

    /// Returns true if a member is away, cannot read the newest version, and is not given up.
    pub(crate) fn waits_for_absent(&self, name: &str) -> bool {
        let Some(mut marker) = self.shared.marker.known().borrow().clone() else { return false };

        let newest = BlockVersion::NEWEST;
        let readers = self.shared.with_records(&mut marker, |view, records| view.older_readers(records, newest));
        readers.iter().flatten().any(|reader| reader.name == name && !reader.alive)
    }

    /// Stops waiting for a member until it starts again.
    ///
    /// # Errors
    /// The marker cannot be written.
    pub(crate) async fn forget(&self, name: &str) -> Result<(), Error> {
        let shared = &self.shared;
        let Some(cluster) = shared.cluster.get() else { return Ok(()) };

        let forget = |marker: &mut Marker| {
            shared.with_records(marker, |_, _| ());
            if let Some(record) = marker.clusters.get_mut(&cluster.id).and_then(|records| records.get_mut(name)) {
                record.forgotten = true;
            }
        };
        Box::pin(shared.marker.update(forget)).await?;

        shared.decide();
        Ok(())
    }

    pub(crate) fn register_metrics(&self, registry: &mut Registry) {
        registry.register(
            "tailwater_block_version",
            "Version of the blocks that are written now",
            self.shared.version_gauge.clone(),
        );
        registry.register(
            "tailwater_block_version_held_back_members",
            "Members that cannot read the wanted block version; `tailwater cluster` names them",
            self.shared.held_back_gauge.clone(),
        );
    }
}

impl Shared {
    /// Reads the marker until it is known, and in a cluster keeps it up to date afterwards.
    async fn keep_marker(self: Arc<Self>, attempted: watch::Sender<bool>) {
        let mut is_announced = false;
        loop {
            let is_synced = Box::pin(self.sync()).await;
            if is_synced && !is_announced {
                is_announced = self.announce();
            }
            attempted.send_replace(true);

            // A single process is the only writer of its store.
            if is_announced && !self.options.is_clustered {
                return;
            }

            let next_poll = Instant::now() + POLL_INTERVAL;
            sleep(TICK).await;
            while is_synced && Instant::now() < next_poll && !self.needs_sync() {
                sleep(TICK).await;
            }
        }
    }

    /// Returns true if the marker lacks something, or another member may release the version soon.
    fn needs_sync(&self) -> bool {
        let running = self.status.lock().held_back_by.iter().filter(|reader| reader.alive).count();
        let waits_for_absent = self.older_since.lock().len() > running;
        waits_for_absent || self.is_marker_outdated.load(Ordering::SeqCst)
    }

    /// Decides again whenever gossip changes. The roster and the time are checked at each tick.
    async fn follow_members(self: Arc<Self>, mut members: watch::Receiver<Arc<Members>>) {
        loop {
            self.decide();
            if let Ok(Err(_closed)) = timeout(TICK, members.changed()).await {
                return;
            }
        }
    }

    /// Brings the marker and the decision up to date. Returns false after a failure.
    async fn sync(&self) -> bool {
        let record_members = |marker: &mut Marker| {
            self.with_records(marker, |_, _| ());
        };
        let result = self.marker.update(record_members).await;
        self.decide();

        if let Err(error) = &result
            && let Some(suppressed) = FAILURES.allow()
        {
            let block_version = self.write_version.get().number();
            tracing::warn!(%error, block_version, suppressed, "the store's block version cannot be updated; retrying");
        }
        result.is_ok()
    }

    /// Tells the operator if the store waits for the setting. Returns false without a marker.
    fn announce(&self) -> bool {
        let Some(version) = self.marker.known().borrow().as_ref().map(Marker::version) else { return false };

        if self.options.configured.is_none() && version < BlockVersion::NEWEST {
            tracing::info!(
                "this store stays at block version {version}, which earlier releases can read; set \
                 storage.block_version: {} for smaller blocks and quicker queries, with no way back to them",
                BlockVersion::NEWEST
            );
        }
        true
    }

    /// Updates the records of this cluster in `marker`, and passes them to `read`. Returns `None`
    /// outside a cluster, and while the roster is unknown.
    fn with_records<T>(
        &self,
        marker: &mut Marker,
        read: impl FnOnce(&ClusterView<'_>, &MemberRecords) -> T,
    ) -> Option<T> {
        let cluster = self.cluster.get()?;
        let members = Arc::clone(&cluster.members.borrow());
        let roster = cluster.roster.upgrade().and_then(|roster| roster.known_roster());
        let is_roster_known = roster.is_some();

        let roster = roster.unwrap_or_default();
        let view = ClusterView { me: &cluster.me, members: &members, roster: &roster, now: self.clock.now() };
        let records = marker.clusters.entry(cluster.id.clone()).or_default();
        view.update(records);

        is_roster_known.then(|| read(&view, records))
    }

    /// Omits the readers of which gossip has not yet had time to tell. The roster may name a member
    /// first, and knows no versions.
    fn without_newcomers(&self, mut readers: Vec<OlderReader>, wanted: BlockVersion) -> Vec<OlderReader> {
        let Some(cluster) = self.cluster.get() else { return readers };
        let members = Arc::clone(&cluster.members.borrow());
        let mut older_since = self.older_since.lock();
        older_since.retain(|name, _| readers.iter().any(|reader| reader.name == *name));

        readers.retain(|reader| {
            let since = older_since.entry(reader.name.clone()).or_insert_with(Instant::now);
            let is_announced = members.get(&reader.name).is_some_and(|it| it.max_block_version < wanted.number());
            is_announced || since.elapsed() >= NEWCOMER_TIME
        });
        readers
    }

    /// Sets the version from what is known now.
    fn decide(&self) {
        // The lock orders concurrent decisions, so that an outdated one is never the last.
        let mut status = self.status.lock();

        let stored = self.marker.known().borrow().clone();
        let wanted = self.options.configured.or(stored.as_ref().map(Marker::version)).unwrap_or(BlockVersion::V1);

        let mut marker = stored.clone();
        let older_readers = match &mut marker {
            None => None,
            Some(_) if !self.options.is_clustered => Some(Vec::new()),
            Some(marker) => self.with_records(marker, |view, records| view.older_readers(records, wanted)),
        };
        self.is_marker_outdated.store(marker != stored, Ordering::SeqCst);

        let knows_members = !self.options.is_clustered || self.has_entered.load(Ordering::SeqCst);
        let is_allowed = knows_members && older_readers.as_ref().is_some_and(Vec::is_empty);
        let writing = if is_allowed { wanted } else { BlockVersion::V1 };
        self.write_version.set(writing);

        let held_back_by =
            if knows_members { self.without_newcomers(older_readers.unwrap_or_default(), wanted) } else { Vec::new() };
        self.version_gauge.set(writing.number().into());
        self.held_back_gauge.set(i64::try_from(held_back_by.len()).unwrap_or(i64::MAX));

        let next = VersionStatus { writing: writing.number(), wanted: wanted.number(), held_back_by };
        log_change(&status, &next);
        *status = next;
    }
}

/// Logs when members begin and cease to hold the version back.
fn log_change(before: &VersionStatus, now: &VersionStatus) {
    let was_held_back = !before.held_back_by.is_empty();

    if !was_held_back && let Some(first) = now.held_back_by.first() {
        tracing::warn!(
            member = first.name,
            members = now.held_back_by.len(),
            "block version {} waits for members that cannot read it; `tailwater cluster` names them",
            now.wanted
        );
    } else if was_held_back && now.writing > before.writing {
        tracing::info!("all members read block version {}, so it is written from now on", now.writing);
    }
}
