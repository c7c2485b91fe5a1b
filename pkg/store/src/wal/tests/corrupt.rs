//! Each kind of damage to the files.

use tailwater_model::{Seq, SeqRange};

use super::*;
use crate::wal::format::{SEGMENT_HEADER_BYTES, SegmentHeader};

/// A log of 20 records in several segments whose process died. Also returns the records and the
/// first number of each segment.
fn dead() -> (FakeDisk, Vec<StoredRecord>, Vec<u64>) {
    let disk = FakeDisk::default();
    let OpenedWal { wal, .. } = open(&disk);
    let all = append_some(&wal, 20);
    drop(wal);
    let firsts: Vec<_> = segment_files(&disk).into_iter().map(Seq::get).collect();
    assert!(firsts.len() > 3);
    (disk, all, firsts)
}

fn len(disk: &FakeDisk, first: Seq) -> usize {
    disk.edit(&segment_path(first), |content| content.len())
}

/// Size in bytes of a record of [`append_some`], for small sequence numbers.
fn record_len(disk: &FakeDisk, firsts: &[u64]) -> usize {
    (len(disk, Seq::new(firsts[0])) - SEGMENT_HEADER_BYTES as usize) / (firsts[1] - firsts[0]) as usize
}

#[test]
fn torn_last_record_is_truncated_and_number_reused() {
    for left in [1, 3, 4, 27, 35, 50, 90] {
        let (disk, all, firsts) = dead();
        let last = *firsts.last().unwrap();
        let whole = len(&disk, Seq::new(last));
        let record = (whole - SEGMENT_HEADER_BYTES as usize) / (21 - last) as usize;
        disk.edit(&segment_path(Seq::new(last)), |content| content.truncate(whole - record + left));
        let opened = open(&disk);
        assert_eq!(opened.summary.cut_bytes, left as u64);
        assert_eq!(records(&recovered(&opened.wal, Seq::BEGINNING)), all[..19]);
        // A record that ends within its variable header cannot be recognised as torn.
        let skipped = if left == 35 { SKIPPED_AFTER_CRASH } else { 0 };
        assert_eq!(
            (opened.next, opened.summary.lost_records, opened.summary.skipped),
            (Seq::new(20 + skipped), 0, skipped),
            "{left}"
        );
        let again = append(&opened.wal, &[19; 60]);
        drop(opened);
        assert_eq!(records(&recovered(&open(&disk).wal, Seq::BEGINNING)), [&all[..19], &[again]].concat());
    }
}

#[test]
fn garbage_at_end_is_truncated_and_numbers_skipped() {
    for junk in [vec![0; 5], vec![0; 5000], b"\xc5TWx".to_vec(), vec![7; 100]] {
        let (disk, all, firsts) = dead();
        disk.edit(&segment_path(Seq::new(*firsts.last().unwrap())), |content| content.extend(&junk));
        let opened = open(&disk);
        assert_eq!(opened.summary.cut_bytes, junk.len() as u64);
        assert_eq!((opened.next, opened.summary.skipped), (Seq::new(21 + SKIPPED_AFTER_CRASH), SKIPPED_AFTER_CRASH));
        let new = append(&opened.wal, b"new");
        let items = recovered(&opened.wal, Seq::BEGINNING);
        assert_eq!(records(&items), [all, vec![new]].concat());
        assert_eq!(
            missing(&items),
            [MissingRange { first: Seq::new(21), last: Seq::new(20 + SKIPPED_AFTER_CRASH), reason: GapReason::Crash }]
        );
    }
}

#[test]
fn last_record_with_corrupt_payload_keeps_number() {
    let (disk, all, firsts) = dead();
    let last = *firsts.last().unwrap();
    disk.edit(&segment_path(Seq::new(last)), |content| *content.last_mut().unwrap() ^= 1);
    let opened = open(&disk);
    assert_eq!((opened.next, opened.summary.lost_records, opened.summary.corrupt_segments), (Seq::new(21), 1, 1));
    let items = recovered(&opened.wal, Seq::BEGINNING);
    assert_eq!(records(&items), all[..19]);
    assert_eq!(missing(&items), [MissingRange { first: Seq::new(20), last: Seq::new(20), reason: GapReason::Corrupt }]);
}

