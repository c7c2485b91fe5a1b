//! Tests whether a text matches a pattern: by comparison or substring search where the pattern
//! allows it, with a regex engine otherwise.

use aho_corasick::{AhoCorasick, AhoCorasickKind};
use memchr::memmem::Finder;
use regex_automata::meta;
use regex_syntax::hir::{Class, Dot, Hir, HirKind, Look, Repetition};

use super::literals::LiteralSet;
use super::parse::{self, ParseOptions};
use super::search::{compile, needs_lossy, to_lossy};
use super::{error, required};
use crate::unicode::trim_carriage_return;

/// Patterns with at most this many alternatives compare with a list of texts.
const MAX_ALTERNATIVES: usize = 64;
/// Limit on the total size of the alternatives, in bytes.
const MAX_ALTERNATIVE_BYTES: usize = 4096;
/// Length of a pattern from which a list of texts is searched with Aho-Corasick, in bytes. The
/// regex engine is faster as long as its states fit into its cache.
const MIN_SET_BYTES: usize = 16 << 10;

/// The assertions that hold at the start of every text, and at its end.
const AT_START: [Look; 2] = [Look::Start, Look::StartLF];
const AT_END: [Look; 2] = [Look::End, Look::EndLF];

/// Compiled pattern that tests for a match without locating it.
#[derive(Debug)]
pub struct Matcher {
    test: Strategy,
    required: Option<Box<[u8]>>,
    clauses: Box<[LiteralSet]>,
    has_end_anchor: bool,
    names_carriage_return: bool,
}

/// Characters that `.*` matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wildcard {
    Any,
    NoLineFeed,
}

impl Wildcard {
    /// Returns the wildcard that an expression is, if it is `.`.
    fn of(hir: &Hir) -> Option<Self> {
        let HirKind::Class(Class::Unicode(class)) = hir.kind() else { return None };
        match class.ranges() {
            [all] if (all.start(), all.end()) == ('\0', char::MAX) => Some(Self::Any),
            [low, high]
                if (low.start(), low.end()) == ('\0', '\x09') && (high.start(), high.end()) == ('\x0b', char::MAX) =>
            {
                Some(Self::NoLineFeed)
            }
            _ => None,
        }
    }

    fn allows(self, text: &[u8]) -> bool {
        self == Self::Any || memchr::memchr(b'\n', text).is_none()
    }

    /// Returns the wildcard equivalent to two in a row.
    fn and(self, other: Self) -> Self {
        if self == other { self } else { Self::NoLineFeed }
    }
}

