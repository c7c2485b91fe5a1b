//! Reads of derived data for a query: the days of its blocks, their heads, and their summaries.
//!
//! Invariant: no failure reaches the query, which reads the blocks instead.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use tailwater_model::LogLimiter;
use tailwater_wire::log::BlockScanStats;
use tokio::time::{Instant, timeout};
use ulid::Ulid;
use xxhash_rust::xxh3::xxh3_128;

use super::cache::{BlockPart, CacheKey, CachedPart};
use super::parts::FetchHints;
use super::{Block, BlockRef, ReaderInner, ScanCounters};
use crate::block::frame::verify_checksum;
use crate::catalog::names::BlockName;
use crate::derived::summary::StoredTable;
use crate::derived::{DerivedData, Head, MIN_DAY_BYTES, TenantDay};
use crate::scan::{Cancel, Unit};
use crate::{Error, ErrorKind};

/// Number of days that are read at a time.
const CONCURRENT_DAYS: usize = 32;

/// Time without the answer of any day after which a query goes on without the rest.
const PATIENCE: Duration = Duration::from_secs(5);

const CANCEL_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Age from which a cached head is read again if it lags behind the blocks.
const HEAD_LIFETIME: Duration = Duration::from_secs(2);

static FAILURES: LogLimiter = LogLimiter::new(Duration::from_secs(60));

/// The blocks that a query reads of one day, by their IDs.
pub(crate) type DayBlocks<'a> = HashMap<Ulid, &'a Block>;

/// The access of one query to derived data.
pub(crate) struct DerivedReader<'a> {
    pub(super) reader: &'a ReaderInner,
    derived: &'a DerivedData,
    pub(super) counters: ScanCounters,
    /// The days that may have any.
    pub(crate) days: HashMap<TenantDay, DayBlocks<'a>>,
    cancel: &'a Cancel,
}

impl<'a> DerivedReader<'a> {
    /// Returns `None` if none of the units can have derived data.
    pub(crate) fn new(units: &'a [Unit], cancel: &'a Cancel) -> Option<Self> {
        let reader = &*units.iter().find_map(Unit::as_block)?.reader().0;
        let derived = reader.derived.get().filter(|derived| derived.is_enabled())?;

        let mut days: HashMap<TenantDay, DayBlocks<'a>> = HashMap::new();
        for block in units.iter().filter_map(Unit::as_block) {
            if let Some(BlockName { tenant, day, id, .. }) = BlockName::parse(&block.meta.path) {
                days.entry(TenantDay { tenant, day }).or_default().insert(id, block);
            }
        }
        days.retain(|_, blocks| {
            // Slices of other members name no sizes, and are never small.
            let sizes =
                blocks.values().map(|block| block.meta.listing.as_ref().map_or(MIN_DAY_BYTES, |meta| meta.bytes));
            sizes.fold(0, u64::saturating_add) >= MIN_DAY_BYTES
        });
        (!days.is_empty()).then(|| Self { reader, derived, counters: ScanCounters::default(), days, cancel })
    }

    /// Runs the reads of days together, and returns their results in any order. It ends early if
    /// the query is cancelled or the store is slow. Each step blocks the thread.
    pub(crate) fn run<F: Future>(&self, reads: impl Iterator<Item = F>) -> impl Iterator<Item = F::Output> {
        let mut reads = futures_util::stream::iter(reads).buffer_unordered(CONCURRENT_DAYS);
        std::iter::from_fn(move || {
            self.reader.runtime.block_on(async {
                let started = Instant::now();
                while started.elapsed() < PATIENCE {
                    if self.cancel.is_set() {
                        return None;
                    }
                    if let Ok(next) = timeout(CANCEL_CHECK_INTERVAL, reads.next()).await {
                        return next;
                    }
                }
                self.report(&Error::Unavailable { what: "derived data".into(), reason: "the store is slow".into() });
                None
            })
        })
    }

    /// Returns the head of a day, or an empty one if it cannot be read. A cached head is kept for
    /// as long as it `is_current`.
    pub(crate) async fn head(&self, day: &TenantDay, is_current: impl Fn(&Head) -> bool) -> Arc<Head> {
        let key = head_key(day);
        if let Some(CachedPart::DayHead(head, read_at)) = self.reader.cache.peek(&key) {
            if read_at.elapsed() < HEAD_LIFETIME || is_current(&head) {
                return head;
            }
            self.forget_head(day);
        }

        let fetched = self.reader.cache.get(key, async || {
            let head = Head::read(&self.reader.objects, day).await;
            let head = head.inspect_err(|error| self.report_of_day(day, Vec::new(), error));
            Ok(CachedPart::DayHead(Arc::new(head.unwrap_or_default()), Instant::now()))
        });
        match fetched.await {
            Ok((CachedPart::DayHead(head, _), _)) => head,
            _ => Arc::default(),
        }
    }

    pub(crate) fn forget_head(&self, day: &TenantDay) {
        self.reader.cache.remove(&head_key(day));
    }

    /// Returns the stored bytes of a table.
    pub(crate) async fn table(&self, path: &str, table: &StoredTable) -> Result<Bytes, Error> {
        let object = BlockRef::new(path, (0, 0), 0);
        let request = vec![(BlockPart::OfSummary { offset: table.place.start }, table.place.clone())];
        let parts = self.reader.parts(
            &object,
            request,
            FetchHints::default(),
            |_, bytes: Bytes| verify_checksum(&bytes, path).map(drop).map(|()| CachedPart::Bytes(bytes)),
            &self.counters,
        );
        Ok(parts.await?.pop().map(CachedPart::into_bytes).unwrap_or_default())
    }

    /// Counts and logs a failure. If it is damage, one of the `suspects` has it, or else the head.
    pub(crate) fn report_of_day(&self, day: &TenantDay, suspects: Vec<Ulid>, error: &Error) {
        if Self::is_damage(error) {
            self.derived.report_damage(day, suspects);
        }
        self.report(error);
    }

    fn report(&self, error: &Error) {
        self.reader.metrics.derived_failures.inc();
        if let Some(suppressed) = FAILURES.allow() {
            tracing::warn!(%error, suppressed, "a query goes without derived data; it is complete, but slower");
        }
    }

    /// Objects of another version are left to the member that owns their day.
    pub(crate) fn is_damage(error: &Error) -> bool {
        matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::NotFound) && !error.is_unknown_format()
    }

    pub(crate) fn count_summarized(&self, lines: u64) {
        self.counters.add(|sum| sum.summarized_lines = sum.summarized_lines.saturating_add(lines));
    }

    /// Returns what the reads have cost and saved, and adds it to the metrics.
    pub(crate) fn finish(&self) -> BlockScanStats {
        let stats = self.counters.sum();
        self.reader.metrics.record_scan(&stats);
        stats
    }
}

fn head_key(day: &TenantDay) -> CacheKey {
    CacheKey { block: xxh3_128(Head::path(day).as_bytes()), part: BlockPart::DayHead }
}
