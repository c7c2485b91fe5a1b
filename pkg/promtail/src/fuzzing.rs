//! The entry points of the fuzz targets in `fuzz/`. Each panics if an invariant is broken.

pub use crate::receivers::gelf::checks::gelf;

#[cfg(test)]
mod tests {
    use std::path::Path;

    /// Checks each file of a corpus, and copies of it with a few changed bytes.
    fn replay(target: &str, check: fn(&[u8])) {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/corpus").join(target);
        for file in folder.read_dir().unwrap() {
            let original = std::fs::read(file.unwrap().path()).unwrap();
            check(&original);

            let mut random = fastrand::Rng::with_seed(1);
            for _ in 0..50 {
                let mut damaged = original.clone();
                for _ in 0..2 {
                    let at = random.usize(..=damaged.len());
                    damaged.splice(at..(at + random.usize(..3)).min(damaged.len()), [random.u8(..)]);
                }
                check(&damaged);
            }
        }
    }

    #[test]
    fn gelf_corpus_passes() {
        replay("gelf", super::gelf);
    }
}
