//! The bound on unsynced records, and appends during a rescue.

use std::sync::mpsc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::*;

const HOUR: SyncPolicy = SyncPolicy::Interval(Duration::from_secs(3600));

const DEADLINE: Duration = Duration::from_secs(60);

fn large(sync: SyncPolicy) -> Config {
    Config { segment_bytes: 1 << 30, ..config(sync) }
}

fn wait_until(mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + DEADLINE;
    while !condition() {
        assert!(Instant::now() < deadline);
        std::thread::yield_now();
    }
}

/// Appends until that is refused, and returns the error.
fn fill(wal: &Wal) -> crate::Error {
    let tenant = tenant("a");
    (0..2 * SKIPPED_AFTER_CRASH).find_map(|_| append_as(wal, &tenant, b"").err()).expect("appends are refused")
}

#[test]
fn many_unsynced_records_or_segments_start_a_sync() {
    for (config, count) in [(large(SyncPolicy::Os), MAX_UNSYNCED_RECORDS / 2), (config(HOUR), 400)] {
        let OpenedWal { wal, .. } = open_as(&FakeDisk::default(), config).unwrap();
        append_some(&wal, count);
        wait_until(|| wal.synced() > Seq::BEGINNING);
    }
}

#[test]
fn numbers_are_not_reused_after_failing_syncs() {
    for sync in [SyncPolicy::Os, HOUR, SyncPolicy::Always] {
        let disk = FakeDisk::default();
        // The first process is killed, so the second starts with unsynced records.
        for loses_power in [false, true] {
            let OpenedWal { wal, next, .. } = open_as(&disk, large(sync)).unwrap();
            disk.faults(|faults| faults.syncs = u32::MAX);
            let refusal = fill(&wal).to_string();
            let assigned = wal.next();
            assert!(assigned - next <= MAX_UNSYNCED_RECORDS);
            // With `Always` the first failure may end the appends earlier.
            assert!(sync == SyncPolicy::Always || refusal.contains("records are not synced yet"), "{refusal}");
            drop(wal);
            disk.heal();
            if loses_power {
                disk.lose_power(|_| 0);
                assert!(open_as(&disk, large(sync)).unwrap().next >= assigned, "{sync:?}");
            }
        }
    }
}

#[test]
fn appends_continue_once_syncs_work_again() {
    let disk = FakeDisk::default();
    let OpenedWal { wal, .. } = open_as(&disk, large(SyncPolicy::Os)).unwrap();
    disk.faults(|faults| faults.syncs = u32::MAX);
    fill(&wal);
    disk.heal();
    wait_until(|| append_as(&wal, &tenant("a"), b"").is_ok());
    drop(wal);
    disk.lose_power(|_| 0);
    assert!(open(&disk).summary.records >= MAX_UNSYNCED_RECORDS);
}

#[test]
fn long_corrupt_end_skips_more_numbers() {
    let disk = FakeDisk::default();
    let OpenedWal { wal, .. } = open_as(&disk, large(SyncPolicy::Os)).unwrap();
    let tenant = tenant("a");
    while wal.next().get() < SKIPPED_AFTER_CRASH + 100 {
        wait_until(|| append_as(&wal, &tenant, b"").is_ok());
    }
    let assigned = wal.next();
    drop(wal);
    disk.edit(&segment_path(Seq::new(1)), |content| content[100..].fill(0));
    assert!(open(&disk).next >= assigned);
}

/// Fails one sync, and runs `meanwhile` while the sync of the copy hangs. Returns the result of the
/// round.
fn during_rescue(disk: &FakeDisk, wal: &Wal, meanwhile: impl FnOnce()) -> Result<(), crate::Error> {
    let ((started, has_started), (go_on, may_go_on)) = (mpsc::sync_channel(1), mpsc::sync_channel::<()>(1));
    let may_go_on = Mutex::new(may_go_on);
    disk.before_syncs(move |path| {
        if path.ends_with("rescue.tmp") && started.try_send(()).is_ok() {
            assert_ne!(may_go_on.lock().recv_timeout(DEADLINE), Err(mpsc::RecvTimeoutError::Timeout));
        }
    });
    disk.faults(|faults| faults.syncs = 1);
    std::thread::scope(|scope| {
        let round = scope.spawn(|| wal.sync());
        has_started.recv_timeout(DEADLINE).unwrap();
        meanwhile();
        drop(go_on);
        round.join().unwrap()
    })
}

#[test]
fn appends_do_not_wait_for_a_rescue() {
    for (synced, unsynced) in [(0, 2), (2, 1)] {
        let disk = FakeDisk::default();
        let OpenedWal { wal, .. } = open_as(&disk, config(HOUR)).unwrap();
        let mut all = append_some(&wal, synced);
        wal.sync().unwrap();
        all.extend(append_some(&wal, unsynced));
        during_rescue(&disk, &wal, || all.extend(append_some(&wal, 30))).unwrap();
        assert_eq!(wal.synced(), Seq::new(synced + unsynced));
        assert_eq!(wal.bytes(), wal.segments().iter().map(|segment| segment.bytes()).sum::<u64>());
        wal.sync().unwrap();
        drop(wal);
        disk.lose_power(|_| 0);
        assert_eq!(records(&recovered(&open(&disk).wal, Seq::BEGINNING)), all);
    }
}

#[test]
fn rescue_does_not_restore_a_trimmed_segment() {
    let disk = FakeDisk::default();
    let OpenedWal { wal, .. } = open_as(&disk, config(HOUR)).unwrap();
    append_some(&wal, 7);
    assert!(during_rescue(&disk, &wal, || wal.trim(Seq::new(7))).is_err());
    wal.sync().unwrap();
    assert_eq!((segment_files(&disk), disk.names().len()), (vec![wal.first()], 2));
}
