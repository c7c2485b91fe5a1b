//! Narrows the blocks of a search to the zones that the indexes of their days do not exclude.
//!
//! Invariants:
//! * Only entries that cannot match are left out. After any failure, the blocks are read whole.
//! * A restricted view never uses an index. That has the keys of hidden text too, and the time of
//!   a search would tell of them.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::try_join_all;
use tailwater_logql::Prefilter;
use tailwater_visibility::View;
use tailwater_wire::log::BlockScanStats;
use ulid::Ulid;

use super::cache::{BlockPart, CachedPart};
use super::derived::{DayBlocks, DerivedReader};
use super::parts::FetchHints;
use super::{Block, BlockRef};
use crate::Error;
use crate::block::frame::verify_checksum;
use crate::catalog::names::BlockName;
use crate::derived::keys::{Key, KeyRun, KeySearch, Postings, ROUNDS};
use crate::derived::{Head, TenantDay, Zone};
use crate::scan::{Cancel, Unit};

/// The zones that may have matches, for each indexed block.
type Candidates = HashMap<Ulid, Vec<Zone>>;

struct Lookup<'a> {
    derived: DerivedReader<'a>,
    search: KeySearch,
    times: (i64, i64),
}

/// Removes from the units what cannot meet the conditions of a query in a time range, both ends
/// inclusive. They are then valid for that query alone. Blocks the thread.
pub(crate) fn narrow(
    units: &mut Vec<Unit>,
    view: &View,
    prefilter: &Prefilter,
    times: (i64, i64),
    cancel: &Cancel,
) -> BlockScanStats {
    if view.restriction().is_some() || units.iter().filter_map(Unit::as_block).all(Block::is_narrowed) {
        return BlockScanStats::default();
    }
    let Some(search) = KeySearch::new(prefilter) else { return BlockScanStats::default() };
    let Some(derived) = DerivedReader::new(units, cancel) else { return BlockScanStats::default() };

    let lookup = Lookup { derived, search, times };
    let searches = lookup.derived.days.iter().map(|(day, blocks)| lookup.search_day(day, blocks));
    let mut candidates: Candidates = lookup.derived.run(searches).flatten().collect();
    let stats = lookup.derived.finish();

    units.retain_mut(|unit| {
        let Unit::Block(block) = unit else { return true };
        let zones = BlockName::parse(&block.meta.path).and_then(|name| candidates.remove(&name.id));
        let Some(narrowed) = block.narrowed_to(zones) else { return false };
        *block = Arc::new(narrowed);
        true
    });
    stats
}

impl Lookup<'_> {
    async fn search_day(&self, day: &TenantDay, blocks: &DayBlocks<'_>) -> Candidates {
        let mut failed_runs = None;

        // A merge deletes its inputs at once, so a run is damaged only if the head still has it.
        for _ in 0..3 {
            let head = self.derived.head(day, |head| blocks.keys().all(|id| head.blocks.contains_key(id))).await;
            let error = match self.search_head(day, &head, blocks).await {
                Ok(candidates) => return candidates,
                Err(error) => error,
            };

            self.derived.forget_head(day);
            if !DerivedReader::is_damage(&error) || failed_runs == Some(head.run_ids()) {
                self.derived.report_of_day(day, head.run_ids(), &error);
                break;
            }
            failed_runs = Some(head.run_ids());
        }
        Candidates::new()
    }

    async fn search_head(&self, day: &TenantDay, head: &Head, blocks: &DayBlocks<'_>) -> Result<Candidates, Error> {
        let indexed = blocks.keys().filter_map(|id| head.blocks.get_key_value(id));
        let zones = indexed.clone().flat_map(|(_, zones)| zones);
        let zones: Vec<&Zone> = zones.filter(|zone| zone.overlaps(self.times) && !zone.is_saturated).collect();

        let excluded = try_join_all(head.runs.iter().map(|run| self.excluded_by(day, run, &zones))).await?.concat();
        self.derived.counters.add(|sum| sum.skipped_lines += excluded.iter().map(|zone| zone.lines).sum::<u64>());
        let excluded: HashSet<u32> = excluded.iter().map(|zone| zone.number).collect();

        let mut candidates = Candidates::new();
        for (id, zones) in indexed {
            let left = zones.iter().filter(|zone| zone.overlaps(self.times) && !excluded.contains(&zone.number));
            candidates.insert(*id, left.cloned().collect());
        }
        Ok(candidates)
    }

    /// Returns those of the zones that a run excludes.
    async fn excluded_by<'z>(&self, day: &TenantDay, run: &KeyRun, zones: &[&'z Zone]) -> Result<Vec<&'z Zone>, Error> {
        let mut open: Vec<&Zone> = zones.iter().copied().filter(|zone| run.zones.contains(&zone.number)).collect();
        let mut excluded = Vec::new();
        let mut known = Postings::new();

        for round in ROUNDS {
            let keys = self.search.next_keys(round, &open, &known);
            let found = try_join_all(keys.iter().map(|key| self.zones_of(day, run, *key))).await?;
            known.extend(keys.into_iter().zip(found));
            excluded.extend(open.extract_if(.., |zone| !self.search.may_match(zone, &known)));
        }
        Ok(excluded)
    }

    async fn zones_of(&self, day: &TenantDay, run: &KeyRun, key: Key) -> Result<Vec<u32>, Error> {
        let page = run.page_of(key);
        let object = BlockRef::new(run.path(day, page), self.times, 0);
        let request = vec![(BlockPart::Keys(page as u32), run.place(page))];

        let parts = self.derived.reader.parts(
            &object,
            request,
            FetchHints::default(),
            |_, bytes: Bytes| Ok(CachedPart::Bytes(bytes.slice_ref(verify_checksum(&bytes, &object.path)?))),
            &self.derived.counters,
        );
        run.zones_of(key, &parts.await?.pop().map(CachedPart::into_bytes).unwrap_or_default())
    }
}
