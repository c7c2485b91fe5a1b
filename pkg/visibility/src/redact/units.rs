//! The units of a text: single bytes, escape sequences, entities, colour codes and marks.
//!
//! Invariants:
//! * A unit has the same kind at every depth of escaping, so no rule needs a decoded copy.
//! * A unit never ends inside an escape sequence of JSON, so a cut between units keeps JSON valid.

use super::{MARK_PREFIX, at, run_end};

/// Longest list of parameters in a colour code, and longest name in a mark.
const MAX_CODE_BYTES: usize = 32;

/// Most colour codes and quotes that are skipped in a look at the next unit.
const MAX_SKIPPED_UNITS: usize = 8;

/// The signs that may follow a closing quote.
const AFTER_QUOTE: &[u8] = b",:;.)]}<>/|&";

const ENTITIES: [(&[u8], Kind); 8] = [
    (b"&quot;", Kind::Quote(Quote { sign: b'&', depth: 0 })),
    (b"&#34;", Kind::Quote(Quote { sign: b'&', depth: 0 })),
    (b"&apos;", Kind::Quote(Quote { sign: b'\'', depth: 0 })),
    (b"&#39;", Kind::Quote(Quote { sign: b'\'', depth: 0 })),
    (b"&#039;", Kind::Quote(Quote { sign: b'\'', depth: 0 })),
    (b"&#x27;", Kind::Quote(Quote { sign: b'\'', depth: 0 })),
    (b"&lt;", Kind::Byte(b'<')),
    (b"&gt;", Kind::Byte(b'>')),
];

/// Two quotes can enclose a string if they are equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Quote {
    /// `"`, `'` or a backtick; `&` for the entity of `"`, and `%` for a quote in URL encoding.
    pub(super) sign: u8,
    /// For `"` the number of times that it was escaped. For the others, their backslashes.
    pub(super) depth: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    End,
    Blank,
    LineBreak,
    Colour,
    /// The replacement of a built-in pattern.
    Mark,
    Quote(Quote),
    Byte(u8),
    /// Backslashes, or an escape sequence that no rule looks at.
    Other,
}

