//! Values of a line of plain text or logfmt: tokens with a digit or a slash, tokens after `=`,
//! quoted strings, and everything after the first line feed.

use tailwater_text::json_scan::string_end;

use super::{MAX_SLOTS, Role, Slot};

/// Maximum number of words of a quoted string that become values of their own. The request of an
/// access log has three, and queries ask for them one by one.
const MAX_QUOTED_WORDS: usize = 3;

const DELIMITER: u8 = 1;
const DIGIT: u8 = 2;
const SLASH: u8 = 4;

/// Class of each byte.
const CLASSES: [u8; 256] = {
    let mut classes = [0; 256];
    let mut byte = 0;
    while byte < 256 {
        classes[byte] = match byte as u8 {
            0..=b' ' | b'"' | b'\'' | b'=' | b',' | b';' | b'|' => DELIMITER,
            b'[' | b']' | b'(' | b')' | b'{' | b'}' | b'<' | b'>' => DELIMITER,
            b'0'..=b'9' => DIGIT,
            b'/' => SLASH,
            _ => 0,
        };
        byte += 1;
    }
    classes
};

/// Appends the slots of a line. It stops when there are more than [`MAX_SLOTS`].
pub(super) fn split(line: &[u8], slots: &mut Vec<Slot>) {
    let first_len = memchr::memchr(b'\n', line).unwrap_or(line.len());
    split_first_line(&line[..first_len], slots);

    if first_len + 1 < line.len() {
        slots.push(Slot { start: first_len + 1, end: line.len(), role: Role::Text });
    }
}

fn split_first_line(line: &[u8], slots: &mut Vec<Slot>) {
    // After one search for a closing quote has failed, more would make the time quadratic.
    let mut has_strings = true;
    let mut at = 0;
    while at < line.len() && slots.len() <= MAX_SLOTS {
        let byte = line[at];
        if CLASSES[usize::from(byte)] != DELIMITER {
            at = token(line, at, slots);
        } else if byte == b'"' && has_strings {
            let end = string_end(line, at + 1);
            has_strings = end.is_some();
            if let Some(end) = end {
                quoted(line, at + 1, end, slots);
            }
            at = end.unwrap_or(at) + 1;
        } else {
            at += 1;
        }
    }
}

/// Appends the token at `start` if it is a value. Returns its end.
#[inline]
fn token(line: &[u8], start: usize, slots: &mut Vec<Slot>) -> usize {
    let mut seen = 0;
    let mut end = start;
    while let Some(byte) = line.get(end) {
        let class = CLASSES[usize::from(*byte)];
        // The query of a URL belongs to it.
        if class == DELIMITER && (*byte != b'=' || seen & SLASH == 0) {
            break;
        }
        seen |= class;
        end += 1;
    }

    let follows_key = line[..start].ends_with(b"=");
    let is_key = line.get(end) == Some(&b'=');
    if follows_key || (seen != 0 && !is_key) {
        slots.push(Slot { start, end, role: Role::Word });
    }
    end
}

/// Appends the values of the string from `start` to the quote at `end`.
fn quoted(line: &[u8], start: usize, end: usize, slots: &mut Vec<Slot>) {
    let follows_key = line[..start].ends_with(b"=\"");
    let is_key = !follows_key && line.get(end + 1) == Some(&b':');
    if start == end || is_key {
        return;
    }

    let before = slots.len();
    if !follows_key && words(line, start, end, slots) {
        return;
    }
    slots.truncate(before);
    slots.push(Slot { start, end, role: Role::Quoted });
}

/// Appends the words of a string. Returns false unless it is a few words with one space between.
fn words(line: &[u8], mut start: usize, end: usize, slots: &mut Vec<Slot>) -> bool {
    for _ in 0..MAX_QUOTED_WORDS {
        let len = line[start..end].iter().position(|b| *b <= b' ').unwrap_or(end - start);
        if len == 0 {
            return false;
        }

        slots.push(Slot { start, end: start + len, role: Role::Word });
        if start + len == end {
            return true;
        }
        if line[start + len] != b' ' {
            return false;
        }
        start += len + 1;
    }
    false
}
