//! Identifiers of arrival logs.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use ulid::Ulid;

/// Identifier of an arrival log: a ULID generated when the log is created, never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogId(Ulid);

impl LogId {
    /// A new, unique ID.
    #[must_use]
    pub fn generate() -> Self {
        Self(Ulid::generate())
    }

    /// An ID from its value, as messages hold it.
    #[must_use]
    pub const fn from_u128(v: u128) -> Self {
        Self(Ulid(v))
    }

    /// The value, for messages.
    #[must_use]
    pub const fn as_u128(self) -> u128 {
        self.0.0
    }
}

impl fmt::Display for LogId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for LogId {
    type Err = ulid::DecodeError;
    fn from_str(s: &str) -> Result<Self, Self::Err> {
        Ulid::from_string(s).map(Self)
    }
}

impl Serialize for LogId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for LogId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_id_round_trips_as_text() {
        let id = LogId::generate();
        assert_eq!(id.to_string().parse::<LogId>().unwrap(), id);
    }
}