impl Kind {
    fn of(byte: u8) -> Self {
        match byte {
            b' ' | b'\t' => Self::Blank,
            b'\n' | b'\r' => Self::LineBreak,
            b'"' | b'\'' | b'`' => Self::Quote(Quote { sign: byte, depth: 0 }),
            _ => Self::Byte(byte),
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Unit {
    pub(super) kind: Kind,
    pub(super) start: usize,
    pub(super) end: usize,
}

impl Unit {
    /// The unit that begins at a position.
    pub(super) fn at(text: &[u8], start: usize) -> Self {
        let unit = |kind, length: usize| Self { kind, start, end: start + length };
        let rest = text.get(start..).unwrap_or_default();
        let special = match rest {
            [] => Some(unit(Kind::End, 0)),
            [b'\\', ..] => Some(Self::escaped(text, start)),
            [0x1b, ..] => Self::colour(text, start, start + 1),
            // Syslog daemons write control characters in this way.
            [b'#', b'0', b'3', b'3', ..] => Self::colour(text, start, start + 4),
            [b'&', ..] => {
                let entity = ENTITIES.iter().find(|(spelling, _)| rest.starts_with(spelling));
                entity.map(|(spelling, kind)| unit(*kind, spelling.len()))
            }
            [b'[', ..] if rest.starts_with(MARK_PREFIX) => {
                let name = rest[MARK_PREFIX.len()..].iter().take(MAX_CODE_BYTES);
                let length = MARK_PREFIX.len() + name.take_while(|byte| byte.is_ascii_lowercase()).count();
                (at(rest, length) == b']').then(|| unit(Kind::Mark, length + 1))
            }
            _ => None,
        };
        special.unwrap_or_else(|| unit(Kind::of(at(text, start)), 1))
    }

    /// Like [`Unit::at`], and also reads URL encoding of any depth.
    pub(super) fn decoded_at(text: &[u8], start: usize) -> Self {
        if at(text, start) != b'%' {
            return Self::at(text, start);
        }

        let mut digits = start + 1;
        while text[digits..].starts_with(b"25") {
            digits += 2;
        }
        let kind = match hex(text, digits, 2) {
            Some(0x22 | 0x27 | 0x5c) => Kind::Quote(Quote { sign: b'%', depth: 0 }),
            Some(code) => Kind::of(code as u8),
            None => return Self::at(text, start),
        };
        Self { kind, start, end: digits + 2 }
    }

    /// The first unit at or after a position that is no colour code.
    pub(super) fn visible_at(text: &[u8], start: usize) -> Self {
        let mut unit = Self::at(text, start);
        for _ in 0..MAX_SKIPPED_UNITS {
            if unit.kind != Kind::Colour {
                break;
            }
            unit = Self::at(text, unit.end);
        }
        unit
    }

    pub(super) fn is_escaped(self) -> bool {
        self.end - self.start > 1
    }

    pub(super) fn is_quote(self) -> bool {
        matches!(self.kind, Kind::Quote(_))
    }

    pub(super) fn is_space(self) -> bool {
        matches!(self.kind, Kind::Blank | Kind::LineBreak)
    }

    pub(super) fn is_one_of(self, signs: &[u8]) -> bool {
        matches!(self.kind, Kind::Byte(byte) if signs.contains(&byte))
    }

    /// Returns true if the text after this unit can follow a string. Quotes of outer strings may
    /// come first.
    pub(super) fn can_close(self, text: &[u8]) -> bool {
        let mut next = Self::visible_at(text, self.end);
        for _ in 0..MAX_SKIPPED_UNITS {
            if !next.is_quote() || next.kind == self.kind {
                break;
            }
            next = Self::visible_at(text, next.end);
        }
        next.kind == Kind::End || next.is_space() || next.is_one_of(AFTER_QUOTE)
    }

    /// The colour code whose escape character ends at `bracket`.
    fn colour(text: &[u8], start: usize, bracket: usize) -> Option<Self> {
        let parameters = text.get(bracket..)?.strip_prefix(b"[")?.iter().take(MAX_CODE_BYTES);
        let last = bracket + 1 + parameters.take_while(|byte| matches!(byte, b'0'..=b'9' | b';' | b':')).count();
        matches!(at(text, last), b'm' | b'K').then_some(Self { kind: Kind::Colour, start, end: last + 1 })
    }

    /// The unit that begins with a backslash.
    ///
    /// Each escaping doubles the backslashes, and adds one before `"`. The lowest bits of their
    /// number therefore tell the depth, and how many of them belong to the sign after them.
    fn escaped(text: &[u8], start: usize) -> Self {
        let letter = run_end(text, start, |byte| byte == b'\\');
        let count = letter - start;
        let other = |end| Self { kind: Kind::Other, start, end };

        let (code, length) = match &text[letter..] {
            [sign @ (b'"' | b'\'' | b'`'), ..] => (Some(u32::from(*sign)), 1),
            [b'n' | b'r', ..] => (Some(0x0a), 1),
            [b't', ..] => (Some(0x09), 1),
            [b'e', ..] => (Some(0x1b), 1),
            [b'0', b'3', b'3', ..] => (Some(0x1b), 3),
            [b'u', b'{', b'1', b'b', b'}', ..] => (Some(0x1b), 5),
            [b'u', ..] => (hex(text, letter + 1, 4), 5),
            [b'x', ..] => (hex(text, letter + 1, 2), 3),
            _ => (None, 0),
        };
        let Some(code) = code else {
            let escapes_next =
                at(text, letter) == b'&' || (count % 2 == 1 && (b' '..=b'~').contains(&at(text, letter)));
            return other(letter + usize::from(escapes_next));
        };

        let end = letter + length;
        let doublings = if at(text, letter) == b'"' { 0 } else { count.trailing_zeros() };
        let mut own_backslashes = 1 << doublings;
        let kind = match u8::try_from(code) {
            Ok(b'"') => {
                let escapings = (count >> doublings).trailing_ones();
                own_backslashes = ((1 << escapings) - 1) << doublings;
                Kind::Quote(Quote { sign: b'"', depth: (doublings + escapings) as usize })
            }
            Ok(sign @ (b'\'' | b'`')) => {
                own_backslashes = count;
                Kind::Quote(Quote { sign, depth: count - usize::from(length > 1) })
            }
            // nginx writes an escaped quote as `\x5C\x22`.
            Ok(b'\\') if matches!(text.get(end..end + 4), Some(br"\x22" | br"\x5C")) => return other(end + 4),
            Ok(0x1b) => return Self::colour(text, start, end).unwrap_or(other(end)),
            Ok(byte) => Kind::of(byte),
            Err(_) => Kind::Other,
        };
        if own_backslashes < count { other(letter - own_backslashes) } else { Self { kind, start, end } }
    }
}

fn hex(text: &[u8], start: usize, digits: usize) -> Option<u32> {
    let digits = text.get(start..start + digits)?;
    digits.iter().try_fold(0, |number, digit| Some(number * 16 + char::from(*digit).to_digit(16)?))
}

/// The first unit at or after a position that is not skipped.
pub(super) fn skip(text: &[u8], start: usize, is_skipped: impl Fn(Unit) -> bool) -> Unit {
    let mut unit = Unit::at(text, start);
    while unit.kind != Kind::End && is_skipped(unit) {
        unit = Unit::at(text, unit.end);
    }
    unit
}
