//! Sets of streams, which count a stream once however many members have it.
//!
//! A set has 32 bits of each stream's hash. A sketch would be smaller, but could not tell a member
//! whether a stream that is new to it is active elsewhere.

use std::sync::Arc;

use crate::rpc::proto::QuotaStreams;

/// Highest limit of streams that is counted for the cluster. Such a set fits into one message.
pub(super) const MAX_SHARED_STREAMS: u64 = 1_000_000;

/// Returns the number of streams beyond which a tenant's newest ones are given up. The margin
/// spares those that members have admitted at the same moment.
pub(super) fn capacity(limit: u64) -> usize {
    let limit = limit.min(MAX_SHARED_STREAMS);
    usize::try_from(limit + limit / 10).unwrap_or(usize::MAX)
}

/// Shortens the hash of a stream's labels.
pub(super) fn fingerprint(hash: u64) -> u32 {
    (hash >> 32) as u32
}

/// An immutable set of fingerprints.
#[derive(Clone, Debug, Default)]
pub(super) struct StreamSet {
    sorted: Arc<[u32]>,
    /// Equal for equal sets, and 0 for the empty one.
    pub(super) digest: u64,
}

impl StreamSet {
    pub(super) fn new(mut fingerprints: Vec<u32>) -> Self {
        fingerprints.sort();
        fingerprints.dedup();

        let mix = |digest: u64, next: &u32| {
            (digest.rotate_left(23) ^ u64::from(*next)).wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(1)
        };
        Self { digest: fingerprints.iter().fold(0, mix), sorted: fingerprints.into() }
    }

    /// Unites sets, and keeps at most `max` streams.
    pub(super) fn union<'a>(sets: impl Iterator<Item = &'a Self>, max: usize) -> Self {
        let mut all: Vec<u32> = sets.flat_map(Self::iter).collect();
        all.sort();
        all.dedup();
        all.truncate(max);
        Self::new(all)
    }

    pub(super) fn len(&self) -> usize {
        self.sorted.len()
    }

    pub(super) fn contains(&self, fingerprint: u32) -> bool {
        self.sorted.binary_search(&fingerprint).is_ok()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = u32> + '_ {
        self.sorted.iter().copied()
    }

    /// Returns the message for a member that has the set with the digest `known`. The fingerprints
    /// are left out if `room`, the bytes that remain for sets in the message, is used up.
    pub(super) fn encode(&self, known: u64, room: &mut usize) -> QuotaStreams {
        if known == self.digest || *room == 0 {
            return QuotaStreams { digest: self.digest, fingerprints: Vec::new() };
        }

        *room = room.saturating_sub(size_of_val(&*self.sorted));
        QuotaStreams { digest: self.digest, fingerprints: self.sorted.to_vec() }
    }

    /// Takes the set of a message, unless that has left it out. Returns true if the set changed.
    pub(super) fn update(&mut self, message: Option<QuotaStreams>) -> bool {
        let QuotaStreams { digest, fingerprints } = message.unwrap_or_default();
        if digest == self.digest || (digest != 0 && fingerprints.is_empty()) {
            return false;
        }

        *self = Self::new(fingerprints);
        true
    }
}
