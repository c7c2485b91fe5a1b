//! `manifest.json` as it is stored: the blocks of a day, or the list of partitions that have them.
//!
//! Invariants:
//! * A day has either partitions or blocks of its own. Without partitions it is of version 1.
//! * A partition never changes, and one that the manifest has ceased to name is never named again.
//! * Partitions are ordered by the earliest timestamps of their blocks, and those ranges overlap at
//!   most in their ends.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tailwater_model::Seq;
use ulid::Ulid;

use super::manifest::{Document, DocumentError, DocumentKey, check_identity, parse_covered, text, version_of};
use super::{BlockMeta, Day, Manifest, RemovedBlock, Seal};

/// Version of a manifest that has partitions.
const PARTITIONED_VERSION: u32 = 2;

/// Largest [`Manifest::weight`] of a partition, which is about 700 KB of JSON. A day is partitioned
/// beyond twice as much, and ceases to be so at half of it.
pub(super) const MAX_PARTITION_WEIGHT: usize = 2048;

/// Number of a block's further ranges of batches that weigh as much as a block.
const RANGES_PER_BLOCK: usize = 8;

/// Summary of an object that lists some blocks of a day. Times are in nanoseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Partition {
    /// ID of the object.
    #[serde(with = "text")]
    pub(crate) id: Ulid,
    /// ID that its successors keep, so that its owner stays the same.
    #[serde(with = "text")]
    pub(crate) key: Ulid,
    /// Lowest `min` of the listed and removed blocks.
    pub(crate) first: i64,
    /// Highest `min` of them.
    pub(crate) last: i64,
    /// Highest `max` of them.
    pub(crate) max: i64,
    /// Creation time of the newest listed block; 0 without any.
    pub(crate) created: i64,
    /// Number of listed blocks.
    pub(crate) blocks: usize,
    /// Size of the listed blocks in bytes.
    pub(crate) bytes: u64,
    /// See [`Manifest::weight`].
    pub(crate) weight: usize,
    /// Exceeds that of the partitions that were written before it. Unless it is 0, the object has
    /// the day's `covered` at the time of its writing.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) revision: u64,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl Partition {
    pub(super) fn new(id: Ulid, key: Ulid, revision: u64, content: &Manifest) -> Self {
        let listed = content.blocks.iter().map(|block| block.min..=block.max);
        let times = listed.chain(content.removed.iter().map(|block| block.min..=block.max));
        Self {
            id,
            key,
            first: times.clone().map(|times| *times.start()).min().unwrap_or_default(),
            last: times.clone().map(|times| *times.start()).max().unwrap_or_default(),
            max: times.map(|times| *times.end()).max().unwrap_or_default(),
            created: content.blocks.iter().map(|block| block.created).max().unwrap_or_default(),
            blocks: content.blocks.len(),
            bytes: content.blocks.iter().fold(0, |bytes, block| block.bytes.saturating_add(bytes)),
            weight: content.weight(),
            revision,
        }
    }

    /// Returns true if its blocks may have entries in `[start, end]`.
    pub(crate) fn overlaps(&self, start: i64, end: i64) -> bool {
        self.first <= end && self.max >= start
    }
}

/// Content of `manifest.json`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Root {
    /// `covered` of the day, and its blocks unless it has partitions.
    pub(crate) manifest: Arc<Manifest>,
    pub(crate) partitions: Vec<Partition>,
    pub(crate) seal: Seal,
}

impl Root {
    /// Approximate memory in bytes.
    pub(super) fn memory(&self) -> usize {
        self.manifest.memory() + size_of_val(self.partitions.as_slice())
    }

    /// Returns true if the day has neither listed nor removed blocks.
    pub(crate) fn is_empty(&self) -> bool {
        self.partitions.is_empty() && self.manifest.weight() == 0
    }

    /// Creation time of the newest listed block; `None` if no block is listed.
    pub(crate) fn newest_created(&self) -> Option<i64> {
        let of_partitions = self.partitions.iter().filter(|partition| partition.blocks > 0);
        let own = self.manifest.blocks.iter().map(|block| block.created);
        own.chain(of_partitions.map(|partition| partition.created)).max()
    }

    /// Returns true if the day has the partition with this ID.
    pub(crate) fn names(&self, id: Ulid) -> bool {
        self.partitions.iter().any(|partition| partition.id == id)
    }
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct PartitionedJson {
    version: u32,
    tenant: String,
    day: Day,
    #[serde(with = "text")]
    change: Ulid,
    covered: BTreeMap<String, Seq>,
    partitions: Vec<Partition>,
}

impl Document for Root {
    fn parse(bytes: &[u8], key: DocumentKey<'_>) -> Result<Self, DocumentError> {
        let other = match Manifest::parse_sealed(bytes, key) {
            Ok((manifest, seal)) => return Ok(Self { manifest: Arc::new(manifest), partitions: Vec::new(), seal }),
            Err(error) => error,
        };
        if version_of(bytes) != Some(PARTITIONED_VERSION) {
            return Err(other);
        }

        let json: PartitionedJson =
            serde_json::from_slice(bytes).map_err(|error| DocumentError::Damaged(error.to_string()))?;
        check_identity(&json.tenant, json.day, key)?;

        let ends = json.partitions.iter().flat_map(|partition| [partition.first, partition.last]);
        let mut ids: Vec<_> = json.partitions.iter().map(|partition| partition.id).collect();
        ids.sort_unstable();
        ids.dedup();
        if ids.is_empty() || ids.len() < json.partitions.len() || !ends.is_sorted() {
            return Err(DocumentError::Damaged("its partitions are missing, repeated or out of order".to_owned()));
        }

        let manifest = Manifest { covered: parse_covered(json.covered)?, ..Manifest::default() };
        let root = Self { manifest: Arc::new(manifest), partitions: json.partitions, seal: Seal::Absent };
        let seal = Seal::verify(bytes, json.change, || root.to_bytes(key, json.change))?;
        Ok(Self { seal, ..root })
    }

