//! Locates matches and their groups; replaces and counts matches like Go's `regexp`.

use std::ops::Range;

use regex_automata::util::captures::Captures as Slots;
use regex_automata::{Input, meta, nfa::thompson::WhichCaptures};
use regex_syntax::hir::{Class, Hir, HirKind};

use super::backtrack::Program;
use super::error;
use super::parse::{self, ParseOptions};
use crate::unicode::{decode, is_digit, is_letter, runes};

/// Maximum memory of a compiled pattern, in bytes.
const NFA_BYTES: usize = 2 << 20;
/// Memory of the lazy DFA per concurrently searching thread, in bytes.
const CACHE_BYTES: usize = 2 << 20;
/// Maximum size of a compiled pattern times its groups, in bytes. A search stores all group
/// positions for every active state, so it needs about this much memory and copies as much per byte
/// of text.
const GROUPS_BYTES: usize = 64 << 20;
/// Memory of the one-pass DFA, which finds groups in one pass, in bytes.
const ONE_PASS_BYTES: usize = 1 << 20;

/// Additional memory of a compiled pattern per byte of its text, for long lists of alternatives.
const NFA_BYTES_PER_BYTE: usize = 192;
/// The same for the lazy DFA, which needs room for some sets of all states.
const CACHE_BYTES_PER_BYTE: usize = 64;
/// Length of a pattern beyond which the limits do not grow, in bytes.
const MAX_CREDITED_BYTES: usize = 128 << 10;

/// Compiles an expression whose pattern has `len` bytes. Returns `None` if it is too large.
pub(super) fn compile(hir: &Hir, len: usize, captures: bool) -> Option<meta::Regex> {
    // Templates compile patterns with groups from lines, so the query does not bound their total.
    let credited = if captures { 0 } else { len.min(MAX_CREDITED_BYTES) };
    let which = if captures { WhichCaptures::All } else { WhichCaptures::Implicit };
    let config = meta::Config::new()
        .utf8_empty(true)
        .which_captures(which)
        .nfa_size_limit(Some(NFA_BYTES + credited * NFA_BYTES_PER_BYTE))
        .hybrid_cache_capacity(CACHE_BYTES + credited * CACHE_BYTES_PER_BYTE)
        .onepass_size_limit(Some(ONE_PASS_BYTES));
    meta::Builder::new().configure(config).build_from_hir(hir).ok()
}

/// Returns true if texts that are not UTF-8 must be searched as Go reads them: the expression may
/// match U+FFFD or the empty string between invalid bytes.
pub(super) fn needs_lossy(hir: &Hir) -> bool {
    sees_replacement(hir) || hir.properties().minimum_len() == Some(0)
}

/// Returns true if part of the expression matches U+FFFD. Recursion is bounded by
/// `parse::MAX_HEIGHT`.
fn sees_replacement(hir: &Hir) -> bool {
    match hir.kind() {
        HirKind::Empty | HirKind::Look(_) => false,
        HirKind::Literal(literal) => memchr::memmem::find(&literal.0, "\u{fffd}".as_bytes()).is_some(),
        HirKind::Class(Class::Unicode(class)) => {
            class.iter().any(|r| (r.start()..=r.end()).contains(&char::REPLACEMENT_CHARACTER))
        }
        HirKind::Class(Class::Bytes(_)) => true,
        HirKind::Repetition(repetition) => sees_replacement(&repetition.sub),
        HirKind::Capture(capture) => sees_replacement(&capture.sub),
        HirKind::Concat(subs) | HirKind::Alternation(subs) => subs.iter().any(sees_replacement),
    }
}

/// Go's reading of a text that is not UTF-8.
pub(super) struct LossyText {
    /// Valid UTF-8, with U+FFFD for every invalid byte.
    pub(super) text: Vec<u8>,
    /// Start of each replacement in `text`, ascending.
    replaced: Vec<usize>,
}

impl LossyText {
    /// Maps a rune boundary in `text` to its position in the original.
    fn original(&self, at: usize) -> usize {
        // Each replacement is two bytes longer than the byte it replaces.
        at - 2 * self.replaced.partition_point(|&start| start < at)
    }
}

