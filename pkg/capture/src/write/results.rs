//! The lines of queries and tails as entries.

use std::sync::Arc;

use hashbrown::HashMap;
use tailwater_logql::ast::{Expr, LogExpr};
use tailwater_logql::syntax;
use tailwater_meaning::level;
use tailwater_model::{Category, LabelSet, Timestamp};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Batch;
use crate::Error;
use crate::format::entry::{Entry, MAX_CACHED_STREAMS, Pair, Stream};
use crate::format::time::Time;
use crate::read::scan::to_text;

/// Makes the labels of a stream `labels`, and structured metadata and parsed labels `meta`.
#[derive(Default)]
pub struct Converter {
    /// By the hash of their labels.
    streams: HashMap<u64, Arc<Stream>>,
}

impl Converter {
    /// Appends a line. `detected_level` is left out if a reader would detect the same.
    pub fn add(&mut self, batch: &mut Batch, timestamp: Timestamp, labels: &LabelSet, line: &[u8]) {
        let own = || labels.in_category(Category::Stream).map(|pair| (&*pair.name, &*pair.value));
        let hash = own().flat_map(<[_; 2]>::from).fold(0, |hash, text| xxh3_64_with_seed(text.as_bytes(), hash));
        if self.streams.len() >= MAX_CACHED_STREAMS {
            self.streams.clear();
        }

        let new = || Stream::new(own().map(|(name, value)| (name.into(), value.into())).collect());
        let stream = self.streams.entry(hash).or_insert_with(new);
        if !stream.labels.iter().eq(own()) {
            *stream = new();
        }

        let others = labels.pairs().iter().filter(|pair| pair.category != Category::Stream);
        let others = others.map(|pair| (&*pair.name, &*pair.value));
        let given: Vec<_> = others.clone().filter(|(name, _)| *name != level::LABEL).collect();
        let others = others
            .filter(|(name, value)| *name != level::LABEL || *value != level::detect(&stream.labels, &given, line));
        let meta: Vec<Pair> = others.map(|(name, value)| (name.into(), value.into())).collect();

        batch.push(&Entry { time: Time::utc(timestamp.nanos()), stream, line: &to_text(line), meta: &meta });
    }
}

/// The selector of a log query.
///
/// # Errors
/// The text is no log query.
pub fn selector_of(query: &str) -> Result<String, Error> {
    match syntax::parse(query).map_err(|error| Error::usage(error.to_string()))? {
        Expr::Log(expr) => Ok(LogExpr { stages: Vec::new(), ..expr }.to_string()),
        Expr::Metric(_) => Err(Error::usage("a capture holds lines; give a log query, such as '{app=\"api\"}'")),
    }
}
