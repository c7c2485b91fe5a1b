//! Pattern mining for log lines, based on Drain (He, Zhu, Zheng, Lyu: Drain, an online log parsing
//! approach with fixed depth tree, ICWS 2017). A line is split into tokens. A tree of fixed depth
//! leads to a few candidate clusters. The line joins the most similar one or starts a new one.
//! Where the lines of a cluster differ, the pattern has `<_>`.
//!
//! Differences from Drain:
//! * The first level of the tree is not the number of tokens but the shape of the line: its
//!   separators and the keys of `key=value` and `"key":`.
//! * The second and last level is the leading word, the first word after the header. The header
//!   ends with the level, or before `]:`.
//! * Comparisons ignore headers and keys, and numbers weigh less than words.
//! * A leading word with many different values is finally recognised as a variable.
//!
//! Invariants:
//! * A pattern, used as line filter `|>`, passes every line that was counted for it. No two of its
//!   captures are adjacent.
//! * Every line counts for one pattern, the empty line for none. Rare patterns are evicted when
//!   there are too many. Counts are exact for patterns that were never evicted, and lower bounds
//!   for the others.
//! * The result does not depend on the order of the lines, unless `groups` overflows or patterns
//!   are evicted.
//! * Memory: the groups, at most [`MAX_CLUSTERS`] clusters of a few KiB each, and about
//!   [`MAX_SAMPLES`] counts.
//! * Work per line: its tokens are compared with at most [`MAX_LEAF_CLUSTERS`] clusters.

mod cluster;
mod groups;
mod tokens;

use std::collections::BTreeMap;

use hashbrown::HashMap;

use self::cluster::{Cluster, Similarity, TokenPattern, TokenPatterns};
pub use self::groups::Groups;
use self::tokens::{TOKEN_MARK, Token, TokenKind, Tokens};

/// Maximum number of clusters. Beyond it, the rarer half is evicted. (Small in tests.)
const MAX_CLUSTERS: usize = if cfg!(test) { 64 } else { 2048 };

/// Maximum number of counts, one per cluster and step with lines. Beyond it, the rarer half of the
/// clusters is evicted.
const MAX_SAMPLES: usize = if cfg!(test) { 512 } else { 1 << 19 };

/// Maximum number of clusters per leaf. Beyond it, a line joins the most similar one.
const MAX_LEAF_CLUSTERS: usize = if cfg!(test) { 8 } else { 64 };

/// Maximum number of leading words per shape with a leaf of their own; the others share a leaf.
const MAX_LEAVES: usize = if cfg!(test) { 16 } else { 32 };

/// Number of patterns that differ only in the leading word from which the word is a variable.
const MIN_VARIANTS: usize = 8;

/// Terminates the level in the key of a shape; no text contains this byte.
const END_OF_LEVEL: u8 = 0xff;

/// Unnamed capture.
const CAPTURE: &str = "<_>";

/// Pattern with the number of its lines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pattern {
    /// Operand for `|>`.
    pub text: String,
    /// Level of its lines, as passed to [`Groups::add`].
    pub level: String,
    /// Number of lines per step with lines, by start time of the step, sorted by time.
    pub samples: Vec<(i64, u64)>,
}

impl Pattern {
    /// Total number of lines.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.samples.iter().map(|(_, count)| count).sum()
    }
}

/// Finds the patterns of a sequence of lines.
#[derive(Debug, Default)]
pub struct PatternMiner {
    /// Lines that are not clustered yet.
    groups: Groups,
    /// Leaves by level and shape.
    shapes: HashMap<Vec<u8>, Leaves>,
    clusters: usize,
    cells: usize,
    tokens: Tokens,
    key: Vec<u8>,
}

/// Clusters of a shape by leading word; the empty word is for all others.
type Leaves = HashMap<Vec<u8>, Vec<Cluster>>;

impl PatternMiner {
    /// Adds the lines of some groups.
    pub fn add_groups(&mut self, groups: Groups) {
        self.groups.merge(groups);
        if self.groups.is_full() {
            self.cluster_groups();
        }
    }

    fn cluster_groups(&mut self) {
        for group in std::mem::take(&mut self.groups).into_sorted() {
            let cluster = self.cluster_of(&group.level, &group.line);
            let before = cluster.samples.len();
            cluster.merge(group.cluster);
            self.cells += cluster.samples.len() - before;
        }
    }

    /// Returns the cluster of a line, created or generalised to match it. The line is not counted.
    fn cluster_of(&mut self, level: &str, line: &[u8]) -> &mut Cluster {
        if self.clusters >= MAX_CLUSTERS || self.cells >= MAX_SAMPLES {
            self.evict_rare();
        }
        let tokens = &mut self.tokens;
        tokens.split(line);
        self.key.clear();
        self.key.extend_from_slice(level.as_bytes());
        self.key.extend_from_slice(&[END_OF_LEVEL, u8::from(tokens.open)]);
        self.key.extend_from_slice(&tokens.shape);
        let leaves = self.shapes.entry_ref(self.key.as_slice()).or_default();
        // If the whole line is header, its first word is the leading word.
        let words = || tokens.iter(line).enumerate().filter(|(_, token)| token.kind == TokenKind::Word);
        let leading_word = words().find(|(position, _)| *position >= tokens.header).or_else(|| words().next());
        let word = leading_word.map_or(&[][..], |(_, token)| token.text);
        let full = leaves.len() >= MAX_LEAVES && !leaves.contains_key(word);
        let leaf = leaves.entry_ref(if full { &[][..] } else { word }).or_default();
        match nearest(leaf, &tokens.iter(line), tokens.header) {
            Some((position, similarity)) if similarity.is_similar() || leaf.len() >= MAX_LEAF_CLUSTERS => {
                leaf[position].generalize(tokens.iter(line));
                &mut leaf[position]
            }
            _ => {
                self.clusters += 1;
                leaf.push_mut(Cluster::new(tokens.iter(line), leading_word.map(|(position, _)| position)))
            }
        }
    }