/// Converts a text to Go's reading of it. Returns `None` if it is valid UTF-8.
pub(super) fn to_lossy(text: &[u8]) -> Option<LossyText> {
    let valid = match std::str::from_utf8(text) {
        Ok(_) => return None,
        Err(e) => e.valid_up_to(),
    };
    let mut seen = LossyText { text: Vec::with_capacity(text.len() + 16), replaced: Vec::new() };
    seen.text.extend_from_slice(&text[..valid]);
    for (at, c, len) in runes(&text[valid..]) {
        if c == char::REPLACEMENT_CHARACTER && len == 1 {
            seen.replaced.push(seen.text.len());
            seen.text.extend_from_slice("\u{fffd}".as_bytes());
        } else {
            seen.text.extend_from_slice(&text[valid + at..valid + at + len]);
        }
    }
    Some(seen)
}

/// Compiled pattern that locates matches and their groups.
#[derive(Debug)]
pub struct CaptureRegex {
    regex: meta::Regex,
    program: Option<Box<Program>>,
    names: Box<[Option<Box<str>>]>,
    /// Texts must be checked for valid UTF-8 before the search.
    needs_lossy: bool,
}

/// Positions of the groups of the last match. Reusable across searches.
#[derive(Clone, Debug)]
pub struct Groups {
    slots: Slots,
    /// The start and the end of each group.
    positions: Vec<Option<usize>>,
}

impl Groups {
    /// Returns the range of group `index` (0 is the whole match), or `None` if it did not
    /// participate.
    #[must_use]
    pub fn get(&self, index: usize) -> Option<Range<usize>> {
        let [start, end] = *self.positions.as_chunks().0.get(index)?;
        Some(start?..end?)
    }
}

impl CaptureRegex {
    pub(super) fn new(pattern: &[u8]) -> Result<Self, String> {
        let options = ParseOptions { captures: true, dot_newline: false };
        let parsed = parse::parse(pattern, options).map_err(|e| e.to_string())?;
        let regex = compile(&parsed.hir, pattern.len(), true)
            .filter(|regex| regex.memory_usage().saturating_mul(parsed.names.len() + 1) <= GROUPS_BYTES)
            .ok_or_else(|| error::too_large(pattern).to_string())?;
        let needs_lossy = needs_lossy(&parsed.hir);
        Ok(Self { regex, program: Program::new(&parsed.hir).map(Box::new), names: parsed.names.into(), needs_lossy })
    }

    /// Returns numbers and names of the named groups in the order of the pattern. Names may repeat.
    pub fn names(&self) -> impl Iterator<Item = (usize, &str)> {
        self.names.iter().enumerate().filter_map(|(at, name)| Some((at + 1, name.as_deref()?)))
    }

    /// Returns the number of groups, without the whole match.
    #[must_use]
    pub fn group_count(&self) -> usize {
        self.names.len()
    }

