//! A shape with holes in its variable places.
//!
//! Invariant: [`Pattern::matches`] and the expression of [`Pattern::to_regex`] accept the same
//! texts, so a list and the query of its row agree.

use super::set::Places;
use super::words::{self, Text};
use crate::shape::BLANK;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Hole<'a> {
    /// The text since the previous hole.
    before: &'a str,
    /// The characters that its word cannot have. One of them follows it, or the end.
    ends: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Pattern<'a> {
    holes: Vec<Hole<'a>>,
    rest: &'a str,
}

impl<'a> Pattern<'a> {
    pub(super) fn new(text: &'a str, sort: Text, places: Places) -> Self {
        let mut holes = Vec::new();
        let mut end = 0;
        for (index, word) in words::split(text, sort).into_iter().enumerate() {
            if places.contains(index) {
                holes.push(Hole { before: &text[end..word.span.start], ends: word.ends });
                end = word.span.end;
            }
        }
        Self { holes, rest: &text[end..] }
    }

    pub(super) fn holes(&self) -> usize {
        self.holes.len()
    }

    pub(super) fn matches(&self, mut text: &str) -> bool {
        for hole in &self.holes {
            let Some(rest) = text.strip_prefix(hole.before) else { return false };
            match words::len_of_word(rest, hole.ends) {
                0 => return false,
                len => text = &rest[len..],
            }
        }
        text == self.rest
    }

    pub(super) fn to_text(&self) -> String {
        self.holes.iter().flat_map(|hole| [hole.before, BLANK]).chain([self.rest]).collect()
    }

    pub(super) fn to_regex(&self) -> String {
        let mut regex = String::new();
        for hole in &self.holes {
            push_escaped(hole.before, METACHARACTERS, &mut regex);
            regex.push_str("[^");
            push_escaped(hole.ends, "[]", &mut regex);
            regex.push_str("]+");
        }
        push_escaped(self.rest, METACHARACTERS, &mut regex);
        regex
    }
}

const METACHARACTERS: &str = r"\.+*?()|[]{}^$";

fn push_escaped(text: &str, special: &str, out: &mut String) {
    for character in text.chars() {
        if special.contains(character) {
            out.push('\\');
        }
        out.push(character);
    }
}
