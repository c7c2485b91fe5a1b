//! The header of a line of text: time, level, process, thread and logger, in any order.
//!
//! A header has no fixed form, but it is no prose. So it ends before the first two plain words in a
//! row at the latest.

mod time;

pub(crate) use self::time::{HeaderTime, find_time};
use crate::record::Record;
use crate::scan::{byte_table, has_form, is_any, is_name_byte, is_number, split_while, start_of};
use crate::time::Written;
use crate::{Level, id, level, trace};

/// A level or time that begins later is part of the message.
pub(crate) const MAX_HEADER_BYTES: usize = 200;
/// Most names and numbers between two marks that show them to be part of the header.
const MAX_UNMARKED_TOKENS: usize = 4;
const SEPARATORS: [&str; 7] = ["-", "--", "---", ":", "|", ">", "::"];
/// Further bytes of the names of loggers and threads.
const NAME_MARKS: [bool; 256] = byte_table(b":/$@#<>");

/// Returns the start of a JSON object that fills the line after a prefix, such as a container's
/// name.
pub(crate) fn json_behind(line: &[u8]) -> Option<usize> {
    if !line.trim_ascii_end().ends_with(b"}") {
        return None;
    }

    let start = memchr::memchr(b'{', start_of(line, MAX_HEADER_BYTES))?;
    (Record::of(&line[start..]).is_some() && is_prefix(&line[..start])).then_some(start)
}

/// Returns the record that follows a prefix.
pub(crate) fn record_behind(line: &[u8]) -> Option<Record<'_>> {
    let start = json_behind(line).or_else(|| {
        let sign = memchr::memchr(b'=', start_of(line, MAX_HEADER_BYTES))?;
        let start = line[..sign].iter().rposition(|byte| !is_name_byte(*byte))? + 1;
        is_prefix(&line[..start]).then_some(start)
    })?;
    Record::of(&line[start..])
}

/// Returns true for a text that a collector puts before a line. Unlike a logger's header, it has no
/// level.
fn is_prefix(text: &[u8]) -> bool {
    let mut words = text.trim_ascii().rsplit(u8::is_ascii_whitespace);
    let last = words.next().unwrap_or_default();
    let ends_sentence = is_plain_word(last_part(last)) && !(last.ends_with(b":") && find_time(text).is_some());
    !last.is_empty() && !ends_sentence && !text.contains(&b'\n') && is_header(text) && level::in_header(text).is_none()
}

/// Returns the word with which a message begins in `LEVEL:logger:word`, or the word itself.
pub(crate) fn last_part(word: &[u8]) -> &[u8] {
    word.strip_suffix(b":").unwrap_or(word).rsplit(|byte| *byte == b':').next().unwrap_or_default()
}

/// Returns true for a word as it stands in a sentence.
pub(crate) fn is_plain_word(word: &[u8]) -> bool {
    let [first, rest @ ..] = word else { return false };
    let opens_word = is_small_letter(*first) || (first.is_ascii_uppercase() && !rest.is_empty());
    opens_word && rest.iter().all(|byte| is_small_letter(*byte))
}

/// Bytes beyond ASCII count as small letters.
fn is_small_letter(byte: u8) -> bool {
    byte.is_ascii_lowercase() || !byte.is_ascii()
}

/// Returns true if the start of a line has nothing but a header.
pub(crate) fn is_header(start: &[u8]) -> bool {
    if start.len() > MAX_HEADER_BYTES {
        return false;
    }
    // Most starts are a time in digits, which need not be parsed to see that it is no prose.
    if !start.iter().any(|byte| is_small_letter(*byte)) {
        return true;
    }

    let mut plain_words = 0;
    let mut rest = start.trim_ascii_start();
    while !rest.is_empty() && plain_words < 2 {
        let len = Written::parse(rest).map_or_else(|| token_len(rest), |(_, len)| len);
        plain_words = if is_plain_word(&rest[..len]) { plain_words + 1 } else { 0 };
        rest = rest[len..].trim_ascii_start();
    }
    plain_words < 2
}

