//! Lines for reading: the message first, then the error, then the other fields.

use jiff::tz::TimeZone;
use tailwater_explore::fields::{self, Field, Parsed};
use tailwater_meaning::{Level, Reading, TimeReader, level};
use tailwater_model::Timestamp;

const MIN_TIME_BYTES: usize = 8;
const MAX_TIME_BYTES: usize = 64;

/// The parts of a line in the order of reading. They are not escaped.
pub struct Layout {
    /// The message with its error. It is empty for a record without one.
    pub statement: String,
    /// The other fields, and last those with several lines.
    pub fields: Vec<Field>,
}

/// Returns the message with its error.
pub fn statement(reading: &Reading) -> String {
    match reading.error.as_ref().filter(|error| !reading.message.contains(*error)) {
        Some(error) => format!("{}: {error}", reading.message.trim_end_matches(':')),
        None => reading.message.clone(),
    }
}

/// Lays out JSON or logfmt without level and time, which have columns. Other text gets the error
/// of its metadata. Returns `None` if the text stays as it is.
pub fn lay_out(text: &str, metadata: &[(&str, &str)]) -> Option<Layout> {
    let Parsed { mut fields, is_whole } = fields::parse(text);
    if !is_whole || fields.is_empty() {
        let error = Reading::of(b"", metadata).error.filter(|error| !text.contains(error))?;
        let (first, rest) = text.split_at(text.find(['\r', '\n']).unwrap_or(text.len()));
        let gap = if first.is_empty() { "" } else { ": " };
        return Some(Layout { statement: format!("{first}{gap}{error}{rest}"), fields: Vec::new() });
    }

    // A record without a message is read as text, whose message is the record or a part of it.
    let reading = Reading::of(text.as_bytes(), metadata);
    let is_value = fields.iter().any(|(_, value)| value.trim() == reading.message);
    let has_message = is_value || !fields.iter().any(|(name, _)| is_written_in(&reading.message, name));
    let statement = statement(&reading);
    let said = [Some(&statement), Some(&reading.message), reading.error.as_ref()];
    let is_said = |value: &str| said.iter().flatten().any(|text| *text == value.trim());

    fields.retain(|(name, value)| !has_message || !(is_said(value) || is_template(name)));
    fields.retain(|(name, value)| !is_level(name, value) && !is_time(name, value));
    fields.sort_by_key(|(_, value)| value.contains('\n'));

    let statement = if has_message { statement } else { String::new() };
    (!statement.is_empty() || !fields.is_empty()).then_some(Layout { statement, fields })
}

/// Returns true if the text has the field as JSON or logfmt write it.
fn is_written_in(text: &str, name: &str) -> bool {
    let key = name.split('.').next().unwrap_or(name);
    text.contains(&format!("{name}="))
        || text.contains(&format!("\"{name}\":"))
        || text.contains(&format!("\"{key}\":"))
}

fn is_template(name: &str) -> bool {
    name == "@mt" || name == "MessageTemplate"
}

fn is_level(name: &str, value: &str) -> bool {
    let may_be_level = name == "@l" || name.to_ascii_lowercase().contains("level");
    level::LEVEL_LABELS.contains(&name) || (may_be_level && Level::from_name(value.as_bytes()).is_some())
}

fn is_time(name: &str, value: &str) -> bool {
    if value.len() < MIN_TIME_BYTES || !value.contains(|c: char| c.is_ascii_digit()) {
        return false;
    }

    let value = &value[..value.floor_char_boundary(MAX_TIME_BYTES)];
    let record = match name.split_once('.') {
        Some((object, key)) => serde_json::json!({ object: { key: value } }),
        None => serde_json::json!({ name: value }),
    };
    TimeReader::new(TimeZone::UTC).read(record.to_string().as_bytes(), Timestamp::now()).is_some()
}