#[test]
fn flipped_bit_loses_at_most_one_record() {
    let (pristine, all, firsts) = dead();
    drop(pristine);
    for segment in [0, 1, firsts.len() - 1] {
        let (disk, ..) = dead();
        let size = len(&disk, Seq::new(firsts[segment]));
        drop(disk);
        for at in (0..size).step_by(3) {
            let (disk, ..) = dead();
            disk.edit(&segment_path(Seq::new(firsts[segment])), |content| content[at] ^= 4);
            let opened = open(&disk);
            let items = recovered(&opened.wal, Seq::BEGINNING);
            let found = records(&items);
            assert!(found.len() >= 19, "{segment} {at}");
            assert!(found.iter().all(|stored| all.contains(stored)));
            assert!(found.windows(2).all(|two| two[0].seq < two[1].seq));
            assert!(opened.next > Seq::new(20));
            let header = at < SEGMENT_HEADER_BYTES as usize;
            assert_eq!(found.len() == 20, header, "{segment} {at}");
            assert_eq!(append(&opened.wal, b"more").seq, opened.next);
        }
    }
}

#[test]
fn corrupt_range_is_reported_to_each_reader() {
    let (disk, all, firsts) = dead();
    let record = record_len(&disk, &firsts);
    // The second and third record of the second segment.
    disk.edit(&segment_path(Seq::new(firsts[1])), |content| content[64 + record + 10..][..record].fill(0xff));
    let (first, last) = (firsts[1] + 1, firsts[1] + 2);
    let metrics = Metrics::default();
    let opened = Wal::open(config(SyncPolicy::Os), Arc::new(disk), metrics.clone()).unwrap();
    assert_eq!((opened.summary.lost_records, opened.summary.corrupt_segments, opened.next), (2, 1, Seq::new(21)));
    let hole = MissingRange { first: Seq::new(first), last: Seq::new(last), reason: GapReason::Corrupt };
    for _ in 0..2 {
        let items = recovered(&opened.wal, Seq::BEGINNING);
        assert_eq!(missing(&items), [hole]);
        assert_eq!(records(&items).len(), 18);
    }
    assert_eq!((metrics.corrupt_stretches.get(), metrics.lost_records.get()), (1, 2));
    // A read ends before the missing range. The next one starts with it.
    let read = opened.wal.read(Seq::BEGINNING, Seq::new(20), 1 << 20, |_| true).unwrap();
    assert_eq!(
        (read.records.as_slice(), read.through, read.missing),
        (&all[..first as usize - 1], Seq::new(first - 1), None)
    );
    let read = opened.wal.read(Seq::new(first - 1), Seq::new(20), 1 << 20, |_| true).unwrap();
    assert_eq!(
        (read.records.as_slice(), read.through, read.missing),
        (&all[last as usize..], Seq::new(20), Some(hole))
    );
    // Reads that start or end within the range.
    let read = opened.wal.read(Seq::new(first), Seq::new(20), 1 << 20, |_| true).unwrap();
    assert_eq!(read.missing, Some(MissingRange { first: Seq::new(last), ..hole }));
    let read = opened.wal.read(Seq::new(first - 1), Seq::new(first), 1 << 20, |_| true).unwrap();
    assert_eq!((read.missing, read.through), (Some(MissingRange { last: Seq::new(first), ..hole }), Seq::new(first)));
    // Scans report it too.
    let mut items = Vec::new();
    let f = |item| {
        items.push(item);
        ControlFlow::Continue(())
    };
    opened.wal.segments()[1]
        .scan(SeqRange::new(Seq::BEGINNING, Seq::new(20)), (i64::MIN, i64::MAX), &tenant("a"), f)
        .unwrap();
    assert_eq!(missing(&items), [hole]);
}

