//! Forms of values. A value is the prefix of its form, a payload in the form's style, and the
//! suffix: `took=20.53ms` has the number 2053 with two decimals, and the suffix `ms`.
//!
//! Invariant: a parser accepts a text only if its style prints the result as the same bytes.

use std::hash::{Hash, Hasher};
use std::ops::Range;

use tailwater_logql::shape::ByteSet;

use super::times::SECOND;
use crate::block::codec::{DecodeError, Decoder};

/// Most digits of a number. All of them fit into 64 bits.
const MAX_DIGITS: usize = 19;

/// Most digits after the seconds of a clock.
const MAX_CLOCK_SCALE: usize = 9;

/// Fewest and most digits of a hexadecimal payload.
const MIN_HEX_DIGITS: usize = 8;
pub(super) const MAX_HEX_DIGITS: usize = 64;

const UUID_DIGITS: usize = 32;
const UUID_LEN: usize = 36;

const DAY: i64 = 86_400 * SECOND;

/// 10 to the power of the index.
pub(super) const POWERS_OF_TEN: [u64; MAX_DIGITS + 1] = {
    let mut powers = [1; MAX_DIGITS + 1];
    let mut exponent = 1;
    while exponent <= MAX_DIGITS {
        powers[exponent] = powers[exponent - 1] * 10;
        exponent += 1;
    }
    powers
};

/// Bytes of a hexadecimal payload, two digits each. Unused digits are zero.
pub(super) type HexBytes = [u8; MAX_HEX_DIGITS / 2];

/// Constant text around a payload.
#[derive(Clone, Copy, Debug, Eq)]
pub(super) struct Form<'a> {
    pub(super) prefix: &'a [u8],
    pub(super) style: Style,
    pub(super) suffix: &'a [u8],
}

/// Print format of a payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Style {
    /// No payload: the prefix is the whole value.
    Literal,
    /// Any bytes.
    Text,
    /// A number with at least `width` digits before the point and exactly `scale` after it.
    Decimal { width: u8, scale: u8 },
    /// `hh:mm:ss` with `scale` digits after `point`. The number counts from midnight.
    Clock { scale: u8, point: u8 },
    /// An IPv4 address.
    Address,
    /// Hexadecimal digits.
    Hex { digits: u8, is_upper: bool },
    /// 32 hexadecimal digits with the hyphens of a UUID.
    Uuid { is_upper: bool },
}

impl PartialEq for Form<'_> {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        is_same(self.prefix, other.prefix) && self.style == other.style && is_same(self.suffix, other.suffix)
    }
}

impl Hash for Form<'_> {
    #[inline]
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write(self.prefix);
        if self.style != Style::Literal {
            self.style.hash(state);
            state.write(self.suffix);
        }
    }
}

/// Same as `a == b`. Most literals and values are so short that a call of `memcmp` takes several
/// times as long.
#[inline]
pub(super) fn is_same(a: &[u8], b: &[u8]) -> bool {
    #[inline]
    fn has_same_ends<const N: usize>(a: &[u8], b: &[u8]) -> bool {
        (a.first_chunk::<N>() == b.first_chunk()) & (a.last_chunk::<N>() == b.last_chunk())
    }
    match a.len() {
        len if len != b.len() => false,
        0 => true,
        1 => a[0] == b[0],
        2..4 => has_same_ends::<2>(a, b),
        4..8 => has_same_ends::<4>(a, b),
        8..16 => has_same_ends::<8>(a, b),
        16..=32 => has_same_ends::<16>(a, b),
        _ => a == b,
    }
}

impl<'a> Form<'a> {
    /// Returns the form of a value without a payload.
    pub(super) fn literal(value: &'a [u8]) -> Self {
        Self { prefix: value, style: Style::Literal, suffix: &[] }
    }

    fn around(value: &'a [u8], payload: Range<usize>, style: Style) -> Self {
        Self { prefix: &value[..payload.start], style, suffix: &value[payload.end..] }
    }

