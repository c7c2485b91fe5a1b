//! Helpers of this crate's tests.

use crate::Pairs;

/// Parses `a=1 b=2`.
pub(crate) fn pairs(text: &str) -> Pairs {
    let pairs = text.split_whitespace().map(|pair| pair.split_once('=').unwrap());
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}
