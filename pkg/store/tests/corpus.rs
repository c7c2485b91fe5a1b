//! Replays the fuzzing corpus as a regression test.

#[path = "../fuzz/checks.rs"]
mod checks;

use std::path::Path;

#[test]
fn block() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/corpus/block");
    let mut lines = 0;
    for file in folder.read_dir().expect("the corpus is beside the fuzz target") {
        let data = std::fs::read(file.expect("an entry of the corpus").path()).expect("a file of the corpus");
        lines += checks::block(&data).unwrap_or_default();

        for len in (0..data.len()).step_by(data.len() / 50 + 1) {
            assert!(checks::block(&data[..len]).is_err());
        }
    }
    assert!(lines > 0, "the corpus has an intact block");
}
