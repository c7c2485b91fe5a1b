//! Replicas of other nodes' logs.
//!
//! A replica is a log in its own folder, `<data-dir>/copies/<log id>/`. It has the format and the
//! reader of any arrival log, and the sequence numbers, times and streams of the original. It is
//! therefore a [`LogReader`] with the original's log ID.
//!
//! Invariants:
//! * A replica is a contiguous part of the original, up to its head. It skips records that it has,
//!   and refuses records that do not follow its head. A replica whose head is before the flush
//!   checkpoint continues after the checkpoint.
//! * Only flushed records are deleted. A whole replica is deleted once all of it is flushed and
//!   its last write is [`IDLE_RETENTION`] ago.
//! * A store has at most [`MAX_REPLICAS`]. They take at most [`ReplicaConfig::memory_bytes`] of
//!   memory, in equal shares, and [`ReplicaConfig::max_bytes`] on disk. Records beyond the limits
//!   are refused, and the owner selects another node.
//! * One thread opens the folders, one after the other. A replica answers requests once it is
//!   recovered.

mod flush;
mod metrics;
mod replica;

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use prometheus_client::registry::Registry;
use tailwater_model::{Clock, LogId, Seq, TenantLimits};
use tailwater_store::block_reader::BlockReader;
use tailwater_store::catalog::Catalog;
use tailwater_store::{Error, wal};
use tailwater_wire::log::{LogError, LogFuture, LogReader};
use tailwater_wire::peer::{ReplicaSink, ReplicationStart};
use tokio::sync::watch;

use self::metrics::{ReplicaCollector, ReplicaMetrics};
pub(crate) use self::replica::delete_dir;
use self::replica::{Replica, ReplicaSlot, ReplicaWriter};
use crate::flush::FlusherConfig;
use crate::ingester::Config;
use crate::{FlushFailure, REPLICATION_NEEDS_WAL};

/// Maximum number of replicas. Larger than the number of owners that would select one node.
pub(crate) const MAX_REPLICAS: usize = 256;

/// Time without writes after which a flushed replica is deleted.
const IDLE_RETENTION: Duration = Duration::from_secs(3600);

/// Interval between searches for idle replicas and for folders that could not be opened.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(60);

/// Minimum number of shares into which the memory of replicas is divided.
const MIN_MEMORY_SHARES: usize = 4;

/// Suffix of folders that are being deleted.
pub(crate) const DELETED_SUFFIX: &str = ".gone";

/// Resources of a [`ReplicaStore`].
#[derive(Clone, Debug)]
pub struct ReplicaConfig {
    /// Settings of each replica's write-ahead log. The folder is ignored.
    pub wal: wal::Config,
    /// Maximum memory of all replicas together, in bytes.
    pub memory_bytes: usize,
    /// Maximum bytes of all replicas on disk (`ingester.copies_max_mb`); 0 for no limit.
    pub max_bytes: u64,
}

impl ReplicaConfig {
    /// Settings for replicas that are stored like the node's own log.
    ///
    /// # Errors
    /// [`Error::Config`]: the node's own log has no write-ahead log.
    pub fn from_ingester(config: &Config, max_bytes: u64) -> Result<Self, Error> {
        let wal = config.wal.clone().ok_or_else(|| Error::Config { reason: REPLICATION_NEEDS_WAL.to_owned() })?;
        Ok(Self { wal: wal::Config { max_bytes: 0, ..wal }, memory_bytes: config.log_memory_bytes, max_bytes })
    }
}

/// Status of a replica.
#[derive(Clone, Debug)]
pub struct ReplicaInfo {
    /// ID of the replicated log.
    pub log: LogId,
    /// Last batch that the replica has.
    pub head: Seq,
    /// Flush checkpoint: everything up to this batch is in blocks.
    pub flushed_through: Seq,
    /// Bytes on disk.
    pub bytes: u64,
    /// True if the replica is recovered and answers requests.
    pub is_ready: bool,
    /// True if a writer is connected, so the log's owner is alive.
    pub is_written: bool,
    /// Time since the last write.
    pub idle: Duration,
    /// Failure of the last flush of an adopted replica, or `None` if it succeeded.
    pub failure: Option<FlushFailure>,
}

/// All replicas of a node; see [the module](self). Clones share the same replicas.
#[derive(Clone)]
pub struct ReplicaStore(Arc<StoreInner>);

