//! Finds the groups of the patterns with which people cut log lines, such as `^(\S+) "(.*?)"`.
//!
//! The library's backtracker takes a step for each byte. This one takes a step for each run of a
//! class, which is several times faster.
//!
//! Invariants:
//! * A result equals that of the library. Texts that are not ASCII get none.
//! * A search gives up after work that is linear in the text, and the library takes over.
//! * A program has no loop, so its length bounds the depth of recursion.

use memchr::memmem::Finder;
use regex_syntax::hir::{Class, Hir, HirKind, Look, Repetition};

const MAX_STEPS: usize = 200;
/// The work of a search, in bytes that are scanned: for each byte of the text, and for any text.
const BUDGET: (usize, usize) = (16, 4096);
/// The work of one attempt to go on after a run.
const ATTEMPT_COST: usize = 8;

/// The start and the end of each group.
pub(super) type Positions = [Option<usize>];

/// Characters of one class in a row.
#[derive(Debug)]
struct Run {
    /// A bit for each ASCII character.
    members: u128,
    min: usize,
    max: usize,
    is_greedy: bool,
    /// The byte that must follow, if there is one.
    next: Option<u8>,
}

#[derive(Debug)]
enum Step {
    Literal(Box<[u8]>),
    Run(Run),
    Save(usize),
    /// Tries the first step, then the second.
    Either(usize, usize),
    Jump(usize),
    Start,
    End,
}

#[derive(Debug)]
pub(super) struct Program {
    steps: Vec<Step>,
    /// The literal with which every match begins.
    prefix: Option<Finder<'static>>,
}

/// The ASCII members of an expression that matches one character.
fn members(hir: &Hir) -> Option<u128> {
    let bits = |start: u32, end: u32| (start..=end.min(127)).fold(0, |all, c| all | 1_u128 << c);
    match hir.kind() {
        HirKind::Class(Class::Unicode(class)) => {
            Some(class.iter().fold(0, |all, range| all | bits(range.start().into(), range.end().into())))
        }
        HirKind::Literal(literal) if literal.0.len() == 1 => Some(bits(literal.0[0].into(), literal.0[0].into())),
        _ => None,
    }
}

fn compile(hir: &Hir, steps: &mut Vec<Step>) -> Option<()> {
    let run = |members, min, max, is_greedy| Step::Run(Run { members, min, max, is_greedy, next: None });
    (steps.len() < MAX_STEPS).then_some(())?;
    match hir.kind() {
        HirKind::Empty => {}
        HirKind::Literal(literal) => steps.push(Step::Literal(literal.0.clone())),
        HirKind::Class(_) => steps.push(run(members(hir)?, 1, 1, true)),
        HirKind::Look(Look::Start) => steps.push(Step::Start),
        HirKind::Look(Look::End) => steps.push(Step::End),
        HirKind::Look(_) => return None,
        HirKind::Capture(capture) => {
            steps.push(Step::Save(2 * capture.index as usize));
            compile(&capture.sub, steps)?;
            steps.push(Step::Save(2 * capture.index as usize + 1));
        }
        HirKind::Concat(parts) => parts.iter().try_for_each(|part| compile(part, steps))?,
        HirKind::Alternation(branches) => {
            let ((last, others), mut jumps) = (branches.split_last()?, Vec::new());
            for branch in others {
                let fork = steps.len();
                steps.push(Step::Jump(0));
                compile(branch, steps)?;
                jumps.push(steps.len());
                steps.push(Step::Jump(0));
                steps[fork] = Step::Either(fork + 1, steps.len());
            }
            compile(last, steps)?;
            jumps.into_iter().for_each(|at| steps[at] = Step::Jump(steps.len()));
        }
        HirKind::Repetition(Repetition { min, max, greedy, sub }) => {
            if let Some(members) = members(sub) {
                steps.push(run(members, *min as usize, max.map_or(usize::MAX, |max| max as usize), *greedy));
                return Some(());
            }
            let mut forks = Vec::new();
            for count in 0..max.filter(|max| (*max as usize) < MAX_STEPS)? {
                if count >= *min {
                    forks.push(steps.len());
                    steps.push(Step::Jump(0));
                }
                compile(sub, steps)?;
            }
            let end = steps.len();
            for at in forks {
                steps[at] = if *greedy { Step::Either(at + 1, end) } else { Step::Either(end, at + 1) };
            }
        }
    }
    Some(())
}

/// The literal that comes next in any case.
fn first_literal(steps: &[Step]) -> Option<&[u8]> {
    match steps.iter().find(|step| !matches!(step, Step::Save(_)))? {
        Step::Literal(literal) => Some(literal),
        _ => None,
    }
}

impl Program {
    /// Returns `None` for a long pattern, a loop over more than a class, or a boundary of words or
    /// lines.
    pub(super) fn new(hir: &Hir) -> Option<Self> {
        let mut steps = Vec::new();
        compile(hir, &mut steps)?;
        for at in 0..steps.len() {
            let next = first_literal(&steps[at + 1..]).and_then(|literal| literal.first().copied());
            if let Step::Run(run) = &mut steps[at] {
                run.next = next;
            }
        }
        Some(Self { prefix: first_literal(&steps).map(|literal| Finder::new(literal).into_owned()), steps })
    }

    /// Approximate memory in bytes.
    pub(super) fn memory(&self) -> usize {
        size_of::<Self>() + size_of_val(&self.steps[..])
    }

