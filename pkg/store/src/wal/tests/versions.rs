//! Logs of which a newer version wrote a part.

use super::*;
use crate::wal::format::crc_seed;

/// A killed log with several segments, a torn end and a temporary file.
fn killed() -> (FakeDisk, LogId, Vec<Seq>) {
    let disk = FakeDisk::default();
    let OpenedWal { wal, log, .. } = open(&disk);
    append_some(&wal, 11);
    drop(wal);
    let firsts = segment_files(&disk);
    disk.edit(&segment_path(firsts[2]), |content| content.push(0xc5));
    disk.put(&Path::new(DIR).join("covered.tmp"), b"x");
    (disk, log, firsts)
}

fn contents(disk: &FakeDisk) -> Vec<(Vec<u8>, PathBuf)> {
    disk.names().into_iter().map(|path| (disk.edit(&path, |content| content.clone()), path)).collect()
}

/// Checks that the log is refused in every role, and stays as it is.
fn assert_refused(disk: &FakeDisk, log: LogId, unknown: &str) {
    let before = contents(disk);
    let (config, shared) = (config(SyncPolicy::Os), Arc::new(disk.clone()));
    let origin = Origin { log, after: Seq::BEGINNING };
    for error in [
        open_as(disk, config.clone()).unwrap_err(),
        FoundLog::scan(config.clone(), shared.clone()).unwrap_err(),
        Wal::open_replica(config, shared, Metrics::default(), origin).unwrap_err(),
    ] {
        let text = error.to_string();
        assert!(text.contains(&format!("a newer version wrote it ({unknown}")) && !text.contains("damaged"), "{text}");
    }
    assert_eq!(contents(disk), before);
}

#[test]
fn segment_of_newer_version_is_refused() {
    for (offset, unknown) in [(8, "version 9"), (10, "reason 9")] {
        let (disk, log, firsts) = killed();
        disk.edit(&segment_path(firsts[0]), |content| {
            content[offset] = 9;
            let crc = crc32c::crc32c(&content[..60]);
            content[60..64].copy_from_slice(&crc.to_le_bytes());
        });
        assert_refused(&disk, log, unknown);
    }
}

#[test]
fn record_of_unknown_kind_is_refused() {
    for (segment, after_damage) in [(0, false), (2, false), (2, true)] {
        let (disk, log, firsts) = killed();
        disk.edit(&segment_path(firsts[segment]), |content| {
            let record = &mut content[64..];
            record[26] = 2;
            let header_len = 28 + usize::from(record[24]);
            let crc = crc32c::crc32c_append(crc_seed(log), &record[8..header_len]);
            record[4..8].copy_from_slice(&crc.to_le_bytes());
            if after_damage {
                content.insert(64, 0);
            }
        });
        assert_refused(&disk, log, "a record of kind 2");
    }
}

#[test]
fn meta_of_newer_version_is_refused() {
    let meta = Path::new(DIR).join("meta");
    for version in [2, 3, 10] {
        let (disk, log, _) = killed();
        disk.put(&meta, format!("tailwater wal {version}\nanything\n").as_bytes());
        assert_refused(&disk, log, &format!("version {version}"));
    }
    let (disk, ..) = killed();
    disk.edit(&meta, |content| content["tailwater wal ".len()] ^= 2);
    assert_eq!(open(&disk).summary.skipped, SKIPPED_AFTER_CRASH, "a flipped bit is damage");
}
