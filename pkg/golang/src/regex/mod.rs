//! Go's regular expressions (RE2 syntax and semantics) on the engines of `regex-automata`.
//!
//! Invariants:
//! * Patterns are accepted or refused as in Go, with Go's error text.
//! * Matching has exact regex semantics; the optimisations below never change a result.
//! * Matching time is linear in the text, except to locate matches of `\B` alone in non-ASCII text.
//! * Compiled size, classes and nesting are bounded. Patterns beyond the bounds are refused as
//!   `expression too large` or `expression nests too deeply`.
//!
//! Texts need not be UTF-8. Go reads every byte that is not part of a valid rune as U+FFFD, so `.`
//! and `[^a]` match it. The engines see only valid runes. If a pattern can match U+FFFD and a text
//! is not UTF-8, the text is rewritten as Go reads it.

mod backtrack;
mod class;
mod error;
mod escape;
pub mod literals;
mod matcher;
mod parse;
mod print;
mod required;
mod search;
mod size;
mod stop;

use regex_syntax::hir::Hir;

pub use matcher::Matcher;
pub use search::{CaptureRegex, Groups};
pub use size::{MAX_ESTIMATED_BYTES, estimate_memory};
pub use stop::compile_until;

/// Checks a pattern. The error is Go's text: ``error parsing regexp: missing closing ]: `[` ``.
pub fn validate(pattern: &(impl AsRef<[u8]> + ?Sized)) -> Result<(), String> {
    parse::parse(pattern.as_ref(), parse::ParseOptions::default()).map(|_| ()).map_err(|e| e.to_string())
}

/// Returns the names of the named groups in the order of the pattern; they may repeat. Nothing is
/// compiled. The error is Go's text.
pub fn group_names(pattern: &(impl AsRef<[u8]> + ?Sized)) -> Result<Vec<Box<str>>, String> {
    let parsed = parse::parse(pattern.as_ref(), parse::ParseOptions::default()).map_err(|e| e.to_string())?;
    Ok(parsed.names.into_iter().flatten().collect())
}

/// Returns literals that every text with a match contains, one of each set. Nothing is compiled.
/// The error is Go's text.
pub fn required_literals(pattern: &(impl AsRef<[u8]> + ?Sized)) -> Result<Vec<literals::LiteralSet>, String> {
    matcher::parse_hir(pattern.as_ref(), false).map(|hir| required::known_literals(&hir).finish())
}

/// Parses a pattern into its syntax tree. Groups keep their numbers but lose their names, which may
/// repeat in Go. The error is Go's text.
pub fn parse_syntax(pattern: &(impl AsRef<[u8]> + ?Sized)) -> Result<Hir, String> {
    let options = parse::ParseOptions { captures: true, ..Default::default() };
    parse::parse(pattern.as_ref(), options).map(|p| p.hir).map_err(|e| e.to_string())
}

/// Translates a pattern to the syntax of the `regex` crate, for tests and benchmarks.
/// The error is Go's text.
pub fn translate(pattern: &(impl AsRef<[u8]> + ?Sized)) -> Result<String, String> {
    parse_syntax(pattern).map(print::print)
}

/// Compiles `pattern` to match whole texts. With `dot_all`, `.` also matches line feeds, as in
/// selectors.
pub fn compile_anchored(pattern: &(impl AsRef<[u8]> + ?Sized), dot_all: bool) -> Result<Matcher, String> {
    Matcher::compile_anchored(pattern.as_ref(), dot_all)
}

/// Compiles `pattern` to match anywhere in a text.
pub fn compile_unanchored(pattern: &(impl AsRef<[u8]> + ?Sized)) -> Result<Matcher, String> {
    Matcher::compile_unanchored(pattern.as_ref())
}

/// Compiles `pattern` to locate matches and their groups, leftmost-first.
pub fn compile_captures(pattern: &(impl AsRef<[u8]> + ?Sized)) -> Result<CaptureRegex, String> {
    CaptureRegex::new(pattern.as_ref())
}

#[cfg(test)]
mod tests;
