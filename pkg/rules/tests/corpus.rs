//! Replays the fuzzing corpus as a regression test.

#[path = "../fuzz/checks.rs"]
mod checks;

use std::path::Path;

/// Returns the files of a target's corpus.
fn corpus(target: &str) -> Vec<Vec<u8>> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/corpus").join(target);
    let entries = folder.read_dir().expect("the corpus is beside the fuzz targets");
    let mut files: Vec<_> = entries.map(|file| file.expect("an entry of the corpus").path()).collect();
    files.sort();
    assert!(!files.is_empty(), "{} is empty", folder.display());
    files.into_iter().map(|file| std::fs::read(&file).expect("a file of the corpus")).collect()
}

/// Checks each file of a corpus, and each of its truncations.
fn replay(target: &str, check: fn(&[u8])) {
    for data in corpus(target) {
        for len in 0..=data.len() {
            check(&data[..len]);
        }
    }
}

#[test]
fn file() {
    replay("file", checks::file);
}

#[test]
fn object() {
    replay("object", checks::object);
}
