//! Reads the store's marker, and creates or changes it where needed.
//!
//! Invariants:
//! * The marker is this process's first object unless the store is slow or away, so members that
//!   start together do not take each other for an earlier release.
//! * The version in the marker never falls.

use std::sync::atomic::{AtomicBool, Ordering};

use tailwater_store::Error;
use tailwater_store::block::BlockVersion;
use tailwater_store::block_version::{Marker, MarkerFile};
use tailwater_store::objects::Objects;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

use crate::first_start::{DataFolder, is_store_new};

/// Maximum number of attempts to change a marker that others change too.
const MAX_ATTEMPTS: usize = 16;

/// The marker of the store that this process uses.
pub(super) struct StoreMarker {
    objects: Objects,
    /// Value of `storage.block_version`.
    configured: Option<BlockVersion>,
    data_folder: DataFolder,
    opened_at: Instant,
    /// True once the process writes other objects, although the marker may not exist yet.
    has_started: AtomicBool,
    file: Mutex<MarkerFile>,
    /// The marker as it was last read or written. `None` while it is unknown or unreadable.
    known: watch::Sender<Option<Marker>>,
}

impl StoreMarker {
    pub(super) fn new(objects: Objects, configured: Option<BlockVersion>, data_folder: DataFolder) -> Self {
        Self {
            file: Mutex::new(MarkerFile::new(objects.clone())),
            objects,
            configured,
            data_folder,
            opened_at: Instant::now(),
            has_started: AtomicBool::new(false),
            known: watch::Sender::new(None),
        }
    }

    /// Returns the last known marker, and notifies of changes.
    pub(super) fn known(&self) -> watch::Receiver<Option<Marker>> {
        self.known.subscribe()
    }

    /// Notes that the start of the process no longer waits for the marker.
    pub(super) fn note_started(&self) {
        self.has_started.store(true, Ordering::SeqCst);
    }

    /// Reads the marker, applies the configuration and `edit`, and stores the result if it differs.
    /// A process that only reads the store changes nothing.
    ///
    /// # Errors
    /// The store fails, or the marker cannot be understood.
    pub(super) async fn update(&self, edit: impl Fn(&mut Marker)) -> Result<(), Error> {
        let mut file = self.file.lock().await;

        for _ in 0..MAX_ATTEMPTS {
            let stored = self.read(&mut file).await?;
            if self.objects.read_only() {
                return Ok(());
            }

            let mut marker = match &stored {
                Some(marker) => marker.clone(),
                None => self.first_marker().await?,
            };
            if let Some(configured) = self.configured {
                marker.block_version = marker.block_version.max(configured.number());
            }
            edit(&mut marker);

            if stored.as_ref() == Some(&marker) || file.write(&marker).await? {
                self.publish(Some(&marker));
                return Ok(());
            }
        }
        Err(Error::Conflict)
    }

    async fn read(&self, file: &mut MarkerFile) -> Result<Option<Marker>, Error> {
        let read = file.read().await;
        match &read {
            Ok(Some(marker)) => self.publish(Some(marker)),
            // It may name members that this process does not know of.
            Err(Error::Corrupt { .. } | Error::UnknownFormat { .. }) => self.publish(None),
            // The last known marker stays in use while the store is away.
            Ok(None) | Err(_) => {}
        }
        read
    }

    fn publish(&self, marker: Option<&Marker>) {
        if self.known.borrow().as_ref() != marker {
            self.known.send_replace(marker.cloned());
        }
    }

    /// Returns the marker for a store that has none.
    async fn first_marker(&self) -> Result<Marker, Error> {
        // The marker was deleted while this process ran.
        let known = self.known.borrow().clone();
        if let Some(marker) = known {
            return Ok(marker);
        }

        let version = match self.configured {
            Some(version) => version,
            None if self.is_store_new().await? => BlockVersion::NEWEST,
            None => BlockVersion::V1,
        };
        Ok(Marker::new(version))
    }

    async fn is_store_new(&self) -> Result<bool, Error> {
        is_store_new(&self.objects, self.data_folder, self.opened_at, || self.has_started.load(Ordering::SeqCst)).await
    }
}

#[cfg(test)]
mod tests {
    use BlockVersion::{V1, V2};
    use bytes::Bytes;
    use tailwater_store::block_version::MARKER_PATH;
    use tailwater_store::objects::Options;

    use super::*;

    fn empty_store() -> Objects {
        Objects::open("memory:", &Options::default()).unwrap()
    }

    async fn put(objects: &Objects, path: &str) {
        objects.put(path, vec![Bytes::from_static(b"{")]).await.unwrap();
    }

    async fn version_of(marker: &StoreMarker) -> BlockVersion {
        marker.update(|_| {}).await.unwrap();
        marker.known().borrow().as_ref().unwrap().version()
    }

    /// Returns the version of the store after the start of a process with a new data folder.
    async fn start(objects: &Objects, configured: Option<BlockVersion>) -> BlockVersion {
        version_of(&StoreMarker::new(objects.clone(), configured, DataFolder::New)).await
    }

    #[tokio::test]
    async fn new_store_has_version_2_for_all_members() {
        let objects = empty_store();
        let member = async || {
            let version = start(&objects, None).await;
            put(&objects, ".roster").await;
            version
        };

        assert_eq!(tokio::join!(member(), member(), member()), (V2, V2, V2));
        assert_eq!(start(&objects, None).await, V2);
    }

    #[tokio::test]
    async fn used_store_stays_at_version_1_until_2_is_set() {
        let objects = empty_store();
        put(&objects, ".resume-secret").await;

        assert_eq!(start(&objects, None).await, V1);
        assert_eq!(start(&objects, Some(V2)).await, V2);
        assert_eq!(start(&objects, Some(V1)).await, V2);
        assert_eq!(start(&objects, None).await, V2);
    }

    #[tokio::test]
    async fn used_log_makes_an_empty_store_an_earlier_one() {
        assert_eq!(version_of(&StoreMarker::new(empty_store(), None, DataFolder::Used)).await, V1);
    }

    #[tokio::test]
    async fn objects_written_since_the_start_leave_a_store_new() {
        let objects = empty_store();
        let marker = StoreMarker::new(objects.clone(), None, DataFolder::New);
        marker.note_started();
        put(&objects, ".roster").await;

        assert_eq!(version_of(&marker).await, V2);
    }

    #[tokio::test]
    async fn damaged_marker_is_unknown_and_deleted_one_is_restored() {
        let objects = empty_store();
        let marker = StoreMarker::new(objects.clone(), None, DataFolder::New);
        assert_eq!(version_of(&marker).await, V2);

        put(&objects, "a/tenant.json").await;
        objects.delete(MARKER_PATH).await.unwrap();
        assert_eq!(version_of(&marker).await, V2);

        put(&objects, MARKER_PATH).await;
        assert!(marker.update(|_| {}).await.is_err());
        assert!(marker.known().borrow().is_none());
    }
}
