//! Compare-and-swap for the single writer of a storage that ignores conditions.
//!
//! Invariants:
//! * One task at a time compares and writes an object.
//! * Nothing protects an object from an earlier request that arrives late. Requests are therefore
//!   not hedged. After one whose outcome is unknown, other content is held back for
//!   [`Timing::attempt`](super::Timing::attempt). A request that is applied even later, or after a
//!   restart, undoes the writes in between.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use object_store::path::Path;
use object_store::{ObjectStoreExt, PutPayload};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::failure::ObjectError;
use super::retry::Retry;
use super::{Objects, Version};

/// Time between attempts to lock an object.
const LOCK_INTERVAL: Duration = Duration::from_millis(20);

/// Paths of locked objects. Those with an end are locked for a request that may still arrive.
#[derive(Default)]
pub(super) struct WriteLocks(Mutex<HashMap<String, Option<Instant>>>);

struct WriteLock<'a> {
    locks: &'a WriteLocks,
    path: &'a str,
    /// Time for which the object stays locked after this is dropped.
    linger: Duration,
}

impl WriteLocks {
    async fn lock<'a>(&'a self, path: &'a str) -> WriteLock<'a> {
        while !self.try_lock(path) {
            sleep(LOCK_INTERVAL).await;
        }
        WriteLock { locks: self, path, linger: Duration::ZERO }
    }

    fn try_lock(&self, path: &str) -> bool {
        let (mut locked, now) = (self.0.lock(), Instant::now());
        locked.retain(|_, end| end.is_none_or(|end| end > now));
        !locked.contains_key(path) && locked.insert(path.to_owned(), None).is_none()
    }
}

impl Drop for WriteLock<'_> {
    fn drop(&mut self) {
        self.locks.0.lock().insert(self.path.to_owned(), Some(Instant::now() + self.linger));
    }
}

impl Objects {
    pub(super) async fn put_if_emulated(
        &self,
        retry: &mut Retry<'_>,
        path: &str,
        location: &Path,
        content: &Bytes,
        expected: Option<&Version>,
    ) -> Result<Version, ObjectError> {
        let inner = &*self.0;
        let mut lock = inner.write_locks.lock(path).await;
        let found = self.get(path).await.map_err(ObjectError::Permanent)?;
        // Some servers report version numbers only for writes.
        if found.as_ref().map(|(_, version)| &version.e_tag) != expected.map(|version| &version.e_tag) {
            return Err(ObjectError::PreconditionFailed);
        }
        lock.linger = inner.timing.attempt;
        retry.disable_hedging();
        let written = retry.run(|| inner.store.put(location, PutPayload::from(content.clone()))).await?;
        if !retry.is_repeated() {
            lock.linger = Duration::ZERO;
        }
        Ok(Version { e_tag: written.e_tag, number: written.version })
    }
}
