//! Numbered positions, for the tests of crates that acknowledge chunks.

use super::{Checkpoints, Position, Progress};

impl Progress {
    /// Moves the input `key` to the position `number`.
    pub fn numbered(key: &str, number: i64) -> Self {
        Self { key: key.into(), position: Some(Position::Source { since: Some(number) }), receipt: None }
    }
}

impl Checkpoints {
    /// The number of the last acknowledged [`Progress::numbered`] of an input.
    pub fn number_of(&self, key: &str) -> Option<i64> {
        match self.get(key)? {
            Position::Source { since } => since,
            _ => None,
        }
    }
}
