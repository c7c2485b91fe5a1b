//! Built-in patterns that consist of digits. Each function returns the first match at or after
//! `from`.

use std::net::Ipv6Addr;
use std::ops::Range;

use super::{at, before, is_word, run_end, run_start, starts_word};

pub(super) const CARD_DIGITS: std::ops::RangeInclusive<usize> = 13..=19;

/// Most blanks and hyphens between two groups of a card number.
const MAX_CARD_SEPARATORS: usize = 3;

const UUID: &[u8] = b"xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx";

/// Longest IPv6 address with a word before it and a port.
const MAX_IPV6_RUN: usize = 64;

/// Calls `matches` with each run of digits, until it returns a match.
fn find_digits(
    text: &[u8],
    mut from: usize,
    matches: impl Fn(Range<usize>) -> Option<Range<usize>>,
) -> Option<Range<usize>> {
    loop {
        let start = from + text.get(from..)?.iter().position(u8::is_ascii_digit)?;
        from = run_end(text, start, |byte| byte.is_ascii_digit());
        if let Some(found) = matches(start..from) {
            return Some(found);
        }
    }
}

/// The position after `count` digits.
fn digits(text: &[u8], start: usize, count: usize) -> Option<usize> {
    text.get(start..start + count)?.iter().all(u8::is_ascii_digit).then_some(start + count)
}

/// The position after an expected byte.
fn byte(text: &[u8], position: usize, expected: u8) -> Option<usize> {
    (at(text, position) == expected).then_some(position + 1)
}

fn is_in_uuid(text: &[u8], position: usize) -> bool {
    let group = run_start(text, position, 12, |byte| byte.is_ascii_hexdigit());
    let fits = |(byte, shape): (&u8, &u8)| if *shape == b'-' { *byte == b'-' } else { byte.is_ascii_hexdigit() };
    let windows = [0, 9, 14, 19, 24].into_iter().filter_map(|offset| text.get(group.checked_sub(offset)?..));
    windows.filter_map(|window| window.get(..UUID.len())).any(|window| window.iter().zip(UUID).all(fits))
}

/// 13 to 19 digits with a valid Luhn sum. The longest number that ends with a group is taken.
pub(super) fn credit_card(text: &[u8], from: usize) -> Option<Range<usize>> {
    let may_begin = |run: &Range<usize>| (b'2'..=b'6').contains(&text[run.start]) && run.len() <= *CARD_DIGITS.end();
    find_digits(text, from, |run| if may_begin(&run) { card_at(text, run.start) } else { None })
}

/// The card number that begins with the digit at `start`.
pub(super) fn card_at(text: &[u8], start: usize) -> Option<Range<usize>> {
    // The Luhn sum of the digits so far, and the sum if one more digit follows.
    let mut sum = 0;
    let mut shifted = 0;
    let mut count = 0;
    let mut position = start;
    let mut found = None;

    while count < *CARD_DIGITS.end() && at(text, position).is_ascii_digit() {
        let digit = usize::from(text[position] - b'0');
        // A further digit changes which digits are doubled, so the two sums change places.
        let next_shifted = sum + digit * 2 % 10 + digit / 5;
        sum = shifted + digit;
        shifted = next_shifted;
        count += 1;
        position += 1;

        if CARD_DIGITS.contains(&count) && sum % 10 == 0 && !is_word(at(text, position)) {
            found = Some(start..position);
        }

        let separators = text[position..].iter().take(MAX_CARD_SEPARATORS);
        position += separators.take_while(|byte| matches!(byte, b' ' | b'-')).count();
    }

    let found = found?;
    (starts_word(text, start) && !is_in_uuid(text, start)).then_some(found)
}

pub(super) fn ip_v4(text: &[u8], from: usize) -> Option<Range<usize>> {
    let octet = |start: usize| {
        let end = run_end(text, start, |byte| byte.is_ascii_digit());
        match &text[start..end] {
            [_] | [b'1'..=b'9', _] => Some(end),
            number @ [b'1' | b'2', _, _] => (number <= b"255".as_slice()).then_some(end),
            _ => None,
        }
    };

    find_digits(text, from, |Range { start, end }| {
        byte(text, end, b'.')?;
        let end = (0..3).try_fold(octet(start)?, |position, _| octet(byte(text, position, b'.')?))?;
        let is_longer = (before(text, start, 1) == b'.' && before(text, start, 2).is_ascii_digit())
            || (at(text, end) == b'.' && at(text, end + 1).is_ascii_digit());
        (!is_longer && starts_word(text, start) && !is_word(at(text, end))).then_some(start..end)
    })
}

