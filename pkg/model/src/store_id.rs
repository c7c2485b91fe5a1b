//! The identifier of an object store.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::LogId;

/// Identifier of a store, in the form of a [`LogId`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct StoreId(LogId);

impl StoreId {
    /// A new, unique ID.
    #[must_use]
    pub fn generate() -> Self {
        Self(LogId::generate())
    }
}

impl fmt::Display for StoreId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for StoreId {
    type Err = ulid::DecodeError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(Self)
    }
}
