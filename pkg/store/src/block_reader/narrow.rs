//! Narrows the blocks of a search to the zones that the indexes of their days do not exclude.
//!
//! Invariants:
//! * Only entries that cannot match are left out. After any failure, the blocks are read whole.
//! * A restricted view never uses an index. That has the keys of hidden text too, and the time of
//!   a search would tell of them.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::try_join_all;
use tailwater_logql::Prefilter;
use tailwater_model::LogLimiter;
use tailwater_visibility::View;
use tokio::time::{Instant, timeout};
use ulid::Ulid;
use xxhash_rust::xxh3::xxh3_128;

use super::cache::{BlockPart, CacheKey, CachedPart};
use super::parts::FetchHints;
use super::{BlockReader, BlockRef, ReaderInner, ScanCounters};
use crate::block::frame::verify_checksum;
use crate::catalog::names::BlockName;
use crate::derived::keys::{Head, Key, KeyRun, KeySearch, Postings, ROUNDS, Zone};
use crate::derived::{DerivedData, MIN_DAY_BYTES, TenantDay};
use crate::scan::{Cancel, Unit};
use crate::{Error, ErrorKind};

/// Number of days that are looked up at a time.
const CONCURRENT_DAYS: usize = 32;

/// Time without the answer of any day after which a search goes on without the rest.
const PATIENCE: Duration = Duration::from_secs(5);

const CANCEL_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Age from which a cached head is read again if it lacks a block.
const HEAD_LIFETIME: Duration = Duration::from_secs(2);

static FAILURES: LogLimiter = LogLimiter::new(Duration::from_secs(60));

/// The zones that may have matches, for each indexed block.
type Candidates = HashMap<Ulid, Vec<Zone>>;

/// The blocks that a search reads of one day.
#[derive(Default)]
struct DayBlocks {
    ids: Vec<Ulid>,
    bytes: u64,
}

struct Lookup<'a> {
    reader: &'a ReaderInner,
    derived: &'a DerivedData,
    search: KeySearch,
    times: (i64, i64),
    counters: ScanCounters,
}

/// Returns the units without what cannot meet the conditions of a query in a time range, both ends
/// inclusive. The result is valid for that query alone. Blocks the thread.
pub(crate) fn narrow(
    units: Vec<Unit>,
    view: &View,
    prefilter: &Prefilter,
    times: (i64, i64),
    cancel: &Cancel,
) -> Vec<Unit> {
    let reader = units.iter().find_map(|unit| match unit {
        Unit::Block(block) if !block.is_narrowed() && view.restriction().is_none() => Some(block.reader().clone()),
        _ => None,
    });
    let Some(BlockReader(reader)) = &reader else { return units };
    let Some(derived) = reader.derived.get().filter(|derived| derived.is_enabled()) else { return units };
    let Some(search) = KeySearch::new(prefilter) else { return units };

    let lookup = Lookup { reader, derived, search, times, counters: ScanCounters::default() };
    let mut candidates = reader.runtime.block_on(lookup.search_days(blocks_by_day(&units), cancel));
    reader.metrics.record_scan(&lookup.counters.sum());

    let mut narrowed = Vec::with_capacity(units.len());
    for unit in units {
        let Unit::Block(block) = unit else {
            narrowed.push(unit);
            continue;
        };
        let zones = BlockName::parse(&block.meta.path).and_then(|name| candidates.remove(&name.id));
        narrowed.extend(block.narrowed_to(zones).map(|block| Unit::Block(Arc::new(block))));
    }
    narrowed
}

fn blocks_by_day(units: &[Unit]) -> HashMap<TenantDay, DayBlocks> {
    let mut days: HashMap<TenantDay, DayBlocks> = HashMap::new();
    for unit in units {
        if let Unit::Block(block) = unit
            && let Some(BlockName { tenant, day, id, .. }) = BlockName::parse(&block.meta.path)
        {
            let blocks = days.entry(TenantDay { tenant, day }).or_default();
            blocks.ids.push(id);
            // Slices of other members name no sizes, and are never small.
            let bytes = block.meta.listing.as_ref().map_or(MIN_DAY_BYTES, |listing| listing.bytes);
            blocks.bytes = blocks.bytes.saturating_add(bytes);
        }
    }
    days.retain(|_, blocks| blocks.bytes >= MIN_DAY_BYTES);
    days
}

