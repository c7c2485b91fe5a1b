//! The time that one line offers, where it stands, and how far the line alone can be trusted.

use super::fields::{self, FieldTime};
use super::written::Written;
use crate::header::{self, HeaderTime, MAX_HEADER_BYTES, is_plain_word};
use crate::record::{Field, Record};
use crate::scan::{contains, find as find_part, is_number, split_once, split_word, start_of};
use crate::{Level, level};

/// A number in a later column is no time.
const MAX_EPOCH_COLUMN: usize = 6;

/// The likelihood that a time is that of its line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Trust {
    /// Only many lines with such a time show it.
    Low,
    /// Messages and dumps have times in such places too.
    Medium,
    /// Loggers write their times there.
    High,
}

#[derive(Clone, Copy)]
pub(super) struct Candidate<'a> {
    pub(super) written: Written,
    /// A digest of its place and form. Positions store it, so a change makes inputs learn again.
    pub(super) layout: u32,
    pub(super) trust: Trust,
    pub(super) line: &'a [u8],
    /// The text after it, unless it is a field.
    after: Option<&'a [u8]>,
}

impl<'a> Candidate<'a> {
    /// Searches a line without colours.
    pub(super) fn find(line: &'a [u8]) -> Option<Self> {
        let line = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line);
        if let Some(record) = Record::of(line) {
            return match (fields::in_record(record), record) {
                (Some(time), _) => Some(Self::of_field(line, time)),
                (None, Record::Logfmt(_)) => Self::after_mark(line),
                (None, Record::Json(_)) => None,
            };
        }

        let in_header = header::find_time(line).map(|time| Self::of_header(line, &time));
        if in_header.is_some_and(|found| found.written.has_date()) {
            return in_header;
        }
        let in_record = header::record_behind(line).and_then(fields::in_record).or_else(|| in_member(line));
        let in_record = in_record.map(|time| Self::of_field(line, time));
        in_record.or(in_header).or_else(|| Self::after_mark(line)).or_else(|| Self::in_column(line))
    }

    fn of_field(line: &'a [u8], time: FieldTime<'_>) -> Self {
        let is_member = line.trim_ascii_start().starts_with(b"\"");
        let is_firm = !time.has_vague_name && !is_member && !is_indented(line) && time.written.has_date();
        let place = [u8::from(is_member), u8::from(is_indented(line)), u8::from(time.written.has_date())];
        let layout = digest(time.key.iter().copied().chain(place));
        Self {
            written: time.written,
            layout,
            trust: if is_firm { Trust::High } else { Trust::Medium },
            line,
            after: None,
        }
    }

    fn of_header(line: &'a [u8], found: &HeaderTime) -> Self {
        let before = line[..found.start].trim_ascii();
        let after = &line[found.end..];
        let has_words = before.iter().any(u8::is_ascii_alphabetic);

        let sign = before.last().copied().filter(u8::is_ascii_punctuation).unwrap_or(b' ');
        let place = [sign, u8::from(has_words), u8::from(before.is_empty())];
        let layout = digest(place.into_iter().chain(skeleton(&line[found.start..found.end])));

        let is_in_data = before.len() > 1 && b"\"',;(".contains(&sign);
        let is_vague = is_indented(line) || is_in_data || (has_words && !found.time.has_date());
        let trust = if is_vague { Trust::Medium } else { Trust::High };
        Self { written: found.time, layout, trust, line, after: Some(after) }
    }

    /// Reads the times that auditd, MySQL's slow log, Rails and the histories of shells introduce.
    fn after_mark(line: &'a [u8]) -> Option<Self> {
        let mark: &[u8] = match line {
            [b'#', b' ', ..] => b"# Time: ",
            [b'#', b'+', ..] => b"#+",
            [b'#', rest @ ..] if is_number(rest) => b"#",
            _ if line.starts_with(b"Started ") && contains(line, b"\" for ") => b" at ",
            _ if line.starts_with(b"type=") || line.starts_with(b"node=") => b" msg=audit(",
            _ => return None,
        };

        let text = &line[find_part(line, mark)? + mark.len()..];
        let (written, len) = Written::parse(text).or_else(|| Written::parse_epoch(text))?;
        let layout = digest(mark.iter().copied());
        written.has_date().then(|| Self { written, layout, trust: Trust::High, line, after: Some(&text[len..]) })
    }

    /// Reads the seconds since 1970 in a table.
    fn in_column(line: &'a [u8]) -> Option<Self> {
        let columns = start_of(line, MAX_HEADER_BYTES).split(|byte| b" \t,;|".contains(byte)).take(MAX_EPOCH_COLUMN);
        let (index, written) = columns.clone().enumerate().find_map(|(index, column)| {
            Written::parse_epoch(column).filter(|(_, len)| *len == column.len()).map(|(time, _)| (index, time))
        })?;

        let is_table = line.first()?.is_ascii_digit()
            || !columns.take(index).any(|column| is_plain_word(header::last_part(column)));
        is_table.then(|| Self { written, layout: digest([index as u8]), trust: Trust::Low, line, after: None })
    }

    /// Returns true if the line has more of a header than its time, unlike a row of data.
    pub(super) fn has_full_header(&self) -> bool {
        let Some(after) = self.after else { return level::of_line(self.line) != Level::Unknown };
        let (first, rest) = split_word(after.trim_ascii_start());
        let (second, _) = split_word(rest.trim_ascii_start());

        let has_tag = [first, second].iter().any(|word| matches!(word, [b'[' | b']' | b'<', ..] | [.., b':' | b']']));
        has_tag || self.line.starts_with(b"<") || level::in_header(self.line).is_some()
    }

    pub(super) fn is_field(&self) -> bool {
        self.after.is_none()
    }

    pub(super) fn is_indented(&self) -> bool {
        is_indented(self.line)
    }
}

fn is_indented(line: &[u8]) -> bool {
    line.first().is_some_and(u8::is_ascii_whitespace)
}

/// Reads the line `"time": "…",` of a record that has several lines.
fn in_member(line: &[u8]) -> Option<FieldTime<'_>> {
    let (key, value) = split_once(line.trim_ascii().strip_prefix(b"\"")?, b"\"")?;
    let value = value.trim_ascii_start().strip_prefix(b":")?.trim_ascii_start();
    let value = value.strip_suffix(b",").unwrap_or(value);
    let unquoted = value.strip_prefix(b"\"").and_then(|rest| rest.strip_suffix(b"\""));
    fields::in_field(&Field::new(key, unquoted.unwrap_or(value), true))
}

/// Returns the signs of a time, with one byte for each number, name and gap.
fn skeleton(time: &[u8]) -> impl Iterator<Item = u8> {
    let classes = time.iter().map(|byte| match byte {
        b'0'..=b'9' => b'0',
        b'a'..=b'z' | b'A'..=b'Z' | 0x80.. => b'a',
        sign => *sign,
    });
    let mut previous = 0;
    classes.filter(move |class| std::mem::replace(&mut previous, *class) != *class)
}

/// FNV-1a, but never 0.
fn digest(bytes: impl IntoIterator<Item = u8>) -> u32 {
    bytes.into_iter().fold(0x811c_9dc5, |hash: u32, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)) | 1
}