#[derive(Debug)]
enum Strategy {
    /// Matches every text.
    Always,
    /// `.*` over the whole text.
    Wildcard(Wildcard),
    /// `.+` over the whole text.
    NonEmpty(Wildcard),
    /// The whole text is one of these, which are sorted.
    OneOf(Box<[Box<[u8]>]>),
    /// The text contains `literal`.
    Contains(Box<Finder<'static>>),
    /// The text contains one of many literals.
    ContainsAny(AhoCorasick),
    /// `prefix.*suffix` over the whole text; either may be empty.
    Between(Box<[u8]>, Wildcard, Box<[u8]>),
    /// `.*literal.*` over the whole text.
    Around(Wildcard, Box<Finder<'static>>),
    Regex(Box<Engine>),
}

#[derive(Debug)]
struct Engine {
    regex: meta::Regex,
    /// The pattern may match U+FFFD or the empty string at bytes that are not UTF-8, which the
    /// engine does not see.
    needs_lossy: bool,
}

impl Engine {
    fn is_match(&self, text: &[u8]) -> bool {
        // A match in valid UTF-8 holds whatever surrounds it, so only misses are tried again.
        self.regex.is_match(text)
            || (self.needs_lossy && to_lossy(text).is_some_and(|seen| self.regex.is_match(&seen.text)))
    }
}

impl Matcher {
    pub(super) fn compile_unanchored(pattern: &[u8]) -> Result<Self, String> {
        let hir = parse_hir(pattern, false)?;
        let mut core = &hir;
        if let HirKind::Concat(subs) = hir.kind()
            && let [only] = trim_optional_ends(subs)
        {
            core = only;
        }
        let test = if occurs_everywhere(&hir) {
            Strategy::Always
        } else if let HirKind::Literal(literal) = core.kind()
            && !has_replacement(&literal.0)
        {
            Strategy::Contains(Box::new(Finder::new(&literal.0).into_owned()))
        } else if pattern.len() >= MIN_SET_BYTES
            && let Some(texts) = listed_texts(core)
        {
            let set = AhoCorasick::builder().kind(Some(AhoCorasickKind::ContiguousNFA)).build(texts);
            Strategy::ContainsAny(set.map_err(|_| error::too_large(pattern).to_string())?)
        } else if may_match_inside_character(&hir) {
            compile_engine(pattern, &after_whole_characters(hir.clone()))?
        } else {
            compile_engine(pattern, &hir)?
        };
        Ok(Self::with(test, &hir))
    }

    pub(super) fn compile_anchored(pattern: &[u8], dot_all: bool) -> Result<Self, String> {
        let hir = parse_hir(pattern, dot_all)?;
        let test = if let Some(texts) = finite_texts(&hir) {
            Strategy::OneOf(texts)
        } else if accepts_all(&hir, Wildcard::Any) {
            Strategy::Always
        } else if accepts_all(&hir, Wildcard::NoLineFeed) && !may_match_line_feed(&hir) {
            Strategy::Wildcard(Wildcard::NoLineFeed)
        } else if let Some(test) = wildcard_strategy(&hir) {
            test
        } else {
            let whole = Hir::concat(vec![Hir::look(Look::Start), hir.clone(), Hir::look(Look::End)]);
            compile_engine(pattern, &whole)?
        };
        Ok(Self::with(test, &hir))
    }

    fn with(test: Strategy, hir: &Hir) -> Self {
        let mut best: &[u8] = b"";
        longest_required(hir, &mut best);
        let required = (!best.is_empty() && !matches!(test, Strategy::Always)).then(|| best.into());
        let looks = hir.properties().look_set();
        Self {
            test,
            required,
            clauses: required::known_literals(hir).finish().into(),
            has_end_anchor: looks.contains(Look::End) || looks.contains(Look::EndLF),
            names_carriage_return: names_carriage_return(hir),
        }
    }

    /// Returns true if the text matches.
    #[must_use]
    pub fn is_match(&self, text: &[u8]) -> bool {
        match &self.test {
            Strategy::Always => true,
            Strategy::Wildcard(wildcard) => wildcard.allows(text),
            Strategy::NonEmpty(wildcard) => !text.is_empty() && wildcard.allows(text),
            Strategy::OneOf(texts) => texts.binary_search_by(|t| (**t).cmp(text)).is_ok(),
            Strategy::Contains(finder) => finder.find(text).is_some(),
            Strategy::ContainsAny(set) => set.is_match(text),
            Strategy::Between(prefix, wildcard, suffix) => text
                .strip_prefix(&**prefix)
                .and_then(|rest| rest.strip_suffix(&**suffix))
                .is_some_and(|middle| wildcard.allows(middle)),
            Strategy::Around(wildcard, finder) => wildcard.allows(text) && finder.find(text).is_some(),
            Strategy::Regex(engine) => engine.is_match(text),
        }
    }

    /// Like [`Matcher::is_match`], but `$` ignores a carriage return at the end of the line. The
    /// required literals still hold, because the trimmed line is part of the line.
    #[must_use]
    #[inline]
    pub fn is_line_match(&self, line: &[u8]) -> bool {
        if self.has_end_anchor && line.ends_with(b"\r") {
            return self.is_match(trim_carriage_return(line)) || (self.names_carriage_return && self.is_match(line));
        }
        self.is_match(line)
    }

    /// Returns true only if every text matches, whatever its bytes.
    #[must_use]
    pub fn matches_everything(&self) -> bool {
        matches!(self.test, Strategy::Always)
    }

    /// Returns true only if every text without a line feed matches.
    #[must_use]
    pub fn matches_single_lines(&self) -> bool {
        matches!(self.test, Strategy::Always | Strategy::Wildcard(_))
    }

    /// A literal that every matching text contains: the longest one that is easily found, or
    /// `None`.
    #[must_use]
    pub fn longest_literal(&self) -> Option<&[u8]> {
        self.required.as_deref()
    }

    /// Literals that every line with a match contains, one of each set. Empty if nothing is known.
    #[must_use]
    pub fn required_literals(&self) -> &[LiteralSet] {
        &self.clauses
    }

    /// The texts that match, sorted, if the pattern is anchored and lists them or matches few.
    pub fn exact_texts(&self) -> Option<impl Iterator<Item = &[u8]>> {
        match &self.test {
            Strategy::OneOf(texts) => Some(texts.iter().map(|t| &**t)),
            _ => None,
        }
    }
}

pub(super) fn parse_hir(pattern: &[u8], dot_newline: bool) -> Result<Hir, String> {
    let options = ParseOptions { captures: false, dot_newline };
    parse::parse(pattern, options).map(|p| p.hir).map_err(|e| e.to_string())
}

fn compile_engine(pattern: &[u8], hir: &Hir) -> Result<Strategy, String> {
    let regex = compile(hir, pattern.len(), false).ok_or_else(|| error::too_large(pattern).to_string())?;
    Ok(Strategy::Regex(Box::new(Engine { regex, needs_lossy: needs_lossy(hir) })))
}

/// Returns true if `\B` may give an empty match between the bytes of a character. The engine
/// discards such a match and searches anew, which takes quadratic time and loses any real match
/// that began before it.
fn may_match_inside_character(hir: &Hir) -> bool {
    let properties = hir.properties();
    // The length is unknown if a branch can never match.
    properties.minimum_len().is_none_or(|len| len == 0) && properties.look_set().contains(Look::WordAsciiNegate)
}

/// Puts `\A(?s:.)*` before an expression. That ends at a byte that is not UTF-8, so such texts
/// depend on [`Engine::needs_lossy`].
fn after_whole_characters(hir: Hir) -> Hir {
    let skipped = Repetition { min: 0, max: None, greedy: false, sub: Box::new(Hir::dot(Dot::AnyChar)) };
    Hir::concat(vec![Hir::look(Look::Start), Hir::repetition(skipped), hir])
}

/// Returns true if the expression matches the empty string at every position.
fn matches_empty(hir: &Hir) -> bool {
    hir.properties().minimum_len() == Some(0) && hir.properties().look_set().is_empty()
}

/// Returns true if the expression matches the empty string wherever all of `looks` hold. This and
/// the following recursions are bounded by `parse::MAX_HEIGHT`.
fn matches_empty_at(hir: &Hir, looks: &[Look]) -> bool {
    match hir.kind() {
        HirKind::Empty => true,
        HirKind::Literal(_) | HirKind::Class(_) => false,
        HirKind::Look(look) => looks.contains(look),
        HirKind::Repetition(repetition) => repetition.min == 0 || matches_empty_at(&repetition.sub, looks),
        HirKind::Capture(capture) => matches_empty_at(&capture.sub, looks),
        HirKind::Concat(subs) => subs.iter().all(|sub| matches_empty_at(sub, looks)),
        HirKind::Alternation(branches) => branches.iter().any(|branch| matches_empty_at(branch, looks)),
    }
}

/// Returns true only if every text has a match: an empty one at an end, or the whole text.
fn occurs_everywhere(hir: &Hir) -> bool {
    matches_empty_at(hir, &AT_START) || matches_empty_at(hir, &AT_END) || accepts_all(hir, Wildcard::Any)
}

/// Returns true only if the expression matches, as a whole, every text that a wildcard allows.
fn accepts_all(hir: &Hir, wildcard: Wildcard) -> bool {
    match hir.kind() {
        HirKind::Repetition(repetition) => {
            let is_star = repetition.min == 0 && repetition.max.is_none();
            let fits = Wildcard::of(&repetition.sub).is_some_and(|own| own == Wildcard::Any || own == wildcard);
            let may_occur_once = repetition.min <= 1 && repetition.max != Some(0);
            (is_star && fits) || (may_occur_once && accepts_all(&repetition.sub, wildcard))
        }
        HirKind::Capture(capture) => accepts_all(&capture.sub, wildcard),
        HirKind::Alternation(branches) => branches.iter().any(|branch| accepts_all(branch, wildcard)),
        HirKind::Concat(subs) => {
            // One part takes the text, and the others match nothing at its ends.
            let before = subs.iter().take_while(|sub| matches_empty_at(sub, &AT_START)).count();
            let after = subs.iter().rev().take_while(|sub| matches_empty_at(sub, &AT_END)).count();
            let mut takers = subs.iter().take(before + 1).skip(subs.len().saturating_sub(after + 1));
            takers.any(|sub| accepts_all(sub, wildcard))
        }
        HirKind::Empty | HirKind::Literal(_) | HirKind::Class(_) | HirKind::Look(_) => false,
    }
}

fn may_match_line_feed(hir: &Hir) -> bool {
    match hir.kind() {
        HirKind::Literal(literal) => literal.0.contains(&b'\n'),
        HirKind::Class(Class::Unicode(class)) => class.iter().any(|r| (r.start()..=r.end()).contains(&'\n')),
        HirKind::Class(Class::Bytes(_)) => true,
        kind => kind.subs().iter().any(may_match_line_feed),
    }
}

/// Removes optional expressions at both ends: `x*foo.*` matches exactly the texts that `foo`
/// matches.
fn trim_optional_ends(mut subs: &[Hir]) -> &[Hir] {
    while let [first, rest @ ..] = subs
        && matches_empty(first)
    {
        subs = rest;
    }
    while let [rest @ .., last] = subs
        && matches_empty(last)
    {
        subs = rest;
    }
    subs
}

fn has_replacement(bytes: &[u8]) -> bool {
    memchr::memmem::find(bytes, "\u{fffd}".as_bytes()).is_some()
}

/// Finds the longest literal that is part of every match. The recursion is bounded by
/// `parse::MAX_HEIGHT`.
fn longest_required<'h>(hir: &'h Hir, best: &mut &'h [u8]) {
    match hir.kind() {
        HirKind::Literal(literal) if literal.0.len() > best.len() && !has_replacement(&literal.0) => *best = &literal.0,
        HirKind::Capture(capture) => longest_required(&capture.sub, best),
        HirKind::Repetition(repetition) if repetition.min > 0 => longest_required(&repetition.sub, best),
        HirKind::Concat(subs) => subs.iter().for_each(|sub| longest_required(sub, best)),
        _ => {}
    }
}

/// Returns true if the pattern asks for a carriage return, as `\r` and `\s` do. `.` and negated
/// classes merely allow one. The recursion is bounded by `parse::MAX_HEIGHT`.
fn names_carriage_return(hir: &Hir) -> bool {
    match hir.kind() {
        HirKind::Literal(literal) => literal.0.contains(&b'\r'),
        HirKind::Class(Class::Unicode(class)) => {
            let has = |c: char| class.iter().any(|range| (range.start()..=range.end()).contains(&c));
            has('\r') && !has(char::MAX)
        }
        kind => kind.subs().iter().any(names_carriage_return),
    }
}

/// Returns the texts of an alternation of plain texts, however many: they are no larger than the
/// pattern.
fn listed_texts(hir: &Hir) -> Option<Vec<Vec<u8>>> {
    let HirKind::Alternation(branches) = hir.kind() else { return None };
    let text = |branch: &Hir| match branch.kind() {
        HirKind::Empty => Some(Vec::new()),
        HirKind::Literal(literal) if !has_replacement(&literal.0) => Some(literal.0.to_vec()),
        _ => None,
    };
    branches.iter().map(text).collect()
}

/// Removes `^` and `$` around an expression that must match the whole text anyway.
fn trim_anchors(hir: &Hir) -> &Hir {
    match hir.kind() {
        HirKind::Concat(subs)
            if let [start, inner, end] = &subs[..]
                && matches!((start.kind(), end.kind()), (HirKind::Look(Look::Start), HirKind::Look(Look::End))) =>
        {
            inner
        }
        _ => hir,
    }
}

/// Lists all texts that the expression matches as a whole, if they are spelled out or few.
fn finite_texts(hir: &Hir) -> Option<Box<[Box<[u8]>]>> {
    let mut texts = listed_texts(trim_anchors(hir)).or_else(|| expand(hir))?;
    if texts.iter().any(|t| has_replacement(t)) {
        return None;
    }
    texts.sort_unstable();
    texts.dedup();
    Some(texts.into_iter().map(Vec::into_boxed_slice).collect())
}

fn expand(hir: &Hir) -> Option<Vec<Vec<u8>>> {
    let texts = match hir.kind() {
        HirKind::Empty => vec![Vec::new()],
        HirKind::Literal(literal) => vec![literal.0.to_vec()],
        HirKind::Class(Class::Unicode(class)) => {
            let count: usize = class.iter().map(|r| r.len()).sum();
            if count > MAX_ALTERNATIVES {
                return None;
            }
            class.iter().flat_map(|r| r.start()..=r.end()).map(|c| c.to_string().into_bytes()).collect()
        }
        HirKind::Capture(capture) => expand(&capture.sub)?,
        HirKind::Repetition(repetition) if repetition.min == 0 && repetition.max == Some(1) => {
            let mut texts = expand(&repetition.sub)?;
            texts.push(Vec::new());
            texts
        }
        HirKind::Concat(subs) => {
            let mut texts = vec![Vec::new()];
            for sub in subs {
                let tails = expand(sub)?;
                if texts.len() * tails.len() > MAX_ALTERNATIVES {
                    return None;
                }
                texts =
                    texts.iter().flat_map(|head| tails.iter().map(move |tail| [&head[..], tail].concat())).collect();
            }
            texts
        }
        HirKind::Alternation(branches) => {
            let mut texts = Vec::new();
            for branch in branches {
                texts.extend(expand(branch)?);
                if texts.len() > MAX_ALTERNATIVES {
                    return None;
                }
            }
            texts
        }
        _ => return None,
    };
    let bytes: usize = texts.iter().map(Vec::len).sum();
    (texts.len() <= MAX_ALTERNATIVES && bytes <= MAX_ALTERNATIVE_BYTES).then_some(texts)
}

/// Returns the strategy for `.*`, `.+`, `a.*`, `.*a`, `.*a.*` and `a.*b` over a whole text.
fn wildcard_strategy(hir: &Hir) -> Option<Strategy> {
    let single = std::slice::from_ref(hir);
    let parts: Vec<Segment<'_>> = match hir.kind() {
        HirKind::Concat(subs) => &subs[..],
        _ => single,
    }
    .iter()
    .map(segment)
    .collect::<Option<_>>()?;
    let finder = |literal: &[u8]| Box::new(Finder::new(literal).into_owned());
    Some(match parts[..] {
        [Segment::Wildcard(0, wildcard)] => Strategy::Wildcard(wildcard),
        [Segment::Wildcard(_, wildcard)] => Strategy::NonEmpty(wildcard),
        [Segment::Literal(prefix), Segment::Wildcard(0, wildcard)] => {
            Strategy::Between(prefix.into(), wildcard, Box::default())
        }
        [Segment::Wildcard(0, wildcard), Segment::Literal(suffix)] => {
            Strategy::Between(Box::default(), wildcard, suffix.into())
        }
        [Segment::Literal(prefix), Segment::Wildcard(0, wildcard), Segment::Literal(suffix)] => {
            Strategy::Between(prefix.into(), wildcard, suffix.into())
        }
        // A line feed in the literal would have to be distinguished from those around it.
        [Segment::Wildcard(0, left), Segment::Literal(literal), Segment::Wildcard(0, right)]
            if left == right && (left == Wildcard::Any || !literal.contains(&b'\n')) =>
        {
            Strategy::Around(left.and(right), finder(literal))
        }
        _ => return None,
    })
}

enum Segment<'h> {
    Literal(&'h [u8]),
    /// `.*` (0) or `.+` (1).
    Wildcard(u32, Wildcard),
}

fn segment(hir: &Hir) -> Option<Segment<'_>> {
    match hir.kind() {
        HirKind::Literal(literal) if !has_replacement(&literal.0) => Some(Segment::Literal(&literal.0)),
        HirKind::Repetition(repetition) if repetition.max.is_none() && repetition.min <= 1 => {
            Some(Segment::Wildcard(repetition.min, Wildcard::of(&repetition.sub)?))
        }
        _ => None,
    }
}
