//! The entries of a push that were refused, for protocols that answer for each one.

/// Most refused entries that the answer to a push names.
pub const MAX_NAMED_REFUSALS: usize = 10_000;

/// The entries that were refused for one reason. A list of these names all refused entries of a
/// push, or is empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusedEntries {
    /// The text for the sender. It begins with the name that the reason has in metrics.
    pub reason: String,
    /// True if a later attempt may succeed.
    pub is_temporary: bool,
    /// Their times as they were sent.
    pub timestamps: Vec<i64>,
}

impl RefusedEntries {
    /// Returns the list of a push of which two parts have failed.
    #[must_use]
    pub fn join(one: &[Self], other: &[Self]) -> Vec<Self> {
        if one.is_empty() || other.is_empty() { Vec::new() } else { [one, other].concat() }
    }
}
