//! Reading and replacing a day as a whole, however damaged it is. Only audits and repairs do that.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use futures_util::stream::{StreamExt as _, iter};
use tailwater_model::TenantId;
use ulid::Ulid;

use super::draft::Draft;
use super::manifest::{DocumentError, DocumentKey};
use super::manifest_cache::Fetched;
use super::{Catalog, Day, Freshness, MAX_ATTEMPTS, MAX_CONCURRENT_READS, Manifest, RACE_BACKOFF, Root, Seal, names};
use crate::Error;
use crate::objects::Version;

/// The readable part of a day's catalog.
#[derive(Debug, Default)]
pub(crate) struct Salvaged {
    /// Version of `manifest.json`; `None` if it does not exist.
    pub(crate) version: Option<Version>,
    /// The content of the manifest and of its intact partitions.
    pub(crate) manifest: Manifest,
    pub(crate) partitions: HashSet<Ulid>,
    pub(crate) seal: Seal,
    /// The reason why some of the day's blocks are unknown.
    pub(crate) damage: Option<Error>,
}

impl Catalog {
    /// Reads as much of a day as is intact. The manifest never comes from the cache.
    ///
    /// # Errors
    /// The store fails, or an object is of a newer version or of another day.
    pub(crate) async fn salvage(&self, tenant: &TenantId, day: Day) -> Result<Salvaged, Error> {
        for _ in 0..MAX_ATTEMPTS {
            if let Some(salvaged) = Box::pin(self.try_salvage(tenant, day)).await? {
                return Ok(salvaged);
            }
        }
        Err(Error::Conflict)
    }

    /// Returns `None` if a partition was replaced and deleted meanwhile.
    async fn try_salvage(&self, tenant: &TenantId, day: Day) -> Result<Option<Salvaged>, Error> {
        let path = names::manifest_path(tenant, day);
        let slot = self.days.slot(&(tenant.clone(), day));
        let guard = slot.lock.lock().await;
        let fetched = slot.fetch(&self.objects, &path, DocumentKey { tenant: tenant.as_str(), day: Some(day) }).await?;
        drop(guard);
        if let Fetched::Invalid(DocumentError::Damaged(reason), version) = fetched {
            let damage = Some(Error::corrupt(self.objects.url_of(&path), reason));
            return Ok(Some(Salvaged { version: Some(version), damage, ..Salvaged::default() }));
        }

        let stored = self.validate(fetched, &path)?;
        let root = stored.value;
        self.days.set_weight(&(tenant.clone(), day), root.memory());
        let mut salvaged = Salvaged {
            version: stored.version,
            manifest: Manifest::clone(&root.manifest),
            partitions: root.partitions.iter().map(|partition| partition.id).collect(),
            seal: root.seal,
            damage: None,
        };

        let partitions = iter(root.partitions.clone());
        let reads = partitions.map(|partition| async move { self.partition(tenant, day, &partition).await });
        let mut reads = reads.buffered(MAX_CONCURRENT_READS);
        while let Some(read) = reads.next().await {
            match read {
                Ok(Some(content)) => salvaged.manifest.append(&content),
                Ok(None) => return Ok(None),
                Err(error @ Error::Corrupt { .. }) => salvaged.damage = Some(error),
                Err(error) => return Err(error),
            }
        }
        Ok(Some(salvaged))
    }

    /// Writes a salvaged day back. Returns false if its manifest has changed since it was read.
    ///
    /// # Errors
    /// As [`Self::commit`].
    pub(crate) async fn replace_day(
        &self,
        tenant: &TenantId,
        day: Day,
        content: Salvaged,
        may_partition: bool,
    ) -> Result<bool, Error> {
        let slot = self.days.slot(&(tenant.clone(), day));
        let _guard = slot.lock.lock().await;
        self.list_days(tenant, &BTreeSet::from([day])).await?;

        let root = Root { manifest: Arc::new(content.manifest), partitions: Vec::new(), seal: content.seal };
        let next = Draft::new(&root, self.max_partition_weight).finish(may_partition);
        Box::pin(self.write_version(&slot, tenant, day, content.version.as_ref(), next)).await
    }

    /// Changes only the seal of a manifest. A missing one becomes an empty one.
    ///
    /// # Errors
    /// As [`Self::commit`].
    pub(crate) async fn set_seal(&self, tenant: &TenantId, day: Day, seal: Seal) -> Result<(), Error> {
        let path = names::manifest_path(tenant, day);
        let key = DocumentKey { tenant: tenant.as_str(), day: Some(day) };
        let slot = self.days.slot(&(tenant.clone(), day));
        let _guard = slot.lock.lock().await;
        self.list_days(tenant, &BTreeSet::from([day])).await?;

        let mut backoff = RACE_BACKOFF;
        for _ in 0..MAX_ATTEMPTS {
            let stored = self.read_locked(&slot, &path, key, Freshness::Now).await?;
            let root = Root { seal, ..Root::clone(&stored.value) };
            if slot.replace(&self.objects, &path, key, root, stored.version.as_ref()).await?.is_some() {
                return Ok(());
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
        Err(Error::Conflict)
    }
}
