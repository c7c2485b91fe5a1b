//! The tail groups of a tenant, and the selection of those that a push may match.
//!
//! Invariants:
//! * Without tail groups, a push costs one relaxed load. Otherwise it wakes only the groups that
//!   may match one of its streams. Groups with equal selectors are matched together; if they are
//!   many, the push wakes only those whose required text it contains.
//! * [`Signal::last_candidate`] is never behind a visible batch that may match the group. Therefore
//!   a group at position P with `last_candidate <= P` may skip to the head.
//! * A push selects the groups before its batch gets a position. The position is assigned under the
//!   log's lock, where the push checks that the table is unchanged. A group joins the table before
//!   it reads the head.
//! * The table owns only the signals of groups. A group removes itself from the table when dropped.

mod literal_index;

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use smallvec::SmallVec;
use tailwater_logql::LogQuery;
use tailwater_model::{AtomicSeq, Labels, Seq};
use tailwater_visibility::Restriction;
use tokio::sync::Notify;

use self::literal_index::LiteralIndex;
use crate::group::TailGroup;

/// The tail groups of a tenant.
#[derive(Debug, Default)]
pub(crate) struct Tails {
    /// Generation of `table`; 0 if the tenant has no groups.
    generation: AtomicU64,
    table: ArcSwap<TailTable>,
    groups: Mutex<Groups>,
    /// The tenant's last batch of backfill.
    pub(crate) last_backfill: AtomicSeq,
}

#[derive(Debug, Default)]
struct Groups {
    by_key: HashMap<GroupKey, Weak<TailGroup>>,
    /// Last generation assigned to a table.
    last_generation: u64,
    /// Last ID assigned to a selector.
    last_id: u64,
}

/// Key of a tail group. Followers with equal keys share one evaluation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct GroupKey {
    pub(crate) query: Box<str>,
    pub(crate) detect_level: bool,
    pub(crate) restriction: Option<Arc<Restriction>>,
}

#[derive(Debug, Default)]
pub(crate) struct TailTable {
    generation: u64,
    /// Sorted by id.
    selectors: Vec<Arc<Selector>>,
}

/// The groups whose queries select the same streams.
#[derive(Debug)]
struct Selector {
    id: u64,
    /// The encoded matchers, and the fingerprint of the restriction.
    key: Arc<[u8]>,
    /// At least one.
    signals: Vec<Arc<Signal>>,
    /// Built by the first push that needs it. That costs less than waking all groups once.
    index: OnceLock<Option<LiteralIndex>>,
}

/// Notifies a group of pushes.
#[derive(Debug)]
pub(crate) struct Signal {
    query: Arc<LogQuery>,
    restriction: Option<Arc<Restriction>>,
    /// See [`Signal::last_candidate`].
    last_candidate: AtomicSeq,
    pub(crate) notify: Notify,
}

/// Cached result of matching a stream's labels against the selectors. It contains IDs only, so
/// streams keep no group alive.
#[derive(Debug, Default)]
pub(crate) struct TailMatches {
    /// Last ID of a selector that was matched against the stream.
    checked_through: u64,
    matching: SmallVec<[u64; 2]>,
}

/// The groups that may match a push.
pub(crate) struct MatchingGroups {
    table: Arc<TailTable>,
    /// Indexes of the selectors with all their groups, without duplicates.
    selectors: SmallVec<[u32; 8]>,
    /// Bitmap of the selectors that match.
    selected: SmallVec<[u64; 4]>,
    /// Groups of other matching selectors.
    signals: Vec<Arc<Signal>>,
}

impl TailTable {
    fn signals(&self) -> impl Iterator<Item = &Arc<Signal>> {
        self.selectors.iter().flat_map(|selector| &selector.signals)
    }
}

impl Selector {
    fn new(id: u64, key: Arc<[u8]>, signals: Vec<Arc<Signal>>) -> Arc<Self> {
        Arc::new(Self { id, key, signals, index: OnceLock::new() })
    }

    fn matches(&self, labels: &Labels) -> bool {
        self.signals.first().is_some_and(|signal| {
            let matches = |labels: &Labels| signal.query.matchers().matches(labels);
            let is_visible =
                |restriction: &Restriction| restriction.visible_labels(labels).as_ref().is_some_and(matches);
            signal.restriction.as_deref().map_or_else(|| matches(labels), is_visible)
        })
    }

    fn index(&self) -> Option<&LiteralIndex> {
        // The index searches stored text.
        if self.signals.first()?.restriction.as_deref().is_some_and(Restriction::is_opaque) {
            return None;
        }
        self.index.get_or_init(|| LiteralIndex::new(self.signals.iter().map(|s| s.query.prefilter()))).as_ref()
    }
}

impl Signal {
    /// Sequence number of the last batch that may match the group.
    pub(crate) fn last_candidate(&self) -> Seq {
        self.last_candidate.load(Ordering::Acquire)
    }

    /// Records a batch that may match the group.
    pub(crate) fn add_candidate(&self, seq: Seq) {
        self.last_candidate.fetch_max(seq, Ordering::AcqRel);
    }
}

impl Tails {
    /// An empty selection from the current table; `None` if the tenant has no groups.
    pub(crate) fn groups(&self) -> Option<MatchingGroups> {
        if self.generation.load(Ordering::Relaxed) == 0 {
            return None;
        }
        let table = self.table.load_full();
        let selected = SmallVec::from_elem(0, table.selectors.len().div_ceil(64));
        Some(MatchingGroups { table, selectors: SmallVec::new(), selected, signals: Vec::new() })
    }

