//! Literals to search in columns.
//!
//! The Shift-And algorithm decides if a literal can occur in values that are known only by their
//! alphabet: bit *i* of a state is set if the text so far may end with the first *i* + 1
//! bytes of the literal.

use std::sync::OnceLock;

use memchr::memmem::Finder;
use regex::bytes::Regex;
use tailwater_logql::shape::ByteSet;

use crate::block::grams::Probe;
use crate::group::form::{Form, MAX_HEX_DIGITS, Style};

/// Most bytes of a literal that are searched: one per bit of a state.
const MAX_LEN: usize = 64;

/// Fewest bytes of a part of a literal that is taken for an identifier.
const MIN_IDENTIFIER_LEN: usize = 6;

/// Fewest bytes of a text that repay the compilation of a [`Regex`].
const MIN_LONG_TEXT: usize = if cfg!(test) { 64 } else { 16 << 10 };

const HEX_DIGITS: ByteSet = ByteSet::of(b"0123456789abcdefABCDEF");

/// A literal, or the start of a long one.
#[derive(Debug)]
pub(super) struct Needle {
    finder: Finder<'static>,
    /// Texts of one length. The needle takes the byte of any of them at each position.
    spellings: Vec<Vec<u8>>,
    /// The search for several spellings in long texts, with vector instructions.
    regex: OnceLock<Option<Regex>>,
    /// False if a line with the needle may still lack the literal, which is longer or has several
    /// spellings.
    pub(super) is_whole: bool,
    /// For each byte the positions at which the needle has it.
    positions: Box<[u64; 256]>,
    /// The bytes that it consists of.
    bytes: ByteSet,
    /// The bit of the last position.
    complete: u64,
    /// A text with the literal passes one of these.
    pub(super) probes: Vec<Probe>,
    /// A part that looks like an identifier. It is quicker to search than the whole, and rarely
    /// found.
    pub(super) identifier: Option<Box<Needle>>,
}

/// Partial matches while text is read, and whether one was completed.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct State {
    pub(super) partial: u64,
    pub(super) is_found: bool,
}

impl Needle {
    /// `literal` is not empty, and is in lower case if case is ignored.
    pub(super) fn new(literal: &[u8], ignores_case: bool) -> Self {
        Self::of_spellings(literal, &[], ignores_case)
    }

    /// The `others` have the length of `literal`, and differ from it only in bytes beyond ASCII.
    pub(super) fn of_spellings(literal: &[u8], others: &[Box<[u8]>], ignores_case: bool) -> Self {
        let text = &literal[..literal.len().min(MAX_LEN)];
        let mut spellings = vec![text.to_vec()];
        spellings.extend(others.iter().map(|other| other[..text.len()].to_vec()));
        let probes = spellings.iter().map(|spelling| Probe::new(spelling)).collect();
        if ignores_case && text.iter().any(u8::is_ascii_lowercase) {
            spellings.push(text.to_ascii_uppercase());
        }

        let mut positions = Box::new([0; 256]);
        for (at, byte) in spellings.iter().flat_map(|spelling| spelling.iter().enumerate()) {
            positions[usize::from(*byte)] |= 1 << at;
        }

        let words = literal.split(|byte| !byte.is_ascii_alphanumeric());
        let longest = words.filter(|word| word.iter().any(u8::is_ascii_digit)).max_by_key(|word| word.len());
        let identifier = longest.filter(|word| (MIN_IDENTIFIER_LEN..literal.len()).contains(&word.len()));
        Self {
            finder: Finder::new(text).into_owned(),
            spellings,
            regex: OnceLock::new(),
            is_whole: text.len() == literal.len() && others.is_empty(),
            positions,
            bytes: ByteSet::of(text),
            complete: 1 << text.len().saturating_sub(1),
            probes,
            identifier: identifier.map(|word| Box::new(Self::new(word, ignores_case))),
        }
    }

    pub(super) fn text(&self) -> &[u8] {
        self.finder.needle()
    }

    /// Returns the offset of the first occurrence.
    #[inline]
    pub(super) fn find(&self, text: &[u8]) -> Option<usize> {
        if self.spellings.len() == 1 {
            return self.finder.find(text);
        }
        if text.len() >= MIN_LONG_TEXT
            && let Some(regex) = self.regex.get_or_init(|| self.compile())
        {
            return regex.find(text).map(|found| found.start());
        }

        let mut partial = 0;
        let end = text.iter().position(|byte| {
            partial = (partial << 1 | 1) & self.positions[usize::from(*byte)];
            partial & self.complete != 0
        })?;
        Some(end + 1 - self.text().len())
    }

    fn compile(&self) -> Option<Regex> {
        let mut pattern = "(?-u)".to_owned();
        for at in 0..self.text().len() {
            let bytes = (0..=u8::MAX).filter(|byte| self.positions[usize::from(*byte)] & 1 << at != 0);
            let class: String = bytes.map(|byte| format!(r"\x{byte:02x}")).collect();
            pattern += &format!("[{class}]");
        }
        Regex::new(&pattern).ok()
    }

