//! The write-ahead log of a stopped server, as backups and checks read it. A copy of the log is
//! recovered and flushed like the original, so they find the same lines and losses as a start.

use std::path::Path;
use std::sync::Arc;

use tailwater_config::Config;
use tailwater_ingester::{FlusherConfig, Ingester, LogFolder};
use tailwater_model::{LogId, SystemClock};
use tailwater_store::backup::LogBlocks;
use tailwater_store::objects::{Objects, Options};
use tailwater_store::wal;
use tailwater_wire::log::{LogReader as _, StateRequest};

use crate::Error;

/// Memory for the newest batches of the copy, in bytes. The flush reads the others from disk.
const LOG_MEMORY_BYTES: usize = 16 << 20;

/// A log that no process has open.
#[derive(Debug)]
pub struct StoppedLog {
    /// ID of the log.
    pub log: LogId,
    /// Its unflushed lines and its losses. `None` if all of it is in the store.
    pub blocks: Option<LogBlocks>,
}

impl StoppedLog {
    /// Reads the configured log, which must not be in use. `scratch` is an empty folder that must
    /// outlive the result. Returns `None` if there is no log.
    ///
    /// # Errors
    /// The log cannot be read or is not that of `store`, or `scratch` has no room.
    pub async fn read(config: &Config, store: &Objects, scratch: &Path) -> Result<Option<Self>, Error> {
        let opening = {
            let config = config.clone();
            let copy = scratch.join("wal");
            tokio::task::spawn_blocking(move || open_copy(&config, &copy))
        };
        let Some(ingester) = opening.await.map_err(|error| Error::Storage(error.to_string()))?? else {
            return Ok(None);
        };

        let log = ingester.log_id();
        let state = ingester.state(StateRequest::default()).await.map_err(|error| Error::Storage(error.to_string()))?;
        let flushed = state.stored_through;
        if flushed >= state.head {
            return Ok(Some(Self { log, blocks: None }));
        }

        let objects = Objects::open(&scratch.join("store").to_string_lossy(), &Options::default())?;
        let blocks = Box::pin(LogBlocks::prepare(store, objects, log, flushed)).await?;
        // The default data folder may be that of another server than the named store.
        if !blocks.is_known && flushed.get() > 0 && !config.storage.url.is_empty() {
            let reason = format!("it was flushed to another store than {}; correct --data-dir", store.url());
            return Err(Error::Storage(reason));
        }

        ingester.start_flusher(Arc::clone(&blocks.catalog), FlusherConfig::default());
        let outcome = ingester.flush().await;
        ingester.stop_flusher().await;

        outcome.map_err(|error| Error::Storage(error.to_string()))?;
        Ok(Some(Self { log, blocks: Some(blocks) }))
    }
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
