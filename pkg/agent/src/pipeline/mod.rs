//! Runs stages over entries: those of LogQL, and those of Promtail's files.
//!
//! Invariants:
//! * A stage yields at most one entry for each that it gets. One that joins lines swaps the entry
//!   that it has completed for the one that it begins to hold.
//! * [`Pipeline::oldest_held`] covers every line that has neither left nor been dropped.

mod record;

use std::collections::{BTreeMap, HashMap};

use foldhash::fast::RandomState;
use tailwater_model::Labels;
use tailwater_source::Entry;
use tokio::time::Instant;

pub use self::record::{Record, Span, Value};

/// The label that names the tenant of an entry.
pub const TENANT_LABEL: &str = "__tenant_id__";
/// The cache of label sets is emptied at this size.
const MAX_CACHED_BYTES: usize = 8 << 20;
/// Approximate memory of a cached label set, apart from its changed texts.
const CACHED_SET_BYTES: usize = 1024;

/// The fate of an entry after a stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It goes to the next stage.
    Next,
    /// It leaves out this many stages.
    Skip(usize),
    /// The stage keeps it.
    Hold,
    /// It is dropped for this reason, or for that of [`Stage::drop_reason`].
    Drop(&'static str),
}

/// A step of a pipeline.
pub trait Stage: Send {
    /// Works on an entry.
    fn run(&mut self, record: &mut Record, shared: &mut Shared) -> Verdict;

    /// The user's name for the drops of this stage.
    fn drop_reason(&self) -> Option<&str> {
        None
    }

    /// The first chunk of which it holds a line, and the moment for the next [`Self::release`].
    fn held(&self) -> Option<(u64, Instant)> {
        None
    }

    /// Gives up the entries that are due at `now`. Without a time, it gives up all.
    fn release(&mut self, _now: Option<Instant>, _released: &mut Vec<Record>) {}
}

/// The state that the stages of a pipeline share.
pub struct Shared {
    /// The time at which the present chunk was begun.
    pub now: Instant,
    /// The entries after the present one must wait until then.
    pub pause_until: Option<Instant>,
    /// Messages for the user.
    pub notices: Vec<String>,
    /// A buffer for any use within one call of a stage.
    pub scratch: Vec<u8>,
    key: Vec<u8>,
    /// The result of each change. It keeps the labels of the input alive, whose address is in the
    /// key.
    cache: HashMap<Box<[u8]>, (Labels, Labels), RandomState>,
    cached_bytes: usize,
}

impl Shared {
    /// The present labels of an entry. Equal changes of an input give the same instance.
    pub fn labels(&mut self, record: &Record) -> Labels {
        if record.labels.is_empty() && record.keeps_base {
            return record.base.clone();
        }
        self.key.clear();
        self.key.extend_from_slice(&if record.keeps_base { record.base.address() } else { 0 }.to_le_bytes());
        for span in record.labels.iter().flat_map(|(name, value)| [*name, *value]) {
            self.key.extend_from_slice(&(span.len() as u32).to_le_bytes());
            self.key.extend_from_slice(record.text(span));
        }
        if let Some((_, labels)) = self.cache.get(&self.key[..]) {
            return labels.clone();
        }
        let text = |span: &Span| Box::<str>::from(String::from_utf8_lossy(record.text(*span)));
        let base = record.base.iter().filter(|_| record.keeps_base).map(|(name, value)| (name.into(), value.into()));
        let all: BTreeMap<_, _> =
            base.chain(record.labels.iter().map(|(name, value)| (text(name), text(value)))).collect();
        let labels = Labels::from_pairs(all.into_iter().collect());
        self.cached_bytes += CACHED_SET_BYTES + 2 * self.key.len();
        if self.cached_bytes > MAX_CACHED_BYTES {
            self.cache.clear();
            self.cached_bytes = 0;
        }
        self.cache.insert(self.key[..].into(), (record.base.clone(), labels.clone()));
        labels
    }
}

/// Lines and their bytes.
pub type Amount = (u64, u64);

/// Stages in their order.
pub struct Pipeline {
    stages: Vec<Box<dyn Stage>>,
    record: Record,
    shared: Shared,
    chunk: u64,
    dropped: BTreeMap<String, Amount>,
}

impl<S: Stage + 'static> From<S> for Pipeline {
    fn from(stage: S) -> Self {
        Self::new(vec![Box::new(stage)])
    }
}

impl Pipeline {
    /// Creates a pipeline.
    pub fn new(stages: Vec<Box<dyn Stage>>) -> Self {
        let shared = Shared {
            now: Instant::now(),
            pause_until: None,
            notices: Vec::new(),
            scratch: Vec::new(),
            key: Vec::new(),
            cache: HashMap::default(),
            cached_bytes: 0,
        };
        Self { stages, record: Record::default(), shared, chunk: 0, dropped: BTreeMap::new() }
    }

    /// Sets the number of the chunk that the next entries are from.
    pub(crate) fn begin_chunk(&mut self, number: u64) {
        (self.chunk, self.shared.now) = (number, Instant::now());
    }

    /// Returns the entry that leaves the last stage, with its labels.
    pub fn run(&mut self, entry: Entry<'_>, metadata: &[(&str, &str)]) -> Option<(&Record, Labels)> {
        self.record.reset(entry, metadata, self.chunk);
        self.run_from(0)
    }

    fn run_from(&mut self, mut at: usize) -> Option<(&Record, Labels)> {
        while let Some(stage) = self.stages.get_mut(at) {
            at += match stage.run(&mut self.record, &mut self.shared) {
                Verdict::Next => 1,
                Verdict::Skip(stages) => 1 + stages,
                Verdict::Hold => return None,
                Verdict::Drop(reason) => {
                    let (reason, bytes) = (stage.drop_reason().unwrap_or(reason), self.record.line.len() as u64);
                    match self.dropped.get_mut(reason) {
                        Some(amount) => *amount = (amount.0 + 1, amount.1 + bytes),
                        None => drop(self.dropped.insert(reason.to_owned(), (1, bytes))),
                    }
                    return None;
                }
            };
        }
        Some((&self.record, self.shared.labels(&self.record)))
    }

    /// Passes on the held entries that are due, or all.
    pub fn release(&mut self, all: bool, mut emit: impl FnMut(&Record, Labels)) {
        let mut released = Vec::new();
        self.shared.now = Instant::now();
        for at in 0..self.stages.len() {
            self.stages[at].release((!all).then_some(self.shared.now), &mut released);
            released.sort_by_key(|record| (record.chunk, record.time));
            for record in released.drain(..) {
                self.record = record;
                self.run_from(at + 1).into_iter().for_each(|(record, labels)| emit(record, labels));
            }
        }
    }

    /// The first chunk of which a stage holds a line, and the moment for the next
    /// [`Self::release`].
    pub(crate) fn oldest_held(&self) -> Option<(u64, Instant)> {
        self.stages.iter().filter_map(|stage| stage.held()).reduce(|a, b| (a.0.min(b.0), a.1.min(b.1)))
    }

    /// The moment until which a rate limit makes the next entry wait.
    pub(crate) fn take_pause(&mut self) -> Option<Instant> {
        self.shared.pause_until.take()
    }

    /// The messages since the last call.
    pub(crate) fn take_notices(&mut self) -> Vec<String> {
        std::mem::take(&mut self.shared.notices)
    }

    /// The drops since the last call, by reason.
    pub fn take_dropped(&mut self) -> BTreeMap<String, Amount> {
        std::mem::take(&mut self.dropped)
    }
}
