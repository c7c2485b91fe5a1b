//! Clusters of similar lines: their common pattern and their counts.
//!
//! Invariant: a token pattern matches every token it was created from. Generalisation only adds
//! matches.

use std::collections::BTreeMap;

use super::tokens::{Token, TokenKind};

/// Weight of words in a comparison.
const WORD_WEIGHT: u32 = 2;

/// Weight of numbers in a comparison. Numbers in the same position are weaker evidence than equal
/// words.
const NUMBER_WEIGHT: u32 = 1;

/// Minimum similarity of a line to its cluster, in tenths.
const MIN_SIMILARITY_TENTHS: u32 = 6;

/// Pattern of one token position in the lines of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum TokenPattern {
    /// Fixed word.
    Word(Box<[u8]>),
    /// Fixed number.
    FixedNumber(Box<[u8]>),
    /// Any number.
    Number,
    /// Any token.
    Any,
}

impl TokenPattern {
    fn new(token: Token<'_>) -> Self {
        match token.kind {
            TokenKind::Word => Self::Word(token.text.into()),
            TokenKind::Number => Self::FixedNumber(token.text.into()),
            TokenKind::Opaque => Self::Any,
        }
    }

    /// Returns the text if it is fixed.
    pub(super) fn text(&self) -> Option<&[u8]> {
        match self {
            Self::Word(text) | Self::FixedNumber(text) => Some(text),
            Self::Number | Self::Any => None,
        }
    }

    /// Returns true if only numbers match.
    pub(super) fn is_number(&self) -> bool {
        matches!(self, Self::FixedNumber(_) | Self::Number)
    }

    /// Generalises the pattern so that it also matches another token.
    fn generalize(&mut self, text: Option<&[u8]>, is_number: bool) {
        if text.is_none() || self.text() != text {
            *self = if self.is_number() && is_number { Self::Number } else { Self::Any };
        }
    }
}

/// Patterns of all token positions.
pub(super) type TokenPatterns = Box<[TokenPattern]>;

/// Weighted share of equal tokens.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Similarity {
    same: u32,
    of: u32,
}

impl Similarity {
    /// Returns true if the line belongs to the cluster.
    pub(super) fn is_similar(self) -> bool {
        self.same * 10 >= self.of * MIN_SIMILARITY_TENTHS
    }

    /// Returns true if all compared tokens are equal.
    pub(super) fn is_identical(self) -> bool {
        self.same == self.of
    }

    pub(super) fn is_more_than(self, other: Self) -> bool {
        // The shapes are equal, so the totals are similar.
        u64::from(self.same) * u64::from(other.of.max(1)) > u64::from(other.same) * u64::from(self.of.max(1))
    }
}

/// Similar lines of one shape.
#[derive(Debug)]
pub(super) struct Cluster {
    pub(super) token_patterns: TokenPatterns,
    /// Position of the leading word, which selected the leaf of the tree.
    pub(super) leading_word: Option<usize>,
    pub(super) count: u64,
    /// Number of lines by start time of their step.
    pub(super) samples: BTreeMap<i64, u64>,
}

impl Cluster {
    pub(super) fn new<'l>(tokens: impl Iterator<Item = Token<'l>>, leading_word: Option<usize>) -> Self {
        Self {
            token_patterns: tokens.map(TokenPattern::new).collect(),
            leading_word,
            count: 0,
            samples: BTreeMap::new(),
        }
    }

    /// Compares a line with the same number of tokens to the cluster, excluding its header.
    pub(super) fn similarity<'l>(&self, tokens: impl Iterator<Item = Token<'l>>, header: usize) -> Similarity {
        let mut all = Similarity::default();
        for (token_pattern, token) in self.token_patterns.iter().zip(tokens).skip(header) {
            let (same, of) = match (token_pattern, token.kind) {
                (_, TokenKind::Opaque) => continue,
                (TokenPattern::Word(word), TokenKind::Word) if **word == *token.text => (WORD_WEIGHT, WORD_WEIGHT),
                (TokenPattern::FixedNumber(_) | TokenPattern::Number, TokenKind::Number) => {
                    (NUMBER_WEIGHT, NUMBER_WEIGHT)
                }
                (TokenPattern::Any, TokenKind::Number) => (0, NUMBER_WEIGHT),
                _ => (0, WORD_WEIGHT),
            };
            all.same += same;
            all.of += of;
        }
        all
    }

    /// Generalises the patterns so that they match another line.
    pub(super) fn generalize<'l>(&mut self, tokens: impl Iterator<Item = Token<'l>>) {
        for (token_pattern, token) in self.token_patterns.iter_mut().zip(tokens) {
            token_pattern
                .generalize((token.kind != TokenKind::Opaque).then_some(token.text), token.kind == TokenKind::Number);
        }
    }

    /// Counts a line. Returns true if it is the first of its step.
    pub(super) fn count(&mut self, step: i64) -> bool {
        let count = self.samples.entry(step).or_default();
        *count += 1;
        self.count += 1;
        *count == 1
    }

    /// Merges a cluster of the same shape.
    pub(super) fn merge(&mut self, other: Self) {
        for (token_pattern, other) in self.token_patterns.iter_mut().zip(&other.token_patterns) {
            token_pattern.generalize(other.text(), other.is_number());
        }
        self.count += other.count;
        for (step, count) in other.samples {
            *self.samples.entry(step).or_default() += count;
        }
    }
}