    fn to_bytes(&self, key: DocumentKey<'_>, change: Ulid) -> Bytes {
        if self.partitions.is_empty() {
            return self.manifest.to_sealed(key, change, self.seal);
        }

        let json = PartitionedJson {
            version: PARTITIONED_VERSION,
            tenant: key.tenant.to_owned(),
            day: key.day.unwrap_or(Day::MIN),
            change,
            covered: self.manifest.covered.iter().map(|(log, seq)| (log.to_string(), *seq)).collect(),
            partitions: self.partitions.clone(),
        };
        self.seal.apply(serde_json::to_vec(&json).expect("plain data with text keys is always JSON"), change)
    }
}

/// A listed or removed block.
enum Entry<'a> {
    Listed(&'a Arc<BlockMeta>),
    Removed(&'a RemovedBlock),
}

impl Manifest {
    /// Size of the lists, in units of one flushed block.
    pub(super) fn weight(&self) -> usize {
        self.blocks.iter().map(|block| weight_of(block)).sum::<usize>() + self.removed.len()
    }

    /// Adds the listed and removed blocks of another manifest.
    pub(super) fn append(&mut self, other: &Self) {
        self.blocks.extend_from_slice(&other.blocks);
        self.removed.extend_from_slice(&other.removed);
    }

    /// Cuts the lists, by the earliest timestamps of the blocks, into pieces of about equal weight,
    /// which is between a half and three quarters of `max_weight` if there are several.
    pub(super) fn split(&self, max_weight: usize) -> Vec<Self> {
        let mut entries: Vec<_> = self.blocks.iter().map(Entry::Listed).collect();
        entries.extend(self.removed.iter().map(Entry::Removed));
        entries.sort_by_key(|entry| match entry {
            Entry::Listed(block) => block.min,
            Entry::Removed(block) => block.min,
        });

        let total = self.weight();
        let wanted = total.div_ceil((total * 2 / max_weight).max(1));
        let mut pieces = Vec::new();
        let mut piece = Self::default();
        let mut weight = 0;
        for entry in entries {
            match entry {
                Entry::Listed(block) => {
                    weight += weight_of(block);
                    piece.blocks.push(Arc::clone(block));
                }
                Entry::Removed(block) => {
                    weight += 1;
                    piece.removed.push(block.clone());
                }
            }
            if weight >= wanted {
                pieces.push(std::mem::take(&mut piece));
                weight = 0;
            }
        }

        if weight > 0 {
            pieces.push(piece);
        }
        pieces
    }
}

fn weight_of(block: &BlockMeta) -> usize {
    1 + block.logs.len() / RANGES_PER_BLOCK
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitioned_manifest_has_documented_json() {
        let section = include_str!("FORMAT.md").split("## Partitions").nth(1).unwrap();
        let text: String = section.split("```").nth(1).unwrap().trim_start_matches("json").split_whitespace().collect();
        let key = DocumentKey { tenant: "fake", day: Some("2024-02-29".parse().unwrap()) };

        let root = Root::parse(text.as_bytes(), key).unwrap();
        let root = Root { seal: Seal::Whole, ..root };
        let sealed = text.replace("01HQT3V8QZ6XWJ5N1M0Y2K4B7C", "12TGT0F19J5KP58NVFDDGBKD9B");
        assert_eq!(root.to_bytes(key, Ulid::from_string("01HQT3V8QZ6XWJ5N1M0Y2K4B7C").unwrap()), sealed);
        assert!(matches!(Root::parse(sealed.replace("4711", "9711").as_bytes(), key), Err(DocumentError::Damaged(_))));

        // Earlier releases read it in this way.
        assert!(matches!(Manifest::parse(text.as_bytes(), key), Err(DocumentError::Foreign(_))));

        let disordered = text.replace(r#""first":17"#, r#""first":18"#);
        assert!(matches!(Root::parse(disordered.as_bytes(), key), Err(DocumentError::Damaged(_))));
        let incomplete = text.replace(r#""weight":"#, r#""wight":"#);
        assert!(matches!(Root::parse(incomplete.as_bytes(), key), Err(DocumentError::Damaged(_))));
        let newer = text.replace(r#""version":2"#, r#""version":3"#);
        assert!(matches!(Root::parse(newer.as_bytes(), key), Err(DocumentError::Foreign(_))));
    }
}
