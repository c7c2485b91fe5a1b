//! Counters of delivery, and all counters in the text format of Prometheus.

use std::fmt::Write as _;

use tailwater_source::{Counts, Sink};

/// The fate of the lines that have left the queue.
#[derive(Clone, Copy, Debug, Default)]
pub struct Delivery {
    /// Lines that the server has stored.
    pub sent: u64,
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
    /// Adds the counters of another server or run.
    pub fn add(&mut self, other: &Self) {
        let Self { sent, filtered, refused, postponed, lost, pushes, retries, disk_bytes } = self;
        let own = [sent, filtered, refused, postponed, lost, pushes, retries, disk_bytes];
        let Self { sent, filtered, refused, postponed, lost, pushes, retries, disk_bytes } = other;
        own.into_iter()
            .zip([sent, filtered, refused, postponed, lost, pushes, retries, disk_bytes])
            .for_each(|(a, b)| *a += b);
    }
}

/// The name, description and value of a counter of each source.
type SourceCounter = (&'static str, &'static str, fn(&Counts) -> u64);

const SOURCE_COUNTERS: [SourceCounter; 6] = [
    ("read_lines_total", "Entries read", |counts| counts.lines),
    ("read_bytes_total", "Bytes of the entries read", |counts| counts.bytes),
    ("dropped_lines_total", "Lines known to be lost", |counts| counts.dropped),
    ("cut_lines_total", "Lines cut for their length", |counts| counts.cut),
    ("gaps_total", "Places at which lines may be missing", |counts| counts.gaps),
    ("source_errors_total", "Failed attempts to read", |counts| counts.errors),
];

/// The body of `/metrics`.
pub fn metrics_text(sink: &Sink, delivery: &Delivery) -> String {
    let (mut text, ledger) = (String::new(), sink.ledger());
    let mut family = |name: &str, help: &str, samples: Vec<(String, u64)>| {
        let (kind, name) =
            (if name.ends_with("_total") { "counter" } else { "gauge" }, format!("tailwater_agent_{name}"));
        let _infallible = writeln!(text, "# HELP {name} {help}.\n# TYPE {name} {kind}");
        text.extend(samples.iter().map(|(labels, value)| format!("{name}{labels} {value}\n")));
    };
    let labels =
        |name: &str| format!("{{source=\"{}\"}}", name.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n"));
    for (name, help, value) in SOURCE_COUNTERS {
        family(name, help, ledger.iter().map(|(source, counts)| (labels(source), value(counts))).collect());
    }
    for (name, help, value) in [
        ("sent_lines_total", "Lines that the server stored", delivery.sent),
        ("filtered_lines_total", "Lines that stages dropped", delivery.filtered),
        ("refused_lines_total", "Lines that the server refused", delivery.refused),
        ("pushes_total", "Push requests", delivery.pushes),
        ("retries_total", "Push requests that failed and were repeated", delivery.retries),
        ("buffer_bytes", "Lines that wait in memory", sink.to_server.bytes() as u64),
        ("disk_buffer_bytes", "Batches that wait on disk", delivery.disk_bytes),
    ] {
        family(name, help, vec![(String::new(), value)]);
    }
    text
}
