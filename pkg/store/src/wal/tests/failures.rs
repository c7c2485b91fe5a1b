//! Behaviour of the log on disk errors and power failures.

use std::time::Duration;

use tailwater_model::{Seq, SeqRange};

use super::*;
use crate::ErrorKind;

fn append_err(wal: &Wal) -> ErrorKind {
    append_as(wal, &tenant("a"), &[9; 60]).unwrap_err().kind()
}

#[test]
fn full_disk_leaves_no_partial_record() {
    for room in 0..200 {
        let disk = FakeDisk::default();
        let OpenedWal { wal, .. } = open(&disk);
        let mut all = append_some(&wal, 4);
        disk.faults(|faults| faults.room = Some(room));
        all.extend(append_as(&wal, &tenant("a"), &[9; 200]).ok());
        if all.len() == 4 {
            assert_eq!((append_err(&wal), wal.next()), (ErrorKind::Full, Seq::new(5)), "{room}");
        }
        disk.heal();
        all.extend(append_some(&wal, 4));
        assert_eq!(records(&recovered(&wal, Seq::BEGINNING)), all);
        drop(wal);
        let opened = open(&disk);
        assert_eq!(records(&recovered(&opened.wal, Seq::BEGINNING)), all);
        assert_eq!(opened.summary.cut_bytes, 0);
    }
}

#[test]
fn full_disk_evicts_segments_kept_for_readers() {
    let disk = FakeDisk::default();
    let max_bytes = 4 * SEGMENT_BYTES;
    let config = Config { keep_bytes: u64::MAX, max_bytes, ..config(SyncPolicy::Os) };
    let OpenedWal { wal, .. } = open_as(&disk, config).unwrap();
    while append_as(&wal, &tenant("a"), &[9; 60]).is_ok() {
        assert!(wal.bytes() <= max_bytes);
    }
    assert_eq!(append_err(&wal), ErrorKind::Full);
    let last = wal.next() - 1;
    wal.trim(last);
    assert_eq!(wal.first(), Seq::new(1));
    append(&wal, &[9; 60]);
    assert!(wal.first() > Seq::new(1));
    assert!(wal.bytes() <= max_bytes);
}

#[test]
fn appends_wait_until_torn_record_is_truncated() {
    let disk = FakeDisk::default();
    let metrics = Metrics::default();
    let OpenedWal { wal, .. } = Wal::open(config(SyncPolicy::Os), Arc::new(disk.clone()), metrics.clone()).unwrap();
    let mut all = append_some(&wal, 2);
    disk.faults(|faults| (faults.writes, faults.cuts) = (1, 3));
    assert_eq!(append_err(&wal), ErrorKind::Io);
    // The truncation after the failed append used one fault. The next two appends fail at
    // truncating.
    assert_eq!(append_err(&wal), ErrorKind::Io);
    assert_eq!(append_err(&wal), ErrorKind::Io);
    all.extend(append_some(&wal, 2));
    assert_eq!(metrics.append_failures.get(), 3);
    assert_eq!(records(&recovered(&wal, Seq::BEGINNING)), all);
    drop(wal);
    assert_eq!(records(&recovered(&open(&disk).wal, Seq::BEGINNING)), all);
}

#[test]
fn short_writes_are_continued() {
    let disk = FakeDisk::default();
    let OpenedWal { wal, .. } = open(&disk);
    disk.faults(|faults| faults.short = Some(7));
    let all = append_some(&wal, 20);
    drop(wal);
    assert_eq!(records(&recovered(&open(&disk).wal, Seq::BEGINNING)), all);
}

#[test]
fn one_sync_covers_all_earlier_appends() {
    let disk = FakeDisk::default();
    let OpenedWal { wal, .. } = open_as(&disk, config(SyncPolicy::Always)).unwrap();
    append_some(&wal, 3);
    assert_eq!(wal.synced(), Seq::BEGINNING);
    let before = disk.syncs();
    wal.sync_up_to(Seq::new(1)).unwrap();
    assert_eq!((wal.synced(), disk.syncs() - before), (Seq::new(3), 1));
    wal.sync_up_to(Seq::new(3)).unwrap();
    assert_eq!(disk.syncs() - before, 1);
    assert_eq!(wal.sync_up_to(Seq::new(4)).unwrap_err().kind(), ErrorKind::Io);
}

