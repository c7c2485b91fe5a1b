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

/// The number of refused entries of a push that has one stream. Loki has it only in its text.
pub(crate) fn refused_of_stream(error: &PushError) -> Option<u64> {
    let in_text = || error.text.split_once("total ignored: ")?.1.split(' ').next()?.parse().ok();
    error.refused_lines.or_else(in_text)
}

/// The entries of a push, by whether they may get another time.
pub(crate) struct Parts {
    pub(crate) late: Vec<LateStream>,
    /// All other entries.
    pub(crate) rest: Body,
}

impl Parts {
    /// Returns `None` if no entry is late.
    pub(crate) fn of(body: &Body) -> Option<Self> {
        if body.format != BodyFormat::Protobuf {
            return None;
        }

        let text = |bytes| str::from_utf8(bytes).unwrap_or_default();
        let newest = Timestamp::now().saturating_sub(MIN_AGE);
        let push = decode_snappy(&body.bytes, &BodyLimits::default()).ok()?;
        memchr::memmem::find(&push.body, SENDER_TIME.as_bytes())?;

        let mut late = Vec::new();
        let mut rest = BodyBuilder::default();
        for stream in push.streams() {
            let labels = Labels::from_pairs(labels::parse(push.labels(stream)).ok()?);
            let mut number = None;
            let mut entries = Vec::new();

            for entry in push.entries(stream) {
                let time = Timestamp(entry.timestamp);
                let metadata: Metadata<'_> =
                    push.metadata(entry).map(|(name, value)| (text(name), text(value))).collect();
                if time < newest && metadata.iter().any(|(name, _)| *name == SENDER_TIME) {
                    let metadata = metadata.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
                    entries.push(LateEntry { time, line: push.line(entry).to_vec(), metadata });
                } else {
                    let number = *number.get_or_insert_with(|| rest.add_stream(&labels));
                    rest.add_entry(number, time, push.line(entry), &metadata);
                }
            }

            if !entries.is_empty() {
                entries.sort_by_key(|entry| entry.time);
                late.push(LateStream { labels, entries });
            }
        }

        if late.is_empty() {
            return None;
        }
        Some(Self { late, rest: finish(rest, body)? })
    }
}

/// A body for the same tenant as `original`.
fn finish(mut builder: BodyBuilder, original: &Body) -> Option<Body> {
    let Body { bytes, lines, .. } = builder.finish()?;
    Some(Body { bytes, lines, ..original.clone() })
}

impl LateStream {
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
        finish(builder, original)
    }
}
