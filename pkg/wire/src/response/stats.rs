//! Statistics of a query in Loki's form.
//!
//! All members of Loki's object are present because clients require them. Those about parts that
//! Tailwater does not have, such as caches of results, are zero. Pages of blocks are reported as
//! chunks. The object `tailwater` has the statistics that Loki does not have.

use std::time::Duration;

use serde_json::{Value, json};

use crate::log::BlockScanStats;

/// Statistics of a query.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueryStats {
    /// Bytes of scanned lines.
    pub bytes: u64,
    /// Scanned lines.
    pub lines: u64,
    /// The part of `lines` that was decided on columns.
    pub column_lines: u64,
    /// Lines that passed the pipeline, before the limit.
    pub matched: u64,
    /// Entries or samples in the response.
    pub returned: u64,
    /// Time from the request to the response, including `queued`.
    pub took: Duration,
    /// Time in the queue, before the first log was read.
    pub queued: Duration,
    /// Logs that were read.
    pub logs: u64,
    /// Scanned batches of these logs.
    pub batches: u64,
    /// Statistics of the scanned blocks.
    pub blocks: BlockScanStats,
}

impl QueryStats {
    /// Appends the `stats` object.
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        let took = self.took.as_secs_f64();
        let per_second = |n: u64| if took > 0.0 { (n as f64 / took) as u64 } else { 0 };
        let none = Self::default();
        let cache = json!({
            "entriesFound": 0, "entriesRequested": 0, "entriesStored": 0, "bytesReceived": 0, "bytesSent": 0,
            "requests": 0, "downloadTime": 0, "queryLengthServed": 0,
        });
        let caches = [
            "chunk",
            "index",
            "result",
            "statsResult",
            "volumeResult",
            "seriesResult",
            "labelResult",
            "instantMetricResult",
            "logResult",
            "taskResult",
        ];
        let BlockScanStats { blocks, pages, pruned_by_streams, pruned_by_fields, pruned_by_grams, .. } = self.blocks;
        let BlockScanStats { fetched_bytes, fetch_nanos, cache_hits, .. } = self.blocks;
        let all_pages = pages + pruned_by_streams + pruned_by_fields + pruned_by_grams;
        let mut parts: Value = caches.iter().map(|name| ((*name).to_owned(), cache.clone())).collect();
        parts["chunk"]["entriesFound"] = cache_hits.into();
        let stats = json!({
            "summary": {
                "bytesProcessedPerSecond": per_second(self.bytes),
                "linesProcessedPerSecond": per_second(self.lines),
                "totalBytesProcessed": self.bytes,
                "totalLinesProcessed": self.lines,
                "execTime": took,
                "queueTime": self.queued.as_secs_f64(),
                "subqueries": 0,
                "totalEntriesReturned": self.returned,
                "splits": 0,
                "shards": 0,
                "totalPostFilterLines": self.matched,
                "totalStructuredMetadataBytesProcessed": 0,
            },
            "querier": { "store": none.store(), "querierExecTime": took },
            "ingester": {
                "totalReached": self.logs,
                "totalChunksMatched": self.batches,
                "totalBatches": self.batches,
                "totalLinesSent": self.returned,
                "store": self.store(),
            },
            "cache": parts,
            "index": {
                "totalChunks": all_pages, "postFilterChunks": all_pages - pruned_by_streams, "shardsDuration": 0,
                "usedBloomFilters": false, "totalStreams": 0, "chunkRefsLookupTime": 0, "bloomFilterTime": 0,
            },
            "tailwater": {
                "blocks": blocks,
                "pages": pages,
                "pagesPrunedByStreams": pruned_by_streams,
                "pagesPrunedByFields": pruned_by_fields,
                "pagesPrunedByGrams": pruned_by_grams,
                "fetchedBytes": fetched_bytes,
                "fetchTime": Duration::from_nanos(fetch_nanos).as_secs_f64(),
                "cacheHits": cache_hits,
                "linesPrunedByKeys": self.blocks.skipped_lines,
                "summarizedLines": self.blocks.summarized_lines,
                "columnLines": self.column_lines,
                "textLines": self.lines.saturating_sub(self.column_lines),
            },
        });
        out.extend_from_slice(stats.to_string().as_bytes());
    }

    /// Statistics of memory, reported as head chunks, and of blocks.
    fn store(&self) -> Value {
        let blocks = &self.blocks;
        json!({
            "totalChunksRef": blocks.pages + blocks.pruned_by_fields + blocks.pruned_by_grams,
            "totalChunksDownloaded": blocks.pages,
            "chunksDownloadTime": blocks.fetch_nanos,
            "queryReferencedStructuredMetadata": false,
            "queryUsedV2Engine": false,
            "chunk": {
                "headChunkBytes": self.bytes.saturating_sub(blocks.decompressed_bytes),
                "headChunkLines": self.lines.saturating_sub(blocks.lines),
                "decompressedBytes": blocks.decompressed_bytes,
                "decompressedLines": blocks.lines,
                "compressedBytes": blocks.compressed_bytes,
                "totalDuplicates": 0,
                "postFilterLines": self.matched,
                "headChunkStructuredMetadataBytes": 0,
                "decompressedStructuredMetadataBytes": 0,
            },
            "chunkRefsFetchTime": 0,
            "congestionControlLatency": 0,
            "pipelineWrapperFilteredLines": 0,
            "dataobj": {},
        })
    }
}
