//! The names that releases have offered, and that every later version must keep.
//! `integration/fixtures/released/README.md` describes the lists.

use std::collections::BTreeSet;
use std::path::PathBuf;

use crate::binary;

/// The names of one list.
pub type Names = BTreeSet<String>;

fn path_of(list: &str) -> PathBuf {
    binary::workspace().join("integration/fixtures/released").join(list).with_extension("txt")
}

/// Reads a list.
///
/// # Panics
/// If there is no such list.
#[must_use]
pub fn read(list: &str) -> Names {
    let text = std::fs::read_to_string(path_of(list)).unwrap_or_else(|error| panic!("the list {list}: {error}"));
    text.lines().map(str::to_owned).collect()
}

/// Checks that all names of a list are still offered. With `TAILWATER_TEST_RELEASE`, the new names
/// are then added to the list.
///
/// # Panics
/// If a name has disappeared.
pub fn assert_kept(list: &str, offered: &Names) {
    let released = read(list);
    let gone: Vec<_> = released.difference(offered).collect();
    assert!(gone.is_empty(), "these {list} are released, and must keep working: {gone:#?}");

    if std::env::var_os("TAILWATER_TEST_RELEASE").is_some() {
        let text: String = offered.iter().flat_map(|name| [name, "\n"]).collect();
        std::fs::write(path_of(list), text).expect("the list is writable");
    }
}

/// Returns the name and the type of each metric in Prometheus' text format.
#[must_use]
pub fn metrics_in(text: &str) -> Names {
    text.lines().filter_map(|line| line.strip_prefix("# TYPE ")).map(str::to_owned).collect()
}
