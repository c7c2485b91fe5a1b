//! Detection of lines that an earlier push had, which queries count once
//! (`docs/adr/0013-equal-entries.md`).
//!
//! A feed remembers the fingerprints of its latest lines, and for much longer one fingerprint of
//! each push, its *witness*. A line among the latest is a repeat. A line is *doubtful* if its push
//! has a witness, or if its timestamp is older than all witnesses. Windows that would count a
//! doubtful line are loaded again. Any other line is new, however far it is out of order.
//!
//! Two kinds of repeats thus count twice until their window is loaded again or has passed them:
//! * a part of a push without its witness, after the lines have left the latest ones;
//! * a line that was dated ahead, if its first copy is older than all witnesses and its timestamp
//!   is not.
//!
//! A load counts as an instant query does at that time, which in a cluster may be twice.

use std::hash::BuildHasher as _;

use foldhash::quality::RandomState;
use foldhash::{HashMap, HashSet};
use tailwater_model::{LogId, Occurrences, Timestamp};

use super::dispatch::Line;

/// Highest memory per unit of a generation's capacity, in all four tables together, in bytes.
const BYTES_PER_LINE: usize = 160;

/// Bounds of the number of lines, and of witnesses, after which a new generation begins.
const MIN_GENERATION: usize = 256;
const MAX_GENERATION: usize = 110_000;

/// The relation of a line to earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Novelty {
    New,
    Repeat,
    /// Only a query can tell whether the line counts.
    Doubtful,
}

/// See the module documentation.
pub(super) struct Repeats {
    hasher: RandomState,
    /// The lines of the current and the previous generation, by a hash of their batch.
    latest: Occurrences<u64, u32>,
    /// The lines of the current generation.
    current: Occurrences<u64, u32>,
    witnesses: Witnesses,
    previous_witnesses: Witnesses,
    /// Time since which every accepted push has a witness.
    known_since: Timestamp,
}

#[derive(Default)]
struct Witnesses {
    fingerprints: HashSet<u64>,
    /// Latest acceptance time of their pushes.
    until: Timestamp,
}

impl Repeats {
    /// Creates a memory that knows no line accepted before `since`.
    pub(super) fn new(since: Timestamp) -> Self {
        Self {
            hasher: RandomState::default(),
            latest: Occurrences::default(),
            current: Occurrences::default(),
            witnesses: Witnesses::default(),
            previous_witnesses: Witnesses::default(),
            known_since: since,
        }
    }

    /// Sets the novelty of the lines of whole batches, and remembers them in about `max_bytes`.
    pub(super) fn classify(&mut self, log: LogId, lines: &mut [Line<'_>], max_bytes: usize) {
        self.rotate((max_bytes / BYTES_PER_LINE).clamp(MIN_GENERATION, MAX_GENERATION));

        let mut new_witnesses = HashMap::default();
        let mut repeated_batches = HashSet::default();
        for line in &mut *lines {
            let matched = line.matched;
            let fingerprint = self.hasher.hash_one((matched.stream_hash, matched.timestamp, line.text, &line.metadata));
            let batch = self.hasher.hash_one((log, matched.seq)) as u32;
            self.current.insert(fingerprint, batch);

            if !self.latest.insert(fingerprint, batch) {
                line.novelty = Novelty::Repeat;
            } else if self.is_witness(fingerprint) {
                repeated_batches.insert(matched.seq);
            }
            new_witnesses.entry(matched.seq).or_insert(fingerprint);
        }

        for line in lines {
            let is_unknown = line.matched.timestamp < self.known_since || repeated_batches.contains(&line.matched.seq);
            if is_unknown && line.novelty == Novelty::New {
                line.novelty = Novelty::Doubtful;
            }
            self.witnesses.until = self.witnesses.until.max(line.matched.accepted_at);
        }
        self.witnesses.fingerprints.extend(new_witnesses.into_values());
    }

    /// Estimates the memory in bytes.
    pub(super) fn memory(&self) -> usize {
        let witnesses = self.witnesses.fingerprints.capacity() + self.previous_witnesses.fingerprints.capacity();
        (self.latest.counts() + self.current.counts()) * 32 + witnesses * 10
    }

    fn is_witness(&self, fingerprint: u64) -> bool {
        [&self.witnesses, &self.previous_witnesses].iter().any(|known| known.fingerprints.contains(&fingerprint))
    }

    fn rotate(&mut self, capacity: usize) {
        if self.current.counts() >= capacity {
            self.latest = std::mem::take(&mut self.current);
        }
        if self.witnesses.fingerprints.len() >= capacity {
            self.known_since = self.known_since.max(self.previous_witnesses.until);
            self.previous_witnesses = std::mem::take(&mut self.witnesses);
        }
    }
}
