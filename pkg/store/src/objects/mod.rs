//! Object storage: a local folder, S3, Google Cloud Storage, Azure, or memory.
//!
//! Invariants:
//! * A write is durable when it returns. Readers see a complete object or none.
//! * Every operation on a server ends, whatever that does (see [`Timing`]). Transient errors are
//!   retried with exponential backoff, and silent requests are sent again on a new connection.
//!   Permanent errors are returned at once, with operation and URL.
//! * Nothing is written to a remote storage before its conditional writes were checked (see
//!   [`Objects::check_conditions`]).
//! * [`Objects::put_if`] is a compare-and-swap. If the response to a write was lost, the write is
//!   recognised by reading the object back. Contents written with it must therefore differ from all
//!   earlier ones; the catalog adds a change ID.
//! * After an error a write may have happened, or happen later, because a request that timed out
//!   may still be under way. Conditional writes are safe, since they name the version that they
//!   replace.
//! * The number of concurrent operations is bounded, and so is the size of one read
//!   ([`MAX_READ_BYTES`]). Operations below one top-level folder cannot take all slots.
//! * Every operation that can fail with [`Error::Unavailable`] can fail with [`Error::Refused`].
//!
//! Paths are relative to the URL. Their segments are separated by `/`, and none is empty, `.` or
//! `..`.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use object_store::multipart::MultipartStore;
use object_store::path::Path;
use object_store::{
    GetOptions, GetResult, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode, PutOptions, PutPayload, UpdateVersion,
};
use prometheus_client::registry::Registry;
use tailwater_model::Timestamp;

use crate::Error;

mod admission;
mod conditions;
mod emulation;
mod failure;
mod file;
mod folder;
mod folder_writer;
mod listing;
mod metrics;
mod open;
mod outage;
mod ranges;
mod reach;
mod retry;
mod simulated;
mod slots;
mod spellings;
#[cfg(test)]
pub(crate) mod tests;
mod transport;
mod upload;
mod url;

pub use admission::{Access, Obstacle};
pub(crate) use file::ObjectFile;
pub(crate) use folder_writer::make_durably;
pub use open::{Options, Timing};
pub use simulated::SimulatedBucket;
pub use spellings::{SpellingError, Spellings};
pub use tailwater_bucket::{BackendOption, BucketOptions, ConnectionString, Secret};
pub use url::{folder_of, is_endpoint};

use admission::Admission;
use conditions::{Conditions, TagForm, WriteGate};
use emulation::WriteLocks;
use failure::ObjectError;
use folder::Folder;
use metrics::{ObjectMetrics, Operation};
use outage::OutageTracker;
use retry::Retry;
use slots::Slots;
use url::{Scheme, StorageUrl};

/// Maximum number of bytes that one call reads. Blocks are far smaller; a greater length comes from
/// a corrupt footer.
pub const MAX_READ_BYTES: u64 = 1 << 30;

/// Objects below a storage URL. Cheap to clone.
#[derive(Clone)]
pub struct Objects(Arc<ObjectsInner>);

struct ObjectsInner {
    url: StorageUrl,
    store: Arc<dyn ObjectStore>,
    /// Multipart interface for large objects, if the backend has one.
    parts: Option<Arc<dyn MultipartStore>>,
    /// The local folder, if that is the backend.
    folder: Option<Folder>,
    timing: Timing,
    slots: Slots,
    gate: WriteGate,
    write_locks: WriteLocks,
    outage: OutageTracker,
    last_errors: retry::LastErrors,
    admission: Admission,
    reach: reach::Reach,
    /// Source of a bucket's credentials, for messages.
    credentials: Option<String>,
    warnings: Vec<String>,
    metrics: ObjectMetrics,
    writable: bool,
}

/// Object whose modification time gives the storage's time.
const CLOCK_PATH: &str = ".clock";

/// Version of an object's content when it was read or written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    e_tag: Option<String>,
    /// Version number, on backends that have them.
    number: Option<String>,
}

