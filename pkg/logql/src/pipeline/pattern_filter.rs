//! `|> "<_> error <_>"`: literals in order with captures between them.
//!
//! Invariants: each literal is searched once, from left to right, and its first occurrence counts.
//! A capture is never empty. The first literal may occur anywhere. The empty pattern matches only
//! the empty line.

use memchr::memmem::Finder;
use tailwater_golang::unicode::trim_carriage_return;

use crate::syntax::pattern_expr::{PatternExpr, PatternPart};

/// Compiled pattern.
#[derive(Debug)]
pub(crate) struct PatternFilter {
    texts: Box<[Finder<'static>]>,
    starts_open: bool,
    ends_open: bool,
}

impl PatternFilter {
    pub(crate) fn new(pattern: &[u8]) -> Result<Self, String> {
        let expr = PatternExpr::line_filter(pattern)?;
        let texts = expr.parts.iter().filter_map(|part| match part {
            PatternPart::Literal(text) => Some(Finder::new(text).into_owned()),
            PatternPart::Capture(_) => None,
        });
        Ok(Self {
            texts: texts.collect(),
            starts_open: matches!(expr.parts.first(), Some(PatternPart::Capture(_))),
            ends_open: matches!(expr.parts.last(), Some(PatternPart::Capture(_))),
        })
    }

    /// Returns true if a line matches, with or without a carriage return at its end.
    pub(crate) fn fits(&self, line: &[u8]) -> bool {
        self.fits_exactly(line)
            || (!self.ends_open && line.ends_with(b"\r") && self.fits_exactly(trim_carriage_return(line)))
    }

    fn fits_exactly(&self, line: &[u8]) -> bool {
        if line.is_empty() || (self.texts.is_empty() && !self.ends_open) {
            return line.is_empty() && self.texts.is_empty() && !self.ends_open;
        }
        let mut rest = line;
        for (index, text) in self.texts.iter().enumerate() {
            let Some(at) = text.find(rest) else { return false };
            if at == 0 && (index > 0 || self.starts_open) {
                return false;
            }
            rest = &rest[at + text.needle().len()..];
        }
        rest.is_empty() != self.ends_open
    }

    /// Returns the literals, all of which occur in every matching line.
    pub(crate) fn texts(&self) -> impl Iterator<Item = &[u8]> {
        self.texts.iter().map(|text| text.needle())
    }

    /// Returns the longest literal.
    pub(crate) fn longest(&self) -> Option<&Finder<'static>> {
        self.texts.iter().max_by_key(|text| text.needle().len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fits(pattern: &str, line: &str) -> bool {
        PatternFilter::new(pattern.as_bytes()).expect(pattern).fits(line.as_bytes())
    }

    #[test]
    fn literals_need_order_and_text_between() {
        assert!(fits("<_>x<_>y", "1x2y") && !fits("<_>x<_>y", "x2y") && !fits("<_>x<_>y", "1xy"));
        assert!(fits("a<_>", "ab") && !fits("a<_>", "a"));
        assert!(fits("<_>", "q") && !fits("<_>", ""));
    }

    #[test]
    fn last_literal_must_end_the_line() {
        assert!(fits("foo", "foo") && fits("foo", "a foo") && !fits("foo", "foo b"));
        assert!(!fits("<_>b", "abab"), "the first place counts, there is no second try");
    }

    #[test]
    fn empty_pattern_matches_the_empty_line() {
        assert!(fits("", "") && !fits("", " "));
    }
}
