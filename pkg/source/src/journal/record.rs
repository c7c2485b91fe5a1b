//! An entry of the journal, from the JSON of `journalctl`.
//!
//! Invariant: an entry takes no more memory than its text. Binary values are arrays of numbers, for
//! each of which serde's `untagged` and `flatten` would buffer 32 bytes.

use std::fmt;

use serde::de::{self, Deserialize, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};

/// The values of a field, which may be repeated.
#[derive(Default, Hash)]
pub(super) struct Value {
    /// All values, one per line.
    bytes: Vec<u8>,
    /// The end of the first value, if there are several.
    first_end: Option<usize>,
}

impl Value {
    /// The first value, if it is text.
    pub(super) fn text(&self) -> &str {
        str::from_utf8(&self.bytes[..self.first_end.unwrap_or(self.bytes.len())]).unwrap_or_default()
    }

    /// All values, one per line.
    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut value = Self::default();
        Append { value: &mut value, is_first: true }.deserialize(deserializer)?;
        Ok(value)
    }
}

/// Appends a text, null, a byte, or an array of these to a value.
struct Append<'a> {
    value: &'a mut Value,
    /// False for the later items of an array.
    is_first: bool,
}

impl Append<'_> {
    fn begin_value(&mut self) {
        if !self.is_first {
            self.value.first_end.get_or_insert(self.value.bytes.len());
            self.value.bytes.push(b'\n');
        }
    }
}

impl<'de> DeserializeSeed<'de> for Append<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Append<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a text, bytes, null or several of these")
    }

    fn visit_unit<E: de::Error>(self) -> Result<(), E> {
        self.visit_str("")
    }

    fn visit_str<E: de::Error>(mut self, text: &str) -> Result<(), E> {
        self.begin_value();
        self.value.bytes.extend_from_slice(text.as_bytes());
        Ok(())
    }

    fn visit_u64<E: de::Error>(self, byte: u64) -> Result<(), E> {
        self.value.bytes.push(u8::try_from(byte).map_err(E::custom)?);
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<(), A::Error> {
        self.begin_value();

        let mut is_first = true;
        while items.next_element_seed(Append { value: &mut *self.value, is_first })?.is_some() {
            is_first = false;
        }
        Ok(())
    }
}

/// The fields that determine the stream.
#[derive(Default, Hash)]
pub(super) struct Origin {
    pub(super) priority: Value,
    pub(super) syslog_identifier: Value,
    /// The unit that a message of systemd itself is about.
    pub(super) subject: Value,
    pub(super) unit: Value,
    pub(super) user_unit: Value,
    pub(super) command: Value,
    pub(super) pid: Value,
    pub(super) transport: Value,
    pub(super) boot_id: Value,
    pub(super) host: Value,
    /// The fields of Docker's and Podman's logging driver.
    pub(super) container_name: Value,
    pub(super) container_id: Value,
}

pub(super) struct Record {
    pub(super) cursor: String,
    pub(super) microseconds: String,
    pub(super) message: Value,
    pub(super) origin: Origin,
    /// True if the message is a piece of a long line, and not its last one.
    pub(super) is_continued: bool,
    /// True if it is known not to be the first piece.
    pub(super) is_continuation: bool,
}

impl<'de> Deserialize<'de> for Record {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(RecordVisitor)
    }
}

#[derive(serde::Deserialize)]
#[serde(field_identifier, rename_all = "SCREAMING_SNAKE_CASE")]
enum Field {
    #[serde(rename = "__CURSOR")]
    Cursor,
    #[serde(rename = "__REALTIME_TIMESTAMP")]
    Microseconds,
    Message,
    Priority,
    SyslogIdentifier,
    #[serde(rename = "UNIT")]
    Subject,
    #[serde(rename = "_SYSTEMD_UNIT")]
    Unit,
    #[serde(rename = "_SYSTEMD_USER_UNIT")]
    UserUnit,
    #[serde(rename = "_COMM")]
    Command,
    #[serde(rename = "_PID")]
    Pid,
    #[serde(rename = "_TRANSPORT")]
    Transport,
    #[serde(rename = "_BOOT_ID")]
    BootId,
    #[serde(rename = "_HOSTNAME")]
    Host,
    ContainerName,
    ContainerId,
    ContainerPartialMessage,
    ContainerPartialOrdinal,
    #[serde(rename = "_LINE_BREAK")]
    LineBreak,
    #[serde(other)]
    Other,
}

