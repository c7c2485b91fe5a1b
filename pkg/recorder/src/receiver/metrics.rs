//! The figures of a receiver, under the metric names of logtap.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display};
use std::time::Duration;

use hyper::StatusCode;
use tailwater_capture::Stats;
use tailwater_net::prometheus::{BUCKETS, Histogram, Page};

/// Lines of further sources are not counted by name.
const MAX_TALKERS: usize = 1000;

/// The figures of a receiver since its start. They are displayed as the text of Prometheus.
#[derive(Clone, Default)]
pub struct Metrics {
    /// The lines and bytes that are stored.
    pub stats: Stats,
    /// The reason why writes fail, if they do.
    pub failure: Option<String>,
    /// Lines of pushes that were valid and were refused.
    pub dropped: u64,
    pub(super) rotations: u64,
    pub(super) rotation_errors: u64,
    /// Pushes in progress.
    pub active_pushes: u64,
    pub(super) queue_length: usize,
    pub(super) unsent_webhooks: u64,
    pub(super) backpressure_events: u64,
    pub(super) refused_statuses: BTreeSet<u16>,
    pub(super) redactions: BTreeMap<String, u64>,
    /// Lines by the name of their source.
    pub talkers: BTreeMap<String, u64>,
    pub(super) push_seconds: Histogram,
}

impl Metrics {
    pub(super) fn add_push(&mut self, hits: Vec<(String, u64)>, talkers: BTreeMap<String, u64>) {
        for (name, lines) in talkers {
            if self.talkers.len() < MAX_TALKERS || self.talkers.contains_key(&name) {
                *self.talkers.entry(name).or_default() += lines;
            }
        }
        for (name, hits) in hits {
            *self.redactions.entry(name).or_default() += hits;
        }
    }

    /// Returns true for the first refusal with this status.
    pub(super) fn add_refusal(&mut self, status: StatusCode, lines: u64) -> bool {
        self.dropped += lines;
        self.backpressure_events += u64::from(status == StatusCode::TOO_MANY_REQUESTS);
        self.refused_statuses.insert(status.as_u16())
    }

    pub(super) fn end_push(&mut self, took: Duration) {
        self.active_pushes -= 1;
        self.push_seconds.observe(&BUCKETS, took.as_secs_f64());
    }
}

impl Display for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut page = Page::default();
        for (name, help, value) in [
            ("logs_received_total", "Lines stored.", self.stats.lines_written),
            ("logs_dropped_total", "Lines rejected with 429 or 503, which senders retry.", self.dropped),
            ("backpressure_events_total", "Pushes rejected with 429.", self.backpressure_events),
            ("bytes_written_total", "Uncompressed bytes stored.", self.stats.bytes_written),
            ("disk_usage_bytes", "Size of the capture.", self.stats.disk_usage),
            ("active_connections", "Pushes in progress.", self.active_pushes),
            ("writer_queue_length", "Lines waiting to be written to disk.", self.queue_length as u64),
            ("rotation_errors_total", "Files that were not compressed or indexed.", self.rotation_errors),
            ("webhook_errors_total", "Events not delivered to a webhook.", self.unsent_webhooks),
        ] {
            page.counter_or_gauge(&format!("logtap_{name}"), help).sample(&[], value as f64);
        }

        page.counter_or_gauge("logtap_rotation_total", "Files rotated.");
        page.sample(&[("reason", "size")], self.rotations as f64);

        page.counter_or_gauge("logtap_redactions_total", "Replacements by pattern.");
        for (name, hits) in &self.redactions {
            page.sample(&[("pattern", name)], *hits as f64);
        }

        page.family("logtap_push_duration_seconds", "histogram", "Push request duration.");
        page.histogram(&[], &BUCKETS, &self.push_seconds);

        f.write_str(&page.into_text())
    }
}