    /// Approximate memory of the compiled pattern in bytes, without what searches need.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.regex.memory_usage() + self.program.as_deref().map_or(0, Program::memory)
    }

    /// Allocates groups for searches with this pattern.
    #[must_use]
    pub fn groups(&self) -> Groups {
        Groups { slots: self.regex.create_captures(), positions: Vec::with_capacity(2 * self.names.len() + 2) }
    }

    /// Finds the leftmost match. If it returns `false`, the groups are unspecified.
    pub fn find(&self, text: &[u8], groups: &mut Groups) -> bool {
        groups.positions.resize(2 * self.names.len() + 2, None);
        let locate = || self.regex.find(text).map(|found| found.start());
        if let Some(is_match) = self.program.as_ref().and_then(|quick| quick.find(text, locate, &mut groups.positions))
        {
            return is_match;
        }
        let lossy = if self.needs_lossy { to_lossy(text) } else { None };
        self.find_from(text, lossy.as_ref(), 0, groups)
    }

    /// Finds the leftmost match at or after `from`, a position in the searched text (the lossy one
    /// if present).
    pub(super) fn find_from(&self, text: &[u8], lossy: Option<&LossyText>, from: usize, groups: &mut Groups) -> bool {
        let searched = lossy.map_or(text, |l| &l.text);
        self.regex.search_captures(&Input::new(searched).range(from..), &mut groups.slots);
        if !groups.slots.is_match() {
            return false;
        }
        let map = |at: usize| lossy.map_or(at, |l| l.original(at));
        groups.positions.clear();
        for index in 0..=self.names.len() {
            let span = groups.slots.get_group(index);
            groups.positions.extend([span.map(|span| map(span.start)), span.map(|span| map(span.end))]);
        }
        true
    }

    /// Calls `each` for every match in order, until it returns `false`. Skips an empty match right
    /// after another match, like Go's `ReplaceAll` and `FindAll`.
    pub fn for_each(&self, text: &[u8], mut each: impl FnMut(&Groups) -> bool) {
        let lossy = if self.needs_lossy { to_lossy(text) } else { None };
        let searched = lossy.as_ref().map_or(text, |l| &l.text[..]);
        let mut groups = self.groups();
        let (mut at, mut last_end) = (0, None);
        while at <= searched.len() && self.find_from(text, lossy.as_ref(), at, &mut groups) {
            let Some(found) = groups.slots.get_match() else { break };
            if (found.end() > found.start() || last_end != Some(found.start())) && !each(&groups) {
                return;
            }
            last_end = Some(found.end());
            at = if found.end() > at { found.end() } else { at + decode(&searched[at..]).map_or(1, |(_, len)| len) };
        }
    }

    /// `len(re.FindAllString(text, -1))`.
    #[must_use]
    pub fn count(&self, text: &[u8]) -> usize {
        let mut count = 0;
        self.for_each(text, |_| {
            count += 1;
            true
        });
        count
    }

    /// `re.ReplaceAllString(text, with)`: expands `$1` and `${name}` in `with`. Stops once `out` is
    /// longer than `limit` bytes, and returns `false` in that case.
    pub fn replace_all(&self, text: &[u8], with: &[u8], limit: usize, out: &mut Vec<u8>) -> bool {
        let bound = limit.saturating_add(out.len());
        self.replace_by(text, limit, out, |groups, out| self.expand(text, groups, with, bound, out))
    }

    /// `re.ReplaceAllLiteralString(text, with)`; `limit` as in [`CaptureRegex::replace_all`].
    pub fn replace_all_literal(&self, text: &[u8], with: &[u8], limit: usize, out: &mut Vec<u8>) -> bool {
        self.replace_by(text, limit, out, |_, out| out.extend_from_slice(with))
    }

    fn replace_by(&self, text: &[u8], limit: usize, out: &mut Vec<u8>, with: impl Fn(&Groups, &mut Vec<u8>)) -> bool {
        let mut copied = 0;
        let limit = limit.saturating_add(out.len());
        self.for_each(text, |groups| {
            if let Some(found) = groups.get(0) {
                out.extend_from_slice(&text[copied..found.start]);
                with(groups, out);
                copied = found.end;
            }
            out.len() <= limit
        });
        if out.len() <= limit {
            out.extend_from_slice(&text[copied..]);
        }
        out.len() <= limit
    }

    /// `re.Expand`: appends `template` with `$1`, `${1}`, `$name` and `${name}` replaced by the
    /// groups, and `$$` by one dollar. Unknown groups are empty; other dollars are literal. Stops
    /// once `out` is longer than `bound`.
    pub fn expand(&self, text: &[u8], groups: &Groups, template: &[u8], bound: usize, out: &mut Vec<u8>) {
        let mut rest = template;
        while let Some(dollar) = memchr::memchr(b'$', rest) {
            if out.len() > bound {
                return;
            }
            out.extend_from_slice(&rest[..dollar]);
            rest = &rest[dollar + 1..];
            if let [b'$', after @ ..] = rest {
                out.push(b'$');
                rest = after;
                continue;
            }
            let Some((name, after)) = reference(rest) else {
                out.push(b'$');
                continue;
            };
            rest = after;
            let found = match group_number(name) {
                Some(number) => groups.get(number),
                None => self.names().filter(|(_, n)| n.as_bytes() == name).find_map(|(number, _)| groups.get(number)),
            };
            if let Some(found) = found {
                out.extend_from_slice(&text[found]);
            }
        }
        out.extend_from_slice(rest);
    }
}

/// Parses `name` or `{name}` and returns the rest.
fn reference(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let (braced, text) = match text {
        [b'{', rest @ ..] => (true, rest),
        _ => (false, text),
    };
    let end =
        runes(text).find(|&(_, c, _)| !is_letter(c) && !is_digit(c) && c != '_').map_or(text.len(), |(at, _, _)| at);
    let (name, rest) = text.split_at(end);
    if name.is_empty() {
        return None;
    }
    match (braced, rest) {
        (false, _) => Some((name, rest)),
        (true, [b'}', rest @ ..]) => Some((name, rest)),
        (true, _) => None,
    }
}

/// Parses a group number: a decimal without leading zeros. Anything else is a name.
fn group_number(name: &[u8]) -> Option<usize> {
    if (name.len() > 1 && name[0] == b'0') || name.len() > 9 {
        return None;
    }
    name.iter().try_fold(0usize, |n, &b| b.is_ascii_digit().then(|| n * 10 + usize::from(b - b'0')))
}