    /// Returns the text between prefix and suffix, if a value has them.
    #[inline]
    pub(super) fn payload<'v>(&self, value: &'v [u8]) -> Option<&'v [u8]> {
        let (prefix, rest) = value.split_at_checked(self.prefix.len())?;
        let (payload, suffix) = rest.split_at(rest.len().checked_sub(self.suffix.len())?);
        (is_same(prefix, self.prefix) && is_same(suffix, self.suffix)).then_some(payload)
    }

    /// Returns a form around the clock, the address or else the longest number of a value.
    pub(super) fn of_number(value: &'a [u8]) -> Self {
        let fits = |form: &Self| form.payload(value).and_then(|text| form.style.parse_number(text)).is_some();
        let clock = Self::of_clock(value);
        let address = || find_address(value).map(|payload| Self::around(value, payload, Style::Address));
        let decimal = || find_decimal(value).map(|(payload, style)| Self::around(value, payload, style));

        let form = clock.or_else(|| address().filter(fits)).or_else(|| decimal().filter(fits));
        form.unwrap_or(Self::literal(value))
    }

    /// Returns a form around the last time of day in a value.
    pub(super) fn of_clock(value: &'a [u8]) -> Option<Self> {
        let is_clock = |start: &usize| value.get(*start..start + 8).and_then(parse_seconds).is_some();
        let starts = memchr::memrchr_iter(b':', value).filter_map(|colon| colon.checked_sub(5));
        let start = starts.into_iter().find(is_clock)?;

        let (scale, point) = match &value[start + 8..] {
            [point @ (b'.' | b',' | b':'), rest @ ..] => (count_digits(rest).min(MAX_CLOCK_SCALE), *point),
            _ => (0, 0),
        };
        let style = Style::Clock { scale: scale as u8, point: if scale == 0 { 0 } else { point } };
        Some(Self::around(value, start..start + 8 + scale + usize::from(scale > 0), style))
    }

    /// Returns a form around the UUID or else the longest hexadecimal text of a value.
    pub(super) fn of_hex(value: &'a [u8]) -> Self {
        let has_upper = |payload: &Range<usize>| value[payload.clone()].iter().any(u8::is_ascii_uppercase);
        let form = match find_uuid(value) {
            Some(payload) => Self::around(value, payload.clone(), Style::Uuid { is_upper: has_upper(&payload) }),
            None => {
                let payload = longest_run(value, |byte| byte.is_ascii_hexdigit());
                if !(MIN_HEX_DIGITS..=MAX_HEX_DIGITS).contains(&payload.len()) {
                    return Self::literal(value);
                }
                let style = Style::Hex { digits: payload.len() as u8, is_upper: has_upper(&payload) };
                Self::around(value, payload, style)
            }
        };

        let fits = form.payload(value).and_then(|text| form.style.parse_hex(text)).is_some();
        if fits { form } else { Self::literal(value) }
    }
}

fn count_digits(text: &[u8]) -> usize {
    text.iter().take_while(|byte| byte.is_ascii_digit()).count()
}

/// Returns the last of the longest runs of bytes that pass a test.
fn longest_run(value: &[u8], passes: impl Fn(u8) -> bool) -> Range<usize> {
    let mut longest = 0..0;
    let mut start = 0;
    for (at, byte) in value.iter().enumerate() {
        if !passes(*byte) {
            start = at + 1;
        } else if at + 1 - start >= longest.len() {
            longest = start..at + 1;
        }
    }
    longest
}

fn find_address(value: &[u8]) -> Option<Range<usize>> {
    let run = longest_run(value, |byte| byte.is_ascii_digit() || byte == b'.');
    (run.len() >= "0.0.0.0".len()).then_some(run)
}

fn find_decimal(value: &[u8]) -> Option<(Range<usize>, Style)> {
    let digits = longest_run(value, |byte| byte.is_ascii_digit());
    if digits.is_empty() {
        return None;
    }

    // The longest digits may be before or after a point.
    let mut whole = digits.clone();
    if let [before @ .., b'0'..=b'9', b'.'] = &value[..digits.start] {
        let more = before.iter().rev().take_while(|byte| byte.is_ascii_digit()).count();
        whole = before.len() - more..digits.start - 1;
    }
    let scale = value[whole.end..].strip_prefix(b".").map_or(0, count_digits);

    let width = if value[whole.start] == b'0' { whole.len() } else { 1 };
    let style = Style::Decimal { width: u8::try_from(width).ok()?, scale: u8::try_from(scale).ok()? };
    Some((whole.start..whole.end + scale + usize::from(scale > 0), style))
}

fn find_uuid(value: &[u8]) -> Option<Range<usize>> {
    let is_uuid = |text: &[u8]| {
        text.iter()
            .enumerate()
            .all(|(at, byte)| if is_uuid_hyphen(at) { *byte == b'-' } else { byte.is_ascii_hexdigit() })
    };
    let starts = memchr::memchr_iter(b'-', value).filter_map(|hyphen| hyphen.checked_sub(8));
    starts.map(|start| start..start + UUID_LEN).find(|payload| value.get(payload.clone()).is_some_and(is_uuid))
}

