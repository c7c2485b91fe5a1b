//! Entries as pushes for a server, so that it keeps every one of them.
//!
//! * Names that LogQL cannot write are changed as for attributes of OpenTelemetry.
//! * An entry without labels gets `service_name="unknown_service"`.
//! * A server takes an entry that equals one of an earlier push for a retry
//!   (docs/adr/0013-equal-entries.md). Such an entry gets the metadata `_repeat`.

use std::collections::BTreeMap;
use std::sync::Arc;

use hashbrown::HashMap;
use tailwater_model::{Timestamp, selector_text};
use tailwater_wire::push::RequestBuilder;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::format::entry::{ByStream, Entry, MAX_CACHED_STREAMS, is_queryable, queryable_name};
use crate::format::time::Period;
use crate::{Error, Faults};

const PUSH_BYTES: usize = 1 << 20;
/// Repeats are recognized among the last 400,000 to 800,000 entries.
const REMEMBERED_ENTRIES: usize = 400_000;
const MAX_RENAMED: usize = 20;

/// Builds pushes.
#[derive(Default)]
pub struct Importer {
    builder: RequestBuilder,
    /// The label text and its hash.
    texts: ByStream<(Arc<str>, u64)>,
    /// The streams of the current push, by that hash.
    streams: HashMap<u64, usize>,
    bytes: usize,
    pushes: u32,
    /// The first push of an entry, by its hash: newer and older ones.
    first_pushes: [HashMap<u64, u32>; 2],
    /// Label names and what they became.
    pub renamed: BTreeMap<String, String>,
    /// The period of all entries.
    pub period: Period,
    /// The number of all entries.
    pub lines: u64,
}

impl Importer {
    /// Adds what the faults make of an entry.
    pub fn add(&mut self, entry: &Entry<'_>, faults: &Faults) {
        faults.apply(entry, &mut |entry| self.add_one(entry));
    }

    fn add_one(&mut self, entry: &Entry<'_>) {
        let (text, stream_hash) = &*self.texts.cached(entry.stream, || {
            for (name, _) in entry.stream.labels.iter().filter(|(name, _)| !is_queryable(name)) {
                if self.renamed.len() < MAX_RENAMED {
                    self.renamed.insert(name.to_owned(), queryable_name(name));
                }
            }

            let labels = entry.stream.queryable_labels();
            let mut pairs: Vec<_> = labels.iter().filter(|(_, value)| !value.is_empty()).collect();
            if pairs.is_empty() {
                pairs.push(("service_name", "unknown_service"));
            }
            let text = selector_text(pairs.into_iter());
            (text.as_str().into(), xxh3_64(text.as_bytes()))
        });
        let stream = *self.streams.entry(*stream_hash).or_insert_with(|| {
            self.bytes += text.len();
            self.builder.add_stream(text)
        });

        let texts = [entry.line].into_iter().chain(entry.meta_pairs().flat_map(<[_; 2]>::from));
        let mut hash = stream_hash.wrapping_add((entry.time.nanos as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15));
        for text in texts {
            hash = xxh3_64_with_seed(text.as_bytes(), hash);
            self.bytes += text.len() + 16;
        }

        let [newer, older] = &mut self.first_pushes;
        if newer.len() >= REMEMBERED_ENTRIES {
            std::mem::swap(newer, older);
            newer.clear();
        }
        let first_push = *newer.entry(hash).or_insert_with(|| older.get(&hash).copied().unwrap_or(self.pushes));

        let repeat = (first_push != self.pushes).then(|| self.pushes.to_string());
        let meta: Vec<_> = entry.meta_pairs().chain(repeat.as_deref().map(|push| ("_repeat", push))).collect();
        self.builder.add_entry(stream, Timestamp(entry.time.nanos), entry.line.as_bytes(), &meta);

        self.period.add(entry.time);
        self.lines += 1;
    }

    /// Returns true if the push should be taken.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.bytes >= PUSH_BYTES || self.streams.len() >= MAX_CACHED_STREAMS
    }

    /// Takes the body of the push: protobuf in snappy. `None` if it has no entries.
    ///
    /// # Errors
    /// It exceeds 4 GiB.
    pub fn take(&mut self) -> Result<Option<Vec<u8>>, Error> {
        if self.bytes == 0 {
            return Ok(None);
        }

        self.bytes = 0;
        self.streams.clear();
        self.pushes = self.pushes.wrapping_add(1);
        self.builder.finish().map(|body| Some(body.to_vec())).map_err(|error| Error::failed(error.to_string()))
    }
}