#[test]
fn concurrent_syncs_all_complete() {
    let disk = FakeDisk::default();
    let OpenedWal { wal, .. } = open_as(&disk, config(SyncPolicy::Always)).unwrap();
    let turn = parking_lot::Mutex::new(());
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                for _ in 0..50 {
                    let seq = {
                        let _guard = turn.lock();
                        append(&wal, b"x").seq
                    };
                    wal.sync_up_to(seq).unwrap();
                    assert!(wal.synced() >= seq);
                }
            });
        }
    });
    assert_eq!(wal.synced(), Seq::new(400));
    drop(wal);
    disk.lose_power(|_| 0);
    assert_eq!(records(&recovered(&open(&disk).wal, Seq::BEGINNING)).len(), 400);
}

#[test]
fn policy_always_discards_unsynced_records() {
    let disk = FakeDisk::default();
    let OpenedWal { wal, .. } = open_as(&disk, config(SyncPolicy::Always)).unwrap();
    let mut all = append_some(&wal, 7);
    wal.sync_up_to(Seq::new(7)).unwrap();
    append_some(&wal, 8);
    disk.faults(|faults| faults.syncs = 1);
    assert!(wal.sync_up_to(Seq::new(9)).is_err());
    for seq in 8..=15 {
        assert!(wal.sync_up_to(Seq::new(seq)).is_err(), "{seq}");
    }
    assert_eq!((wal.synced(), wal.next()), (Seq::new(7), Seq::new(16)));
    all.extend(append_some(&wal, 2));
    wal.sync_up_to(Seq::new(17)).unwrap();
    assert!(wal.sync_up_to(Seq::new(8)).is_err(), "a later success is taken for an earlier failure");
    let void = MissingRange { first: Seq::new(8), last: Seq::new(15), reason: GapReason::Failed };
    for _ in 0..2 {
        let opened = wal.segments();
        assert!(opened.windows(2).all(|two| two[0].last() < two[1].first()));
        let items = recovered(&wal, Seq::BEGINNING);
        assert_eq!((records(&items), missing(&items)), (all.clone(), vec![void]));
    }
    drop(wal);
    disk.lose_power(|_| 0);
    let items = recovered(&open(&disk).wal, Seq::BEGINNING);
    assert_eq!((records(&items), missing(&items)[0]), (all, void));
}

#[test]
fn policy_always_records_discarded_range_before_appends() {
    let disk = FakeDisk::default();
    let OpenedWal { wal, .. } = open_as(&disk, config(SyncPolicy::Always)).unwrap();
    let mut all = append_some(&wal, 2);
    wal.sync_up_to(Seq::new(2)).unwrap();
    append(&wal, b"void");
    disk.faults(|faults| (faults.syncs, faults.creates) = (1, 2));
    assert!(wal.sync_up_to(Seq::new(3)).is_err());
    assert_eq!(append_err(&wal), ErrorKind::Io);
    assert_eq!(records(&recovered(&wal, Seq::BEGINNING)), all);
    all.push(append(&wal, b"four"));
    assert_eq!(all[2].seq, Seq::new(4));
    wal.sync_up_to(Seq::new(4)).unwrap();
    drop(wal);
    disk.lose_power(|_| 0);
    assert_eq!(records(&recovered(&open(&disk).wal, Seq::BEGINNING)), all);
}

#[test]
fn acknowledged_records_are_copied_after_failed_sync() {
    let disk = FakeDisk::default();
    let hour = SyncPolicy::Interval(Duration::from_secs(3600));
    let metrics = Metrics::default();
    let OpenedWal { wal, .. } = Wal::open(config(hour), Arc::new(disk.clone()), metrics.clone()).unwrap();
    let mut all = append_some(&wal, 2);
    wal.sync().unwrap();
    all.extend(append_some(&wal, 9));
    let held = wal.segments();
    // One fault for the sync of the first segment, one for that of its copy.
    disk.faults(|faults| faults.syncs = 2);
    assert!(wal.sync().is_err());
    assert_eq!(wal.synced(), Seq::new(2));
    all.extend(append_some(&wal, 1));
    assert_eq!(records(&recovered(&wal, Seq::BEGINNING)), all);
    wal.sync().unwrap();
    assert_eq!((wal.synced(), metrics.sync_failures.get(), metrics.lost_records.get()), (Seq::new(12), 2, 0));
    assert_eq!(records(&recovered(&wal, Seq::BEGINNING)), all);
    all.extend(append_some(&wal, 3));
    wal.sync().unwrap();
    let mut early = Vec::new();
    for segment in held.iter() {
        let scan =
            segment.scan(SeqRange::new(Seq::BEGINNING, Seq::new(11)), (i64::MIN, i64::MAX), &tenant("a"), |item| {
                early.push(item);
                ControlFlow::Continue(())
            });
        scan.unwrap();
    }
    assert_eq!(records(&early), all[..11], "who held segments reads them still");
    drop(wal);
    disk.lose_power(|_| 0);
    let opened = open(&disk);
    assert_eq!(records(&recovered(&opened.wal, Seq::BEGINNING)), all);
    assert_eq!(opened.summary.lost_records, 0);
}