/// Result of a conditional write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PutOutcome {
    /// The object has the new content, with this version.
    Done(Version),
    /// The object does not have the expected version. Nothing was written.
    Conflict,
}

/// Result of a read that depends on the version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadOutcome {
    /// The object still has the given version.
    Unchanged,
    /// The object has this content and version.
    Changed(Bytes, Version),
    /// The object does not exist.
    Missing,
}

/// An object in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedObject {
    /// Path relative to the storage URL.
    pub path: String,
    /// Size in bytes.
    pub size: u64,
    /// Time of the last write, by the storage's clock.
    pub modified: Timestamp,
    /// Text that changes with the content, if the storage lists one.
    pub tag: Option<String>,
}

impl Objects {
    /// The error of the last attempt that failed in the top folder of `path`, if it is so recent.
    #[must_use]
    pub fn last_error(&self, path: &str, max_age: std::time::Duration) -> Option<String> {
        self.0.last_errors.find(path, max_age)
    }

    /// Returns true if the storage has lately asked for slower writes in the top folder of `path`.
    #[must_use]
    pub fn is_throttled(&self, path: &str) -> bool {
        self.0.last_errors.is_throttled(path)
    }

    /// Opens a storage URL for reading and writing: a folder, `file:///folder`,
    /// `s3://bucket/prefix`, `gs://bucket/prefix`, `az://container/prefix`, or `memory:`. A missing
    /// folder is created, and locked by this process until the last clone is dropped. Servers are
    /// not contacted yet; see [`Objects::probe`] and [`Objects::check_conditions`].
    ///
    /// # Errors
    /// [`Error::Config`]: the URL or the options are invalid, or another process uses the folder.
    /// [`Error::Io`]: the folder cannot be created.
    pub fn open(url: &str, options: &Options) -> Result<Self, Error> {
        open::open(url, options, true)
    }

    /// Opens a storage URL for reading only, even while another process writes to it.
    ///
    /// # Errors
    /// As [`Objects::open`], and [`Error::Config`] if the folder does not exist.
    pub fn open_read_only(url: &str, options: &Options) -> Result<Self, Error> {
        open::open(url, options, false)
    }

    /// The URL, for messages.
    #[must_use]
    pub fn url(&self) -> String {
        self.0.url.url_of("")
    }

    /// The URL of an object, for messages.
    #[must_use]
    pub fn url_of(&self, path: &str) -> String {
        self.0.url.url_of(path)
    }

    /// Returns true if the storage was opened for reading only.
    #[must_use]
    pub fn read_only(&self) -> bool {
        !self.0.writable
    }

    /// Returns true if reads have no network latency: the backend is a folder or memory.
    #[must_use]
    pub fn is_local(&self) -> bool {
        matches!(self.0.url.scheme, Scheme::Folder | Scheme::Memory)
    }

    /// Returns true if the storage is a folder whose disk is full, or about to be.
    pub(crate) fn is_nearly_full(&self) -> bool {
        self.is_nearly_full_after(0)
    }

    /// Same as [`Objects::is_nearly_full`] after a write of this size.
    pub(crate) fn is_nearly_full_after(&self, bytes: u64) -> bool {
        self.0.folder.as_ref().is_some_and(|folder| folder.is_nearly_full(bytes))
    }

    /// Time since the storage last responded to a read; 0 if no read is under way.
    #[must_use]
    pub fn read_outage(&self) -> Duration {
        self.0.outage.duration()
    }

    /// The source of the credentials, without secrets. `None` unless the storage is a bucket.
    #[must_use]
    pub fn credentials(&self) -> Option<&str> {
        self.0.credentials.as_deref()
    }

    /// Sentences about settings of the bucket that are not used.
    #[must_use]
    pub fn warnings(&self) -> &[String] {
        &self.0.warnings
    }

    /// Registers the metrics.
    pub fn register(&self, registry: &mut Registry) {
        self.0.metrics.register(registry);
    }

