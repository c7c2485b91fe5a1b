//! The member that each slice prefers.
//!
//! Rendezvous hashing leads a slice to the member that has cached its blocks and its result. A
//! member gets no more than its share, because a query has too few slices for chance to even out.
//!
//! Invariant: the choice depends neither on the asked member nor on the content of its cache.

use std::cmp::Reverse;

use tailwater_model::TenantId;
use tailwater_wire::log::SliceMember;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::cut::{TimeSlice, lines_within};

/// Divisor of the average lines of the members that gives the excess which one of them may get.
const EXCESS_DIVISOR: u64 = 16;

/// Returns an index into `members` for each slice. The largest slice goes first, to the member of
/// the highest rank that has room for it.
pub(super) fn assign(slices: &[TimeSlice<'_>], members: &[SliceMember], tenant: &TenantId) -> Vec<usize> {
    let mut chosen = vec![0; slices.len()];
    if members.len() < 2 {
        return chosen;
    }

    let lines_of = |slice: &TimeSlice<'_>| lines_within(slice.units.iter().copied(), slice.times);
    let mut sizes: Vec<(usize, u64)> = slices.iter().map(lines_of).enumerate().collect();
    sizes.sort_by_key(|(_, lines)| Reverse(*lines));

    let average = sizes.iter().map(|(_, lines)| *lines).fold(0, u64::saturating_add) / members.len() as u64;
    let max_load = average.saturating_add(average / EXCESS_DIVISOR);
    let tenant = xxh3_64(tenant.as_str().as_bytes());
    let mut loads = vec![0_u64; members.len()];

    for (slice, lines) in sizes {
        let seed = xxh3_64_with_seed(&slices[slice].times.1.to_le_bytes(), tenant);
        let rank = |member: &usize| {
            let excess = loads[*member].saturating_add(lines).saturating_sub(max_load);
            (Reverse(excess), xxh3_64_with_seed(members[*member].name.as_bytes(), seed))
        };
        let member = (0..members.len()).max_by_key(rank).unwrap_or_default();
        loads[member] = loads[member].saturating_add(lines);
        chosen[slice] = member;
    }
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Members of different releases must agree.
    #[test]
    fn slices_prefer_the_members_of_all_releases() {
        let members = ["a", "b", "c"].map(|name| SliceMember { name: name.to_owned(), scanner: None });
        let slices: Vec<_> = (0..12).map(|time| TimeSlice { times: (time, time), units: Vec::new() }).collect();

        assert_eq!(assign(&slices, &members, &TenantId::parse("shop").unwrap()), [2, 2, 1, 1, 0, 0, 0, 0, 1, 2, 0, 1]);
    }
}
