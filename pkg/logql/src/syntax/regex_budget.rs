//! The limit on the memory of a query's regular expressions.

use std::cell::Cell;

use tailwater_golang::regex::{MAX_ESTIMATED_BYTES, estimate_memory};

use crate::ast::Text;

/// Maximum memory of the regular expressions of a query, in bytes. Any 100 of them fit.
pub(crate) const MAX_REGEX_BYTES: usize = 100 * MAX_ESTIMATED_BYTES;

/// The estimated memory of the regular expressions so far.
#[derive(Debug, Default)]
pub(crate) struct RegexBudget {
    used: Cell<usize>,
}

/// The regular expressions exceed [`MAX_REGEX_BYTES`].
pub(crate) struct RegexesTooLarge;

impl RegexBudget {
    pub(crate) fn add_regex(&self, pattern: &Text) -> Result<(), RegexesTooLarge> {
        self.add(estimate_memory(pattern.as_bytes()))
    }

    /// A template can compile any pattern, even one from a line.
    pub(crate) fn add_template(&self) -> Result<(), RegexesTooLarge> {
        self.add(MAX_ESTIMATED_BYTES)
    }

    fn add(&self, bytes: usize) -> Result<(), RegexesTooLarge> {
        self.used.update(|used| used + bytes);
        if self.used.get() > MAX_REGEX_BYTES { Err(RegexesTooLarge) } else { Ok(()) }
    }
}
