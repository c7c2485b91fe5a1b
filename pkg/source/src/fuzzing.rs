//! The entry points of the fuzz targets in `fuzz/`. Each panics if an invariant is broken.

pub use crate::docker::checks::docker_frames;
pub use crate::syslog::checks::{syslog_frames, syslog_message};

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
    fn syslog_message_corpus_passes() {
        replay("syslog_message", super::syslog_message);
    }

    #[test]
    fn syslog_frames_corpus_passes() {
        replay("syslog_frames", super::syslog_frames);
    }

    #[test]
    fn docker_frames_corpus_passes() {
        replay("docker_frames", super::docker_frames);
    }
}