    #[inline]
    pub(super) fn occurs_in(&self, text: &[u8]) -> bool {
        text.len() >= self.text().len() && self.find(text).is_some()
    }

    /// Returns the positions whose byte is in an alphabet.
    pub(super) fn positions_in(&self, alphabet: &ByteSet) -> u64 {
        let of_spelling =
            |text: &Vec<u8>| text.iter().rev().fold(0, |bits, byte| bits << 1 | u64::from(alphabet.contains(*byte)));
        self.spellings.iter().map(of_spelling).fold(0, |all, bits| all | bits)
    }

    /// Returns true if an alphabet has all bytes of the needle.
    #[inline]
    pub(super) fn fits(&self, alphabet: &ByteSet) -> bool {
        if self.spellings.len() == 1 {
            return self.bytes.intersection(alphabet) == self.bytes;
        }
        self.positions_in(alphabet).count_ones() as usize == self.text().len()
    }

    /// Returns true if an occurrence can include one of `before` and the byte after it, or one of
    /// `after` and the byte before it.
    pub(super) fn can_cross(&self, before: &ByteSet, after: &ByteSet) -> bool {
        self.continues(self.positions_in(before), self.positions_in(after))
    }

    /// Same as [`Needle::can_cross`] for one byte on either side, or none.
    pub(super) fn can_cross_bytes(&self, before: Option<&u8>, after: Option<&u8>) -> bool {
        let positions_of = |byte: Option<&u8>| byte.map_or(0, |byte| self.positions[usize::from(*byte)]);
        self.continues(positions_of(before), positions_of(after))
    }

    /// Returns true if the needle goes on after one of the positions `before`, or has begun before
    /// one of those `after`.
    fn continues(&self, before: u64, after: u64) -> bool {
        before & !self.complete != 0 || after & !1 != 0
    }

    /// Reads one byte that fits these positions. With `may_start`, a match can start with it.
    #[inline]
    fn step(&self, state: State, fitting: u64, may_start: bool) -> State {
        let partial = (state.partial << 1 | u64::from(may_start)) & fitting;
        State { partial, is_found: state.is_found || partial & self.complete != 0 }
    }

    /// Reads a text.
    pub(super) fn read(&self, mut state: State, text: &[u8], may_start: bool) -> State {
        for byte in text {
            if state.partial == 0 && !may_start {
                break;
            }
            state = self.step(state, self.positions[usize::from(*byte)], may_start);
        }
        state
    }

    /// Returns the partial matches at the end of a text.
    pub(super) fn starts_in(&self, text: &[u8]) -> State {
        let end = &text[text.len().saturating_sub(self.text().len() - 1)..];
        self.read(State::default(), end, true)
    }

    /// Reads any number of bytes that fit these positions, including none.
    pub(super) fn read_any(&self, mut state: State, fitting: u64, may_start: bool) -> State {
        loop {
            let next = self.step(state, fitting, may_start);
            if next.partial & !state.partial == 0 {
                return State { is_found: next.is_found, ..state };
            }
            state = State { partial: state.partial | next.partial, is_found: next.is_found };
        }
    }

    /// Returns false if no value of a numeric or hexadecimal form has the needle. `max` is the
    /// largest number.
    pub(super) fn may_occur_in(&self, form: &Form<'_>, max: i64) -> bool {
        // The longest payload stands for all: its digits may be any, and some may be missing.
        let mut longest = Vec::with_capacity(MAX_HEX_DIGITS);
        form.style.write_hex(&Default::default(), &mut longest);
        form.style.write_number(if form.style == Style::Address { u32::MAX.into() } else { max }, &mut longest);
        let digits = self.positions_in(&form.style.alphabet().intersection(&HEX_DIGITS));
        let has_fixed_length = !matches!(form.style, Style::Decimal { .. } | Style::Address);

        let mut state = self.read(State::default(), form.prefix, true);
        for byte in longest {
            let before = state.partial;
            let is_digit = byte.is_ascii_digit();
            state = self.step(state, if is_digit { digits } else { self.positions[usize::from(byte)] }, true);
            if is_digit && !has_fixed_length {
                state.partial |= before;
            }
        }
        self.read(state, form.suffix, true).is_found
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn spellings_are_found_alike_in_short_and_long_texts(text in "[aAжЖ\\\\]{0,12}", word in "[aж\\\\]{1,3}") {
            let upper = word.replace('ж', "Ж").into_bytes().into();
            let needle = Needle::of_spellings(word.as_bytes(), &[upper], true);
            let expected = text.to_lowercase().find(&word);

            prop_assert_eq!(needle.find(text.as_bytes()), expected);
            prop_assert_eq!(needle.find(format!("{text:MIN_LONG_TEXT$}").as_bytes()), expected);
        }
    }
}