#[test]
fn numbers_are_skipped_only_after_power_failure() {
    let disk = FakeDisk::default();
    let OpenedWal { wal, .. } = open(&disk);
    append_some(&wal, 20);
    drop(wal);
    disk.lose_power(|most| most);
    let opened = open(&disk);
    assert_eq!((opened.next, opened.summary.skipped), (Seq::new(21 + SKIPPED_AFTER_CRASH), SKIPPED_AFTER_CRASH));
    drop(opened);
    // After a kill before the first append, the numbers stay skipped, and no others are skipped.
    let opened = open(&disk);
    assert_eq!((opened.next, opened.summary.skipped), (Seq::new(21 + SKIPPED_AFTER_CRASH), 0));
    let new = append(&opened.wal, b"new");
    opened.wal.close().unwrap();
    drop(opened);
    disk.lose_power(|_| 0);
    let opened = open(&disk);
    assert_eq!(opened.next, Seq::new(22 + SKIPPED_AFTER_CRASH));
    let items = recovered(&opened.wal, Seq::new(20));
    assert_eq!(
        items,
        [
            WalItem::Missing(MissingRange {
                first: Seq::new(21),
                last: Seq::new(20 + SKIPPED_AFTER_CRASH),
                reason: GapReason::Crash
            }),
            WalItem::Record(new)
        ]
    );
    let read = opened.wal.read(Seq::new(20), Seq::new(21 + SKIPPED_AFTER_CRASH), 1, |_| true).unwrap();
    assert_eq!((read.missing.unwrap().reason, read.records.len()), (GapReason::Crash, 1));
}

#[test]
fn power_failure_during_skip_repeats_skip() {
    for written in 0..8 {
        let disk = FakeDisk::default();
        let OpenedWal { wal, .. } = open(&disk);
        append_some(&wal, 3);
        wal.close().unwrap();
        drop(wal);
        let OpenedWal { wal, .. } = open(&disk);
        let seen = append(&wal, b"seen").seq;
        drop(wal);
        disk.lose_power(|_| 0);
        disk.faults(|faults| faults.syncs = written);
        let _ = open_as(&disk, config(SyncPolicy::Os));
        disk.heal();
        disk.lose_power(|most| most.min(written as usize));
        let opened = open(&disk);
        assert!(opened.next > seen + SKIPPED_AFTER_CRASH / 2, "{written}: {}", opened.next);
    }
}

#[test]
fn log_opens_and_reads_on_full_disk() {
    let disk = FakeDisk::default();
    let OpenedWal { wal, .. } = open(&disk);
    let all = append_some(&wal, 8);
    drop(wal);
    disk.lose_power(|most| most);
    disk.faults(|faults| faults.room = Some(0));
    let opened = open(&disk);
    assert_eq!(records(&recovered(&opened.wal, Seq::BEGINNING)), all);
    assert_eq!(append_err(&opened.wal), ErrorKind::Full);
    assert!(opened.wal.close().is_err());
    drop(opened);
    let opened = open(&disk);
    disk.heal();
    assert!(append(&opened.wal, b"x").seq >= Seq::new(9 + SKIPPED_AFTER_CRASH));
}

#[test]
fn interval_thread_syncs_and_stops() {
    let disk = FakeDisk::default();
    let OpenedWal { wal, .. } = open_as(&disk, config(SyncPolicy::Interval(Duration::ZERO))).unwrap();
    let deadline = std::time::Instant::now() + Duration::from_secs(30);
    for synced in [3, 6, 9] {
        // The pause lets the thread become idle, which it stays for longer than the deadline.
        std::thread::park_timeout(Duration::from_millis(20));
        append_some(&wal, 3);
        while wal.synced() < Seq::new(synced) {
            assert!(std::time::Instant::now() < deadline);
            std::thread::yield_now();
        }
    }
    drop(wal);
    disk.lose_power(|_| 0);
    assert_eq!(records(&recovered(&open(&disk).wal, Seq::BEGINNING)).len(), 9);
}

#[test]
fn clean_close_survives_power_failure() {
    let disk = FakeDisk::default();
    let OpenedWal { wal, .. } = open(&disk);
    let all = append_some(&wal, 9);
    wal.close().unwrap();
    drop(wal);
    disk.lose_power(|_| 0);
    let opened = open(&disk);
    assert_eq!((opened.next, opened.summary.clean, opened.summary.skipped), (Seq::new(10), true, 0));
    assert_eq!(records(&recovered(&opened.wal, Seq::BEGINNING)), all);
}
