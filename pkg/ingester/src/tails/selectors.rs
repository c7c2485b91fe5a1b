//! The distinct selectors of a router, and those of them that select a stream.
//!
//! A new stream is compared only with the selectors that name one of its labels, and with those
//! that name none. A known stream is compared only with the selectors that have come since.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::BuildHasher as _;
use std::sync::Arc;

use foldhash::fast::RandomState;
use smallvec::SmallVec;
use tailwater_logql::LogQuery;
use tailwater_logql::index::{QueryId, SelectorId};
use tailwater_model::Labels;
use tailwater_store::{ByStream, Stream};
use tailwater_visibility::Restriction;

/// Maximum number of streams whose selectors are cached.
const MAX_CACHED_STREAMS: usize = 1 << 16;

/// Number of new selectors beyond which a stream is looked up by its labels again.
const MAX_NEW_SELECTORS: u64 = 32;

/// The queries that select the same streams.
pub(super) struct Selector {
    /// The encoded matchers, and the fingerprint of the restriction.
    key: Arc<[u8]>,
    /// One of the queries.
    query: Arc<LogQuery>,
    restriction: Option<Arc<Restriction>>,
    /// Hash of a label that all its streams have.
    label: Option<u64>,
    /// The queries for which every line is a candidate.
    pub(super) plain: Vec<QueryId>,
    /// The queries that are in the index of lines.
    pub(super) indexed: Vec<QueryId>,
}

impl Selector {
    fn selects(&self, stored: &Labels) -> bool {
        let matchers = self.query.matchers();
        match &self.restriction {
            None => matchers.matches(stored),
            Some(restriction) => restriction.visible_labels(stored).is_some_and(|labels| matchers.matches(&labels)),
        }
    }
}

#[derive(Default)]
struct Matches {
    /// The newest selector when the stream was last compared.
    checked_through: SelectorId,
    /// Ascending. Some may have been removed since.
    ids: SmallVec<SelectorId, 2>,
}

/// See the module documentation. IDs ascend, and are never used again.
#[derive(Default)]
pub(super) struct Selectors {
    by_id: BTreeMap<SelectorId, Selector>,
    ids: HashMap<Arc<[u8]>, SelectorId>,
    by_label: HashMap<u64, BTreeSet<SelectorId>, RandomState>,
    unlabelled: BTreeSet<SelectorId>,
    last_id: SelectorId,
    streams: ByStream<Matches>,
}

impl Selectors {
    /// Returns the selector of a query, which may be new.
    pub(super) fn join(
        &mut self,
        query: &Arc<LogQuery>,
        restriction: Option<&Arc<Restriction>>,
    ) -> (SelectorId, &mut Selector) {
        let fingerprint = restriction.map(|restriction| *restriction.fingerprint()).unwrap_or_default();
        let key: Arc<[u8]> = query.matchers().to_bytes().into_iter().chain(fingerprint.0).collect();
        let id = *self.ids.entry(Arc::clone(&key)).or_insert(self.last_id + 1);
        self.last_id = self.last_id.max(id);

        let selector = self.by_id.entry(id).or_insert_with(|| {
            // A view may redact the labels that the matchers see.
            let has_stored_labels = restriction.is_none_or(|restriction| !restriction.is_opaque());
            let labels = query.matchers().equality().map(|pair| self.by_label.hasher().hash_one(pair));
            let label =
                labels.filter(|_| has_stored_labels).min_by_key(|it| self.by_label.get(it).map_or(0, BTreeSet::len));
            label.map_or(&mut self.unlabelled, |label| self.by_label.entry(label).or_default()).insert(id);

            let restriction = restriction.cloned();
            Selector { key, query: Arc::clone(query), restriction, label, plain: Vec::new(), indexed: Vec::new() }
        });
        (id, selector)
    }

    /// Removes a query, and its selector with the last one.
    pub(super) fn leave(&mut self, id: SelectorId, query: QueryId) {
        let Some(selector) = self.by_id.get_mut(&id) else { return };
        selector.plain.retain(|other| *other != query);
        selector.indexed.retain(|other| *other != query);
        if !selector.plain.is_empty() || !selector.indexed.is_empty() {
            return;
        }

        self.ids.remove(&selector.key);
        self.unlabelled.remove(&id);
        if let Some(label) = selector.label
            && let Some(ids) = self.by_label.get_mut(&label)
        {
            ids.remove(&id);
            if ids.is_empty() {
                self.by_label.remove(&label);
            }
        }
        self.by_id.remove(&id);
    }

    /// Returns the selectors of a stream, and the number of comparisons that it has taken.
    pub(super) fn of_stream(&mut self, stream: &Stream) -> (Selected<'_>, usize) {
        if self.streams.len() >= MAX_CACHED_STREAMS {
            self.streams.clear();
        }
        let matches = self.streams.entry(stream.id).or_default();

        let mut unchecked = Vec::new();
        if self.last_id - matches.checked_through > MAX_NEW_SELECTORS {
            matches.ids.clear();
            let labelled =
                stream.labels.iter().filter_map(|pair| self.by_label.get(&self.by_label.hasher().hash_one(pair)));
            unchecked.extend(labelled.flatten().chain(&self.unlabelled));
            unchecked.sort_unstable();
            unchecked.dedup();
        } else if self.last_id > matches.checked_through {
            matches.ids.retain(|id| self.by_id.contains_key(id));
            unchecked.extend(self.by_id.range(matches.checked_through + 1..).map(|(id, _)| *id));
        }

        let comparisons = unchecked.len();
        matches.ids.extend(unchecked.into_iter().filter(|id| self.by_id[id].selects(&stream.labels)));
        matches.checked_through = self.last_id;
        (Selected { ids: &matches.ids, by_id: &self.by_id }, comparisons)
    }
}

/// The selectors of one stream.
pub(super) struct Selected<'a> {
    /// Ascending.
    pub(super) ids: &'a [SelectorId],
    by_id: &'a BTreeMap<SelectorId, Selector>,
}

impl Selected<'_> {
    pub(super) fn iter(&self) -> impl Iterator<Item = (SelectorId, &Selector)> {
        self.ids.iter().filter_map(|id| Some((*id, self.by_id.get(id)?)))
    }
}