struct RecordVisitor;

impl<'de> Visitor<'de> for RecordVisitor {
    type Value = Record;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an entry of the journal")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Record, A::Error> {
        let mut cursor = None;
        let mut microseconds = None;
        let mut message = Value::default();
        let mut origin = Origin::default();
        let mut is_continued = false;
        let mut is_continuation = false;

        while let Some(field) = fields.next_key()? {
            match field {
                Field::Cursor => cursor = Some(fields.next_value()?),
                Field::Microseconds => microseconds = Some(fields.next_value()?),
                Field::Message => message = fields.next_value()?,
                Field::Priority => origin.priority = fields.next_value()?,
                Field::SyslogIdentifier => origin.syslog_identifier = fields.next_value()?,
                Field::Subject => origin.subject = fields.next_value()?,
                Field::Unit => origin.unit = fields.next_value()?,
                Field::UserUnit => origin.user_unit = fields.next_value()?,
                Field::Command => origin.command = fields.next_value()?,
                Field::Pid => origin.pid = fields.next_value()?,
                Field::Transport => origin.transport = fields.next_value()?,
                Field::BootId => origin.boot_id = fields.next_value()?,
                Field::Host => origin.host = fields.next_value()?,
                Field::ContainerName => origin.container_name = fields.next_value()?,
                Field::ContainerId => origin.container_id = fields.next_value()?,
                Field::ContainerPartialMessage => is_continued |= fields.next_value::<Value>()?.text() == "true",
                Field::ContainerPartialOrdinal => is_continuation = fields.next_value::<Value>()?.text() != "1",
                Field::LineBreak => is_continued |= fields.next_value::<Value>()?.text() == "line-max",
                Field::Other => {
                    fields.next_value::<IgnoredAny>()?;
                }
            }
        }

        Ok(Record {
            cursor: cursor.ok_or_else(|| de::Error::missing_field("__CURSOR"))?,
            microseconds: microseconds.ok_or_else(|| de::Error::missing_field("__REALTIME_TIMESTAMP"))?,
            message,
            origin,
            is_continued,
            is_continuation,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(fields: &str) -> serde_json::Result<Record> {
        serde_json::from_str(&format!(r#"{{"__CURSOR":"c","__REALTIME_TIMESTAMP":"1",{fields}}}"#))
    }

    #[test]
    fn messages_may_be_text_bytes_or_repeated() {
        for (json, bytes, text) in [
            (r#""a""#, &b"a"[..], "a"),
            ("[97,255]", b"a\xff", ""),
            (r#"["a",[98,99],null]"#, b"a\nbc\n", "a"),
            (r#"[[97,10,98],"c"]"#, b"a\nb\nc", "a\nb"),
            ("null", b"", ""),
        ] {
            let message = record(&format!(r#""MESSAGE":{json}"#)).unwrap().message;
            assert_eq!(message.bytes(), bytes, "{json}");
            assert_eq!(message.text(), text, "{json}");
        }
    }

    #[test]
    fn unknown_fields_are_skipped_and_damage_is_refused() {
        let origin = record(r#""OTHER":[1,2],"SYSLOG_IDENTIFIER":"a","_PID":"7""#).unwrap().origin;

        assert_eq!([origin.syslog_identifier.text(), origin.pid.text()], ["a", "7"]);
        assert!(record(r#""MESSAGE":[256]"#).is_err());
        assert!(serde_json::from_str::<Record>(r#"{"MESSAGE":"a"}"#).is_err());
    }
}