/// Returns the length of a word, together with the blanks between its brackets.
fn token_len(text: &[u8]) -> usize {
    const MARKS: [bool; 256] = byte_table(b"[({])}| \t\n\x0c\r");

    let mut depth = 0_usize;
    let bytes = start_of(text, MAX_HEADER_BYTES).iter().enumerate();
    for (at, byte) in bytes.filter(|(_, byte)| MARKS[usize::from(**byte)]) {
        match byte {
            b'[' | b'(' | b'{' => depth += 1,
            b']' | b')' | b'}' => depth = depth.saturating_sub(1),
            b'|' if depth == 0 => return at.max(1),
            _ if depth == 0 && byte.is_ascii_whitespace() => return at.max(1),
            _ => {}
        }
    }
    split_while(text, |byte| !byte.is_ascii_whitespace()).0.len().max(1)
}

/// Returns a line without colours from the end of its header on. It is empty if the line has no
/// message.
pub(crate) fn strip(line: &[u8]) -> &[u8] {
    if let Some((_, end)) = level::in_fixed_header(line) {
        return line[end..].trim_ascii_start();
    }

    let time = find_time(line);
    let after_level = level::in_header(line).map(|word| after_level(line, word.start, word.end));
    let after_time = time.map(|time| after_time(line, &time));
    let rest = match (after_level, after_time) {
        (Some(after_level), Some(after_time)) if after_time.len() > after_level.len() => after_level,
        (Some(after_level), Some(after_time)) => {
            let between = &after_level[..after_level.len() - after_time.len()];
            if is_header(between) { after_time } else { after_level }
        }
        (Some(rest), None) | (None, Some(rest)) => rest,
        (None, None) if has_form(line, b"<0>") => &line["<0>".len()..],
        (None, None) => return strip_tags(line),
    };
    strip_context(rest)
}

/// Returns the name with which a header ends, such as its logger.
pub(crate) fn last_name(header: &[u8]) -> Option<&[u8]> {
    let mut words = header.rsplit(|byte| byte.is_ascii_whitespace() || *byte == b'|');
    let word = words.find(|word| !word.is_empty() && !is_any(word, &SEPARATORS))?;

    let name = word.strip_suffix(b":").unwrap_or(word);
    let is_name = name.iter().all(|byte| byte.is_ascii_alphabetic() || b"._:".contains(byte));
    let has_small_letters = name.iter().any(u8::is_ascii_lowercase);
    (is_name && has_small_letters && Level::from_text(name).is_none()).then_some(name)
}

/// Removes the leading `[tag]`s of a line that has no other header.
pub(crate) fn strip_tags(line: &[u8]) -> &[u8] {
    let mut rest = line.trim_ascii_start();
    while rest.starts_with(b"[") {
        let (token, after) = rest.split_at(token_len(rest));
        if !token.ends_with(b"]") || after.is_empty() {
            break;
        }
        rest = after.trim_ascii_start();
    }
    rest
}

fn after_level(line: &[u8], start: usize, end: usize) -> &[u8] {
    let rest = &line[end..];
    // `ERROR:shop.orders:message`
    if let [b':', after @ ..] = rest
        && matches!(line[..start], [] | [.., b':'])
        && let (name, [b':', message @ ..]) = split_while(after, is_name_byte)
        && !name.is_empty()
    {
        return message;
    }
    close_bracket(&line[..start], rest)
}

fn after_time<'a>(line: &'a [u8], time: &HeaderTime) -> &'a [u8] {
    let rest = close_bracket(&line[..time.start], &line[time.end..]);

    // Syslog's time is followed by the host and `program:`.
    let mut words = rest.trim_ascii_start().splitn(3, |byte| *byte == b' ');
    let host = words.next().unwrap_or_default();
    let is_syslog = match &line[time.start..] {
        [b'A'..=b'Z', b'a'..=b'z', b'a'..=b'z', b' ', ..] => true,
        iso => has_form(iso, b"0000-00-00T") && !is_plain_word(host) && host.iter().all(|byte| is_name_byte(*byte)),
    };
    if !is_syslog {
        return rest;
    }

    match words.next() {
        Some([.., b':']) => words.next().unwrap_or_default(),
        _ => rest,
    }
}

