//! A bucket in memory with the latency and the limit of a remote one, for tests and benchmarks. It
//! uses tokio's clock, so time may be paused.

use std::collections::HashMap;
use std::fmt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::stream::{self, BoxStream};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, PutMultipartOptions,
    PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::Mutex;
use tailwater_bucket::STATUS_PREFIX;
use tokio::time::{Instant, sleep};

use super::{Objects, Options};
use crate::Error;

/// Time that a read or write takes to the bucket, and again back.
const ONE_WAY: Duration = Duration::from_millis(20);

/// A bucket that answers with 429 if a name was written less than some time ago.
#[derive(Debug)]
pub struct SimulatedBucket {
    store: InMemory,
    write_interval: Duration,
    /// The only objects whose requests take time. `None` means all.
    slow_paths: Option<&'static [&'static str]>,
    written: Mutex<HashMap<Path, Instant>>,
    reads: AtomicU64,
    throttled: AtomicU64,
    is_refusing: AtomicBool,
    is_unavailable: AtomicBool,
}

impl SimulatedBucket {
    /// Creates an empty bucket that allows one write per `write_interval` to a name.
    #[must_use]
    pub fn new(write_interval: Duration) -> Arc<Self> {
        Self::create(InMemory::new(), write_interval, None)
    }

    /// Creates an empty bucket without a limit, in which only requests for `paths` take time. A
    /// paused clock stands still during blocking work, so a scan must not wait for it.
    #[must_use]
    pub fn with_slow_paths(paths: &'static [&'static str]) -> Arc<Self> {
        Self::create(InMemory::new(), Duration::ZERO, Some(paths))
    }

    /// Returns a bucket with a copy of all objects.
    #[must_use]
    pub fn snapshot(&self) -> Arc<Self> {
        Self::create(self.store.fork(), self.write_interval, self.slow_paths)
    }

    /// Returns another way to the same objects, which has outages of its own.
    #[must_use]
    pub fn other_way(&self) -> Arc<Self> {
        Self::create(self.store.clone(), self.write_interval, self.slow_paths)
    }

    /// Begins or ends an outage of reads and writes. They are refused, because a scan would wait
    /// for the retry of any other failure, and a paused clock for the scan.
    pub fn set_refusing(&self, is_refusing: bool) {
        self.is_refusing.store(is_refusing, Ordering::Relaxed);
    }

    /// Begins or ends an outage in which reads, writes and listings fail with
    /// [`Error::Unavailable`]. They fail at once, as they would after their last retry.
    pub fn set_unavailable(&self, is_unavailable: bool) {
        self.is_unavailable.store(is_unavailable, Ordering::Relaxed);
    }

    fn ensure_available(&self) -> Result<()> {
        if self.is_unavailable.load(Ordering::Relaxed) {
            let source = io::Error::from(io::ErrorKind::HostUnreachable).into();
            return Err(object_store::Error::Generic { store: "simulated", source });
        }
        Ok(())
    }

    fn create(store: InMemory, write_interval: Duration, slow_paths: Option<&'static [&'static str]>) -> Arc<Self> {
        Arc::new(Self {
            store,
            write_interval,
            slow_paths,
            written: Mutex::default(),
            reads: AtomicU64::new(0),
            throttled: AtomicU64::new(0),
            is_refusing: AtomicBool::new(false),
            is_unavailable: AtomicBool::new(false),
        })
    }

    /// Opens the bucket as a further process would.
    ///
    /// # Errors
    /// As [`Objects::open`].
    pub fn connect(self: &Arc<Self>) -> Result<Objects, Error> {
        let mut objects = Objects::open("memory:", &Options::default())?;
        if let Some(inner) = Arc::get_mut(&mut objects.0) {
            inner.store = Arc::<Self>::clone(self);
            inner.parts = None;
        }
        Ok(objects)
    }

    /// Number of reads so far.
    #[must_use]
    pub fn reads(&self) -> u64 {
        self.reads.load(Ordering::Relaxed)
    }

    /// Number of writes that were answered with 429.
    #[must_use]
    pub fn throttled(&self) -> u64 {
        self.throttled.load(Ordering::Relaxed)
    }

    async fn write(&self, location: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        if self.written.lock().get(location).is_some_and(|at| at.elapsed() < self.write_interval) {
            self.throttled.fetch_add(1, Ordering::Relaxed);
            let source = format!("{STATUS_PREFIX}429 Too Many Requests").into();
            return Err(object_store::Error::Generic { store: "simulated", source });
        }

        let written = self.store.put_opts(location, payload, options).await?;
        self.written.lock().insert(location.clone(), Instant::now());
        Ok(written)
    }

    async fn remotely<T>(&self, location: &Path, request: impl Future<Output = Result<T>>) -> Result<T> {
        self.ensure_available()?;
        if self.is_refusing.load(Ordering::Relaxed) {
            let source = format!("{STATUS_PREFIX}403 Forbidden").into();
            return Err(object_store::Error::PermissionDenied { path: location.to_string(), source });
        }
        if self.slow_paths.is_some_and(|paths| !paths.contains(&location.as_ref())) {
            return request.await;
        }

        sleep(ONE_WAY).await;
        let response = request.await;
        sleep(ONE_WAY).await;
        response
    }
}

impl fmt::Display for SimulatedBucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("simulated bucket")
    }
}

#[async_trait::async_trait]
impl ObjectStore for SimulatedBucket {
    async fn put_opts(&self, location: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.remotely(location, self.write(location, payload, options)).await
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.store.put_multipart_opts(location, options).await
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.remotely(location, self.store.get_opts(location, options)).await
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.store.delete_stream(locations)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        match self.ensure_available() {
            Ok(()) => self.store.list(prefix),
            Err(error) => Box::pin(stream::iter([Err(error)])),
        }
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.ensure_available()?;
        self.store.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.store.copy_opts(from, to, options).await
    }
}