fn is_uuid_hyphen(at: usize) -> bool {
    matches!(at, 8 | 13 | 18 | 23)
}

/// Appends digits to a number. The caller limits their count.
#[inline]
fn parse_digits(start: u64, digits: &[u8]) -> Option<u64> {
    digits.iter().try_fold(start, |number, byte| byte.is_ascii_digit().then(|| number * 10 + u64::from(byte - b'0')))
}

/// Parses `hh:mm:ss`.
#[inline]
fn parse_seconds(text: &[u8]) -> Option<u64> {
    let [h1, h2, b':', m1, m2, b':', s1, s2] = *text else { return None };
    let hours = parse_digits(0, &[h1, h2]).filter(|hours| *hours < 24)?;
    let minutes = parse_digits(0, &[m1, m2]).filter(|minutes| *minutes < 60)?;
    let seconds = parse_digits(0, &[s1, s2]).filter(|seconds| *seconds < 60)?;
    Some(hours * 3600 + minutes * 60 + seconds)
}

/// Splits off a point and `scale` digits.
#[inline]
fn split_fraction(text: &[u8], scale: u8, point: u8) -> Option<(&[u8], &[u8])> {
    if scale == 0 {
        return Some((text, &[]));
    }
    let (before, fraction) = text.split_at(text.len().checked_sub(scale.into())?);
    let (last, whole) = before.split_last()?;
    (*last == point).then_some((whole, fraction))
}

/// Appends a number with at least `width` digits.
#[inline]
fn write_digits(mut number: u64, width: u8, out: &mut Vec<u8>) {
    let mut digits = [b'0'; 2 * (MAX_DIGITS + 1)];
    let end = MAX_DIGITS + 1;
    let mut start = end;
    while number > 0 {
        start -= 1;
        digits[start] = b'0' + (number % 10) as u8;
        number /= 10;
    }

    // A copy of a fixed length needs no call.
    let start = start.min(end.saturating_sub(width.into()));
    let len = out.len() + end - start;
    out.extend_from_slice(&digits[start..start + end]);
    out.truncate(len);
}

/// Value of each lower-case (index 0) and upper-case (index 1) hexadecimal digit; 0xff for others.
const NIBBLES: [[u8; 256]; 2] = {
    let mut nibbles = [[0xff; 256]; 2];
    let mut nibble = 0;
    while nibble < 16 {
        nibbles[0][HEX_DIGITS[0][nibble] as usize] = nibble as u8;
        nibbles[1][HEX_DIGITS[1][nibble] as usize] = nibble as u8;
        nibble += 1;
    }
    nibbles
};
const HEX_DIGITS: [&[u8; 16]; 2] = [b"0123456789abcdef", b"0123456789ABCDEF"];

impl Style {
    pub(super) fn is_number(self) -> bool {
        matches!(self, Self::Decimal { .. } | Self::Clock { .. } | Self::Address)
    }

    /// Returns the number of hexadecimal digits; 0 for other styles.
    pub(super) fn hex_digits(self) -> usize {
        match self {
            Self::Hex { digits, .. } => digits.into(),
            Self::Uuid { .. } => UUID_DIGITS,
            _ => 0,
        }
    }

    /// Returns the bytes that payloads may have, except for text.
    pub(super) fn alphabet(self) -> ByteSet {
        let digits = const { ByteSet::range(b'0', b'9') };
        let hex =
            |is_upper: bool| const { [ByteSet::of(HEX_DIGITS[0]), ByteSet::of(HEX_DIGITS[1])] }[usize::from(is_upper)];
        match self {
            Self::Literal | Self::Text => ByteSet::default(),
            Self::Decimal { scale: 0, .. } => digits,
            Self::Decimal { .. } | Self::Address => digits.union(&ByteSet::of(b".")),
            Self::Clock { scale: 0, .. } => digits.union(&ByteSet::of(b":")),
            Self::Clock { point, .. } => digits.union(&ByteSet::of(&[b':', point])),
            Self::Hex { is_upper, .. } => hex(is_upper),
            Self::Uuid { is_upper } => hex(is_upper).union(&ByteSet::of(b"-")),
        }
    }