/// Skips to the end of the bracket that `before` leaves open, and the colon after a field.
fn close_bracket<'a>(before: &[u8], rest: &'a [u8]) -> &'a [u8] {
    let open = memchr::memrchr2(b'[', b']', before).filter(|at| before[*at] == b'[');
    let rest = match open.and_then(|_open| memchr::memchr(b']', start_of(rest, MAX_HEADER_BYTES))) {
        Some(end) => &rest[end + 1..],
        None => rest.strip_prefix(b" error").filter(|after| after.starts_with(b":")).unwrap_or(rest),
    };
    split_while(rest, |byte| b":,!>".contains(&byte)).1
}

/// The role of a token after the level or time.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Token {
    /// A bracket, a position in the source, or a name with its colon.
    Context,
    /// It shows that the tokens before it belong to the header.
    Separator,
    /// A number or a name with dots, which may also begin a message.
    Name,
    Word,
    Message,
}

/// Skips the process, thread, logger and tags before the message.
fn strip_context(text: &[u8]) -> &[u8] {
    let mut message = text.trim_ascii_start();
    let mut rest = message;
    let mut unmarked = 0;
    let mut words = 0;
    while !rest.is_empty() && text.len() - rest.len() < 2 * MAX_HEADER_BYTES {
        let (token, after) = rest.split_at(token_len(rest));
        let time_len = if unmarked == 0 { Written::parse(rest).map(|(_, len)| len) } else { None };
        rest = time_len.map_or(after, |len| &rest[len..]).trim_ascii_start();

        let is_column = after.starts_with(b"\t") && !rest.starts_with(b"{") && !rest.is_empty();
        let kind = if time_len.is_some() || is_column { Token::Context } else { classify(token) };
        // `host program[7]:` is a header, but `connect [db] failed` a message.
        let is_marked = kind == Token::Separator || (kind == Token::Context && (words == 0 || token.ends_with(b"]:")));
        if is_marked {
            message = rest;
            unmarked = 0;
            words = 0;
            continue;
        }

        unmarked += 1;
        words += usize::from(kind == Token::Word);
        if kind == Token::Message || words > 1 || unmarked > MAX_UNMARKED_TOKENS {
            break;
        }
    }
    message
}

fn classify(token: &[u8]) -> Token {
    if is_any(token, &SEPARATORS) {
        return Token::Separator;
    }

    let name = token.strip_suffix(b":").unwrap_or(token);
    let has_colon = name.len() < token.len();
    match name {
        [b'"' | b'{' | b'\'' | b'/', ..] => return Token::Message,
        [b'[', .., b']'] | [b'(', .., b')'] | [b'<', .., b'>'] => return Token::Context,
        // `file.go:12]`, `program[7]`, `span{id=1}:`
        [.., b']'] => return Token::Context,
        [.., b'}'] if has_colon => return Token::Context,
        _ if id::is_bare_id(name) => return Token::Context,
        // The number of a connection.
        [b'*' | b'#', number @ ..] if is_number(number) => return Token::Context,
        _ => {}
    }

    let is_name = name.iter().all(|byte| is_name_byte(*byte) || NAME_MARKS[usize::from(*byte)]);
    if !is_name || trace::is_exception_name(name) {
        return Token::Message;
    }

    let is_class = name.array_windows().rev().any(|pair| matches!(pair, [b'.', b'A'..=b'Z']));
    if is_class {
        return Token::Context;
    }

    let last_part = name.rsplit(|byte| b".:#".contains(byte)).next().unwrap_or_default();
    let is_qualified = last_part.len() < name.len() && !last_part.is_empty();
    let is_source_position = is_qualified && is_number(last_part) && trace::is_source_position(name);
    if (is_qualified && has_colon) || is_source_position {
        Token::Context
    } else if has_colon {
        Token::Message
    } else if is_qualified || is_number(name) {
        Token::Name
    } else {
        Token::Word
    }
}
