//! Decoder of tail frames, for clients of any Loki-compatible server.
//!
//! Both forms are accepted: `/loki/api/v1` has labels as objects and times in nanoseconds,
//! `/api/prom` has labels as text and times in RFC 3339. Unknown fields and notices are skipped and
//! lists may be `null`, because servers of other versions send frames too.

use std::collections::BTreeMap;
use std::fmt;

use serde::Deserialize;
use serde::de::value::MapAccessDeserializer;
use serde::de::{self, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use tailwater_model::Timestamp;

use super::Notice;
use crate::{Error, labels};

/// A decoded frame of a tail.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TailFrame {
    /// Stream objects in the order of the frame.
    pub streams: Vec<TailStream>,
    /// Entries that the server dropped.
    pub dropped: Vec<DroppedEntry>,
    /// Notices of known types.
    pub notices: Vec<Notice>,
    /// Present in the first frame after a resume token was accepted. False if lines are missing.
    pub resumed: Option<bool>,
    /// Token that resumes the tail after this frame.
    pub resume: Option<String>,
}

/// A stream object. Frames and the results of log queries have the same ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct TailStream {
    /// Labels of the stream, or of the entries too if the server does not categorize labels.
    #[serde(rename = "stream", alias = "labels", deserialize_with = "deserialize_labels")]
    pub labels: BTreeMap<String, String>,
    /// Entries in the order of the frame.
    #[serde(rename = "values", alias = "entries")]
    pub entries: Vec<TailEntry>,
}

/// An entry of a stream object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TailEntry {
    /// Time of the entry.
    pub timestamp: Timestamp,
    /// Line after the pipeline of the query.
    pub line: String,
    /// Structured metadata. Empty if the server does not categorize labels.
    pub metadata: BTreeMap<String, String>,
    /// Labels that the query extracted. Empty if the server does not categorize labels.
    pub parsed: BTreeMap<String, String>,
}

/// An entry that the server dropped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct DroppedEntry {
    /// Time of the entry.
    #[serde(alias = "Timestamp", deserialize_with = "deserialize_timestamp")]
    pub timestamp: Timestamp,
    /// Labels of the entry.
    #[serde(default, alias = "Labels", deserialize_with = "deserialize_optional_labels")]
    pub labels: BTreeMap<String, String>,
}

/// Decodes a frame of `/loki/api/v1/tail` or `/api/prom/tail`.
///
/// # Errors
/// [`Error::Malformed`] if `text` is not such a frame.
pub fn decode_tail(text: &[u8]) -> Result<TailFrame, Error> {
    let frame: RawFrame = serde_json::from_slice(text).map_err(|e| Error::malformed(e.to_string()))?;
    Ok(TailFrame {
        streams: frame.streams.unwrap_or_default(),
        dropped: frame.dropped_entries.unwrap_or_default(),
        notices: frame.notices.unwrap_or_default().into_iter().filter_map(RawNotice::into_known).collect(),
        resumed: frame.resumed,
        resume: frame.resume.filter(|token| !token.is_empty()),
    })
}

#[derive(Deserialize)]
struct RawFrame {
    streams: Option<Vec<TailStream>>,
    dropped_entries: Option<Vec<DroppedEntry>>,
    notices: Option<Vec<RawNotice>>,
    resumed: Option<bool>,
    resume: Option<String>,
}

#[derive(Deserialize)]
struct RawNotice {
    r#type: String,
    #[serde(default)]
    what: String,
    #[serde(default)]
    reason: String,
    #[serde(default)]
    nodes: Vec<String>,
    member: Option<String>,
}

impl RawNotice {
    fn into_known(self) -> Option<Notice> {
        let Self { r#type, what, reason, nodes, member } = self;
        Some(match r#type.as_str() {
            "away" => Notice::Away { what, reason, member },
            "back" => Notice::Back { what, member },
            "draining" => Notice::Draining { nodes },
            "no_token" => Notice::NoToken { reason },
            _ => return None,
        })
    }
}

/// Third element of an entry, if the server categorizes labels.
#[derive(Default, Deserialize)]
struct EntryLabels {
    #[serde(default, rename = "structuredMetadata")]
    metadata: BTreeMap<String, String>,
    #[serde(default)]
    parsed: BTreeMap<String, String>,
}

#[derive(Deserialize)]
struct LegacyEntry {
    ts: TimestampText,
    line: String,
}

impl<'de> Deserialize<'de> for TailEntry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct EntryVisitor;
        impl<'de> Visitor<'de> for EntryVisitor {
            type Value = TailEntry;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("[\"<timestamp>\", \"<line>\", {…}]")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<TailEntry, A::Error> {
                let TimestampText(timestamp) =
                    seq.next_element()?.ok_or_else(|| de::Error::invalid_length(0, &self))?;
                let line = seq.next_element()?.ok_or_else(|| de::Error::invalid_length(1, &self))?;
                let labels = seq.next_element::<Option<EntryLabels>>()?.flatten().unwrap_or_default();
                while seq.next_element::<IgnoredAny>()?.is_some() {}
                Ok(TailEntry { timestamp, line, metadata: labels.metadata, parsed: labels.parsed })
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<TailEntry, A::Error> {
                let LegacyEntry { ts, line } = LegacyEntry::deserialize(MapAccessDeserializer::new(map))?;
                Ok(TailEntry { timestamp: ts.0, line, ..TailEntry::default() })
            }
        }
        deserializer.deserialize_any(EntryVisitor)
    }
}

