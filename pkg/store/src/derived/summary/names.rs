//! Sets of the names that a summary knows nothing about.

use std::collections::BTreeSet;

use tailwater_model::varint;
use xxhash_rust::xxh3::xxh3_64;

use crate::block::codec::{DecodeError, Decoder};

/// Number of hashes at which a set stands for all names.
const MAX_NAMES: usize = 4096;

/// Hashes of names. It may seem to have further names, which only makes queries read blocks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NameSet(BTreeSet<u32>);

impl NameSet {
    pub(crate) fn insert(&mut self, name: &str) {
        self.insert_hash(hash(name));
    }

    fn insert_hash(&mut self, hash: u32) {
        if self.0.len() < MAX_NAMES {
            self.0.insert(hash);
        }
    }

    pub(super) fn extend(&mut self, other: &Self) {
        for hash in &other.0 {
            self.insert_hash(*hash);
        }
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.0.len() >= MAX_NAMES || self.0.contains(&hash(name))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) {
        varint::write(out, self.0.len() as u64);
        out.extend(self.0.iter().flat_map(|hash| hash.to_le_bytes()));
    }

    pub(super) fn read(input: &mut Decoder<'_>) -> Result<Self, DecodeError> {
        (0..input.count()?).map(|_| input.array().map(u32::from_le_bytes)).collect::<Result<_, _>>().map(Self)
    }
}

fn hash(name: &str) -> u32 {
    xxh3_64(name.as_bytes()) as u32
}