    /// Checks that the storage is reachable and grants access.
    ///
    /// # Errors
    /// [`Error::Unavailable`], with a hint.
    pub fn probe(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            use futures_util::StreamExt;
            match self.list("").next().await {
                None | Some(Ok(_)) => self.0.check_folder("list", ""),
                Some(Err(error)) => Err(error),
            }
        })
    }

    /// Writes an object, replacing an existing one. It is durable when this returns. Objects above
    /// 16 MiB are uploaded in parts if the backend supports that; each part has its own time
    /// budget.
    ///
    /// # Errors
    /// [`Error::Unavailable`], [`Error::Full`]. [`Error::Config`]: the storage is read-only, or the
    /// path is invalid.
    pub fn put<'a>(&'a self, path: &'a str, content: Vec<Bytes>) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let inner = &*self.0;
            let location = inner.writable_path(path)?;
            self.pass_gate().await?;
            let size = content.iter().map(Bytes::len).sum::<usize>();
            let mut retry = Retry::new(inner, Operation::Put, path);
            let written = match &inner.parts {
                Some(parts) if size > upload::PART_BYTES => {
                    Box::pin(upload::put_in_parts(inner, &**parts, path, &location, &content)).await
                }
                _ => {
                    let payload: PutPayload = content.into_iter().collect();
                    match &inner.folder {
                        Some(folder) => retry.run(|| folder.put(&location, payload.clone())).await,
                        None => retry.run(|| inner.store.put(&location, payload.clone())).await.map(|_| ()),
                    }
                }
            };
            if written.is_ok() {
                inner.metrics.written.inc_by(size as u64);
            }
            retry.finish_plain(written)
        })
    }

    /// Writes an object if it still has the version `expected`, or does not exist if that is
    /// `None`. See [the module](self) for requirements on the content.
    ///
    /// # Errors
    /// As [`Objects::put`]. After [`Error::Unavailable`] the write may have happened, or happen
    /// later.
    pub fn put_if<'a>(
        &'a self,
        path: &'a str,
        content: Bytes,
        expected: Option<&'a Version>,
    ) -> BoxFuture<'a, Result<PutOutcome, Error>> {
        Box::pin(async move {
            let inner = &*self.0;
            let location = inner.writable_path(path)?;
            let conditions = self.pass_gate().await?;
            let mut retry = Retry::new(inner, Operation::PutIf, path);
            let put = match conditions {
                Conditions::Supported(form) => {
                    Box::pin(self.put_if_with(&mut retry, path, &location, &content, expected, form)).await
                }
                Conditions::Emulated => {
                    Box::pin(self.put_if_emulated(&mut retry, path, &location, &content, expected)).await
                }
            };
            match retry.finish(put) {
                Ok(version) => {
                    inner.metrics.written.inc_by(content.len() as u64);
                    Ok(PutOutcome::Done(version))
                }
                Err(ObjectError::PreconditionFailed) => Ok(PutOutcome::Conflict),
                Err(failure) => Err(failure
                    .into_error(&format!("{} {}", Operation::PutIf.word(), self.url_of(path)), &self.url_of(path))),
            }
        })
    }

    async fn put_if_with(
        &self,
        retry: &mut Retry<'_>,
        path: &str,
        location: &Path,
        content: &Bytes,
        expected: Option<&Version>,
        form: TagForm,
    ) -> Result<Version, ObjectError> {
        let inner = &*self.0;
        loop {
            let reason = match retry.attempt(inner.put_conditionally(location, content, expected, form)).await {
                Ok(version) => return Ok(version),
                Err(ObjectError::Transient(reason)) => reason,
                Err(ObjectError::PreconditionFailed) => {
                    // An earlier request of this call may have won, or nobody: servers also refuse
                    // concurrent writes.
                    match self.get(path).await.map_err(ObjectError::Permanent)? {
                        Some((found, version)) if retry.is_repeated() && found == *content => return Ok(version),
                        found if found.as_ref().map(|(_, version)| version) == expected => {
                            "others write to it at the same time".to_owned()
                        }
                        _ => return Err(ObjectError::PreconditionFailed),
                    }
                }
                Err(failure) => return Err(failure),
            };
            retry.back_off(reason).await?;
        }
    }

    /// Reads an object; `None` if it does not exist.
    ///
    /// # Errors
    /// [`Error::Unavailable`]; [`Error::Corrupt`] if it exceeds [`MAX_READ_BYTES`].
    pub fn get<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<(Bytes, Version)>, Error>> {
        Box::pin(async move {
            match self.get_with(path, GetOptions::default()).await? {
                ReadOutcome::Changed(bytes, version) => Ok(Some((bytes, version))),
                ReadOutcome::Missing | ReadOutcome::Unchanged => Ok(None),
            }
        })
    }

    /// Reads an object unless it still has the version `version`.
    ///
    /// # Errors
    /// As [`Objects::get`].
    pub fn get_if_changed<'a>(
        &'a self,
        path: &'a str,
        version: &'a Version,
    ) -> BoxFuture<'a, Result<ReadOutcome, Error>> {
        Box::pin(
            async move { self.get_with(path, GetOptions::default().with_if_none_match(version.e_tag.clone())).await },
        )
    }

    async fn get_with(&self, path: &str, options: GetOptions) -> Result<ReadOutcome, Error> {
        let inner = &*self.0;
        let location = inner.url.path(path)?;
        if inner.has_other_spelling(path).await? {
            return Ok(ReadOutcome::Missing);
        }
        let mut retry = Retry::new(inner, Operation::Get, path);
        let read = retry.run(|| async {
            let result = inner.store.get_opts(&location, options.clone()).await?;
            let meta = result.meta.clone();
            Ok((bounded(result).await?, meta))
        });
        let read = read.await;
        match retry.finish(read) {
            Ok((Some(bytes), meta)) => {
                inner.metrics.read.inc_by(bytes.len() as u64);
                Ok(ReadOutcome::Changed(bytes, Version::from_meta(meta)))
            }
            Ok((None, meta)) => Err(too_large(&self.url_of(path), meta.size)),
            Err(ObjectError::NotModified) => Ok(ReadOutcome::Unchanged),
            Err(ObjectError::NotFound) => {
                inner.check_folder(Operation::Get.word(), path)?;
                Ok(ReadOutcome::Missing)
            }
            Err(failure) => {
                let url = self.url_of(path);
                Err(failure.into_error(&format!("{} {url}", Operation::Get.word()), &url))
            }
        }
    }

    /// Deletes an object, which need not exist. In a folder, a deletion may be undone by a power
    /// failure.
    ///
    /// # Errors
    /// [`Error::Unavailable`]; [`Error::Config`] if the storage is read-only.
    pub fn delete<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let inner = &*self.0;
            let location = inner.writable_path(path)?;
            self.pass_gate().await?;
            if inner.has_other_spelling(path).await? {
                return Ok(());
            }
            let mut retry = Retry::new(inner, Operation::Delete, path);
            let deleted = match retry.run(|| inner.store.delete(&location)).await {
                Err(ObjectError::NotFound) => Ok(()),
                result => result,
            };
            retry.finish_plain(deleted)
        })
    }

    /// Returns the current time of the clock that sets [`ListedObject::modified`]. Writes a small
    /// object for this.
    ///
    /// # Errors
    /// As [`Objects::put`].
    pub fn now(&self) -> BoxFuture<'_, Result<Timestamp, Error>> {
        Box::pin(async move {
            self.put(
                CLOCK_PATH,
                vec![Bytes::from_static(b"the time of the last look for orphans is when this was written\n")],
            )
            .await?;
            let modified = self.modified(CLOCK_PATH).await?;
            modified.ok_or_else(|| Error::NotFound { path: self.url_of(CLOCK_PATH) })
        })
    }

    /// Returns the time of an object's last write by the storage's clock, or `None` if it does not
    /// exist.
    ///
    /// # Errors
    /// [`Error::Unavailable`].
    pub fn modified<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Timestamp>, Error>> {
        Box::pin(async move {
            let inner = &*self.0;
            let location = inner.url.path(path)?;
            if inner.has_other_spelling(path).await? {
                return Ok(None);
            }
            let head = GetOptions::default().with_head(true);

            let mut retry = Retry::new(inner, Operation::Get, path);
            let read =
                retry.run(|| async { Ok(inner.store.get_opts(&location, head.clone()).await?.meta.last_modified) });
            let modified = match read.await {
                Ok(modified) => Ok(Some(Timestamp(modified.timestamp_nanos_opt().unwrap_or_default()))),
                Err(ObjectError::NotFound) => Ok(None),
                Err(failure) => Err(failure),
            };
            retry.finish_plain(modified)
        })
    }

    /// Lists all objects below a folder at any depth, in no particular order; an empty name lists
    /// everything. Needs one request per thousand objects, so it is meant for startup, the
    /// compactor and commands.
    pub fn list(&self, folder: &str) -> BoxStream<'static, Result<ListedObject, Error>> {
        listing::objects(self.clone(), folder)
    }

    /// Lists the names of the folders directly below a folder, sorted. An empty name stands for the
    /// storage URL.
    ///
    /// # Errors
    /// [`Error::Unavailable`].
    pub fn list_folders<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, Result<Vec<String>, Error>> {
        Box::pin(async move { listing::folders(&self.0, folder).await })
    }
}