    /// Finds the leftmost match. `locate` gives its start if the pattern does not tell. Returns
    /// `None` if the library must search.
    pub(super) fn find(
        &self,
        text: &[u8],
        locate: impl FnOnce() -> Option<usize>,
        positions: &mut Positions,
    ) -> Option<bool> {
        text.is_ascii().then_some(())?;
        positions.fill(None);
        let budget = text.len().saturating_mul(BUDGET.0).saturating_add(BUDGET.1);
        let mut search = Search { steps: &self.steps, text, positions, budget };
        let Some(prefix) = &self.prefix else {
            let start = if matches!(self.steps.first(), Some(Step::Start)) { Some(0) } else { locate() };
            return start.map_or(Some(false), |start| search.attempt(start));
        };
        let mut from = 0;
        while let Some(start) = prefix.find(&text[from..]).map(|at| from + at) {
            if search.attempt(start)? {
                return Some(true);
            }
            from = start + 1;
        }
        Some(false)
    }
}

impl Run {
    /// The number of members at the start of a text, at most `max`.
    fn length(&self, text: &[u8]) -> usize {
        let (text, others) = (&text[..text.len().min(self.max)], !self.members);
        let end = match others {
            0 => None,
            _ if others.is_power_of_two() => memchr::memchr(others.trailing_zeros() as u8, text),
            _ => {
                let halves = [others as u64, (others >> 64) as u64];
                text.iter().position(|byte| halves[usize::from(byte >> 6 & 1)] >> (byte & 63) & 1 == 1)
            }
        };
        end.unwrap_or(text.len())
    }
}

/// Its functions return whether the rest of the program matches, or `None` without budget.
struct Search<'a> {
    steps: &'a [Step],
    text: &'a [u8],
    positions: &'a mut Positions,
    budget: usize,
}

impl Search<'_> {
    fn spend(&mut self, work: usize) -> Option<()> {
        self.budget = self.budget.checked_sub(work)?;
        Some(())
    }

    fn attempt(&mut self, start: usize) -> Option<bool> {
        *self.positions.first_mut()? = Some(start);
        self.go_on(0, start)
    }

    fn go_on(&mut self, mut index: usize, mut at: usize) -> Option<bool> {
        self.spend(ATTEMPT_COST)?;
        while let Some(step) = self.steps.get(index) {
            index += 1;
            match step {
                Step::Literal(literal) => {
                    self.spend(literal.len())?;
                    // Most are a byte or two, for which a call of `memcmp` costs more.
                    let rest = &self.text[at..];
                    if rest.len() < literal.len() || !literal.iter().zip(rest).all(|(a, b)| a == b) {
                        return Some(false);
                    }
                    at += literal.len();
                }
                Step::Run(run) => return self.go_on_after(run, index, at),
                Step::Save(slot) => {
                    let old = self.positions.get_mut(*slot)?.replace(at);
                    let is_match = self.go_on(index, at)?;
                    if !is_match {
                        self.positions[*slot] = old;
                    }
                    return Some(is_match);
                }
                Step::Either(first, _) if self.go_on(*first, at)? => return Some(true),
                Step::Either(_, next) | Step::Jump(next) => index = *next,
                Step::Start if at != 0 => return Some(false),
                Step::End if at != self.text.len() => return Some(false),
                Step::Start | Step::End => {}
            }
        }
        *self.positions.get_mut(1)? = Some(at);
        Some(true)
    }

    /// Tries the possible ends of a run in the order of preference.
    fn go_on_after(&mut self, run: &Run, index: usize, start: usize) -> Option<bool> {
        let (text, length) = (self.text, run.length(&self.text[start..]));
        self.spend(length)?;
        let mut ends = start + run.min..start + length + 1;
        while let Some(end) = if run.is_greedy { ends.next_back() } else { ends.next() } {
            if run.next.is_none_or(|next| text.get(end) == Some(&next)) && self.go_on(index, end)? {
                return Some(true);
            }
        }
        Some(false)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use crate::regex::compile_captures;

    fn pattern() -> impl Strategy<Value = String> {
        let atom =
            prop::sample::select(&["a", "b", "ab", " ", ".", "[^a]", r"\S", "[ab]", "(?s:.)", "ü", "^", "$"][..]);
        let times = || prop::sample::select(&["", "", "*", "+", "?", "*?", "+?", "??", "{2}", "{0,2}", "{1,2}?"][..]);
        let leaf = (atom, times()).prop_map(|(atom, times)| format!("(?:{atom}){times}"));
        leaf.prop_recursive(3, 16, 4, move |part| {
            prop_oneof![
                prop::collection::vec(part.clone(), 2..5).prop_map(|parts| parts.concat()),
                (part.clone(), part.clone()).prop_map(|(a, b)| format!("({a}|{b})")),
                (part, prop::sample::select(&["", "", "?", "??", "{1,2}"][..])).prop_map(|(a, n)| format!("({a}){n}")),
            ]
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(1000))]

        #[test]
        fn groups_equal_those_of_the_library(pattern in pattern(), texts in prop::collection::vec("[ab c\n]{0,9}", 8)) {
            let regex = compile_captures(&pattern).unwrap();
            let (mut own, mut library) = (regex.groups(), regex.groups());
            for text in texts.iter().map(String::as_bytes) {
                let is_match = regex.find(text, &mut own);
                prop_assert_eq!(is_match, regex.find_from(text, None, 0, &mut library));
                for group in (0..=regex.group_count()).filter(|_| is_match) {
                    prop_assert_eq!(own.get(group), library.get(group));
                }
            }
        }
    }

    #[test]
    fn a_search_that_would_take_exponential_time_ends() {
        let regex = compile_captures(&format!("^{}(b)$", "(a*)".repeat(30))).unwrap();
        assert!(!regex.find(&[b'a'; 2000], &mut regex.groups()));
    }
}
