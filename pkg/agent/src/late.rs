//! The old syslog messages of a refused push, which are sent again with the present time.
//!
//! A source cannot know what earlier runs have sent to a stream, so it cannot know if the server
//! takes a backlog. Such an entry has its time in the metadata too, so another time loses nothing.

use std::time::Duration;

use tailwater_client::push::{Body, BodyBuilder, BodyFormat, PushError};
use tailwater_model::{Labels, Timestamp};
use tailwater_source::SENDER_TIME;
use tailwater_wire::compress::BodyLimits;
use tailwater_wire::labels;
use tailwater_wire::push::decode_snappy;

use crate::enrich::Metadata;

/// Younger entries are not refused for their age.
const MIN_AGE: Duration = Duration::from_secs(10 * 60);

struct LateEntry {
    time: Timestamp,
    line: Vec<u8>,
    metadata: Vec<(String, String)>,
}

/// The old entries of one stream that have the sender's time in their metadata, oldest first.
pub(crate) struct LateStream {
    labels: Labels,
    entries: Vec<LateEntry>,
}

/// Returns true if a server has refused entries for their age.
pub(crate) fn is_about_age(error: &PushError) -> bool {
    ["entry too far behind", "entry out of order", "timestamp too old"].iter().any(|text| error.text.contains(text))
}

impl LateStream {
    pub(crate) fn all_of(body: &Body) -> Vec<Self> {
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        let newest = Timestamp::now().saturating_sub(MIN_AGE);
        if body.format != BodyFormat::Protobuf {
            return Vec::new();
        }
        let Ok(push) = decode_snappy(&body.bytes, &BodyLimits::default()) else { return Vec::new() };

        let mut streams = Vec::new();
        for stream in push.streams() {
            let mut entries = Vec::new();
            for entry in push.entries(stream) {
                let time = Timestamp(entry.timestamp);
                if time < newest && push.metadata(entry).any(|(name, _)| name == SENDER_TIME.as_bytes()) {
                    let metadata = push.metadata(entry).map(|(name, value)| (text(name), text(value))).collect();
                    entries.push(LateEntry { time, line: push.line(entry).to_vec(), metadata });
                }
            }

            if !entries.is_empty() {
                entries.sort_by_key(|entry| entry.time);
                let labels = Labels::from_pairs(labels::parse(push.labels(stream)).unwrap_or_default());
                streams.push(Self { labels, entries });
            }
        }
        streams
    }

    /// The entries as they were sent in `original`. A server counts those that it has once.
    pub(crate) fn unchanged(&self, original: &Body) -> Option<Body> {
        self.encode(original, self.entries.iter().map(|entry| entry.time))
    }

    /// The oldest `count` entries with the present time, in their order.
    pub(crate) fn renewed(&self, original: &Body, count: u64) -> Option<Body> {
        self.encode(original, (Timestamp::now().0..).map(Timestamp).take(count as usize))
    }

    fn encode(&self, original: &Body, times: impl Iterator<Item = Timestamp>) -> Option<Body> {
        let mut builder = BodyBuilder::default();
        let stream = builder.add_stream(&self.labels);
        for (entry, time) in self.entries.iter().zip(times) {
            let metadata: Metadata<'_> = entry.metadata.iter().map(|(name, value)| (&**name, &**value)).collect();
            builder.add_entry(stream, time, &entry.line, &metadata);
        }

        let Body { bytes, lines, .. } = builder.finish()?;
        Some(Body { bytes, lines, ..original.clone() })
    }
}