#[test]
fn truncated_or_deleted_segment_is_missing_range() {
    for gone in [false, true] {
        let (disk, all, firsts) = dead();
        let record = record_len(&disk, &firsts);
        if gone {
            disk.remove(&segment_path(Seq::new(firsts[1]))).unwrap();
        } else {
            disk.edit(&segment_path(Seq::new(firsts[1])), |content| content.truncate(64 + record + 5));
        }
        let first = if gone { firsts[1] } else { firsts[1] + 1 };
        let last = firsts[2] - 1;
        let opened = open(&disk);
        assert_eq!((opened.summary.lost_records, opened.next), (last - first + 1, Seq::new(21)));
        let items = recovered(&opened.wal, Seq::BEGINNING);
        assert_eq!(
            missing(&items),
            [MissingRange { first: Seq::new(first), last: Seq::new(last), reason: GapReason::Corrupt }]
        );
        assert_eq!(records(&items), [&all[..first as usize - 1], &all[last as usize..]].concat());
    }
}

#[test]
fn deleted_oldest_segment_is_lost_unless_it_was_trimmed() {
    for trimmed in 0..2 {
        let (disk, all, firsts) = dead();
        open(&disk).wal.trim(Seq::new(firsts[trimmed] - 1));
        assert_eq!(open(&disk).summary.lost_records, 0);
        let (first, next) = (firsts[trimmed], firsts[trimmed + 1]);
        disk.remove(&segment_path(Seq::new(first))).unwrap();
        // The loss is not forgotten before the flusher has passed it.
        for _ in 0..2 {
            let opened = open(&disk);
            assert_eq!((opened.summary.lost_records, opened.wal.first()), (next - first, Seq::new(first)));
            let items = recovered(&opened.wal, Seq::new(first - 1));
            let lost = MissingRange { first: Seq::new(first), last: Seq::new(next - 1), reason: GapReason::Corrupt };
            assert_eq!(missing(&items), [lost]);
            assert_eq!(records(&items), all[next as usize - 1..]);
        }
        open(&disk).wal.trim(Seq::new(20));
        assert_eq!(open(&disk).summary.lost_records, 0);
    }
}

#[test]
fn newest_segment_may_be_empty_or_torn() {
    for left in [0, 1, 63, 64] {
        let (disk, all, firsts) = dead();
        let last = *firsts.last().unwrap();
        disk.edit(&segment_path(Seq::new(last)), |content| content.truncate(left));
        let opened = open(&disk);
        assert_eq!(opened.next, Seq::new(last), "{left}");
        assert_eq!(opened.summary.skipped, 0);
        assert_eq!(records(&recovered(&opened.wal, Seq::BEGINNING)), all[..last as usize - 1]);
        assert_eq!(append(&opened.wal, b"more").seq, Seq::new(last));
        drop(opened);
        assert_eq!(open(&disk).next, Seq::new(last + 1));
    }
}

#[test]
fn corrupt_segment_header_keeps_records() {
    for segment in [0, 1, 99] {
        let (disk, all, firsts) = dead();
        let first = *firsts.get(segment).unwrap_or(firsts.last().unwrap());
        disk.edit(&segment_path(Seq::new(first)), |content| content[..64].fill(0x55));
        let opened = open(&disk);
        assert_eq!((opened.summary.corrupt_segments, opened.summary.lost_records, opened.next), (1, 0, Seq::new(21)));
        let more = append(&opened.wal, b"more");
        assert_ne!(opened.wal.segments().last().unwrap().first(), Seq::new(first), "appended behind a corrupt header");
        drop(opened);
        assert_eq!(records(&recovered(&open(&disk).wal, Seq::BEGINNING)), [all, vec![more]].concat());
    }
}

#[test]
fn foreign_files_are_set_aside_or_ignored() {
    let (disk, all, _) = dead();
    let header =
        SegmentHeader { log: LogId::from_u128(1), first: Seq::new(30), from: Seq::new(30), reason: GapReason::Trimmed };
    disk.put(&segment_path(Seq::new(30)), &header.encode());
    disk.put(&segment_path(Seq::new(31)), &[3; 1000]);
    disk.put(&Path::new(DIR).join("meta.tmp"), b"half");
    disk.put(&Path::new(DIR).join("rescue.tmp"), b"half");
    disk.put(&Path::new(DIR).join("notes.txt"), b"mine");
    let opened = open(&disk);
    assert_eq!(opened.summary.corrupt_segments, 2);
    assert!(opened.next > Seq::new(31), "a number in a name may have been given out");
    assert_eq!(records(&recovered(&opened.wal, Seq::BEGINNING)), all);
    let names: Vec<_> =
        disk.names().iter().map(|path| path.file_name().unwrap().to_str().unwrap().to_owned()).collect();
    assert!(names.contains(&"notes.txt".to_owned()));
    assert!(names.contains(&"00000000000000000030.bad".to_owned()));
    assert!(!names.iter().any(|name| name.ends_with(".tmp")), "{names:?}");
}

