//! The stored record of the blocks of a day that need neither conversion nor retention. With it, a
//! start costs one request per day instead of several per block. It is derived data, so a failure
//! only causes the blocks to be read.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tailwater_meaning::level::RULE_VERSION;
use ulid::Ulid;

use super::convert::BlockFormat;
use super::{BlockCheck, CompactionWorker};
use crate::catalog::{BlockMeta, DayParts};
use crate::derived::{TenantDay, is_worthwhile};
use crate::record::{self, Stored};

/// Maximum number of blocks in a record. The oldest are left out.
const MAX_BLOCKS: usize = 1 << 14;

#[derive(Default, Serialize, Deserialize)]
struct Checks {
    /// Differs in each write, as compare-and-swap requires.
    change: String,
    /// By the ID of the block.
    blocks: BTreeMap<String, Check>,
}

#[derive(Serialize, Deserialize)]
struct Check {
    /// The rule of levels under which the block has version 2 and needs no conversion.
    level_rule: Option<u8>,
    /// The fingerprint of the retention under which it needs no rewrite.
    retention: Option<u64>,
}

pub(super) fn path(day: &TenantDay) -> String {
    format!("{}/checks.json", day.folder())
}

impl CompactionWorker {
    fn keeps_checks(&self, share: &DayParts) -> bool {
        self.wants_derived() && is_worthwhile(share.blocks())
    }

    /// Adds the record of a day to the cache, unless that knows some of its blocks.
    pub(super) async fn recall_checks(&self, day: &TenantDay, share: &DayParts) {
        if !self.keeps_checks(share) || share.blocks().any(|block| self.check_of(block).is_some()) {
            return;
        }
        let path = path(day);
        let Ok(Some(checks)) = self.requests.run(|| record::read::<Checks>(self.catalog.objects(), &path)).await else {
            return;
        };

        let mut cache = self.cache.lock();
        for block in share.blocks() {
            let Some(check) = checks.blocks.get(&block.id.to_string()) else { continue };
            if check.level_rule == Some(RULE_VERSION) {
                cache.note_format(block.id, Some(BlockFormat::CURRENT));
            }
            if let Some(fingerprint) = check.retention {
                cache.mark_checked(block.id, BlockCheck::Retention, fingerprint);
            }
        }
    }

    /// Stores what the cache knows of the blocks of a day.
    pub(super) async fn store_checks(&self, day: &TenantDay, share: &DayParts) {
        if !self.keeps_checks(share) {
            return;
        }

        let path = path(day);
        let update = record::update(self.catalog.objects(), &path, |stored| {
            // Other members own the other partitions.
            let mut blocks = match stored {
                Stored::Valid(Checks { blocks, .. }) if !share.root.partitions.is_empty() => blocks,
                _ => BTreeMap::new(),
            };
            blocks.extend(share.blocks().filter_map(|block| Some((block.id.to_string(), self.check_of(block)?))));
            while blocks.len() > MAX_BLOCKS {
                blocks.pop_first();
            }
            (!blocks.is_empty()).then(|| Checks { change: Ulid::generate().to_string(), blocks })
        });
        if let Err(error) = self.requests.run(|| update).await {
            tracing::debug!(%error, "the next start will check these blocks again");
        }
    }

    fn check_of(&self, block: &BlockMeta) -> Option<Check> {
        let cache = self.cache.lock();
        let is_current = cache.formats.get(&block.id) == Some(&Some(BlockFormat::CURRENT));
        let retention = cache.checked.get(&(block.id, BlockCheck::Retention)).copied();

        // A damaged block may be put back from a backup.
        let is_known = (is_current || retention.is_some()) && !cache.damaged.contains_key(&block.id);
        is_known.then(|| Check { level_rule: is_current.then_some(RULE_VERSION), retention })
    }
}