struct StoreInner {
    dir: PathBuf,
    config: ReplicaConfig,
    limits: Arc<dyn TenantLimits>,
    clock: Arc<dyn Clock>,
    disk: Arc<dyn wal::Disk>,
    slots: Mutex<BTreeMap<LogId, Arc<ReplicaSlot>>>,
    history: OnceLock<BlockReader>,
    /// Approximate bytes on disk: the last exact sum, plus the bytes appended since.
    disk_bytes: AtomicU64,
    metrics: ReplicaMetrics,
    stop: Arc<(Mutex<bool>, Condvar)>,
    /// True once every folder that existed at the start was opened or has failed to open.
    opened: watch::Sender<bool>,
}

impl ReplicaStore {
    /// The folder of replicas within a data folder.
    #[must_use]
    pub fn folder(data_dir: &Path) -> PathBuf {
        data_dir.join("copies")
    }

    /// Opens the store in a folder, and creates the folder if necessary. Existing replicas are
    /// opened in the background.
    ///
    /// # Errors
    /// The folder cannot be read or created.
    pub fn open(
        disk: Arc<dyn wal::Disk>,
        dir: PathBuf,
        config: ReplicaConfig,
        limits: Arc<dyn TenantLimits>,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, Error> {
        let io = |source| Error::Io { what: format!("read the WAL replicas in {}", dir.display()), source };
        disk.create_dir(&dir).map_err(io)?;
        let mut slots = BTreeMap::new();
        for entry in std::fs::read_dir(&dir).map_err(io)? {
            let entry = entry.map_err(io)?;
            let name = entry.file_name();
            let Some(name) = name.to_str() else { continue };
            if name.ends_with(DELETED_SUFFIX) {
                delete_dir(&entry.path());
            } else if let Ok(log) = name.parse::<LogId>() {
                slots.insert(log, Arc::new(ReplicaSlot::new(log, entry.path())));
            }
        }
        let inner = Arc::new(StoreInner {
            dir,
            config,
            limits,
            clock,
            disk,
            slots: Mutex::new(slots),
            history: OnceLock::new(),
            disk_bytes: AtomicU64::new(0),
            metrics: ReplicaMetrics::default(),
            stop: Arc::default(),
            opened: watch::Sender::new(false),
        });
        let (stop, weak) = (Arc::clone(&inner.stop), Arc::downgrade(&inner));
        let thread = std::thread::Builder::new().name("copies".to_owned()).spawn(move || run_maintenance(&stop, &weak));
        thread.map_err(|source| Error::Io { what: "start the thread that keeps WAL replicas".into(), source })?;
        Ok(Self(inner))
    }

    /// Creates a replica of a log, or continues the existing one. Implements
    /// [`PeerService::replicate`](tailwater_wire::peer::PeerService::replicate). Must be called
    /// within a runtime.
    pub fn replicate(&self, start: ReplicationStart) -> LogFuture<Arc<dyn ReplicaSink>> {
        let inner = Arc::clone(&self.0);
        let log = start.log;
        Box::pin(async move {
            let sink = tokio::task::spawn_blocking(move || inner.replicate(&start)).await;
            sink.unwrap_or_else(|error| Err(LogError::Unavailable { log, reason: error.to_string() }))
        })
    }

    /// The replica of a log, if it is open. It answers requests once it is recovered.
    #[must_use]
    pub fn log_reader(&self, log: LogId) -> Option<Arc<dyn LogReader>> {
        let reader: Arc<dyn LogReader> = Arc::clone(&self.0.replica(log)?.ingester) as _;
        Some(reader)
    }

    /// The logs with replicas here, including replicas that are not open yet: their lines must not
    /// count as lost.
    #[must_use]
    pub fn logs(&self) -> Vec<LogId> {
        self.0.slots.lock().keys().copied().collect()
    }

    /// Status of all open replicas.
    #[must_use]
    pub fn state(&self) -> Vec<ReplicaInfo> {
        self.0.replicas().iter().map(|replica| replica.info()).collect()
    }

    /// Lets searches of replicas read blocks, too. Must be called once, before the first request.
    pub fn attach(&self, history: BlockReader) {
        let history = self.0.history.get_or_init(|| history);
        for replica in self.0.replicas() {
            replica.ingester.attach(history.clone());
        }
    }

    /// Notes the flush checkpoint of a log, learnt from another source than the replica's writer.
    /// Blocks the calling task and no other, because the disk may be stalled.
    pub fn mark_flushed(&self, log: LogId, through: Seq) {
        if let Some(replica) = self.0.replica(log) {
            wal::leave_worker(|| replica.mark_flushed(through));
        }
    }

    /// Notes the flush checkpoint of an orphaned log. A replica that ends before the checkpoint
    /// skips the missing batches, as it does for a writer. It can then be deleted, and until then
    /// it does not hide lines that other nodes have flushed. Blocks only the calling task.
    pub fn catch_up(&self, log: LogId, flushed_through: Seq) {
        if let Some(replica) = self.0.replica(log).filter(|replica| replica.is_ready() && !replica.is_written())
            && let Err(error) = wal::leave_worker(|| replica.catch_up(flushed_through))
        {
            tracing::debug!(%error, %log, "a WAL replica cannot save its flush checkpoint");
        }
    }

    /// Starts to flush the replica of an orphaned log. No line is flushed twice, whichever nodes
    /// flush the same log, its owner included. Returns false if the replica does not exist, is not
    /// ready, or has a writer. Must be called within a runtime.
    pub fn adopt(&self, log: LogId, catalog: Arc<Catalog>, config: FlusherConfig) -> bool {
        self.0
            .replica(log)
            .is_some_and(|replica| replica.adopt(catalog, config, Arc::clone(&self.0.clock), &self.0.metrics))
    }

    /// Stops the flush that [`ReplicaStore::adopt`] has started. A new writer of the replica also
    /// stops it.
    pub fn abandon(&self, log: LogId) {
        if let Some(replica) = self.0.replica(log) {
            replica.abandon();
        }
    }

    /// Registers the metrics of all replicas.
    pub fn register_metrics(&self, registry: &mut Registry) {
        self.0.metrics.register(registry);
        registry.register_collector(Box::new(ReplicaCollector(Arc::clone(&self.0))));
    }

    /// Closes all replicas cleanly. They answer no requests and accept no records afterwards.
    /// Blocks.
    pub fn close(&self) {
        self.0.stop();
        let slots = std::mem::take(&mut *self.0.slots.lock());
        for slot in slots.into_values() {
            slot.close();
        }
    }

    /// The replica of a log, which must exist.
    #[cfg(test)]
    pub(crate) fn replica_of(&self, log: LogId) -> Arc<crate::Ingester> {
        Arc::clone(&self.0.replica(log).expect("the replica exists").ingester)
    }

    /// Waits until every replica that existed at the start is ready or has failed to open.
    #[cfg(test)]
    pub(crate) async fn opened(&self) {
        // The sender lives as long as `self`.
        let _ = self.0.opened.subscribe().wait_for(|opened| *opened).await;
    }

    /// Drops all replicas without closing them, as a crash of the process would.
    #[cfg(test)]
    pub(crate) fn end_abruptly(&self) {
        self.0.stop();
        for slot in std::mem::take(&mut *self.0.slots.lock()).into_values() {
            slot.end_abruptly();
        }
    }

    /// Runs the periodic maintenance once. Blocks.
    #[cfg(test)]
    pub(crate) fn tidy(&self) {
        self.0.maintain();
    }
}

impl StoreInner {
    /// All open replicas.
    fn replicas(&self) -> Vec<Arc<Replica>> {
        self.slots.lock().values().filter_map(|slot| slot.get()).collect()
    }

