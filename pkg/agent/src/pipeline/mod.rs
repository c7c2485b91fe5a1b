//! Runs stages over entries: those of LogQL, and those of Promtail's files.
//!
//! Invariants:
//! * A stage yields at most one entry for each that it gets. One that joins lines swaps the entry
//!   that it has completed for the one that it begins to hold.
//! * [`Pipeline::oldest_held`] covers every line that has neither left nor been dropped.

mod record;

use std::collections::{BTreeMap, HashMap};
use std::ops::AddAssign;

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
/// Most memory of the entries that the stages of one pipeline hold for all streams together.
const MAX_HELD_BYTES: usize = 64 << 20;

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

    /// The memory of the entries that it keeps.
    fn held_bytes(&self) -> usize {
        0
    }

    /// Gives up the entries that are due at `now`. Without a time, it gives up all that it keeps.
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
    cache: HashMap<Box<[u8]>, CachedLabels, RandomState>,
    cached_bytes: usize,
}

/// The result of some changes to the labels of an input.
struct CachedLabels {
    labels: Labels,
    /// Keeps the labels of the input alive, because their address is in the key.
    _base: Labels,
}

impl Shared {
    /// The present labels of an entry. Equal changes of an input give the same instance.
    pub fn labels(&mut self, record: &Record) -> Labels {
        if record.labels.is_empty() && record.keeps_base {
            return record.base.clone();
        }

        self.write_key(record);
        if let Some(cached) = self.cache.get(&self.key[..]) {
            return cached.labels.clone();
        }

        self.cached_bytes += CACHED_SET_BYTES + 2 * self.key.len();
        if self.cached_bytes > MAX_CACHED_BYTES {
            self.cache.clear();
            self.cached_bytes = 0;
        }

        let labels = changed_labels(record);
        self.cache.insert(self.key[..].into(), CachedLabels { labels: labels.clone(), _base: record.base.clone() });
        labels
    }

    fn write_key(&mut self, record: &Record) {
        let base_address = if record.keeps_base { record.base.address() } else { 0 };
        self.key.clear();
        self.key.extend_from_slice(&base_address.to_le_bytes());

        for span in record.labels.iter().flat_map(|(name, value)| [*name, *value]) {
            self.key.extend_from_slice(&(span.len() as u32).to_le_bytes());
            self.key.extend_from_slice(record.text(span));
        }
    }
}

/// Applies the changes of a record to the labels of its input.
fn changed_labels(record: &Record) -> Labels {
    let mut all = BTreeMap::new();
    if record.keeps_base {
        all.extend(record.base.iter().map(|(name, value)| (name.into(), value.into())));
    }

    let text = |span: &Span| Box::<str>::from(String::from_utf8_lossy(record.text(*span)));
    for (name, value) in &record.labels {
        all.insert(text(name), text(value));
    }
    Labels::from_pairs(all.into_iter().collect())
}

/// A number of lines with their size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amount {
    /// The number of lines.
    pub lines: u64,
    /// The sum of their lengths.
    pub bytes: u64,
}

impl AddAssign for Amount {
    fn add_assign(&mut self, other: Self) {
        self.lines += other.lines;
        self.bytes += other.bytes;
    }
}

/// The lines that the stages of a pipeline hold.
pub(crate) struct Held {
    /// The number of the first chunk with such a line.
    pub(crate) chunk: u64,
    /// The moment for the next [`Pipeline::release`].
    pub(crate) due: Instant,
}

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
        self.chunk = number;
        self.shared.now = Instant::now();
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
                    let reason = stage.drop_reason().unwrap_or(reason);
                    let amount = Amount { lines: 1, bytes: self.record.line.len() as u64 };
                    // `entry` would allocate a key for each line.
                    if let Some(total) = self.dropped.get_mut(reason) {
                        *total += amount;
                    } else {
                        self.dropped.insert(reason.to_owned(), amount);
                    }
                    return None;
                }
            };
        }

        Some((&self.record, self.shared.labels(&self.record)))
    }

    /// Returns true if the stages hold so much that [`Self::release`] must not wait.
    pub(crate) fn is_full(&self) -> bool {
        self.stages.iter().map(|stage| stage.held_bytes()).sum::<usize>() > MAX_HELD_BYTES
    }

    /// Passes on the held entries that are due, or all. A full pipeline passes on all.
    pub fn release(&mut self, all: bool, mut emit: impl FnMut(&Record, Labels)) {
        let is_full = self.is_full();
        if is_full {
            let limit = MAX_HELD_BYTES >> 20;
            self.shared.notices.push(format!("unfinished entries take more than {limit} MiB, and are sent in parts"));
        }

        let mut released = Vec::new();
        self.shared.now = Instant::now();
        let due = if all || is_full { None } else { Some(self.shared.now) };

        for at in 0..self.stages.len() {
            self.stages[at].release(due, &mut released);
            released.sort_by_key(|record| (record.chunk, record.time));

            for record in released.drain(..) {
                self.record = record;
                if let Some((record, labels)) = self.run_from(at + 1) {
                    emit(record, labels);
                }
            }
        }
    }

    /// Returns `None` if no stage holds a line.
    pub(crate) fn oldest_held(&self) -> Option<Held> {
        let of_stages = self.stages.iter().filter_map(|stage| stage.held()).map(|(chunk, due)| Held { chunk, due });
        of_stages.reduce(|a, b| Held { chunk: a.chunk.min(b.chunk), due: a.due.min(b.due) })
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
