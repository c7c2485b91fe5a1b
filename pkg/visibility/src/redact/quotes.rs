//! The output of one pattern, in which JSON stays valid.
//!
//! A match outside quotes, between `:`, `,` or `[` and `,`, `}` or `]`, may be a JSON value. Its
//! replacement gets quotes, with the rest of the number if the match is a part of one.

use std::ops::Range;

use super::{at, before, run_end, run_start};

/// Longest run of white space or digits beside a match that is looked at.
const MAX_CONTEXT_BYTES: usize = 64;

pub(super) struct Output<'a> {
    text: &'a [u8],
    out: &'a mut Vec<u8>,
    /// End of the text that has been copied or replaced.
    copied: usize,
    /// End of the text whose quotes have been counted.
    scanned: usize,
    is_in_quotes: bool,
    /// Position in the text at which an added quote must be closed.
    closing_quote: Option<usize>,
    replaced: u64,
}

impl<'a> Output<'a> {
    pub(super) fn new(text: &'a [u8], out: &'a mut Vec<u8>) -> Self {
        out.clear();
        Self { text, out, copied: 0, scanned: 0, is_in_quotes: false, closing_quote: None, replaced: 0 }
    }

    /// Replaces a match. Matches must be in order and must not overlap.
    pub(super) fn replace(&mut self, found: Range<usize>, replacement: &[u8]) {
        if self.text[found.clone()] == *replacement {
            return;
        }

        self.scan_to(found.start);
        let is_quoted = self.is_in_quotes || self.closing_quote.is_some_and(|end| found.start < end);
        if !is_quoted && let Some(value) = self.json_value(&found) {
            self.copy_to(value.start);
            self.out.push(b'"');
            self.closing_quote = Some(value.end);
        }

        self.copy_to(found.start);
        self.out.extend_from_slice(replacement);
        self.copied = found.end;
        self.replaced += 1;
    }

    /// Replaces a match whose pattern knows which quote, if any, the replacement needs.
    pub(super) fn replace_in_quotes(&mut self, found: Range<usize>, replacement: &[u8], quote: &[u8]) {
        if self.text[found.clone()] == *replacement {
            return;
        }

        self.copy_to(found.start);
        for part in [quote, replacement, quote] {
            self.out.extend_from_slice(part);
        }
        self.copied = found.end;
        self.replaced += 1;
    }

    /// Returns the number of replacements. Without any, nothing is written.
    pub(super) fn finish(mut self) -> u64 {
        if self.replaced > 0 {
            self.copy_to(self.text.len());
        }
        self.replaced
    }

    fn copy_to(&mut self, end: usize) {
        if let Some(quote) = self.closing_quote.take_if(|quote| *quote <= end) {
            self.copy_to(quote);
            self.out.push(b'"');
        }
        self.out.extend_from_slice(self.text.get(self.copied..end).unwrap_or_default());
        self.copied = self.copied.max(end);
    }

    fn scan_to(&mut self, end: usize) {
        while self.scanned < end {
            let byte = self.text[self.scanned];
            self.is_in_quotes ^= byte == b'"';
            self.scanned += 1 + usize::from(byte == b'\\');
        }
    }

    /// The JSON value that a match is, or is a part of.
    fn json_value(&self, found: &Range<usize>) -> Option<Range<usize>> {
        let text = &self.text[..self.text.len().min(found.end + 2 * MAX_CONTEXT_BYTES)];
        let is_of_number = |byte: u8| byte.is_ascii_digit() || b".-+eE".contains(&byte);
        let start = run_start(text, found.start, MAX_CONTEXT_BYTES.min(found.start - self.copied), is_of_number);
        let end = run_end(text, found.end, is_of_number);

        let left = run_start(text, start, MAX_CONTEXT_BYTES, |byte| byte.is_ascii_whitespace());
        let right = run_end(text, end, |byte| byte.is_ascii_whitespace());
        (b":,[".contains(&before(text, left, 1)) && b",}]".contains(&at(text, right))).then_some(start..end)
    }
}
