//! Seeds of randomized tests.
//!
//! A test runs with the seeds that failed before, which are committed, or else with a fixed one.
//! `TAILWATER_TEST_SEED` replaces them all. `TAILWATER_TEST_LONG=1` makes such tests run longer,
//! and adds a new seed.
//!
//! A seed determines the choices of a test, but not the scheduling of threads. A failure may need
//! several runs to repeat.

use std::time::Duration;

use crate::binary;
use crate::lines::TestRng;

const LIST: &str = "integration/tests/durability/seeds.txt";

/// Returns the seeds of the test `name` and prints them, so that a failure can be repeated.
///
/// # Panics
/// If the committed list or the variable is malformed.
#[must_use]
#[expect(clippy::print_stdout, reason = "the test harness shows it beside a failure")]
pub fn for_test(name: &str) -> Vec<u64> {
    let seeds = match std::env::var("TAILWATER_TEST_SEED") {
        Ok(seed) => vec![seed.parse().expect("TAILWATER_TEST_SEED is a number")],
        Err(_) => {
            let list = std::fs::read_to_string(binary::workspace().join(LIST)).expect("the list of seeds is there");
            let mut seeds = parse_list(&list, name);
            if is_long_run() {
                let mut numbers = TestRng::new(crate::now_ns().cast_unsigned() ^ u64::from(std::process::id()));
                // Six digits are easier to type than twenty.
                seeds.push(numbers.below(1_000_000));
            } else if seeds.is_empty() {
                seeds.push(1);
            }
            seeds
        }
    };
    for seed in &seeds {
        println!("{name}: seed {seed}; TAILWATER_TEST_SEED={seed} repeats it");
    }
    seeds
}

/// Returns whether `TAILWATER_TEST_LONG` requests extended runs.
#[must_use]
pub fn is_long_run() -> bool {
    std::env::var_os("TAILWATER_TEST_LONG").is_some_and(|value| value != "0")
}

/// Returns the size of a test: `short` as a rule, and `long` in extended runs.
#[must_use]
pub fn short_or_long<T>(short: T, long: T) -> T {
    if is_long_run() { long } else { short }
}

/// Checks a bound on real time, but only in extended runs. Those have an optimized binary, whereas
/// an ordinary run must pass on a busy machine.
///
/// # Panics
/// If an extended run exceeds the bound.
pub fn assert_quick(what: &str, took: Duration, bound: Duration) {
    assert!(!is_long_run() || took < bound, "{what} took {took:?}, and may take {bound:?}");
}

/// Parses lines of the form `NAME SEED # reason`.
fn parse_list(list: &str, name: &str) -> Vec<u64> {
    list.lines()
        .map(|line| line.split('#').next().unwrap_or_default().split_whitespace().collect::<Vec<_>>())
        .filter(|words| !words.is_empty())
        .filter_map(|words| match words[..] {
            [test, seed] if test == name => Some(seed.parse().expect("a seed is a number")),
            [_, _] => None,
            _ => panic!("{LIST}: no name and seed: {words:?}"),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_are_listed_by_test() {
        let list = "# comment\n\nkills 1 # lost a line\nuploads 2\nkills 3\n";
        assert_eq!(
            (parse_list(list, "kills"), parse_list(list, "uploads"), parse_list(list, "other")),
            (vec![1, 3], vec![2], vec![])
        );
    }
}