impl ObjectsInner {
    fn writable_path(&self, path: &str) -> Result<Path, Error> {
        if !self.writable {
            return Err(Error::Config { reason: format!("{} is open read-only", self.url.url_of("")) });
        }
        self.url.path(path)
    }

    /// Distinguishes a missing object from a missing storage folder.
    ///
    /// # Errors
    /// [`Error::Unavailable`]: the storage folder does not exist.
    fn check_folder(&self, operation: &str, path: &str) -> Result<(), Error> {
        match &self.folder {
            Some(folder) if !folder.exists() => Err(Error::Unavailable {
                what: format!("{operation} {}", self.url.url_of(path)),
                reason: "the storage directory is gone; is its disk mounted?".to_owned(),
            }),
            _ => Ok(()),
        }
    }

    async fn put_conditionally(
        &self,
        location: &Path,
        content: &Bytes,
        expected: Option<&Version>,
        form: TagForm,
    ) -> object_store::Result<Version> {
        let payload = PutPayload::from(content.clone());
        let expected = expected.map(|v| UpdateVersion {
            e_tag: v.e_tag.as_deref().map(|tag| form.format(tag)),
            version: v.number.clone(),
        });
        if let Some(folder) = &self.folder {
            let e_tag = folder.put_if(location.clone(), payload, expected).await?;
            return Ok(Version { e_tag, number: None });
        }

        let mode = expected.map_or(PutMode::Create, PutMode::Update);
        let result = self.store.put_opts(location, payload, PutOptions { mode, ..PutOptions::default() }).await?;
        Ok(Version { e_tag: result.e_tag, number: result.version })
    }
}

impl Version {
    fn from_meta(meta: ObjectMeta) -> Self {
        Self { e_tag: meta.e_tag, number: meta.version }
    }
}

impl fmt::Debug for Objects {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Objects").field(&self.url()).finish()
    }
}

/// Reads the content; `None` if it exceeds [`MAX_READ_BYTES`].
async fn bounded(result: GetResult) -> object_store::Result<Option<Bytes>> {
    if result.meta.size > MAX_READ_BYTES {
        return Ok(None);
    }
    result.bytes().await.map(Some)
}

fn too_large(url: &str, bytes: u64) -> Error {
    let reason = format!("{bytes} bytes would have to be read, at most {MAX_READ_BYTES} are");
    Error::Corrupt { what: url.to_owned(), reason }
}
