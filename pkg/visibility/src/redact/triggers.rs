//! One pass that finds the built-in patterns which may match a text.
//!
//! Each class of bytes becomes a mask with one bit per byte, 16 bytes at a time. The shapes of
//! numbers are then shifts of these masks, and only the rare pairs of letters in keywords are
//! looked at one by one.
//!
//! Invariant: every match of a pattern makes it a candidate. Timestamps and IDs rarely do.

use wide::u8x16;

use super::index_of;
use super::keys::Key;
use super::numbers::{CARD_DIGITS, card_at};
use super::urls::authority_start;

const CARD: u16 = 1 << index_of("credit_card");
const EMAIL: u16 = 1 << index_of("email");
const JWT: u16 = 1 << index_of("jwt");
const BEARER: u16 = 1 << index_of("bearer");
const IP_V4: u16 = 1 << index_of("ip_v4");
const SSN: u16 = 1 << index_of("ssn");
const PHONE: u16 = 1 << index_of("phone");
const IP_V6: u16 = 1 << index_of("ip_v6");
const BASIC: u16 = 1 << index_of("basic");
const SECRET: u16 = 1 << index_of("secret");
const TOKEN: u16 = 1 << index_of("tailwater_token");

/// One bit per byte of a window, the first byte lowest.
type Mask = u128;

const WINDOW: usize = Mask::BITS as usize;

/// Distance between two windows. Their overlap is longer than every shape of a number.
const STRIDE: usize = WINDOW - 32;

/// The classes of the bytes of a window.
#[derive(Default)]
struct Masks {
    digit: Mask,
    /// The digits from 2, and those from 7.
    from_2: Mask,
    from_7: Mask,
    hex_letter: Mask,
    dot: Mask,
    /// Blanks and hyphens.
    gap: Mask,
    colon: Mask,
    /// `)` and `+`, and also `*`.
    sign: Mask,
    /// Places within a keyword, or within a spelling of `@`.
    keyword: Mask,
}

impl Masks {
    fn of(window: &[u8]) -> Self {
        let mut padded = [0; WINDOW + 16];
        padded[..window.len()].copy_from_slice(window);
        let mut parts = [[[0_u8; 2]; WINDOW / 16]; 9];

        for chunk in 0..window.len().div_ceil(16).min(WINDOW / 16) {
            let load = |offset: usize| {
                u8x16::from_array(padded[16 * chunk + offset..].first_chunk().copied().unwrap_or_default())
            };
            let is = |bytes: u8x16, byte: u8| bytes.simd_eq(u8x16::splat(byte));
            let within = |bytes: u8x16, first: u8, last: u8| {
                is((bytes - u8x16::splat(first)).saturating_sub(u8x16::splat(last - first)), 0)
            };

            // Each byte and the two after it, with letters in lower case.
            let lower = |offset: usize| load(offset) | u8x16::splat(0x20);
            let bytes = load(0);
            let a = lower(0);
            let b = lower(1);
            let c = lower(2);
            let keyword = is(bytes, b'@')
                | (is(a, b'k') & is(b, b'e'))
                | ((is(a, b's') | is(a, b'p') | is(a, b't')) & is(b, b'w'))
                | (is(a, b'y') & is(b, b'j'))
                | (is(b, b'r') & is(c, b'e') & (is(a, b'a') | is(a, b'c')))
                | (is(a, b's') & ((is(b, b'i') & is(c, b'c')) | (is(b, b'p') & is(c, b'h'))))
                | (is(a, b'r') & is(b, b'i') & is(c, b'z'))
                | ((is(a, b'%') & is(b, b'4')) | (is(a, b'u') & is(b, b'0'))) & is(c, b'0');

            let classes = [
                within(bytes, b'0', b'9'),
                within(bytes, b'2', b'9'),
                within(bytes, b'7', b'9'),
                within(a, b'a', b'f'),
                is(bytes, b'.'),
                is(bytes, b' ') | is(bytes, b'-'),
                is(bytes, b':'),
                within(bytes, b')', b'+'),
                keyword,
            ];
            for (part, class) in parts.iter_mut().zip(classes) {
                part[chunk] = (class.to_bitmask() as u16).to_le_bytes();
            }
        }

        let [digit, from_2, from_7, hex_letter, dot, gap, colon, sign, keyword] =
            parts.map(|part| Mask::from_le_bytes(part.as_flattened().try_into().unwrap_or_default()));
        Self { digit, from_2, from_7, hex_letter, dot, gap, colon, sign, keyword }
    }