impl Lookup<'_> {
    async fn search_days(&self, days: HashMap<TenantDay, DayBlocks>, cancel: &Cancel) -> Candidates {
        let searches = days.iter().map(|(day, blocks)| self.search_day(day, &blocks.ids));
        let mut searches = futures_util::stream::iter(searches).buffer_unordered(CONCURRENT_DAYS);

        let mut candidates = Candidates::new();
        let mut answered = Instant::now();
        while !cancel.is_set() {
            match timeout(CANCEL_CHECK_INTERVAL, searches.next()).await {
                Ok(Some(of_day)) => {
                    candidates.extend(of_day);
                    answered = Instant::now();
                }
                Ok(None) => break,
                Err(_) if answered.elapsed() < PATIENCE => {}
                Err(_) => {
                    self.report(&Error::Unavailable { what: "an index".into(), reason: "the store is slow".into() });
                    break;
                }
            }
        }
        candidates
    }

    async fn search_day(&self, day: &TenantDay, blocks: &[Ulid]) -> Candidates {
        let key = CacheKey { block: xxh3_128(Head::path(day).as_bytes()), part: BlockPart::KeyHead };
        let mut failed_head = None;

        // A merge deletes its inputs at once, so a run is damaged only if the head stays the same.
        for _ in 0..3 {
            let head = self.head(day, key, blocks).await;
            let error = match self.search_head(day, &head, blocks).await {
                Ok(candidates) => return candidates,
                Err(error) => error,
            };

            self.reader.cache.remove(&key);
            if !is_damage(&error) || failed_head.as_ref() == Some(&head) {
                self.report_of_day(day, head.run_ids(), &error);
                break;
            }
            failed_head = Some(head);
        }
        Candidates::new()
    }

    /// Returns the head of a day, or an empty one if it cannot be read.
    async fn head(&self, day: &TenantDay, key: CacheKey, blocks: &[Ulid]) -> Arc<Head> {
        if let Some(CachedPart::KeyHead(head, read_at)) = self.reader.cache.peek(&key) {
            if read_at.elapsed() < HEAD_LIFETIME || blocks.iter().all(|id| head.blocks.contains_key(id)) {
                return head;
            }
            self.reader.cache.remove(&key);
        }

        let fetched = self.reader.cache.get(key, async || {
            let head = Head::read(&self.reader.objects, day)
                .await
                .inspect_err(|error| self.report_of_day(day, Vec::new(), error));
            Ok(CachedPart::KeyHead(Arc::new(head.unwrap_or_default()), Instant::now()))
        });
        match fetched.await {
            Ok((CachedPart::KeyHead(head, _), _)) => head,
            _ => Arc::default(),
        }
    }

    async fn search_head(&self, day: &TenantDay, head: &Head, blocks: &[Ulid]) -> Result<Candidates, Error> {
        let indexed = blocks.iter().filter_map(|id| head.blocks.get_key_value(id));
        let zones = indexed.clone().flat_map(|(_, zones)| zones);
        let zones: Vec<&Zone> = zones.filter(|zone| zone.overlaps(self.times) && !zone.is_saturated).collect();

        let excluded = try_join_all(head.runs.iter().map(|run| self.excluded_by(day, run, &zones))).await?.concat();
        self.reader.metrics.skipped_lines.inc_by(excluded.iter().map(|zone| zone.lines).sum());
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

        let parts = self.reader.parts(
            &object,
            request,
            FetchHints::default(),
            |_, bytes: Bytes| Ok(CachedPart::Bytes(bytes.slice_ref(verify_checksum(&bytes, &object.path)?))),
            &self.counters,
        );
        run.zones_of(key, &parts.await?.pop().map(CachedPart::into_bytes).unwrap_or_default())
    }

    fn report_of_day(&self, day: &TenantDay, runs: Vec<Ulid>, error: &Error) {
        if is_damage(error) {
            self.derived.report_damage(day, runs);
        }
        self.report(error);
    }

    fn report(&self, error: &Error) {
        self.reader.metrics.failed_lookups.inc();
        if let Some(suppressed) = FAILURES.allow() {
            tracing::warn!(%error, suppressed, "a search goes without an index of keys; it is complete, but slower");
        }
    }
}

/// An index of another version is left to the member that owns its day.
fn is_damage(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::NotFound) && !error.is_unknown_format()
}