    /// Returns the patterns ordered by descending number of lines, then by text and level.
    #[must_use]
    pub fn finish(mut self) -> Vec<Pattern> {
        self.cluster_groups();
        let mut merged: BTreeMap<(String, String), BTreeMap<i64, u64>> = BTreeMap::new();
        for (key, leaves) in self.shapes {
            let at = key.iter().position(|b| *b == END_OF_LEVEL).unwrap_or(key.len());
            let level = String::from_utf8_lossy(&key[..at]);
            let (open, shape) = match key.get(at + 1..) {
                Some([open, shape @ ..]) => (*open != 0, shape),
                _ => (false, &[][..]),
            };
            for cluster in fold_variants(leaves.into_values().flatten()) {
                let samples =
                    merged.entry((text(shape, &cluster.token_patterns, open), level.clone().into_owned())).or_default();
                for (step, count) in cluster.samples {
                    *samples.entry(step).or_default() += count;
                }
            }
        }
        let pattern = |((text, level), samples): ((String, String), BTreeMap<_, _>)| Pattern {
            text,
            level,
            samples: samples.into_iter().collect(),
        };
        let mut patterns: Vec<_> = merged.into_iter().map(pattern).collect();
        // The sort is stable: equal counts stay in the order of their texts.
        patterns.sort_by_cached_key(|pattern| std::cmp::Reverse(pattern.count()));
        patterns
    }

    /// Evicts the rarer half of the clusters.
    fn evict_rare(&mut self) {
        let all = self.shapes.values().flat_map(HashMap::values).flatten();
        let mut counts: Vec<u64> = all.map(|cluster| cluster.count).collect();
        // There is at least one cluster, because a limit was exceeded.
        let half = counts.len() / 2;
        let (_, &mut least, more) = counts.select_nth_unstable(half);
        // Several clusters may have the smallest count of the kept half. Only those that fit stay.
        let mut remaining = more.len().max(1) - more.iter().filter(|count| **count > least).count();
        (self.clusters, self.cells) = (0, 0);
        self.shapes.retain(|_, leaves| {
            leaves.retain(|_, leaf| {
                leaf.retain(|cluster| {
                    let keep = cluster.count > least || (cluster.count == least && remaining > 0);
                    if keep {
                        remaining -= usize::from(cluster.count == least);
                        self.clusters += 1;
                        self.cells += cluster.samples.len();
                    }
                    keep
                });
                !leaf.is_empty()
            });
            !leaves.is_empty()
        });
    }
}

/// Returns the cluster most similar to a line.
fn nearest<'l>(
    leaf: &[Cluster],
    tokens: &(impl Iterator<Item = Token<'l>> + Clone),
    header: usize,
) -> Option<(usize, Similarity)> {
    let mut best: Option<(usize, Similarity)> = None;
    for (position, cluster) in leaf.iter().enumerate() {
        let similarity = cluster.similarity(tokens.clone(), header);
        if best.is_none_or(|(_, highest)| similarity.is_more_than(highest)) {
            best = Some((position, similarity));
        }
        if similarity.is_identical() {
            break;
        }
    }
    best
}

/// Merges clusters of a shape that differ only in the leading word.
fn fold_variants(clusters: impl Iterator<Item = Cluster>) -> Vec<Cluster> {
    let mut groups: HashMap<(Option<usize>, TokenPatterns), Vec<Cluster>> = HashMap::new();
    for cluster in clusters {
        let mut token_patterns = cluster.token_patterns.clone();
        if let Some(token_pattern) = cluster.leading_word.and_then(|position| token_patterns.get_mut(position)) {
            *token_pattern = TokenPattern::Any;
        }
        groups.entry((cluster.leading_word, token_patterns)).or_default().push(cluster);
    }
    let mut folded = Vec::new();
    for ((leading_word, _), mut group) in groups {
        if group.len() >= MIN_VARIANTS
            && leading_word.is_some()
            && let Some(mut all) = group.pop()
        {
            group.into_iter().for_each(|cluster| all.merge(cluster));
            group = vec![all];
        }
        folded.append(&mut group);
    }
    folded
}

/// Returns the shape with a text or a capture for each token.
fn text(shape: &[u8], token_patterns: &[TokenPattern], open: bool) -> String {
    let mut out = Vec::with_capacity(shape.len() + token_patterns.len() * 8);
    let mut token_patterns = token_patterns.iter();
    for byte in shape {
        match *byte {
            TOKEN_MARK => {
                out.extend_from_slice(token_patterns.next().and_then(TokenPattern::text).unwrap_or(CAPTURE.as_bytes()))
            }
            byte => out.push(byte),
        }
    }
    if open {
        out.extend_from_slice(CAPTURE.as_bytes());
    }
    // Separators and keys are ASCII, texts are UTF-8.
    String::from_utf8_lossy(&out).into_owned()
}

#[cfg(test)]
mod tests;