    fn replica(&self, log: LogId) -> Option<Arc<Replica>> {
        self.slots.lock().get(&log)?.get()
    }

    fn replicate(self: &Arc<Self>, start: &ReplicationStart) -> Result<Arc<dyn ReplicaSink>, LogError> {
        let unavailable = |reason: String| LogError::Unavailable { log: start.log, reason };
        loop {
            let slot = {
                let mut slots = self.slots.lock();
                if self.is_stopped() {
                    return Err(unavailable("this node is shutting down".to_owned()));
                }
                if slots.len() >= MAX_REPLICAS && !slots.contains_key(&start.log) {
                    return Err(unavailable(format!("this node already has {MAX_REPLICAS} WAL replicas")));
                }
                let new = || Arc::new(ReplicaSlot::new(start.log, self.dir.join(start.log.to_string())));
                Arc::clone(slots.entry(start.log).or_insert_with(new))
            };
            let opened =
                slot.open(self, Some(start.flushed_through)).map_err(|error| unavailable(error.to_string()))?;
            // `None` if the slot was removed meanwhile; the next iteration creates a new one.
            let Some(replica) = opened else { continue };
            let writer = ReplicaWriter::new(Arc::clone(self), replica);
            writer.catch_up(start.flushed_through).map_err(|error| unavailable(error.to_string()))?;
            return Ok(Arc::new(writer));
        }
    }