    /// Parses the payload of a numeric style. The number is not negative.
    #[inline]
    pub(super) fn parse_number(self, text: &[u8]) -> Option<i64> {
        let number = match self {
            Self::Decimal { width, scale } => {
                let (whole, fraction) = split_fraction(text, scale, b'.')?;
                let is_padded_right =
                    whole.len() == usize::from(width) || (whole.len() > usize::from(width) && whole[0] != b'0');
                if !is_padded_right || whole.len() + fraction.len() > MAX_DIGITS {
                    return None;
                }
                parse_digits(parse_digits(0, whole)?, fraction)?
            }
            Self::Clock { scale, point } => {
                let (whole, fraction) = split_fraction(text, scale, point)?;
                parse_digits(parse_seconds(whole)?, fraction)?
            }
            Self::Address => u32::from(std::str::from_utf8(text).ok()?.parse::<std::net::Ipv4Addr>().ok()?).into(),
            _ => return None,
        };
        i64::try_from(number).ok()
    }

    /// Appends the payload of a numeric style.
    #[inline]
    pub(super) fn write_number(self, number: i64, out: &mut Vec<u8>) {
        let number = number.cast_unsigned();
        match self {
            Self::Decimal { width, scale: 0 } => write_digits(number, width, out),
            Self::Decimal { width, scale } => {
                write_digits(number, width + scale, out);
                out.insert(out.len() - usize::from(scale), b'.');
            }
            Self::Clock { scale, point } => {
                let unit = POWERS_OF_TEN[usize::from(scale)];
                let seconds = (number / unit) as u32;
                let [h, m, s] = [seconds / 3600 % 100, seconds / 60 % 60, seconds % 60].map(|part| part as u8);
                let zero = b'0';
                out.extend_from_slice(&[zero + h / 10, zero + h % 10, b':', zero + m / 10, zero + m % 10, b':']);
                out.extend_from_slice(&[zero + s / 10, zero + s % 10]);
                if scale > 0 {
                    out.push(point);
                    write_digits(number % unit, scale, out);
                }
            }
            Self::Address => {
                for octet in (number as u32).to_be_bytes() {
                    write_digits(octet.into(), 1, out);
                    out.push(b'.');
                }
                out.pop();
            }
            _ => {}
        }
    }

    /// Returns the number that a value has if it repeats the timestamp of its entry. `exponent` is
    /// log10 of the nanoseconds per unit of a decimal's whole part.
    #[inline]
    pub(super) fn predict(self, timestamp: i64, exponent: u8) -> i64 {
        let unit = |exponent: u8| POWERS_OF_TEN[usize::from(exponent.min(9))].cast_signed();
        match self {
            Self::Clock { scale, .. } => timestamp.rem_euclid(DAY) / unit(9 - scale),
            Self::Decimal { scale, .. } => timestamp / unit(exponent.saturating_sub(scale)),
            _ => 0,
        }
    }

    /// Parses the payload of a hexadecimal style.
    #[inline]
    pub(super) fn parse_hex(self, text: &[u8]) -> Option<HexBytes> {
        match self {
            Self::Hex { digits, is_upper } if text.len() == usize::from(digits) => pack_hex(text, is_upper),
            Self::Uuid { is_upper } if text.len() == UUID_LEN => {
                let mut digits = [0; UUID_DIGITS];
                let mut count = 0;
                for (at, byte) in text.iter().enumerate() {
                    if !is_uuid_hyphen(at) {
                        digits[count] = *byte;
                        count += 1;
                    } else if *byte != b'-' {
                        return None;
                    }
                }
                pack_hex(&digits, is_upper)
            }
            _ => None,
        }
    }

    /// Appends the payload of a hexadecimal style.
    #[inline]
    pub(super) fn write_hex(self, bytes: &HexBytes, out: &mut Vec<u8>) {
        let (Self::Hex { is_upper, .. } | Self::Uuid { is_upper }) = self else { return };
        let alphabet = HEX_DIGITS[usize::from(is_upper)];
        let mut digits = [0; MAX_HEX_DIGITS];
        for (pair, byte) in digits.as_chunks_mut().0.iter_mut().zip(&bytes[..self.hex_digits().div_ceil(2)]) {
            *pair = [alphabet[usize::from(byte >> 4)], alphabet[usize::from(byte & 15)]];
        }

        if matches!(self, Self::Hex { .. }) {
            return out.extend_from_slice(&digits[..self.hex_digits()]);
        }
        for group in [0..8, 8..12, 12..16, 16..20, 20..UUID_DIGITS] {
            out.extend_from_slice(&digits[group]);
            out.push(b'-');
        }
        out.pop();
    }

