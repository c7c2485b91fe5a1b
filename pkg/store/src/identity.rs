//! The identity of a store (docs/formats/ties.md), by which members tell whether they share it.
//!
//! Invariants:
//! * The first process that finds no valid ID creates one, by compare-and-swap.
//! * No backup has the object, so a restored store differs from its original.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tailwater_model::{LogId, StoreId};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::Error;
use crate::log_record::was_taken;
use crate::objects::Objects;
use crate::record::{self, Stored};

/// Path of the object. No tenant's folder begins with a dot, so earlier releases ignore it.
pub(crate) const IDENTITY_PATH: &str = ".store";

/// Longest wait of a flush for the decision whether this member has the store of its cluster.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Deserialize, Serialize)]
struct Document {
    id: StoreId,
    /// The logs in the data folder of the last server outside a cluster.
    #[serde(default)]
    logs: BTreeSet<LogId>,
    /// Makes every content unique, as [`Objects::put_if`] requires.
    #[serde(default)]
    revision: u64,
}

/// The stores into which a process may flush.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// The process is in no cluster.
    Any,
    /// The cluster has no objection to the store with this ID, or to one that shows none.
    To(Option<StoreId>),
    /// The process has not heard its cluster yet, or that has another store.
    Withheld,
}

/// The identity of the configured store, as this process knows it.
#[derive(Debug)]
pub struct Identity {
    objects: Objects,
    id: watch::Sender<Option<StoreId>>,
    admission: watch::Sender<Admission>,
}

impl Identity {
    /// Reads nothing yet.
    #[must_use]
    pub fn new(objects: Objects, admission: Admission) -> Self {
        Self { objects, id: watch::Sender::new(None), admission: watch::Sender::new(admission) }
    }

    /// The store.
    #[must_use]
    pub fn objects(&self) -> &Objects {
        &self.objects
    }

    /// The ID as it was last read.
    #[must_use]
    pub fn known(&self) -> Option<StoreId> {
        *self.id.borrow()
    }

    /// Notifies of changes of [`Identity::known`].
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Option<StoreId>> {
        self.id.subscribe()
    }

    /// Reads the ID, or creates it. It stays unknown if the store declines that.
    ///
    /// # Errors
    /// The store is unavailable.
    pub async fn refresh(&self) -> Result<(), Error> {
        let mut found = None;
        let updated = record::update(&self.objects, IDENTITY_PATH, |stored: Stored<Document>| {
            if let Stored::Valid(document) = stored {
                found = Some(document.id);
                return None;
            }
            found = (!self.objects.read_only()).then(StoreId::generate);
            found.map(|id| Document { id, logs: BTreeSet::new(), revision: 0 })
        });
        if was_taken(Box::pin(updated).await)? {
            self.id.send_if_modified(|id| std::mem::replace(id, found) != found);
        }
        Ok(())
    }

    /// Sets the stores into which this process may flush.
    pub fn set_admission(&self, admission: Admission) {
        self.admission.send_if_modified(|current| std::mem::replace(current, admission) != admission);
    }

    /// Returns true if lines may be flushed into the store. In another one, they would count as
    /// flushed although no other member finds them.
    #[must_use]
    pub fn is_admitted(&self) -> bool {
        self.permits(*self.admission.borrow())
    }

    fn permits(&self, admission: Admission) -> bool {
        admission == Admission::Any || admission == Admission::To(self.known())
    }

    /// Waits briefly until [`Identity::is_admitted`].
    pub(crate) async fn ensure_admitted(&self) -> Result<(), Error> {
        let mut admission = self.admission.subscribe();
        if timeout(ADMISSION_TIMEOUT, admission.wait_for(|admission| self.permits(*admission))).await.is_err() {
            let reason = "it is not known to be the store of this cluster; see /ready";
            return Err(Error::unavailable(self.objects.url(), reason));
        }
        Ok(())
    }

    /// Returns the logs of the last server that has used the store outside a cluster.
    pub(crate) async fn single_logs(&self) -> Result<BTreeSet<LogId>, Error> {
        let document = record::read::<Document>(&self.objects, IDENTITY_PATH).await?;
        Ok(document.map(|document| document.logs).unwrap_or_default())
    }

    /// Replaces the result of [`Identity::single_logs`].
    pub(crate) async fn set_single_logs(&self, logs: &BTreeSet<LogId>) -> Result<(), Error> {
        let updated = record::update(&self.objects, IDENTITY_PATH, |stored: Stored<Document>| {
            let Stored::Valid(Document { id, revision, .. }) = stored else { return None };
            Some(Document { id, logs: logs.clone(), revision: revision.wrapping_add(1) })
        });
        was_taken(updated.await).map(drop)
    }
}
