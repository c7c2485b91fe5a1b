//! Estimates the memory of a pattern without compiling it.
//!
//! Most of it is the lazy DFA. That has about one state per position of the pattern, and each place
//! at which the text has a choice can double their number.

use regex_syntax::hir::{Class, ClassUnicode, Hir, HirKind};

use super::parse::{self, ParseOptions};

/// The estimate for the largest patterns, in bytes. Their automata stop growing at about this size.
pub const MAX_ESTIMATED_BYTES: usize = 2 << 20;

/// The estimate for the smallest patterns, in bytes.
const MIN_ESTIMATED_BYTES: usize = 64 << 10;

const STATE_BYTES: usize = 256;

/// Returns the memory of a compiled pattern with that of one search, in bytes. An invalid pattern
/// counts as one of the largest.
pub fn estimate_memory(pattern: &[u8]) -> usize {
    let Ok(parsed) = parse::parse(pattern, ParseOptions::default()) else { return MAX_ESTIMATED_BYTES };
    let Complexity { positions, choices } = Complexity::of(&parsed.hir);
    let states = positions.saturating_mul(2_usize.saturating_pow(choices));
    states.saturating_mul(STATE_BYTES).clamp(MIN_ESTIMATED_BYTES, MAX_ESTIMATED_BYTES)
}

#[derive(Clone, Copy, Default)]
struct Complexity {
    positions: usize,
    choices: u32,
}

impl Complexity {
    /// The recursion is bounded by `parse::MAX_HEIGHT`.
    fn of(hir: &Hir) -> Self {
        match hir.kind() {
            HirKind::Empty | HirKind::Look(_) => Self::default(),
            HirKind::Literal(literal) => Self { positions: literal.0.len(), choices: 0 },
            HirKind::Class(Class::Unicode(class)) if is_one_letter(class) => Self { positions: 1, choices: 0 },
            HirKind::Class(Class::Unicode(class)) => Self { positions: class.ranges().len(), choices: 1 },
            HirKind::Class(Class::Bytes(_)) => Self { positions: 1, choices: 1 },
            HirKind::Capture(capture) => Self::of(&capture.sub),
            HirKind::Repetition(repetition) => {
                let once = Self::of(&repetition.sub);
                let copies = repetition.max.unwrap_or(repetition.min).max(1);
                Self {
                    positions: once.positions.saturating_mul(copies as usize),
                    choices: once.choices.saturating_mul(copies).max(1),
                }
            }
            HirKind::Concat(parts) => parts.iter().map(Self::of).fold(Self::default(), Self::plus),
            HirKind::Alternation(arms) => arms.iter().map(Self::of).fold(Self { positions: 0, choices: 1 }, Self::plus),
        }
    }

    fn plus(self, other: Self) -> Self {
        Self {
            positions: self.positions.saturating_add(other.positions),
            choices: self.choices.saturating_add(other.choices),
        }
    }
}

/// Returns true if the class has only the cases of one letter.
fn is_one_letter(class: &ClassUnicode) -> bool {
    let characters = class.iter().flat_map(|range| range.start()..=range.end());
    let mut folded = characters.map(|character| character.to_uppercase().flat_map(char::to_lowercase).next());
    let first = folded.next();
    folded.all(|letter| Some(letter) == first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn estimates_follow_the_size_of_automata() {
        for small in ["x", r"(?i).*\\system32\\tasks\\.*", r"\d+\.\d+", "get|put|post"] {
            assert_eq!(estimate_memory(small.as_bytes()), MIN_ESTIMATED_BYTES, "{small}");
        }
        for large in [".*a.{20}", "[ab]*a[ab]{20}", r"\pL{30}", "(abcdefgh){1000}", "("] {
            assert_eq!(estimate_memory(large.as_bytes()), MAX_ESTIMATED_BYTES, "{large}");
        }
    }
}
