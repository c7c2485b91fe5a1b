//! The write-ahead log of a stopped server, as backups and checks read it. A copy of the log is
//! recovered and flushed like the original, so they find the same lines and losses as a start.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tailwater_config::Config;
use tailwater_ingester::{FlushDeletes, FlusherConfig, Ingester, LogFolder};
use tailwater_model::{LogId, Seq, SystemClock};
use tailwater_store::backup::{LogBlocks, StoredPositions};
use tailwater_store::deletes::Deletes;
use tailwater_store::objects::{Objects, Options};
use tailwater_store::wal::{self, LastUse};
use tailwater_wire::log::{LogReader as _, StateRequest};

use crate::{Error, open_logs};

/// Memory for the newest batches of the copy, in bytes. The flush reads the others from disk.
const LOG_MEMORY_BYTES: usize = 16 << 20;

/// The reason to take the configured log for that of the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogTie {
    /// The user has named both, or one configuration has.
    Configured,
    /// The log is merely in the default folder, so the store must name it.
    Unproven,
}

/// The evidence that a log has all records that its server has acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogEnd {
    /// It was closed in order.
    Closed,
    /// Its process died, but the machine has run since.
    Killed,
    /// It has lost records, or a power failure may have taken some.
    Uncertain,
}

/// The trace that a log has left in a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogTrace {
    /// The store has lines of it, or had until recently.
    Found,
    /// It has never flushed.
    NeverFlushed,
    /// It has flushed, but the store has none of its lines. They may have expired.
    Missing,
}

impl LogTrace {
    fn of(is_known: bool, flushed: Seq) -> Self {
        if is_known {
            Self::Found
        } else if flushed > Seq::BEGINNING {
            Self::Missing
        } else {
            Self::NeverFlushed
        }
    }
}

/// A log that no process has open.
#[derive(Debug)]
pub struct StoppedLog {
    /// ID of the log.
    pub log: LogId,
    /// The evidence that it is complete.
    pub end: LogEnd,
    /// The store's knowledge of it.
    pub trace: LogTrace,
    /// Its unflushed lines and its losses. `None` if all of it is in the store.
    pub blocks: Option<LogBlocks>,
}

impl StoppedLog {
    /// Reads the configured log, which must not be in use. `scratch` creates an empty folder, which
    /// must outlive the result. Returns `None` if there is no log of this store.
    ///
    /// # Errors
    /// The log or the store cannot be read, or `scratch` has no room.
    pub async fn read(
        config: &Config,
        store: &Objects,
        tie: LogTie,
        scratch: impl FnOnce() -> Result<PathBuf, String>,
    ) -> Result<Option<Self>, Error> {
        let folder = LogFolder(config.wal_dir());
        let last_use = LastUse::load(&folder.0).map_err(storage_error)?;
        let mut stored = None;
        if let Some(log) = folder.log() {
            stored = Some(StoredPositions::read(store, log).await?);
        }
        if tie == LogTie::Unproven && !is_named(store, stored.as_ref()).await? {
            return Ok(None);
        }

        let is_known = stored.as_ref().is_some_and(StoredPositions::has_lines);
        if let Some(LastUse { log, closed_at: Some(last), .. }) = last_use
            && last <= folder.flushed()
        {
            let trace = LogTrace::of(is_known, last);
            return Ok(Some(Self { log, end: LogEnd::Closed, trace, blocks: None }));
        }

        let scratch = scratch().map_err(Error::Storage)?;
        let opening = {
            let config = config.clone();
            let copy = scratch.join("wal");
            tokio::task::spawn_blocking(move || open_copy(&config, &copy))
        };
        let Some(ingester) = opening.await.map_err(storage_error)?? else { return Ok(None) };

        let log = ingester.log_id();
        let stored = match stored.filter(|stored| stored.log == log) {
            Some(stored) => stored,
            None => StoredPositions::read(store, log).await?,
        };
        let state = ingester.state(StateRequest::default()).await.map_err(storage_error)?;
        let flushed = state.stored_through;
        let trace = LogTrace::of(stored.has_lines(), flushed);
        let end = match last_use {
            Some(LastUse { closed_at: Some(_), .. }) => LogEnd::Closed,
            Some(LastUse { is_same_boot: true, .. }) => LogEnd::Killed,
            _ => LogEnd::Uncertain,
        };
        if flushed >= state.head {
            return Ok(Some(Self { log, end, trace, blocks: None }));
        }

        let objects = Objects::open(&scratch.join("store").to_string_lossy(), &Options::default())?;
        let blocks = LogBlocks::prepare(stored, objects, flushed).await?;
        let flusher_config = FlusherConfig { deletes: Some(deletes(config, store)), ..FlusherConfig::default() };
        ingester.start_flusher(Arc::clone(&blocks.catalog), flusher_config);
        let outcome = ingester.flush().await;
        ingester.stop_flusher().await;
        outcome.map_err(storage_error)?;

        let has_loss = blocks.catalog.losses(None).await?.open().next().is_some();
        let end = if has_loss { LogEnd::Uncertain } else { end };
        Ok(Some(Self { log, end, trace, blocks: Some(blocks) }))
    }
}

/// Returns true if a manifest or the roster names the log.
async fn is_named(store: &Objects, stored: Option<&StoredPositions>) -> Result<bool, Error> {
    let Some(stored) = stored else { return Ok(false) };
    Ok(stored.has_lines() || open_logs(store).await?.contains_key(&stored.log.to_string()))
}

/// The delete requests of the store. Processed ones always apply, because the command may run
/// without the server's configuration. The others never become due unless deletion is enabled.
fn deletes(config: &Config, store: &Objects) -> FlushDeletes {
    let compactor = &config.compactor;
    let cancel_period =
        if compactor.retention_enabled { compactor.delete_request_cancel_period } else { Duration::MAX };
    let requests = Arc::new(Deletes::new(store.clone(), Arc::new(SystemClock), cancel_period));
    FlushDeletes { requests, limits: config.tenant_limits() }
}

fn storage_error(error: impl std::fmt::Display) -> Error {
    Error::Storage(error.to_string())
}

/// Copies the log and recovers the copy. Blocks.
fn open_copy(config: &Config, copy: &Path) -> Result<Option<Arc<Ingester>>, Error> {
    let original = LogFolder(config.wal_dir());
    let not_copied = |error| Error::Storage(format!("it cannot be copied to {}: {error}", copy.display()));

    if !original.copy_unflushed(copy).map_err(not_copied)? {
        return Ok(None);
    }
    if original.is_in_use().map_err(not_copied)? {
        return Err(Error::Storage("a server has started on it meanwhile".to_owned()));
    }

    let settings = tailwater_ingester::Config {
        log_memory_bytes: LOG_MEMORY_BYTES,
        wal: Some(wal::Config { dir: copy.to_owned(), keep_bytes: 0, max_bytes: 0, ..crate::storage::wal(config) }),
        ..tailwater_ingester::Config::default()
    };
    let ingester = Ingester::open(settings, config.tenant_limits(), Arc::new(SystemClock))?;
    ingester.recover()?;
    Ok(Some(ingester))
}
