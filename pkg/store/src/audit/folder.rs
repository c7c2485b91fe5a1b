//! The objects in the folder of a day that its manifest does not know.

use std::cmp::Reverse;
use std::collections::HashSet;

use futures_util::stream::{StreamExt as _, TryStreamExt as _, iter};
use tailwater_model::TenantId;
use ulid::Ulid;

use super::{CONCURRENT_FOOTERS, StoredBlock};
use crate::catalog::names::{self, BlockName};
use crate::catalog::{Day, Salvaged};
use crate::objects::{ListedObject, Objects};
use crate::{Error, ErrorKind};

#[derive(Default)]
pub(super) struct Folder {
    /// The newest comes first, so that a merged block is preferred to its inputs.
    pub(super) blocks: Vec<UnlistedBlock>,
    pub(super) partitions: Vec<(Ulid, ListedObject)>,
}

pub(super) struct UnlistedBlock {
    pub(super) name: BlockName,
    pub(super) object: ListedObject,
    /// `None` if its footer is damaged, or was not read yet.
    pub(super) block: Option<StoredBlock>,
}

impl Folder {
    pub(super) async fn list(objects: &Objects, tenant: &TenantId, day: Day) -> Result<Self, Error> {
        let mut folder = Self::default();
        let mut listing = objects.list(&names::day_folder(tenant, day));
        while let Some(object) = listing.try_next().await? {
            if let Some(name) = BlockName::parse(&object.path).filter(|name| name.tenant == *tenant && name.day == day)
            {
                folder.blocks.push(UnlistedBlock { name, object, block: None });
            } else if let Some(id) = names::partition_id(tenant, day, &object.path) {
                folder.partitions.push((id, object));
            }
        }
        folder.blocks.sort_by_key(|unlisted| Reverse(unlisted.name.id));
        Ok(folder)
    }

    /// Omits what the manifest lists or is about to delete. An entry with an altered time names
    /// another object, so the ID alone does not count.
    pub(super) fn omit_known(&mut self, stored: &Salvaged) {
        let listed = stored.manifest.blocks.iter().map(|block| (block.id, block.min, block.max));
        let removed = stored.manifest.removed.iter().map(|block| (block.id, block.min, block.max));
        let known: HashSet<_> = listed.chain(removed).collect();
        self.blocks.retain(|UnlistedBlock { name, .. }| !known.contains(&(name.id, name.min, name.max)));
        self.partitions.retain(|(id, _)| !stored.partitions.contains(id));
    }

    /// Reads the footers, and omits the blocks that were deleted since the listing.
    pub(super) async fn read_footers(&mut self, objects: &Objects) -> Result<(), Error> {
        let reads = iter(std::mem::take(&mut self.blocks)).map(|unlisted| async move {
            match StoredBlock::open(objects, unlisted.object.path.clone(), &unlisted.name).await {
                Ok(block) => Ok(Some(UnlistedBlock { block: Some(block), ..unlisted })),
                Err(Error::Corrupt { .. }) => Ok(Some(unlisted)),
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
                Err(error) => Err(error),
            }
        });
        let read: Vec<_> = reads.buffered(CONCURRENT_FOOTERS).try_collect().await?;
        self.blocks = read.into_iter().flatten().collect();
        Ok(())
    }

    pub(super) fn readable(&self) -> impl Iterator<Item = &StoredBlock> {
        self.blocks.iter().filter_map(|unlisted| unlisted.block.as_ref())
    }
}
