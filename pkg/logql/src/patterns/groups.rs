//! Groups of lines that differ only in their numbers.
//!
//! Clustering is greedy, so its result depends on the order of its input. Grouping is exact and
//! does not. Clustering the sorted groups gives the same patterns for any order of the lines.

use hashbrown::HashMap;
use hashbrown::hash_map::Entry;

use super::cluster::{Cluster, TokenPattern};
use super::tokens::{TokenKind, Tokens};

/// Approximate maximum memory of all groups, in bytes. (Small in tests.)
const MAX_BYTES: usize = if cfg!(test) { 32 << 10 } else { 16 << 20 };

/// Assumed memory of a group without its texts, tokens and counts, in bytes.
const GROUP_BYTES: usize = 512;

/// Assumed memory of the count of a step, in bytes.
const COUNT_BYTES: usize = 32;

/// Maximum length of a level in bytes; lines with a longer one count as having none.
pub(super) const MAX_LEVEL_BYTES: usize = 64;

/// Terminates a part of a key. No level, shape or word contains this byte.
const END_OF_PART: u8 = 0xff;

/// Lines with equal level, shape and words.
#[derive(Debug)]
pub(super) struct Group {
    pub(super) level: Box<str>,
    /// Any of the lines.
    pub(super) line: Box<[u8]>,
    pub(super) cluster: Cluster,
}

impl Group {
    /// Returns its assumed memory in bytes.
    fn memory(&self, key: &[u8]) -> usize {
        let of_cluster =
            self.cluster.token_patterns.len() * size_of::<TokenPattern>() + self.cluster.samples.len() * COUNT_BYTES;
        GROUP_BYTES + key.len() + 2 * self.line.len() + of_cluster
    }
}

/// Lines that are grouped for a [`PatternMiner`](super::PatternMiner). This is most of its work,
/// and several threads can share it.
#[derive(Debug, Default)]
pub struct Groups {
    by_key: HashMap<Vec<u8>, Group>,
    bytes: usize,
    tokens: Tokens,
    key: Vec<u8>,
}

impl Groups {
    /// Adds a line of a level. `step` is the start time of the step it is counted for.
    pub fn add(&mut self, level: &str, step: i64, line: &[u8]) {
        if line.is_empty() {
            return;
        }
        let level = if level.len() > MAX_LEVEL_BYTES { "" } else { level };
        let Self { by_key, bytes, tokens, key } = self;
        tokens.split(line);
        key.clear();
        key.extend_from_slice(level.as_bytes());
        key.extend_from_slice(&[END_OF_PART, u8::from(tokens.open), tokens.header as u8]);
        key.extend_from_slice(&tokens.shape);
        for token in tokens.iter(line) {
            key.extend_from_slice(&[END_OF_PART, token.kind as u8]);
            if token.kind == TokenKind::Word {
                key.extend_from_slice(token.text);
            }
        }
        let group = by_key.entry_ref(key.as_slice()).or_insert_with(|| {
            let group =
                Group { level: level.into(), line: line.into(), cluster: Cluster::new(tokens.iter(line), None) };
            *bytes += group.memory(key);
            group
        });
        group.cluster.generalize(tokens.iter(line));
        if group.cluster.count(step) {
            *bytes += COUNT_BYTES;
        }
    }

    pub(super) fn merge(&mut self, other: Self) {
        for (key, group) in other.by_key {
            match self.by_key.entry(key) {
                Entry::Occupied(known) => {
                    let cluster = &mut known.into_mut().cluster;
                    let before = cluster.samples.len();
                    cluster.merge(group.cluster);
                    self.bytes += (cluster.samples.len() - before) * COUNT_BYTES;
                }
                Entry::Vacant(place) => {
                    self.bytes += group.memory(place.key());
                    place.insert(group);
                }
            }
        }
    }

    /// Returns true if the groups must be passed to the miner before more lines are added.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.bytes >= MAX_BYTES
    }

    /// Returns the groups by descending number of lines, then by key.
    pub(super) fn into_sorted(self) -> impl Iterator<Item = Group> {
        let mut all: Vec<_> = self.by_key.into_iter().collect();
        all.sort_unstable_by(|(a_key, a), (b_key, b)| (b.cluster.count, a_key).cmp(&(a.cluster.count, b_key)));
        all.into_iter().map(|(_, group)| group)
    }
}