    /// Reserves bytes on disk. If the limit is reached, deletes flushed segments first, then
    /// flushed replicas without a writer.
    fn reserve(&self, bytes: u64) -> Result<(), Error> {
        let max = self.config.max_bytes;
        let fits = |used: u64| max == 0 || used.saturating_add(bytes) <= max;
        if fits(self.disk_bytes.fetch_add(bytes, Ordering::Relaxed)) {
            return Ok(());
        }
        for replica in self.replicas() {
            replica.ingester.log.delete_kept_segments();
        }
        if fits(self.update_disk_bytes()) {
            self.disk_bytes.fetch_add(bytes, Ordering::Relaxed);
            return Ok(());
        }
        self.delete_idle(Duration::ZERO);
        if fits(self.update_disk_bytes()) {
            self.disk_bytes.fetch_add(bytes, Ordering::Relaxed);
            return Ok(());
        }
        Err(Error::Full { what: "WAL replicas (ingester.copies_max_mb)".into() })
    }

    /// Computes the exact bytes on disk.
    fn update_disk_bytes(&self) -> u64 {
        let bytes = self.replicas().iter().map(|replica| replica.ingester.log.bytes_on_disk()).sum();
        self.disk_bytes.store(bytes, Ordering::Relaxed);
        bytes
    }

    /// Divides the memory equally among the open replicas.
    fn distribute_memory(&self) {
        let replicas = self.replicas();
        let share = self.memory_share(replicas.len());
        replicas.iter().for_each(|replica| replica.ingester.log.set_max_memory(share));
    }

    /// Memory of each of `replicas` replicas, in bytes.
    fn memory_share(&self, replicas: usize) -> usize {
        self.config.memory_bytes / replicas.max(MIN_MEMORY_SHARES)
    }

    /// Deletes flushed replicas whose last write is at least `idle` ago.
    fn delete_idle(&self, idle: Duration) {
        let slots: Vec<_> = self.slots.lock().values().cloned().collect();
        for slot in slots {
            if slot.delete_if_idle(idle) {
                self.slots.lock().retain(|_, other| !Arc::ptr_eq(other, &slot));
                tracing::info!(log = %slot.log, "deleted a fully flushed WAL replica");
                self.distribute_memory();
            }
        }
    }

    /// Opens replicas that are not open, deletes idle ones, and trims the others.
    fn maintain(self: &Arc<Self>) {
        let slots: Vec<_> = self.slots.lock().values().cloned().collect();
        for slot in slots.into_iter().filter(|slot| slot.get().is_none()) {
            if self.is_stopped() {
                return;
            }
            match slot.open(self, None) {
                Ok(Some(_)) => {}
                Ok(None) => self.slots.lock().retain(|_, other| !Arc::ptr_eq(other, &slot)),
                Err(error) => tracing::error!(%error, log = %slot.log, "cannot open a WAL replica"),
            }
        }
        self.opened.send_replace(true);
        self.delete_idle(IDLE_RETENTION);
        for replica in self.replicas() {
            replica.trim_by_age();
        }
        self.update_disk_bytes();
    }

    fn is_stopped(&self) -> bool {
        *self.stop.0.lock()
    }

    fn stop(&self) {
        *self.stop.0.lock() = true;
        self.stop.1.notify_all();
    }
}

/// Runs the maintenance at intervals until the store is stopped or dropped.
fn run_maintenance(stop: &(Mutex<bool>, Condvar), inner: &Weak<StoreInner>) {
    let (stopped, changed) = stop;
    loop {
        if let Some(inner) = inner.upgrade() {
            inner.maintain();
        }
        let mut stopped = stopped.lock();
        if !*stopped {
            changed.wait_for(&mut stopped, MAINTENANCE_INTERVAL);
        }
        if *stopped {
            return;
        }
    }
}

impl Drop for StoreInner {
    fn drop(&mut self) {
        self.stop();
    }
}

impl fmt::Debug for ReplicaStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReplicaStore").field("dir", &self.0.dir).finish_non_exhaustive()
    }
}

impl fmt::Debug for StoreInner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreInner").field("dir", &self.dir).finish_non_exhaustive()
    }
}