    /// Appends the style as three bytes.
    pub(super) fn encode(self, out: &mut Vec<u8>) {
        out.extend(match self {
            Self::Literal => [0, 0, 0],
            Self::Text => [1, 0, 0],
            Self::Decimal { width, scale } => [2, width, scale],
            Self::Clock { scale, point } => [3, scale, point],
            Self::Address => [4, 0, 0],
            Self::Hex { digits, is_upper } => [5, digits, is_upper.into()],
            Self::Uuid { is_upper } => [6, 0, is_upper.into()],
        });
    }

    pub(super) fn decode(input: &mut Decoder<'_>) -> Result<Self, DecodeError> {
        Ok(match input.array()? {
            [0, 0, 0] => Self::Literal,
            [1, 0, 0] => Self::Text,
            [2, width @ 1..=u8::MAX, scale] if usize::from(width) + usize::from(scale) <= MAX_DIGITS => {
                Self::Decimal { width, scale }
            }
            [3, scale, point] if usize::from(scale) <= MAX_CLOCK_SCALE => Self::Clock { scale, point },
            [4, 0, 0] => Self::Address,
            [5, digits @ 1..=u8::MAX, case @ 0..=1] if usize::from(digits) <= MAX_HEX_DIGITS => {
                Self::Hex { digits, is_upper: case == 1 }
            }
            [6, 0, case @ 0..=1] => Self::Uuid { is_upper: case == 1 },
            _ => return Err(DecodeError("a form has an unknown style")),
        })
    }
}

#[inline]
fn pack_hex(digits: &[u8], is_upper: bool) -> Option<HexBytes> {
    let nibbles = &NIBBLES[usize::from(is_upper)];
    let mut bytes = HexBytes::default();
    let mut seen = 0;
    for (byte, pair) in bytes.iter_mut().zip(digits.chunks(2)) {
        let high = nibbles[usize::from(pair[0])];
        let low = pair.get(1).map_or(0, |digit| nibbles[usize::from(*digit)]);
        seen |= high | low;
        *byte = high << 4 | low;
    }
    (seen < 16).then_some(bytes)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Returns the value with its payload, printed anew, in angle quotes.
    fn reprinted(value: &str, form: Form<'_>) -> String {
        let text = form.payload(value.as_bytes()).unwrap();
        let mut payload = Vec::new();
        if let Some(number) = form.style.parse_number(text) {
            form.style.write_number(number, &mut payload);
        }
        if let Some(bytes) = form.style.parse_hex(text) {
            form.style.write_hex(&bytes, &mut payload);
        }
        let [prefix, payload, suffix] = [form.prefix, &payload, form.suffix].map(String::from_utf8_lossy);
        format!("{prefix}«{payload}»{suffix}")
    }

    #[test]
    fn numbers_are_found_in_values() {
        for want in [
            "«20.53»ms",
            "-«0.007»",
            "u«000123»",
            "/v1/users/«12345»/cart",
            "2026-01-02T«03:04:05.678»Z",
            "02/Jan/2026:«03:04:05»",
            "2026-01-02T«03:04:05»+01:00",
            "«10.0.3.255»:80",
            "«1767323045678901234»",
            "99999999999999999999«»",
            "none«»",
        ] {
            let value = want.replace(['«', '»'], "");
            assert_eq!(reprinted(&value, Form::of_number(value.as_bytes())), want);
        }
    }

    #[test]
    fn identifiers_are_found_in_values() {
        for want in ["req-«0123abcde»", "«0123ABCD»", "id=«123e4567-e89b-12d3-a456-426614174000»", "0123abCD«»"]
        {
            let value = want.replace(['«', '»'], "");
            assert_eq!(reprinted(&value, Form::of_hex(value.as_bytes())), want);
        }
    }

    proptest! {
        #[test]
        fn forms_print_their_value_again(value in "[0-9]{0,21}|[019.:,af-]{0,24}|[0-2][0-9]:[0-6]1:[0-6]2[.,][0-9]{0,11}") {
            for form in [Form::of_number(value.as_bytes()), Form::of_hex(value.as_bytes())] {
                prop_assert_eq!(reprinted(&value, form).replace(['«', '»'], ""), &*value);

                let mut encoded = Vec::new();
                form.style.encode(&mut encoded);
                prop_assert_eq!(Style::decode(&mut Decoder::new(&encoded)), Ok(form.style));
            }
        }
    }

    #[test]
    fn texts_differ_by_any_byte() {
        for len in 0..40 {
            let text = vec![b'a'; len];
            assert!(is_same(&text, &text) && !is_same(&text, &vec![b'a'; len + 1]));
            for at in 0..len {
                let mut other = text.clone();
                other[at] = b'b';
                assert!(!is_same(&text, &other), "{at} of {len}");
            }
        }
    }
}
