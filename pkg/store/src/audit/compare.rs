//! Finds the lines of a block that a day lacks without a reason. The compactor, the repair and the
//! backup all ask this before they give up a block.
//!
//! The ranges of batches in a manifest cannot answer it: a merged block names everything between
//! its first and its last batch, also what it never had. So lines are compared by their positions.
//!
//! Memory: the positions of two blocks, and [`MAX_CACHED_WORDS`]. Those of a large block can take
//! some hundred megabytes if its pushes had single lines, so a process compares one at a time.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use tailwater_model::{LogId, Seq, Timestamp};
use ulid::Ulid;

use crate::block::{BuiltBlock, LineId, OnDamage, Positions, copy_lines, read_units};
use crate::catalog::names::BlockName;
use crate::catalog::{BatchRange, BlockMeta};
use crate::objects::Objects;
use crate::removals::LineRules;
use crate::{Error, ErrorKind, inspect};

/// Maximum size of the positions that are kept for the next block, some 20 MB.
const MAX_CACHED_WORDS: usize = 1 << 18;

/// Number of lines from which a block is large.
const LARGE_BLOCK_LINES: u64 = 1 << 18;

/// Locked during a comparison with a large block.
static LARGE_COMPARISON: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// A block, and the place of its object.
#[derive(Clone, Debug)]
pub(crate) struct StoredBlock {
    pub(crate) objects: Objects,
    pub(crate) path: String,
    pub(crate) meta: Arc<BlockMeta>,
}

impl StoredBlock {
    /// Describes a block by its footer.
    ///
    /// # Errors
    /// The footer cannot be read.
    pub(crate) async fn open(objects: &Objects, path: String, name: &BlockName) -> Result<Self, Error> {
        let meta = Arc::new(Box::pin(inspect::describe(objects, &path, name)).await?);
        Ok(Self { objects: objects.clone(), path, meta })
    }
}

/// The checkpoints of logs. A log still has its later lines, and will flush them.
#[derive(Clone, Debug)]
pub struct Flushed {
    /// Flush checkpoints.
    pub logs: HashMap<LogId, Seq>,
    /// Logs that may have any lines left, unless they have a checkpoint.
    pub open: HashSet<LogId>,
    /// All other logs have flushed what they accepted before this time.
    pub others_until: Timestamp,
}

impl Flushed {
    /// Describes logs that have nothing left to flush.
    #[must_use]
    pub fn all() -> Self {
        Self { logs: HashMap::new(), open: HashSet::new(), others_until: Timestamp::MAX }
    }

    /// Raises the checkpoint of a log.
    pub fn advance(&mut self, log: LogId, through: Seq) {
        let known = self.logs.entry(log).or_default();
        *known = through.max(*known);
    }
}

/// The lines that no log will flush into a day again.
struct Settled {
    flushed: Flushed,
    /// Flushes omit what the manifest covers.
    covered: BTreeMap<LogId, Seq>,
}

impl Settled {
    fn has(&self, log: LogId, seq: Seq, accepted_at: Timestamp) -> bool {
        let Flushed { logs, open, others_until } = &self.flushed;
        let is_flushed =
            logs.get(&log).map_or(accepted_at < *others_until && !open.contains(&log), |checkpoint| seq <= *checkpoint);
        is_flushed || self.covered.get(&log).is_some_and(|covered| seq <= *covered)
    }
}

/// The result for one block.
#[derive(Debug)]
pub(crate) enum Verdict {
    /// Each of its lines is in another block, or was removed on purpose.
    Needless,
    /// The same, except for lines that their log will flush.
    Pending,
    /// The same, except for lines that cannot be read.
    Damaged,
    /// The day lacks some of its lines.
    Needed(Missing),
}

/// The lines of a block that a day lacks.
#[derive(Debug)]
pub(crate) struct Missing {
    pub(crate) block: StoredBlock,
    /// `None` for all of them.
    part: Option<Arc<Positions>>,
}

impl Missing {
    pub(crate) fn lines(&self) -> u64 {
        self.part.as_ref().map_or(self.block.meta.lines, |part| part.lines())
    }

    /// Encodes these lines as a new block. Returns `None` if the block has no others.
    ///
    /// # Errors
    /// The block cannot be read.
    pub(crate) async fn extract(&self) -> Result<Option<BuiltBlock>, Error> {
        let Some(part) = self.part.clone() else { return Ok(None) };
        let StoredBlock { objects, path, .. } = &self.block;
        copy_lines(objects, path, OnDamage::Skip, move |line| part.contains(line.log, line.position)).await.map(Some)
    }
}

/// The lines of a block that were not removed on purpose.
#[derive(Default)]
struct Wanted {
    settled: Positions,
    pending: Positions,
    /// Number of all lines that were read.
    readable_lines: u64,
}

/// The blocks of a day, with which others are compared.
pub(crate) struct Comparison {
    removable: Arc<LineRules>,
    settled: Arc<Settled>,
    /// The blocks by their earliest timestamps.
    present: BTreeMap<(i64, Ulid), StoredBlock>,
    /// Longest time range among them, in nanoseconds.
    longest: i64,
    cache: HashMap<Ulid, Arc<Positions>>,
    cached_words: usize,
    /// Those whose objects have turned out not to exist.
    pub(crate) vanished: HashSet<Ulid>,
}

impl Comparison {
    /// `flushed` must be older than the manifest from which `covered` and the blocks come.
    pub(crate) fn new(removable: Arc<LineRules>, flushed: Flushed, covered: BTreeMap<LogId, Seq>) -> Self {
        Self {
            removable,
            settled: Arc::new(Settled { flushed, covered }),
            present: BTreeMap::new(),
            longest: 0,
            cache: HashMap::new(),
            cached_words: 0,
            vanished: HashSet::new(),
        }
    }