    /// Records the batch as a candidate of the selected groups. Returns whether it was recorded for
    /// all groups instead, because the table has changed since the selection. Must be called under
    /// the log's write lock, before readers can see the batch.
    pub(crate) fn mark(&self, groups: Option<&MatchingGroups>, seq: Seq) -> bool {
        let generation = self.generation.load(Ordering::Acquire);
        let selected_from = groups.map_or(0, |groups| groups.table.generation);
        if generation == selected_from {
            groups.into_iter().flat_map(MatchingGroups::signals).for_each(|s| s.add_candidate(seq));
            return false;
        }
        // Groups rarely join or leave during a push, so no second selection is made.
        self.table.load().signals().for_each(|s| s.add_candidate(seq));
        true
    }

    /// Wakes the groups for which [`Tails::mark`] recorded the batch. `all` is its result.
    pub(crate) fn wake(&self, groups: Option<&MatchingGroups>, all: bool) {
        if all {
            self.wake_all();
        } else {
            groups.into_iter().flat_map(MatchingGroups::signals).for_each(|s| s.notify.notify_waiters());
        }
    }

    pub(crate) fn wake_all(&self) {
        self.table.load().signals().for_each(|s| s.notify.notify_waiters());
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.generation.load(Ordering::Relaxed) == 0
    }

    /// Returns the group with the key. If none exists, `make` creates it with a signal that is
    /// already in the table.
    pub(crate) fn join(
        &self,
        key: GroupKey,
        query: &Arc<LogQuery>,
        make: impl FnOnce(GroupKey, Arc<Signal>) -> TailGroup,
    ) -> Arc<TailGroup> {
        let mut groups = self.groups.lock();
        if let Some(group) = groups.by_key.get(&key).and_then(Weak::upgrade) {
            return group;
        }
        let signal = Arc::new(Signal {
            query: Arc::clone(query),
            restriction: key.restriction.clone(),
            last_candidate: AtomicSeq::default(),
            notify: Notify::new(),
        });
        self.change(&mut groups, &signal, |signals| signals.push(Arc::clone(&signal)));
        let group = Arc::new(make(key.clone(), signal));
        groups.by_key.insert(key, Arc::downgrade(&group));
        group
    }

    /// Removes a group. Called when the group is dropped.
    pub(crate) fn leave(&self, key: &GroupKey, signal: &Signal) {
        let mut groups = self.groups.lock();
        // A new group may already use the key.
        if groups.by_key.get(key).is_some_and(|g| g.strong_count() == 0) {
            groups.by_key.remove(key);
        }
        self.change(&mut groups, signal, |signals| signals.retain(|s| !std::ptr::eq(&**s, signal)));
    }

    /// Publishes a table in which the selector of `signal` has other signals.
    fn change(&self, groups: &mut Groups, signal: &Signal, change: impl FnOnce(&mut Vec<Arc<Signal>>)) {
        let fingerprint = signal.restriction.as_ref().map(|restriction| *restriction.fingerprint()).unwrap_or_default();
        let key: Arc<[u8]> = signal.query.matchers().to_bytes().into_iter().chain(fingerprint.0).collect();
        let mut selectors = self.table.load().selectors.clone();
        let at = selectors.iter().position(|selector| selector.key == key).unwrap_or(selectors.len());
        let (id, mut signals) = if at < selectors.len() {
            let old = selectors.remove(at);
            (old.id, old.signals.clone())
        } else {
            groups.last_id += 1;
            (groups.last_id, Vec::new())
        };
        change(&mut signals);
        if !signals.is_empty() {
            selectors.insert(at, Selector::new(id, key, signals));
        }
        groups.last_generation += 1;
        let generation = if selectors.is_empty() { 0 } else { groups.last_generation };
        self.table.store(Arc::new(TailTable { generation, selectors }));
        self.generation.store(generation, Ordering::Release);
    }
}

impl MatchingGroups {
    /// Selects the groups that match a stream of the push, and updates the stream's cached matches.
    pub(crate) fn add(&mut self, matches: &mut TailMatches, labels: &Labels) {
        let Self { table, selectors, selected, .. } = self;
        let newest = table.selectors.last().map_or(0, |s| s.id);
        if matches.checked_through < newest {
            let checked = table.selectors.partition_point(|s| s.id <= matches.checked_through);
            matches.matching.extend(table.selectors[checked..].iter().filter(|s| s.matches(labels)).map(|s| s.id));
            matches.checked_through = newest;
        }
        matches.matching.retain(|id| {
            let Ok(index) = table.selectors.binary_search_by_key(id, |s| s.id) else {
                // The selector was dropped, unless the matches were updated with a newer table than
                // this.
                return *id > newest;
            };
            let (word, bit) = (index / 64, 1 << (index % 64));
            if selected[word] & bit == 0 {
                selected[word] |= bit;
                selectors.push(u32::try_from(index).unwrap_or(u32::MAX));
            }
            true
        });
    }

    /// Deselects groups that require a text which `body` lacks, where an index tells them. Must be
    /// called after the last [`MatchingGroups::add`].
    pub(crate) fn narrow(&mut self, body: &[u8]) {
        let Self { table, selectors, signals, .. } = self;
        selectors.retain(|at| {
            let selector = &table.selectors[*at as usize];
            let Some(index) = selector.index() else { return true };
            signals.extend(index.candidates(body).map(|group| Arc::clone(&selector.signals[group])));
            false
        });
    }

    fn signals(&self) -> impl Iterator<Item = &Arc<Signal>> {
        self.selectors.iter().flat_map(|at| &self.table.selectors[*at as usize].signals).chain(&self.signals)
    }
}
