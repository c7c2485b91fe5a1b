//! Tests that cannot run on this machine.
//!
//! Each test program is a process of its own. They collect their skipped tests in a file that is
//! named after their parent, cargo, and the last program prints it (`integration/summary`).

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::Write as _;
use std::path::PathBuf;

/// Reports that a test cannot run on this machine. The test must return afterwards.
///
/// # Panics
/// If `TAILWATER_TEST_REQUIRE_ALL` is set and not 0. `.ci/run` sets it, so that no test is skipped
/// unnoticed.
pub fn skip(test: &str, reason: &str) {
    let required = std::env::var("TAILWATER_TEST_REQUIRE_ALL").is_ok_and(|value| !["", "0"].contains(&value.as_str()));
    assert!(!required, "{test} cannot run here: {reason}");

    // The test harness does not capture this. A failure to write has no remedy.
    let _ = writeln!(std::io::stderr(), "SKIPPED {test}: {reason}");

    // One write per line keeps the lines of concurrent tests whole.
    let line = format!("{test}\t{}\n", reason.trim().replace('\n', " "));
    let file = std::fs::File::options().create(true).append(true).open(list_path());
    file.and_then(|mut file| file.write_all(line.as_bytes())).expect("the folder of the tests is writable");
}

/// Skips the current test and returns true on other systems than Linux. `what` is its need.
#[must_use]
pub fn lacks_linux(what: &str) -> bool {
    let is_other = !cfg!(target_os = "linux");
    if is_other {
        skip(std::thread::current().name().unwrap_or("a test"), &format!("it needs {what} of Linux"));
    }
    is_other
}

/// Skips the current test and returns true if a program is not installed.
#[must_use]
pub fn lacks(program: &str) -> bool {
    // That of macOS has other options.
    if program == "script" && lacks_linux("the program script") {
        return true;
    }

    let is_missing = std::process::Command::new(program).arg("--help").output().is_err();
    if is_missing {
        // The test harness names each thread after its test.
        skip(std::thread::current().name().unwrap_or("a test"), &format!("{program} is not installed"));
    }
    is_missing
}

/// Describes the tests that this run of cargo has skipped, and forgets them.
#[must_use]
pub fn take_summary() -> String {
    let path = list_path();
    let list = std::fs::read_to_string(&path).unwrap_or_default();
    // The file is missing if nothing was skipped.
    let _ = std::fs::remove_file(&path);

    summarize(&list)
}

fn list_path() -> PathBuf {
    crate::binary::profile_dir().join(format!("skipped-{}.txt", std::os::unix::process::parent_id()))
}

fn summarize(list: &str) -> String {
    let mut by_reason = BTreeMap::<&str, Vec<&str>>::new();
    for (test, reason) in list.lines().filter_map(|line| line.split_once('\t')) {
        by_reason.entry(reason).or_default().push(test);
    }
    if by_reason.is_empty() {
        return "No test was skipped.\n".to_owned();
    }

    let mut summary = "These tests were skipped. CONTRIBUTING.md lists what they need.\n".to_owned();
    for (reason, mut tests) in by_reason {
        tests.sort_unstable();
        tests.dedup();
        let _ = writeln!(summary, "\n{reason}:\n    {}", tests.join("\n    "));
    }
    summary
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_groups_tests_by_reason() {
        let summary = summarize("b\tit needs root\nc\tit needs curl\na\tit needs root\n");

        assert!(summary.ends_with("\nit needs curl:\n    c\n\nit needs root:\n    a\n    b\n"), "{summary}");
        assert_eq!(summarize(""), "No test was skipped.\n");
    }
}
