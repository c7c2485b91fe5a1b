//! The home of each tenant among the members, and the way to it.
//!
//! Members and tenants have places in one space of 64 bits. The home is the member at the smallest
//! XOR distance, as in Kademlia. A hop corrects the first octal digit that differs from the home's.
//!
//! Invariants:
//! * A member has at most seven next hops per digit, however many tenants there are.
//! * Every hop is closer to the tenant, so there is no loop even if members see different lists.

use ring::digest::{SHA256, digest};

/// Bits that one hop corrects.
const DIGIT_BITS: u32 = 3;

/// Returns the place of a member or tenant. All releases must agree on it.
pub(super) fn place_of(name: &str) -> u64 {
    let hash = digest(&SHA256, name.as_bytes());
    hash.as_ref().iter().take(8).fold(0, |place, byte| (place << 8) | u64::from(*byte))
}

/// The members that take part, as one of them sees them.
#[derive(Clone, Debug)]
pub(super) struct Overlay {
    pub(super) me: u64,
    /// Sorted, and includes `me`.
    places: Vec<u64>,
}

impl Overlay {
    pub(super) fn new(me: u64, others: impl IntoIterator<Item = u64>) -> Self {
        let mut places: Vec<_> = others.into_iter().chain([me]).collect();
        places.sort_unstable();
        places.dedup();
        Self { me, places }
    }

    pub(super) fn size(&self) -> usize {
        self.places.len()
    }

    /// Returns the member that is closest to a place.
    pub(super) fn home(&self, place: u64) -> u64 {
        let mut candidates = self.places.as_slice();
        while let [first, .., last] = candidates {
            let bit = 1_u64 << (first ^ last).ilog2();
            let (without, with) = candidates.split_at(candidates.partition_point(|member| member & bit == 0));
            candidates = if place & bit == 0 { without } else { with };
        }
        candidates.first().copied().unwrap_or(self.me)
    }

    /// Returns the next member on the way to a tenant's home, or `None` at the home.
    pub(super) fn next_hop(&self, place: u64) -> Option<u64> {
        let home = self.home(place);
        if home == self.me {
            return None;
        }

        let corrected_bits = ((home ^ self.me).leading_zeros() / DIGIT_BITS + 1) * DIGIT_BITS;
        let own_bits = u64::MAX.checked_shr(corrected_bits).unwrap_or(0);
        Some(self.home((home & !own_bits) | (self.me & own_bits)))
    }
}
