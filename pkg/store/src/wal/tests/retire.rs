//! Logs that may lack records, and their retirement.

use tailwater_model::{LogId, Seq};

use super::*;
use crate::wal::retire::MAX_RETIRED_LOGS;

/// Name of a disk fault, and its injection.
type NamedFault = (&'static str, fn(&FakeDisk));

fn scan(disk: &FakeDisk) -> FoundLog {
    FoundLog::scan(config(SyncPolicy::Os), Arc::new(disk.clone())).unwrap()
}

fn sound(disk: &FakeDisk) -> OpenedWal {
    let found = scan(disk);
    assert!(found.is_new() || !found.may_lack_end());
    found.open().unwrap()
}

/// A log with two segments whose process was killed after a sync.
fn killed(disk: &FakeDisk) -> (LogId, Vec<StoredRecord>) {
    let OpenedWal { wal, log, .. } = sound(disk);
    let all = append_some(&wal, 8);
    wal.sync_up_to(Seq::new(8)).unwrap();
    (log, all)
}

fn copy_of(disk: &FakeDisk, log: LogId) -> OpenedWal {
    Wal::open_replica(
        config(SyncPolicy::Os),
        Arc::new(disk.clone()),
        Metrics::default(),
        Origin { log, after: Seq::BEGINNING },
    )
    .unwrap()
}

fn meta_path() -> PathBuf {
    Path::new(DIR).join("meta")
}

#[test]
fn complete_log_continues() {
    let disk = FakeDisk::default();
    let (log, all) = killed(&disk);
    // Killed during an append that was never acknowledged.
    let path = segment_path(Seq::new(6));
    disk.edit(&path, |bytes| bytes.truncate(bytes.len() - 10));
    for _ in 0..2 {
        let opened = sound(&disk);
        assert_eq!((opened.log, opened.next), (log, Seq::new(8)), "killed");
        assert!(records(&recovered(&opened.wal, Seq::BEGINNING)) == all[..7], "killed");
    }
    sound(&disk).wal.close().unwrap();
    disk.lose_power(|_| 0);
    let opened = sound(&disk);
    assert_eq!((opened.log, opened.next), (log, Seq::new(8)), "closed before the machine was");
    // A folder without segments gets a new log.
    drop(opened);
    for first in segment_files(&disk) {
        disk.remove(&segment_path(Seq::new(first.get()))).unwrap();
    }
    let opened = sound(&disk);
    assert_ne!(opened.log, log);
    assert_eq!(opened.next, Seq::new(1));
}

#[test]
fn log_that_may_lack_its_end_is_found_out() {
    let faults: [NamedFault; 6] = [
        ("another start of the machine", |disk| disk.lose_power(|_| 0)),
        ("no meta", |disk| disk.remove(&meta_path()).unwrap()),
        ("a corrupt meta", |disk| disk.edit(&meta_path(), |bytes| bytes[20] ^= 1)),
        ("garbage at the end", |disk| {
            disk.edit(&segment_path(Seq::new(6)), |bytes| bytes.extend_from_slice(&[7; 300]))
        }),
        ("fewer records than there were", |disk| {
            drop(open(disk));
            disk.edit(&segment_path(Seq::new(6)), |bytes| bytes.truncate(bytes.len() - 10));
        }),
        ("a segment of nothing", |disk| disk.edit(&segment_path(Seq::new(6)), |bytes| bytes.fill(0))),
    ];
    for (name, lose) in faults {
        let disk = FakeDisk::default();
        let (log, mut all) = killed(&disk);
        lose(&disk);
        match name {
            "fewer records than there were" => all.truncate(7),
            "a segment of nothing" => all.truncate(5),
            _ => {}
        }
        // The result is the same for repeated attempts.
        for _ in 0..3 {
            let found = scan(&disk);
            assert_eq!((found.log(), found.may_lack_end()), (log, true), "{name}");
            let config = config(SyncPolicy::Os);
            let other = FoundLog::scan(config, Arc::new(disk.clone()));
            assert_eq!(other.unwrap_err().kind(), crate::ErrorKind::Unavailable, "{name}: it is locked");
        }
        let copy = copy_of(&disk, log);
        assert_eq!(records(&recovered(&copy.wal, Seq::BEGINNING)), all, "{name}");
        assert_eq!((copy.next, copy.summary.skipped), (Seq::new(all.len() as u64 + 1), 0), "{name}");
    }
}

#[test]
fn unidentifiable_log_is_opened() {
    let disk = FakeDisk::default();
    killed(&disk);
    disk.remove(&meta_path()).unwrap();
    for first in segment_files(&disk) {
        disk.edit(&segment_path(Seq::new(first.get())), |bytes| bytes[20] ^= 1);
    }
    assert!(sound(&disk).next > Seq::new(SKIPPED_AFTER_CRASH));
}

fn scan_folder(dir: &Path) -> FoundLog {
    FoundLog::scan(Config { dir: dir.to_owned(), ..config(SyncPolicy::Os) }, Arc::new(LocalDisk)).unwrap()
}

#[test]
fn interrupted_retirement_is_completed_by_the_next_scan() {
    for moved in [None, Some(0), Some(1), Some(2), Some(3)] {
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path();
        let OpenedWal { wal, log, .. } = scan_folder(dir).open().unwrap();
        let all = append_some(&wal, 8);
        drop(wal);

        if let Some(moved) = moved {
            let names = LocalDisk.list(dir).unwrap();
            let to = retired_dir(dir, log).with_extension("moving");
            std::fs::create_dir_all(&to).unwrap();
            for name in names.iter().filter(|name| *name != "lock").take(moved) {
                std::fs::rename(dir.join(name), to.join(name)).unwrap();
            }
        } else {
            scan_folder(dir).retire().unwrap();
        }

        let new = scan_folder(dir).open().unwrap();
        assert_ne!(new.log, log);
        assert_eq!(new.next, Seq::new(1));
        assert_eq!(retired_logs(dir).unwrap(), [log]);

        let config = Config { dir: retired_dir(dir, log), ..config(SyncPolicy::Os) };
        let origin = Origin { log, after: Seq::BEGINNING };
        let retired = Wal::open_replica(config, Arc::new(LocalDisk), Metrics::default(), origin).unwrap();
        assert_eq!(records(&recovered(&retired.wal, Seq::BEGINNING)), all, "{moved:?}");
    }
}

#[test]
fn number_of_retired_logs_is_bounded() {
    let folder = tempfile::tempdir().unwrap();
    let found = scan_folder(folder.path());
    found.check_room().unwrap();

    for log in 0..MAX_RETIRED_LOGS {
        std::fs::create_dir_all(retired_dir(folder.path(), LogId::from_u128(log as u128))).unwrap();
    }
    assert_eq!(found.check_room().unwrap_err().kind(), crate::ErrorKind::Full);
}
