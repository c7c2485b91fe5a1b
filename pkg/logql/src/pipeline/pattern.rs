//! `| pattern "<ip> - <_>"`: extracts the text between literals.
//!
//! Invariants: a literal before the first capture must start the line. A capture extends to the
//! first occurrence of the next literal. If there is none, the capture takes the rest of the line
//! and later captures remain unset. This stage never sets an error.

use memchr::memmem::Finder;
use tailwater_golang::unicode::trim_carriage_return;

use super::labels::LineLabels;
use super::names::NameId;
use crate::syntax::pattern_expr::{PatternExpr, PatternPart};

/// Compiled pattern.
#[derive(Debug)]
pub(crate) struct PatternParser {
    start: Box<[u8]>,
    captures: Box<[Capture]>,
}

#[derive(Debug)]
struct Capture {
    label: Option<NameId>,
    /// Literal after the capture; `None` at the end.
    until: Option<Box<Finder<'static>>>,
}

/// Delimiter of a capture.
pub(crate) struct CaptureEnd<'a> {
    /// Literal after the capture; `None` at the end.
    pub(crate) until: Option<&'a [u8]>,
    pub(crate) is_named: bool,
}

impl PatternParser {
    /// Compiles a pattern. `intern` returns the numbers of the names of its captures.
    pub(crate) fn new(pattern: &[u8], mut intern: impl FnMut(&str) -> NameId) -> Result<Self, String> {
        let expr = PatternExpr::parser(pattern)?;
        let mut start = Box::default();
        let mut captures: Vec<Capture> = Vec::new();
        for part in &expr.parts {
            match part {
                PatternPart::Capture(name) => {
                    captures.push(Capture { label: name.as_deref().map(&mut intern), until: None });
                }
                PatternPart::Literal(text) => match captures.last_mut() {
                    Some(capture) => capture.until = Some(Box::new(Finder::new(text).into_owned())),
                    None => start = text.as_slice().into(),
                },
            }
        }
        Ok(Self { start, captures: captures.into() })
    }

    /// Returns the literal before the first capture.
    pub(crate) fn start(&self) -> &[u8] {
        &self.start
    }

    pub(crate) fn captures(&self) -> impl Iterator<Item = CaptureEnd<'_>> {
        self.captures.iter().map(|capture| CaptureEnd {
            until: capture.until.as_ref().map(|until| until.needle()),
            is_named: capture.label.is_some(),
        })
    }

    pub(crate) fn run(&self, line: &[u8], labels: &mut LineLabels) {
        let Some(mut rest) = line.strip_prefix(&*self.start) else { return };
        if line.is_empty() || labels.is_complete() {
            return;
        }
        for capture in &self.captures {
            let end = capture.until.as_ref().and_then(|until| Some((until.find(rest)?, until.needle().len())));
            let (len, text) = end.unwrap_or((rest.len(), 0));
            if let Some(label) = capture.label
                && let Some(name) = labels.projected_target(label)
                && !labels.is_extracted(name)
            {
                labels.set_lossy(name, if end.is_some() { &rest[..len] } else { last_field(rest) });
            }
            if end.is_none() {
                return;
            }
            rest = &rest[len + text..];
        }
    }
}

/// Removes the carriage return at the end of a line from a number, duration or size. Other text
/// keeps it, as in Loki.
fn last_field(rest: &[u8]) -> &[u8] {
    if matches!(rest, [b'0'..=b'9', ..] | [b'-' | b'+' | b'.', b'0'..=b'9', ..]) {
        trim_carriage_return(rest)
    } else {
        rest
    }
}
