//! Merges of runs, which save a search requests and drop the keys of dead zones.
//!
//! Memory: one object and one decoded page of each input and of the output.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use hashbrown::HashSet;

use super::run::PAGES_PER_OBJECT;
use super::{KeyRun, Posting, RunStore};
use crate::Error;
use crate::block::frame::verify_checksum;
use crate::derived::Head;

const MAX_INPUTS: usize = 16;

/// Maximum size of a merged run in bytes. It bounds pages, objects and the time of a merge.
const MAX_RUN_BYTES: u64 = 1 << 30;

/// Factor by which a merge must enlarge a run while more are to come. The number of times that a
/// posting is written then grows with the logarithm of the day's size.
const MIN_GROWTH: u64 = 3;

/// Divisor of a large run's size that gives the least for which it is rewritten in a finished day.
const FINAL_GROWTH_DIVISOR: u64 = 32;

/// Size in bytes up to which a finished day has one run, however little is added to it.
const SMALL_RUN_BYTES: u64 = 64 << 20;

/// Returns the indexes of the runs to merge next, if any merge is worthwhile.
pub(crate) fn runs_to_merge(head: &Head, is_finished: bool) -> Option<Range<usize>> {
    let sizes: Vec<u64> = head.runs.iter().map(KeyRun::bytes).collect();
    choose(&sizes, is_finished).or_else(|| head.stale_run().map(|index| index..index + 1))
}

fn choose(sizes: &[u64], is_finished: bool) -> Option<Range<usize>> {
    for (start, first) in sizes.iter().enumerate() {
        let mut end = start + 1;
        let mut total = *first;
        while end < sizes.len().min(start + MAX_INPUTS) && total + sizes[end] <= MAX_RUN_BYTES {
            total += sizes[end];
            end += 1;
        }

        let is_worthwhile = if is_finished {
            total <= SMALL_RUN_BYTES || total - first >= first / FINAL_GROWTH_DIVISOR
        } else {
            total >= first * MIN_GROWTH
        };
        if end - start > 1 && is_worthwhile {
            return Some(start..end);
        }
    }
    None
}

/// Stores one run with the live zones of adjacent ones; `None` if all are dead. Blocks the thread.
pub(crate) fn merge_runs(store: &RunStore, head: &Head, inputs: &[KeyRun]) -> Result<Option<KeyRun>, Error> {
    let live: HashSet<u32> = inputs.iter().flat_map(|run| head.live_zones(&run.zones)).collect();
    let Some((first, last)) = live.iter().min().zip(live.iter().max()) else { return Ok(None) };

    let mut cursors: Vec<RunCursor<'_>> = inputs.iter().map(RunCursor::new).collect();
    let bytes = inputs.iter().map(KeyRun::bytes).sum();
    let run = store.write(*first..last + 1, live.len() as u32, bytes, |bound, page| {
        for cursor in &mut cursors {
            while let Some(posting) = cursor.next_below(bound, store)? {
                let zone = cursor.run.zones.start + posting.zone();
                if live.contains(&zone) {
                    page.push(Posting::new(posting.key(), zone - first));
                }
            }
        }
        page.sort();
        Ok(())
    })?;
    Ok(Some(run))
}

/// Reads the postings of a run in their order.
struct RunCursor<'a> {
    run: &'a KeyRun,
    next_page: usize,
    /// The object of the last page that was decoded.
    object: Bytes,
    decoded: VecDeque<Posting>,
}

impl<'a> RunCursor<'a> {
    fn new(run: &'a KeyRun) -> Self {
        Self { run, next_page: 0, object: Bytes::new(), decoded: VecDeque::new() }
    }

    /// Returns the next posting if its key is below a bound.
    fn next_below(&mut self, bound: u64, store: &RunStore) -> Result<Option<Posting>, Error> {
        while self.decoded.is_empty() && self.next_page < self.run.page_sizes.len() {
            self.decode_page(store)?;
        }
        Ok(self.decoded.pop_front_if(|posting| u64::from(posting.key()) < bound))
    }

    fn decode_page(&mut self, store: &RunStore) -> Result<(), Error> {
        let page = self.next_page;
        self.next_page += 1;

        let path = self.run.path(&store.day, page);
        if page.is_multiple_of(PAGES_PER_OBJECT) {
            let stored = store.runtime.block_on(store.objects.get(&path))?;
            self.object = stored.ok_or_else(|| Error::NotFound { path: path.clone() })?.0;
        }

        let place = self.run.place(page);
        let bytes = self.object.get(place.start as usize..place.end as usize).unwrap_or_default();
        let bytes = verify_checksum(bytes, &path)?;
        self.run
            .layout(page)
            .decode(bytes, |posting| self.decoded.push_back(posting))
            .map_err(|error| error.in_part(&path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the bytes that the merges write.
    fn merge_all(sizes: &mut Vec<u64>, is_finished: bool) -> u64 {
        let mut written = 0;
        while let Some(inputs) = choose(sizes, is_finished) {
            let total = sizes[inputs.clone()].iter().sum();
            sizes.splice(inputs, [total]);
            written += total;
        }
        written
    }

    #[test]
    fn a_run_per_minute_leaves_few_and_is_seldom_rewritten() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut sizes = Vec::new();
        let mut written = 0;
        for _ in 0..1440 {
            sizes.push(random.u64(200_000..700_000));
            written += merge_all(&mut sizes, false);
            assert!(sizes.len() <= 16, "{sizes:?}");
        }

        written += merge_all(&mut sizes, true);
        assert!(sizes.len() <= 2, "{sizes:?}");
        assert!(written < 8 * sizes.iter().sum::<u64>());
    }
}
