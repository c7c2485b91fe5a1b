//! Counters of delivery, and all counters in the text format of Prometheus.

use tailwater_net::prometheus::Page;
use tailwater_source::{Counts, Sink};

/// The fate of the lines that have left the queue.
#[derive(Clone, Copy, Debug, Default)]
pub struct Delivery {
    /// Lines that the server has stored.
    pub sent: u64,
    /// The part of `sent` that is backfill.
    pub backfill: u64,
    /// Lines that stages have dropped.
    pub filtered: u64,
    /// Lines that the server has refused. If it gives no number, the whole push counts.
    pub refused: u64,
    /// Lines that the next run sends. Known at the end.
    pub postponed: u64,
    /// Lines that were not sent and cannot be read again. Known at the end.
    pub lost: u64,
    /// Requests.
    pub pushes: u64,
    /// Requests that failed and were repeated.
    pub retries: u64,
    /// Size of the disk buffer.
    pub disk_bytes: u64,
}

impl Delivery {
    /// The number of lines that a server has stored or refused.
    pub(crate) fn answered(&self) -> u64 {
        self.sent + self.refused
    }

    /// Adds the counters of another server or run.
    pub fn add(&mut self, other: &Self) {
        self.sent += other.sent;
        self.backfill += other.backfill;
        self.filtered += other.filtered;
        self.refused += other.refused;
        self.postponed += other.postponed;
        self.lost += other.lost;
        self.pushes += other.pushes;
        self.retries += other.retries;
        self.disk_bytes += other.disk_bytes;
    }
}

/// The name, description and value of a counter of each source.
type SourceCounter = (&'static str, &'static str, fn(&Counts) -> u64);

const SOURCE_COUNTERS: [SourceCounter; 6] = [
    ("read_lines_total", "Entries read", |counts| counts.lines),
    ("read_bytes_total", "Bytes of the entries read", |counts| counts.bytes),
    ("dropped_lines_total", "Lines known to be lost", |counts| counts.dropped),
    ("cut_lines_total", "Lines truncated for exceeding the size limit", |counts| counts.cut),
    ("gaps_total", "Gaps in which lines may be missing", |counts| counts.gaps),
    ("source_errors_total", "Failed attempts to read", |counts| counts.errors),
];

/// Adds the agent's metrics to a page.
pub fn write_metrics(page: &mut Page, sink: &Sink, delivery: &Delivery) {
    let ledger = sink.ledger();
    for (name, help, value) in SOURCE_COUNTERS {
        page.counter_or_gauge(&format!("tailwater_agent_{name}"), &format!("{help}."));
        for (source, counts) in ledger.iter() {
            page.sample(&[("source", source)], value(counts) as f64);
        }
    }

    for (name, help, value) in [
        ("sent_lines_total", "Lines that the server stored", delivery.sent),
        ("backfill_lines_total", "Lines that the server stored as backfill", delivery.backfill),
        ("filtered_lines_total", "Lines that stages dropped", delivery.filtered),
        ("refused_lines_total", "Lines rejected by the server", delivery.refused),
        ("pushes_total", "Push requests", delivery.pushes),
        ("retries_total", "Push requests that failed and were retried", delivery.retries),
        ("buffer_bytes", "Lines buffered in memory", sink.to_server.bytes() as u64),
        ("disk_buffer_bytes", "Batches buffered on disk", delivery.disk_bytes),
    ] {
        page.counter_or_gauge(&format!("tailwater_agent_{name}"), &format!("{help}.")).sample(&[], value as f64);
    }
}