    /// Notes that the day has the lines of a block.
    pub(crate) fn add(&mut self, block: StoredBlock) {
        self.longest = self.longest.max(block.meta.max.saturating_sub(block.meta.min));
        self.present.insert((block.meta.min, block.meta.id), block);
    }

    /// Returns true if no log will flush any line of the block again.
    pub(super) fn is_settled(&self, block: &BlockMeta) -> bool {
        block.logs.iter().all(|range| self.settled.has(range.log, range.last, Timestamp(block.created)))
    }

    /// Returns true if the checkpoints of all logs of the block are known.
    pub(super) fn knows_logs_of(&self, block: &BlockMeta) -> bool {
        block.logs.iter().all(|range| self.settled.flushed.logs.contains_key(&range.log))
    }

    /// Compares a block with those that were added.
    ///
    /// # Errors
    /// The store fails, the block does not exist, or one of the blocks has a newer version.
    pub(crate) async fn judge(&mut self, block: &StoredBlock) -> Result<Verdict, Error> {
        let meta = &block.meta;
        if self.removable.match_all(meta.max, Timestamp(meta.created)) {
            return Ok(Verdict::Needless);
        }

        let others = self.overlapping(meta);
        let whole = Verdict::Needed(Missing { block: block.clone(), part: None });
        let is_settled = self.is_settled(meta);
        if others.is_empty() && !self.removable.may_match(meta) {
            if is_settled {
                return Ok(whole);
            }
            if !meta.logs.iter().any(|range| self.settled.has(range.log, range.first, Timestamp::MIN)) {
                return Ok(Verdict::Pending);
            }
        }

        let is_large = others.iter().chain([block]).any(|block| block.meta.lines > LARGE_BLOCK_LINES);
        let _turn = if is_large { Some(LARGE_COMPARISON.lock().await) } else { None };
        let Wanted { mut settled, mut pending, readable_lines } = self.read_wanted(block).await?;
        for other in &others {
            if settled.is_empty() && pending.is_empty() {
                break;
            }
            let present = self.positions_of(other).await?;
            settled.subtract(&present);
            pending.subtract(&present);
        }

        Ok(match settled.lines() {
            0 if readable_lines < meta.lines => Verdict::Damaged,
            0 if pending.is_empty() => Verdict::Needless,
            0 => Verdict::Pending,
            lines if lines == readable_lines => whole,
            _ => Verdict::Needed(Missing { block: block.clone(), part: Some(Arc::new(settled)) }),
        })
    }

    /// Returns the added blocks that may share a line with this one.
    fn overlapping(&self, block: &BlockMeta) -> Vec<StoredBlock> {
        let from = (block.min.saturating_sub(self.longest), Ulid::nil());
        let near = self.present.range(from..).map(|(_, other)| other).take_while(|other| other.meta.min <= block.max);
        near.filter(|other| other.meta.may_share_lines(block)).cloned().collect()
    }

    async fn read_wanted(&self, block: &StoredBlock) -> Result<Wanted, Error> {
        let removable = Arc::clone(&self.removable);
        let settled = Arc::clone(&self.settled);
        read_units(&block.objects, &block.path, move |units| {
            let mut filter = removable.filter();
            let mut wanted = Wanted::default();
            units.visit(OnDamage::Skip, |unit| {
                wanted.readable_lines += unit.entries.lines();
                for (LineId { log, position, .. }, is_kept) in unit.ids().zip(filter.kept(&unit.entries)) {
                    if is_kept && settled.has(log, position.seq, position.accepted_at) {
                        wanted.settled.insert(log, position);
                    } else if is_kept {
                        wanted.pending.insert(log, position);
                    }
                }
            })?;
            Ok(wanted)
        })
        .await
    }

    /// Returns the positions of the lines that a query would get from a block.
    async fn positions_of(&mut self, block: &StoredBlock) -> Result<Arc<Positions>, Error> {
        if let Some(cached) = self.cache.get(&block.meta.id) {
            return Ok(Arc::clone(cached));
        }
        if self.cached_words > MAX_CACHED_WORDS {
            self.cache.clear();
            self.cached_words = 0;
        }

        let positions = Arc::new(match read_positions(block).await {
            Err(Error::Corrupt { .. }) => Positions::default(),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                self.vanished.insert(block.meta.id);
                Positions::default()
            }
            read => read?,
        });
        self.cached_words += positions.words();
        self.cache.insert(block.meta.id, Arc::clone(&positions));
        Ok(positions)
    }
}

async fn read_positions(block: &StoredBlock) -> Result<Positions, Error> {
    read_units(&block.objects, &block.path, |units| {
        let mut positions = Positions::default();
        units.visit(OnDamage::Skip, |unit| {
            for line in unit.ids() {
                positions.insert(line.log, line.position);
            }
        })?;
        Ok(positions)
    })
    .await
}

/// Returns true if the ranges of other blocks include the first and last batches of this one.
pub(super) fn is_spanned(block: &BlockMeta, others: &[Arc<BlockMeta>]) -> bool {
    let ranges = others.iter().flat_map(|other| &other.logs);
    let mut ends = block
        .logs
        .iter()
        .flat_map(|range| [BatchRange { last: range.first, ..*range }, BatchRange { first: range.last, ..*range }]);
    ends.all(|end| ranges.clone().any(|range| range.overlaps(end)))
}