#[test]
fn missing_meta_is_restored_from_segments() {
    for how in 0..2 {
        let (disk, all, _) = dead();
        let log = open(&disk).log;
        let meta = Path::new(DIR).join("meta");
        if how == 0 {
            disk.remove(&meta).unwrap();
        } else {
            disk.edit(&meta, |content| content[20] ^= 1);
        }
        let opened = open(&disk);
        assert_eq!((opened.log, opened.next), (log, Seq::new(21 + SKIPPED_AFTER_CRASH)));
        assert_eq!(records(&recovered(&opened.wal, Seq::BEGINNING)), all);
    }
}

#[test]
fn log_without_segments_continues_only_if_clean() {
    let (disk, _, firsts) = dead();
    let log = open(&disk).log;
    firsts.iter().for_each(|first| disk.remove(&segment_path(Seq::new(*first))).unwrap());
    let opened = open(&disk);
    assert_ne!(opened.log, log);
    assert_eq!(opened.next, Seq::new(1));
    append_some(&opened.wal, 3);
    opened.wal.close().unwrap();
    let log = opened.log;
    drop(opened);
    segment_files(&disk).iter().for_each(|first| disk.remove(&segment_path(Seq::new((*first).get()))).unwrap());
    let opened = open(&disk);
    assert_eq!((opened.log, opened.next), (log, Seq::new(4)));
    let items = recovered(&opened.wal, Seq::BEGINNING);
    assert_eq!(missing(&items), [MissingRange { first: Seq::new(1), last: Seq::new(3), reason: GapReason::Corrupt }]);
}

#[test]
fn unreadable_sectors_are_skipped_and_not_truncated() {
    let disk = FakeDisk::default();
    let large = Config { segment_bytes: 100_000, ..config(SyncPolicy::Os) };
    let OpenedWal { wal, .. } = open_as(&disk, large.clone()).unwrap();
    let all: Vec<_> = (0..30).map(|i| append(&wal, &[i; 3000])).collect();
    drop(wal);
    let size = len(&disk, Seq::new(1));
    disk.faults(|faults| faults.unreadable = Some((segment_path(Seq::new(1)), 80_000, u64::MAX)));
    let opened = open_as(&disk, large.clone()).unwrap();
    let last = records(&recovered(&opened.wal, Seq::BEGINNING)).last().unwrap().seq;
    assert!((24..=26).contains(&last.get()), "{last}");
    assert!(opened.next > Seq::new(30));
    assert_eq!(append(&opened.wal, b"more").seq, opened.next);
    assert_eq!(len(&disk, Seq::new(1)), size, "cut");
    // Reads end early instead of reporting the records as lost.
    assert_eq!(opened.wal.read(last, Seq::new(30), 1, |_| true).unwrap().records, []);
    drop(opened);
    disk.heal();
    let opened = open_as(&disk, large).unwrap();
    assert_eq!(records(&recovered(&opened.wal, Seq::BEGINNING))[..30], all);
}

#[test]
fn records_inside_payload_are_ignored() {
    let (disk, all, firsts) = dead();
    let shipped = disk.edit(&segment_path(Seq::new(firsts[0])), |content| content.clone());
    let opened = open(&disk);
    let big = append(&opened.wal, &shipped);
    let after = append(&opened.wal, b"after");
    let first = opened.wal.segments().iter().rev().find(|segment| segment.first() <= big.seq).unwrap().first();
    drop(opened);
    disk.edit(&segment_path(first), |content| content[64 + 5] ^= 1);
    let items = recovered(&open(&disk).wal, Seq::BEGINNING);
    assert_eq!(records(&items), [all, vec![after]].concat());
}