    /// The patterns whose shape is in the window. In each step, a mask has the places of the next
    /// byte.
    fn numbers(&self) -> u16 {
        let Self { digit, from_2, hex_letter, dot, gap, colon, sign, .. } = *self;
        let starts = digit & !(digit << 1);
        let two = digit & digit >> 1;
        let three = two & digit >> 2;
        let four = two & two >> 2;
        let one_or_more = |mut at: Mask, class: Mask, most: u32| {
            let mut all = 0;
            for _ in 0..most {
                at = (at & class) << 1;
                all |= at;
            }
            all
        };
        let mut found = 0;

        // Two dots with an octet between them are rare.
        if one_or_more(dot << 1, digit, 3) & dot != 0 {
            let last_octet = (0..3).fold(starts, |at, _| (one_or_more(at, digit, 3) & dot) << 1);
            if last_octet & digit & !four != 0 {
                found |= IP_V4;
            }
        }
        if starts & three & (gap >> 3) & (two >> 4) & (gap >> 6) & (four >> 7) != 0 {
            found |= SSN;
        }

        let optional = |at: Mask, class: Mask| at | (at & class) << 1;
        // Ten bare digits begin with 2 to 9, unless they follow a country code.
        let bare = starts & (from_2 | !(four & four >> 4 & two >> 8));
        let after_sign = (sign << 1) & digit;
        let areas = bare | if after_sign == 0 { 0 } else { one_or_more(after_sign, digit | gap | dot, 4) };
        let exchanges = optional(optional((areas & three) << 3, sign), gap | dot);
        if optional((exchanges & three) << 3, gap | dot) & four & !((digit | hex_letter) >> 4) != 0 {
            found |= PHONE;
        }

        let hex = digit | hex_letter;
        let mut colons = colon;
        let has_double = colon & colon >> 1 & (hex << 1 | hex >> 2) != 0;
        for _ in 1..6 {
            colons = one_or_more(colons << 1, hex, 4) & colon;
            if colons == 0 {
                break;
            }
        }
        if has_double || colons != 0 {
            found |= IP_V6;
        }

        found
    }

    /// The places at which enough digits for a card may follow.
    fn card_starts(&self) -> impl Iterator<Item = usize> {
        let digit = self.digit;
        let part = self.digit | self.gap;
        let four = part & part >> 1 & (part & part >> 1) >> 2;
        let starts = self.from_2 & !self.from_7 & !(digit << 1) & four & four >> 4 & four >> 8 & part >> 12;
        places(starts).filter(move |start| {
            let rest = part >> start;
            let digits = (digit >> start & rest & !rest.wrapping_add(1)).count_ones() as usize;
            digits >= *CARD_DIGITS.start() || start + rest.trailing_ones() as usize == WINDOW
        })
    }
}

fn places(mut mask: Mask) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let place = (mask != 0).then(|| mask.trailing_zeros() as usize);
        mask &= mask.wrapping_sub(1);
        place
    })
}

/// The pattern whose keyword is at a place of [`Masks::keyword`].
fn keyword_at(text: &[u8], place: usize) -> u16 {
    let has = |before: usize, word: &[u8]| {
        let found = place.checked_sub(before).and_then(|start| text.get(start..start + word.len()));
        found.is_some_and(|found| found.eq_ignore_ascii_case(word))
    };
    match text[place].to_ascii_lowercase() {
        b'@' | b'%' | b'u' => EMAIL,
        b'y' if has(1, b"eyj") => JWT,
        b'a' if has(2, b"bearer") => BEARER,
        b's' if has(2, b"basic") => BASIC,
        b't' if has(0, b"twt_") => TOKEN,
        b's' if has(3, b"passw") || has(3, b"passphrase") => SECRET,
        b'r' if has(5, b"authorization") => SECRET,
        b'p' if has(0, b"pwd") => SECRET,
        b'c' if has(2, b"secret") => SECRET,
        b'k' if has(2, b"token") || (has(0, b"key") && Key::at_end(&text[..place + 3]).is_some()) => SECRET,
        _ => 0,
    }
}

/// Returns one bit per index of [`super::BUILT_IN`] whose pattern may match.
pub(super) fn candidates(text: &[u8]) -> u16 {
    let mut found = 0;
    let mut offset = 0;
    loop {
        let end = text.len().min(offset + WINDOW);
        let masks = Masks::of(&text[offset..end]);

        found |= masks.numbers();
        for place in places(masks.keyword) {
            found |= keyword_at(text, offset + place);
        }
        if masks.card_starts().any(|start| card_at(text, offset + start).is_some()) {
            found |= CARD;
        }

        if end == text.len() {
            break;
        }
        offset += STRIDE;
    }

    // A password in a URL ends at `@`.
    if found & EMAIL != 0 && memchr::memchr_iter(b':', text).any(|colon| authority_start(text, colon).is_some()) {
        found |= SECRET;
    }
    found
}
