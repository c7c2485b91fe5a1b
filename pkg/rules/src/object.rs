//! A group as an object of the store. `docs/formats/rules.md` describes the key and the bytes.
//!
//! Invariants:
//! * Loki reads these objects, and its objects are read here. Fields that it lacks begin at 100.
//! * Decoding does not check queries and templates, so a rule that cannot run is still listed.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use prost::Message;

use crate::{Error, Pairs, Rule, RuleGroup, RuleKind};

/// Returns the key of a group below its tenant's folder.
#[must_use]
pub fn key(namespace: &str, group: &str) -> String {
    format!("{}/{}", URL_SAFE.encode(namespace), URL_SAFE.encode(group))
}

/// Returns the namespace and the group's name, or `None` for a text that [`key`] does not give.
#[must_use]
pub fn parse_key(key: &str) -> Option<(String, String)> {
    let decode = |part: &str| String::from_utf8(URL_SAFE.decode(part).ok()?).ok().filter(|name| !name.is_empty());
    let (namespace, group) = key.split_once('/')?;
    Some((decode(namespace)?, decode(group)?))
}

/// Encodes a group.
#[must_use]
pub fn encode(tenant: &str, namespace: &str, group: &RuleGroup) -> Vec<u8> {
    let stored = StoredGroup {
        name: group.name.clone(),
        namespace: namespace.to_owned(),
        interval: Some(group.interval.into()),
        rules: group.rules.iter().map(|rule| encode_rule(group, rule)).collect(),
        tenant: tenant.to_owned(),
        limit: i64::try_from(group.limit).unwrap_or(i64::MAX),
        query_offset: group.query_offset.map(Into::into),
        labels: encode_pairs(group.labels.clone()),
        role: group.role.clone(),
    };
    stored.encode_to_vec()
}

fn encode_rule(group: &RuleGroup, rule: &Rule) -> StoredRule {
    let name_if = |kind| if rule.kind == kind { rule.name.clone() } else { String::new() };
    StoredRule {
        expr: rule.expr.clone(),
        record: name_if(RuleKind::Record),
        alert: name_if(RuleKind::Alert),
        pending_for: Some(rule.pending_for.into()),
        labels: encode_pairs(group.labels_of(rule)),
        annotations: encode_pairs(rule.annotations.clone()),
        keep_firing_for: (!rule.keep_firing_for.is_zero()).then(|| rule.keep_firing_for.into()),
        inherited_labels: group.labels.keys().filter(|name| !rule.labels.contains_key(*name)).cloned().collect(),
    }
}

fn encode_pairs(pairs: Pairs) -> Vec<StoredPair> {
    pairs.into_iter().map(|(name, value)| StoredPair { name, value }).collect()
}

/// Decodes a group.
///
/// # Errors
/// The bytes are no such message, or a name or a duration in it is impossible.
pub fn decode(bytes: &[u8]) -> Result<RuleGroup, Error> {
    let stored = StoredGroup::decode(bytes).map_err(|error| Error::Object(error.to_string()))?;
    if stored.name.is_empty() {
        return Err(Error::Object("it has no name".to_owned()));
    }

    Ok(RuleGroup {
        name: stored.name,
        interval: stored.interval.unwrap_or_default().try_into()?,
        limit: u64::try_from(stored.limit).unwrap_or(0),
        query_offset: stored.query_offset.map(TryInto::try_into).transpose()?,
        labels: decode_pairs(stored.labels),
        rules: stored.rules.into_iter().map(decode_rule).collect::<Result<_, _>>()?,
        role: stored.role,
    })
}

fn decode_rule(stored: StoredRule) -> Result<Rule, Error> {
    let (kind, name) = match (stored.alert.is_empty(), stored.record.is_empty()) {
        (false, true) => (RuleKind::Alert, stored.alert),
        (true, false) => (RuleKind::Record, stored.record),
        _ => return Err(Error::Object("a rule must have either an alert's or a record's name".to_owned())),
    };

    let mut labels = decode_pairs(stored.labels);
    for name in &stored.inherited_labels {
        labels.remove(name);
    }

    Ok(Rule {
        kind,
        name,
        expr: stored.expr,
        pending_for: stored.pending_for.unwrap_or_default().try_into()?,
        keep_firing_for: stored.keep_firing_for.unwrap_or_default().try_into()?,
        labels,
        annotations: decode_pairs(stored.annotations),
    })
}

fn decode_pairs(pairs: Vec<StoredPair>) -> Pairs {
    pairs.into_iter().map(|pair| (pair.name, pair.value)).collect()
}