/// A time as text: decimal nanoseconds or RFC 3339.
struct TimestampText(Timestamp);

impl<'de> Deserialize<'de> for TimestampText {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct TimestampVisitor;
        impl Visitor<'_> for TimestampVisitor {
            type Value = TimestampText;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string")
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<TimestampText, E> {
                let nanos = text.parse().ok().or_else(|| parse_rfc3339(text));
                let nanos = nanos.ok_or_else(|| E::custom(format!("timestamp {text:?} is no number")))?;
                Ok(TimestampText(Timestamp(nanos)))
            }
        }
        deserializer.deserialize_str(TimestampVisitor)
    }
}

fn parse_rfc3339(text: &str) -> Option<i64> {
    let time: jiff::Timestamp = text.parse().ok()?;
    i64::try_from(time.as_nanosecond()).ok()
}

fn deserialize_timestamp<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Timestamp, D::Error> {
    TimestampText::deserialize(deserializer).map(|text| text.0)
}

/// Labels as an object or as a selector.
struct Labels(BTreeMap<String, String>);

impl<'de> Deserialize<'de> for Labels {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct LabelsVisitor;
        impl<'de> Visitor<'de> for LabelsVisitor {
            type Value = Labels;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a map")
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<Labels, E> {
                let pairs = labels::parse(text.as_bytes()).map_err(E::custom)?;
                Ok(Labels(pairs.into_iter().map(|(name, value)| (name.into(), value.into())).collect()))
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Labels, A::Error> {
                Deserialize::deserialize(MapAccessDeserializer::new(map)).map(Labels)
            }
        }
        deserializer.deserialize_any(LabelsVisitor)
    }
}

fn deserialize_labels<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<String, String>, D::Error> {
    Labels::deserialize(deserializer).map(|labels| labels.0)
}

fn deserialize_optional_labels<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<BTreeMap<String, String>, D::Error> {
    Option::<Labels>::deserialize(deserializer).map(|labels| labels.map_or_else(BTreeMap::new, |labels| labels.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decoder_accepts_frames_of_other_versions() {
        for empty in ["{}", r#"{"streams":[]}"#, r#"{"streams":null,"dropped_entries":null,"new":1,"resume":""}"#] {
            assert_eq!(decode_tail(empty.as_bytes()).unwrap(), TailFrame::default(), "{empty}");
        }
        let frame = decode_tail(
            br#"{"streams":[{"stream":{"a":"b"},"values":[["1","l",null],["2","m",{"new":1},"new"]],"new":{}}],
                "dropped_entries":[{"timestamp":"9","labels":null}]}"#,
        )
        .unwrap();
        let entry =
            |time, line: &str| TailEntry { timestamp: Timestamp(time), line: line.to_owned(), ..TailEntry::default() };
        assert_eq!(frame.streams[0].entries, [entry(1, "l"), entry(2, "m")]);
        assert_eq!(frame.dropped, [DroppedEntry { timestamp: Timestamp(9), ..DroppedEntry::default() }]);
    }

    #[test]
    fn decoder_reads_notices_and_resume_tokens() {
        let frame = decode_tail(
            br#"{"streams":[],"notices":[{"type":"away","what":"x","reason":"r","member":"m"},{"type":"back","what":"x"},
                {"type":"new"},{"type":"no_token","reason":"n"},{"type":"draining","nodes":["http://b"]}],
                "resumed":false,"resume":"token"}"#,
        )
        .unwrap();
        assert_eq!((frame.resume.as_deref(), frame.resumed), (Some("token"), Some(false)));
        assert_eq!(
            frame.notices,
            [
                Notice::Away { what: "x".into(), reason: "r".into(), member: Some("m".into()) },
                Notice::Back { what: "x".into(), member: None },
                Notice::NoToken { reason: "n".into() },
                Notice::Draining { nodes: vec!["http://b".into()] },
            ]
        );
    }

    #[test]
    fn decoder_errors_name_the_problem_and_its_place() {
        for (text, error) in [
            ("", "EOF while parsing a value at line 1 column 0"),
            ("{}x", "trailing characters at line 1 column 3"),
            (r#"{"streams":[{}]}"#, "missing field `stream` at line 1 column 14"),
            (r#"{"streams":[{"stream":{}}]}"#, "missing field `values` at line 1 column 25"),
            (r#"{"streams":[{"stream":{},"values":[["x","l"]]}]}"#, "timestamp \"x\" is no number at line 1 column 39"),
            (
                r#"{"streams":[{"stream":{},"values":[[1,"l"]]}]}"#,
                "invalid type: integer `1`, expected a string at line 1 column 37",
            ),
            (
                r#"{"streams":[{"stream":{},"values":[["1"]]}]}"#,
                "invalid length 1, expected [\"<timestamp>\", \"<line>\", {…}] at line 1 column 40",
            ),
        ] {
            assert_eq!(decode_tail(text.as_bytes()).unwrap_err().to_string(), error, "{text}");
        }
    }
}