pub(super) fn ssn(text: &[u8], from: usize) -> Option<Range<usize>> {
    find_digits(text, from, |Range { start, .. }| {
        let group = |position, count| digits(text, byte(text, position, b'-')?, count);
        let area_end = digits(text, start, 3)?;
        let group_end = group(area_end, 2)?;
        let end = group(group_end, 4)?;
        (starts_word(text, start) && !is_word(at(text, end))).then_some(start..end)
    })
}

/// Ten digits in groups of 3, 3 and 4, optionally after `+` and a country code.
pub(super) fn phone(text: &[u8], from: usize) -> Option<Range<usize>> {
    let separated = |position: usize| position + usize::from(matches!(at(text, position), b' ' | b'.' | b'-'));
    let number = |start: usize| {
        let area = match byte(text, start, b'(') {
            Some(inside) => byte(text, digits(text, inside, 3)?, b')')?,
            None => digits(text, start, 3)?,
        };
        let exchange = digits(text, separated(area), 3)?;
        let end = digits(text, separated(exchange), 4)?;
        (!is_word(at(text, end))).then_some(end)
    };

    find_digits(text, from, |Range { start, end: digits_end }| {
        let sign = if start > from { text[start - 1] } else { 0 };
        let prefixed = match sign {
            b'+' => (1..=3).find_map(|count| number(separated(digits(text, start, count)?))),
            b'(' => number(start - 1),
            _ => None,
        };
        if let Some(end) = prefixed {
            return Some(start - 1..end);
        }

        let end = number(start).filter(|end| *end > digits_end || text[start] >= b'2')?;
        let word = run_start(text, start, MAX_IPV6_RUN, |byte| byte.is_ascii_hexdigit());
        let ends_hex_id = word + 1 < start && !before(text, word, 1).is_ascii_alphabetic();
        (!ends_hex_id && !is_in_uuid(text, start)).then_some(start..end)
    })
}

/// A valid address with at least two groups.
pub(super) fn ip_v6(text: &[u8], mut from: usize) -> Option<Range<usize>> {
    let is_part = |byte: u8| byte.is_ascii_hexdigit() || byte == b':' || byte == b'.';
    let is_address = |range: &Range<usize>| {
        let address = std::str::from_utf8(text.get(range.clone()).unwrap_or_default()).unwrap_or_default();
        address.split(':').filter(|group| !group.is_empty()).count() >= 2
            && starts_word(text, range.start)
            && !is_word(at(text, range.end))
            && address.parse::<Ipv6Addr>().is_ok()
    };

    loop {
        let colon = from + memchr::memchr(b':', text.get(from..)?)?;
        let start = run_start(text, colon, colon - from, is_part);
        let end = run_end(text, colon, is_part);
        from = end;

        let run = &text[start..end];
        let has_colons = || run.iter().filter(|byte| **byte == b':').count() >= 6 || run.windows(2).any(|w| w == b"::");
        if run.len() > MAX_IPV6_RUN || !has_colons() {
            continue;
        }

        // The run may begin with the end of a word or sentence, and end with a port or full stop.
        let after_dot = run_start(text, colon, colon - start, |byte| byte != b'.');
        let trimmed = run_start(text, end, run.len(), |byte| matches!(byte, b':' | b'.'));
        let last_separator = text[start..trimmed].iter().rposition(|byte| matches!(byte, b':' | b'.'));
        let ends = [end, end - 1, trimmed, last_separator.map_or(end, |last| start + last)];
        let mut ranges = [after_dot, colon + 1].into_iter().flat_map(|start| ends.map(|end| start..end));
        if let Some(found) = ranges.find(is_address) {
            return Some(found);
        }
    }
}