#[derive(Message)]
struct StoredGroup {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    namespace: String,
    #[prost(message, optional, tag = "3")]
    interval: Option<StoredDuration>,
    #[prost(message, repeated, tag = "4")]
    rules: Vec<StoredRule>,
    #[prost(string, tag = "6")]
    tenant: String,
    #[prost(int64, tag = "10")]
    limit: i64,
    #[prost(message, optional, tag = "100")]
    query_offset: Option<StoredDuration>,
    #[prost(message, repeated, tag = "101")]
    labels: Vec<StoredPair>,
    #[prost(string, optional, tag = "102")]
    role: Option<String>,
}

#[derive(Message)]
struct StoredRule {
    #[prost(string, tag = "1")]
    expr: String,
    #[prost(string, tag = "2")]
    record: String,
    #[prost(string, tag = "3")]
    alert: String,
    #[prost(message, optional, tag = "4")]
    pending_for: Option<StoredDuration>,
    /// Includes the labels of the group, so that they apply in Loki too.
    #[prost(message, repeated, tag = "5")]
    labels: Vec<StoredPair>,
    #[prost(message, repeated, tag = "6")]
    annotations: Vec<StoredPair>,
    #[prost(message, optional, tag = "100")]
    keep_firing_for: Option<StoredDuration>,
    /// Names of those labels that come from the group.
    #[prost(string, repeated, tag = "101")]
    inherited_labels: Vec<String>,
}

#[derive(Message)]
struct StoredPair {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    value: String,
}

#[derive(Message)]
struct StoredDuration {
    #[prost(int64, tag = "1")]
    seconds: i64,
    #[prost(int32, tag = "2")]
    nanos: i32,
}

impl From<Duration> for StoredDuration {
    fn from(duration: Duration) -> Self {
        Self {
            seconds: i64::try_from(duration.as_secs()).unwrap_or(i64::MAX),
            nanos: duration.subsec_nanos().cast_signed(),
        }
    }
}

impl TryFrom<StoredDuration> for Duration {
    type Error = Error;

    /// Accepts the durations that a file can have, which fit 63 bits of nanoseconds.
    fn try_from(stored: StoredDuration) -> Result<Self, Error> {
        let nanos = stored.seconds.checked_mul(1_000_000_000).and_then(|nanos| nanos.checked_add(stored.nanos.into()));
        let nanos = nanos.and_then(|nanos| u64::try_from(nanos).ok());
        nanos.map(Self::from_nanos).ok_or_else(|| Error::Object("a duration is negative or too long".to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The bytes of release 0.3.0, which every later one must read.
    const RELEASED: &[u8] = b"\x0a\x01g\x12\x02ns\x1a\x02\x08\x3c\
        \x22\x28\x0a\x011\x1a\x01A\x22\x04\x10\xc0\x84\x3d\x2a\x06\x0a\x01a\x12\x011\x2a\x03\x0a\x01b\
        \x32\x04\x0a\x02to\xa2\x06\x02\x08\x05\xaa\x06\x01a\
        \x32\x01t\x50\x07\xa2\x06\x00\xaa\x06\x06\x0a\x01a\x12\x011\xb2\x06\x03dev";

    #[test]
    fn released_bytes_stay_the_same_group() {
        let text = "{name: g, interval: 1m, limit: 7, query_offset: 0s, labels: {a: 1}, rules: [
            {alert: A, expr: 1, for: 1ms, keep_firing_for: 5s, labels: {b: ''}, annotations: {to: ''}}]}";
        let group = RuleGroup { role: Some("dev".to_owned()), ..crate::parse_group(text).unwrap() };

        assert_eq!(decode(RELEASED), Ok(group.clone()));
        assert_eq!(encode("t", "ns", &group), RELEASED);
    }

    #[test]
    fn unknown_fields_and_invalid_queries_are_read() {
        let group = decode(b"\x0a\x01g\x4a\x01x\x22\x06\x0a\x01(\x12\x01r").unwrap();

        assert_eq!(group.rules[0].kind, RuleKind::Record);
        assert!(matches!(crate::CompiledRule::new(&group, &group.rules[0]), Err(Error::Expr(_))));
    }

    #[test]
    fn damaged_objects_are_errors() {
        let negative = b"\x0a\x01g\x1a\x0b\x08\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01";
        for bytes in [&b""[..], &RELEASED[..20], b"name: g", b"\x0a\x01g\x22\x00", negative] {
            assert!(matches!(decode(bytes), Err(Error::Object(_))), "{bytes:?}");
        }
    }

    #[test]
    fn keys_are_padded_base64url() {
        assert_eq!(key("a/b?", "~~~"), "YS9iPw==/fn5-");
        assert_eq!(parse_key("YS9iPw==/fn5-"), Some(("a/b?".to_owned(), "~~~".to_owned())));

        for other in ["", "YQ==", "YQ==/", "YQ/YQ", "YQ==/YQ==/YQ==", "YQ==/_w=="] {
            assert_eq!(parse_key(other), None, "{other}");
        }
    }
}
