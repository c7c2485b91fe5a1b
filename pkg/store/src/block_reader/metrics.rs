//! Metrics of the block reader.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tailwater_wire::log::BlockScanStats;

/// Kind of a cached part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PartKind {
    Footer,
    Index,
    Grams,
    Columns,
    Page,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PartLabels {
    part: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ReasonLabels {
    reason: &'static str,
}

/// Metrics of the block reader. Clones share their values.
#[derive(Clone, Debug, Default)]
pub(super) struct ReaderMetrics {
    hits: Family<PartLabels, Counter>,
    misses: Family<PartLabels, Counter>,
    evictions: Counter,
    cached_bytes: Gauge,
    blocks: Counter,
    pages: Counter,
    pruned: Family<ReasonLabels, Counter>,
    fetched_bytes: Counter,
    damaged: Family<ReasonLabels, Counter>,
    unknown_formats: Family<PartLabels, Counter>,
    skipped_lines: Counter,
    summarized_lines: Counter,
    pub(super) derived_failures: Counter,
}

impl PartKind {
    fn labels(self) -> PartLabels {
        let part = match self {
            Self::Footer => "footer",
            Self::Index => "index",
            Self::Grams => "grams",
            Self::Columns => "columns",
            Self::Page => "page",
        };
        PartLabels { part }
    }
}

impl ReaderMetrics {
    pub(super) fn hit(&self, kind: PartKind) {
        self.hits.get_or_create(&kind.labels()).inc();
    }

    pub(super) fn miss(&self, kind: PartKind) {
        self.misses.get_or_create(&kind.labels()).inc();
    }

    pub(super) fn evicted(&self) {
        self.evictions.inc();
    }

    pub(super) fn inserted(&self, bytes: usize) {
        self.cached_bytes.inc_by(i64::try_from(bytes).unwrap_or(i64::MAX));
    }

    pub(super) fn removed(&self, bytes: usize) {
        self.cached_bytes.dec_by(i64::try_from(bytes).unwrap_or(i64::MAX));
    }

    /// Returns the bytes in the cache and the number of evictions.
    #[cfg(test)]
    pub(super) fn cache_use(&self) -> (usize, u64) {
        (usize::try_from(self.cached_bytes.get()).expect("not negative"), self.evictions.get())
    }

    /// Counts a damaged part. `reason` is `corrupt`, `missing` or `catalog`.
    pub(super) fn damaged(&self, reason: &'static str) {
        self.damaged.get_or_create(&ReasonLabels { reason }).inc();
    }

    pub(super) fn unknown_format(&self, kind: PartKind) {
        self.unknown_formats.get_or_create(&kind.labels()).inc();
    }

    /// Adds the counts of a finished scan.
    pub(super) fn record_scan(&self, scanned: &BlockScanStats) {
        self.blocks.inc_by(scanned.blocks);
        self.pages.inc_by(scanned.pages);
        self.skipped_lines.inc_by(scanned.skipped_lines);
        self.summarized_lines.inc_by(scanned.summarized_lines);
        self.fetched_bytes.inc_by(scanned.fetched_bytes);
        for (reason, pages) in [
            ("streams", scanned.pruned_by_streams),
            ("fields", scanned.pruned_by_fields),
            ("grams", scanned.pruned_by_grams),
        ] {
            if pages > 0 {
                self.pruned.get_or_create(&ReasonLabels { reason }).inc_by(pages);
            }
        }
    }

    pub(super) fn register(&self, registry: &mut Registry) {
        for reason in ["corrupt", "missing", "catalog"] {
            self.damaged.get_or_create(&ReasonLabels { reason }).inc_by(0);
        }
        for reason in ["streams", "fields", "grams"] {
            self.pruned.get_or_create(&ReasonLabels { reason }).inc_by(0);
        }
        for kind in [PartKind::Footer, PartKind::Index] {
            self.unknown_formats.get_or_create(&kind.labels()).inc_by(0);
        }
        for kind in [PartKind::Footer, PartKind::Index, PartKind::Grams, PartKind::Columns, PartKind::Page] {
            self.hits.get_or_create(&kind.labels()).inc_by(0);
            self.misses.get_or_create(&kind.labels()).inc_by(0);
        }
        let r = registry.sub_registry_with_prefix("tailwater_history");
        r.register("cache_hits", "Parts of blocks that were in the cache", self.hits.clone());
        r.register("cache_misses", "Parts of blocks that had to be fetched", self.misses.clone());
        r.register("cache_evictions", "Parts of blocks evicted from the cache", self.evictions.clone());
        r.register("cache_bytes", "Size of the cached parts of blocks", self.cached_bytes.clone());
        r.register("blocks_opened", "Blocks that queries opened", self.blocks.clone());
        r.register("pages_read", "Pages of blocks that queries read", self.pages.clone());
        r.register(
            "pages_pruned",
            "Pages that queries skipped, by what excluded them: streams and times, structured metadata (`fields`), or the text index (`grams`)",
            self.pruned.clone(),
        );
        r.register(
            "keys_skipped_lines",
            "Lines that searches skipped by using the key index",
            self.skipped_lines.clone(),
        );
        r.register("summarized_lines", "Lines that queries took from summaries", self.summarized_lines.clone());
        r.register(
            "derived_failures",
            "Reads of indexes and summaries that failed, so that blocks were read",
            self.derived_failures.clone(),
        );
        r.register("fetched_bytes", "Bytes that queries fetched from the object store", self.fetched_bytes.clone());
        let damaged = "Corrupt or missing parts of blocks and manifests found by queries; results are partial, and \
             the server log names the parts";
        r.register("damaged_parts", damaged, self.damaged.clone());
        let unknown = "Blocks of a newer version (`footer`) and indexes of another version (`index`) that queries met";
        r.register("unknown_format_parts", unknown, self.unknown_formats.clone());
    }
}
