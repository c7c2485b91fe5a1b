//! The header or the claims of a JWT.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::de::{Deserialize, Deserializer, Error as _, MapAccess, Visitor};
use serde_json::{Map, Value};
use tailwater_model::Timestamp;

use crate::{Cause, CredentialError};

/// The seconds since 1970 that fit into a [`Timestamp`].
const SECONDS: std::ops::Range<f64> = 0.0..9e9;

/// A JSON object without repeated names, of which two parsers might take different values.
pub(super) struct Object(Map<String, Value>);

impl Object {
    pub(super) fn decode(part: &str) -> Option<Self> {
        let json = URL_SAFE_NO_PAD.decode(part).ok()?;
        serde_json::from_slice(&json).ok()
    }

    /// The value at a path with dots. A name may contain dots itself, as URLs do.
    pub(super) fn get(&self, path: &str) -> Option<&Value> {
        find(&self.0, path)
    }

    pub(super) fn text(&self, path: &str) -> Option<&str> {
        self.get(path)?.as_str()
    }

    /// A text or a list of texts; empty for anything else.
    pub(super) fn texts(&self, path: &str) -> Vec<&str> {
        match self.get(path) {
            Some(Value::String(text)) => vec![text],
            Some(Value::Array(items)) => items.iter().map(Value::as_str).collect::<Option<_>>().unwrap_or_default(),
            _ => Vec::new(),
        }
    }

    /// Like [`Self::texts`], or the keys of an object, in which Zitadel sends roles. A key counts
    /// if its value is `true`, or has members.
    pub(super) fn names(&self, path: &str) -> Vec<&str> {
        let Some(Value::Object(members)) = self.get(path) else { return self.texts(path) };
        let granted = members.iter().filter(|(_, value)| match value {
            Value::Object(members) => !members.is_empty(),
            Value::Array(items) => !items.is_empty(),
            plain => plain.as_bool() == Some(true),
        });
        granted.map(|(name, _)| name.as_str()).collect()
    }

    /// Takes the members of `other` whose names are new.
    pub(super) fn add_missing(&mut self, other: Self) {
        for (name, value) in other.0 {
            self.0.entry(name).or_insert(value);
        }
    }

    /// A time in whole seconds. `None` if the claim is missing.
    pub(super) fn time(&self, name: &str) -> Result<Option<Timestamp>, CredentialError> {
        let Some(value) = self.0.get(name) else { return Ok(None) };
        match value.as_f64() {
            Some(seconds) if SECONDS.contains(&seconds) => Ok(Some(Timestamp(seconds as i64 * 1_000_000_000))),
            _ => Err(CredentialError::invalid(Cause::Claim, format!("{name} is no number of seconds since 1970"))),
        }
    }
}

fn find<'v>(object: &'v Map<String, Value>, path: &str) -> Option<&'v Value> {
    if let Some(value) = object.get(path) {
        return Some(value);
    }

    path.match_indices('.').find_map(|(dot, _)| {
        let inner = object.get(&path[..dot])?.as_object()?;
        find(inner, &path[dot + 1..])
    })
}

impl<'de> Deserialize<'de> for Object {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Map::new()))
    }
}

impl<'de> Visitor<'de> for Object {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut members: A) -> Result<Self, A::Error> {
        while let Some((name, value)) = members.next_entry()? {
            if self.0.insert(name, value).is_some() {
                return Err(A::Error::custom("a name is repeated"));
            }
        }
        Ok(self)
    }
}
