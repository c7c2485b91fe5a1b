//! Opening a storage URL: choice of the backend.
//!
//! The crate `object_store` makes one attempt per request. Retries are made here, so that all
//! backends have the same time budgets.

use std::path::Path as FilePath;
use std::sync::Arc;
use std::time::Duration;

use object_store::memory::InMemory;
use object_store::multipart::MultipartStore;
use object_store::{BackoffConfig, ObjectStore, RetryConfig};
use tailwater_bucket::{Bucket, BucketOptions, Network, Provider};

use super::admission::Admission;
use super::conditions::WriteGate;
use super::emulation::WriteLocks;
use super::folder::Folder;
use super::metrics::ObjectMetrics;
use super::outage::OutageTracker;
use super::slots::Slots;
use super::url::{Scheme, StorageUrl};
use super::{Objects, ObjectsInner, transport};
use crate::Error;

/// Default of [`Options::concurrency`].
const DEFAULT_CONCURRENCY: usize = 64;

/// Bound of the timeout of a request, so that deadlines cannot overflow.
const MAX_REQUEST_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);

/// Shortest timeout of connecting. It allows for lost packets.
const MIN_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Access to the storage. By default everything comes from the environment.
#[derive(Clone, Debug)]
pub struct Options {
    /// Address and credentials of a bucket.
    pub bucket: BucketOptions,
    /// Timeouts.
    pub timing: Timing,
    /// Limit of concurrent operations below one top-level folder, at least 1. All folders together
    /// have three times as many.
    pub concurrency: usize,
    /// True if no other process writes to the storage. A storage that ignores conditions is then
    /// accepted.
    pub single_writer: bool,
}

/// Timeouts of operations.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// Longest time for which an attempt may neither send nor receive anything.
    pub attempt: Duration,
    /// Timeout of connecting.
    pub connect: Duration,
    /// Time for which a failing read is retried. It is short because queries wait for it.
    pub reads: Duration,
    /// Time for which a failing write, or one part of a large object, is retried.
    pub writes: Duration,
}

impl Timing {
    /// Derives all timeouts from that of a request.
    #[must_use]
    pub fn from_request_timeout(timeout: Duration) -> Self {
        let timeout = timeout.min(MAX_REQUEST_TIMEOUT);
        Self { attempt: timeout, connect: (timeout / 6).max(MIN_CONNECT_TIMEOUT), reads: timeout / 3, writes: timeout }
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            bucket: BucketOptions::default(),
            timing: Timing::default(),
            concurrency: DEFAULT_CONCURRENCY,
            single_writer: false,
        }
    }
}

impl Default for Timing {
    fn default() -> Self {
        Self::from_request_timeout(Duration::from_secs(30))
    }
}

/// An opened backend.
struct Opened {
    store: Arc<dyn ObjectStore>,
    /// Multipart interface for large objects, if the backend has one.
    parts: Option<Arc<dyn MultipartStore>>,
    folder: Option<Folder>,
    credentials: Option<String>,
    warnings: Vec<String>,
}

/// Opens the backend that a URL names.
pub(super) fn open(url: &str, options: &Options, write: bool) -> Result<Objects, Error> {
    let url = StorageUrl::parse(url)?;
    let opened = match url.scheme {
        Scheme::Memory => {
            let store = Arc::new(InMemory::new());
            Opened {
                parts: Some(Arc::clone(&store) as _),
                store,
                folder: None,
                credentials: None,
                warnings: Vec::new(),
            }
        }
        Scheme::Folder => {
            let folder = Folder::open(FilePath::new(&url.root), write)?;
            Opened { store: folder.store(), parts: None, folder: Some(folder), credentials: None, warnings: Vec::new() }
        }
        Scheme::S3 => open_remote(&url, Provider::S3, options)?,
        Scheme::Google => open_remote(&url, Provider::Google, options)?,
        Scheme::Azure => open_remote(&url, Provider::Azure, options)?,
    };
    let metrics = ObjectMetrics::new();
    let is_local = matches!(url.scheme, Scheme::Memory | Scheme::Folder);
    metrics.set_conditions(if is_local { "supported" } else { "unchecked" });
    Ok(Objects(Arc::new(ObjectsInner {
        last_errors: super::retry::LastErrors::default(),
        admission: Admission::default(),
        reach: super::reach::Reach::default(),
        credentials: opened.credentials,
        warnings: opened.warnings,
        store: opened.store,
        parts: opened.parts,
        folder: opened.folder,
        url,
        timing: options.timing,
        slots: Slots::new(options.concurrency),
        gate: WriteGate::new(options.single_writer),
        write_locks: WriteLocks::default(),
        outage: OutageTracker::new(),
        metrics,
        writable: write,
    })))
}

fn open_remote(url: &StorageUrl, provider: Provider, options: &Options) -> Result<Opened, Error> {
    let no_retries = RetryConfig { backoff: BackoffConfig::default(), max_retries: 0, retry_timeout: Duration::ZERO };
    let network =
        Network { retry: no_retries, connect_timeout: Some(options.timing.connect), connect: transport::connect };

    let bucket = Bucket::open(provider, &url.root, &options.bucket, network)
        .map_err(|error| Error::Config { reason: format!("storage {}: {error}", url.url_of("")) })?;
    Ok(Opened {
        store: bucket.store,
        parts: Some(bucket.parts),
        folder: None,
        credentials: Some(bucket.credentials),
        warnings: bucket.warnings,
    })
}
