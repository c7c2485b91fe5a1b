//! Logs with many segments: open files, memory, and the work of reads and restarts.

use std::time::Duration;

use tailwater_model::SeqRange;

use super::*;

/// Read slots, held segments, and the files of one sync, one rescue and `meta`.
const MAX_OPEN: usize = 16 + 4 + 4;

fn scanned(segments: &[Arc<Segment>], tenant: &TenantId) -> Vec<WalItem> {
    let mut items = Vec::new();
    for segment in segments {
        let scan = segment.scan(SeqRange::new(Seq::BEGINNING, Seq::MAX), (i64::MIN, i64::MAX), tenant, |item| {
            items.push(item);
            ControlFlow::Continue(())
        });
        scan.unwrap();
    }
    items
}

fn followed(wal: &Wal, tenant: &TenantId) -> Vec<StoredRecord> {
    let (mut after, last, mut found) = (Seq::BEGINNING, wal.next().previous(), Vec::new());
    while after < last {
        let read = wal.read_tenant(after, last, 1 << 20, tenant).unwrap();
        assert!(read.through > after && read.missing.is_none(), "{read:?}");
        after = read.through;
        found.extend(read.records);
    }
    found
}

#[test]
fn open_files_do_not_grow_with_segments() {
    for sync in [SyncPolicy::Os, SyncPolicy::Interval(Duration::ZERO), SyncPolicy::Always] {
        let disk = FakeDisk::default();
        let all = append_some(&open_as(&disk, config(sync)).unwrap().wal, 1500);
        let OpenedWal { wal, .. } = open_as(&disk, config(sync)).unwrap();
        assert!(wal.segments().len() >= 300);
        assert_eq!(followed(&wal, &tenant("a")), all);
        let held = wal.segments();
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| assert_eq!(records(&scanned(&held, &tenant("a"))), all));
            }
            wal.trim(Seq::new(1500));
        });
        assert_eq!(segment_files(&disk).len(), 1);
        assert_eq!(records(&scanned(&held, &tenant("a"))), all, "trimmed segments stay readable");
        drop(held);
        assert_eq!(disk.names().len(), 2, "only `meta` and the newest segment are left");
        assert_eq!(wal.bytes(), wal.segments()[0].bytes());
        assert!(disk.most_open() <= MAX_OPEN, "{sync:?}: {}", disk.most_open());
    }
}

#[test]
fn trim_works_where_rename_fails() {
    let disk = FakeDisk::default();
    let OpenedWal { wal, .. } = open(&disk);
    let all = append_some(&wal, 40);
    let held = wal.segments();
    disk.faults(|faults| faults.renames = u32::MAX);
    wal.trim(Seq::new(40));
    assert_eq!((wal.segments().len(), disk.names().len()), (1, 2));
    assert_eq!(records(&scanned(&held, &tenant("a"))), all);
}

#[test]
fn lack_of_descriptors_stops_no_append() {
    let disk = FakeDisk::default();
    let metrics = Metrics::default();
    let OpenedWal { wal, .. } = Wal::open(config(SyncPolicy::Os), Arc::new(disk.clone()), metrics.clone()).unwrap();
    let mut all = append_some(&wal, 40);
    disk.faults(|faults| faults.out_of_files = true);
    all.extend(append_some(&wal, 40));
    let failed = wal.recover(Seq::BEGINNING, |_| ControlFlow::Continue(()), |_| {});
    assert_eq!((failed.unwrap_err().kind(), metrics.lost_records.get()), (crate::ErrorKind::Io, 0));
    disk.heal();
    all.extend(append_some(&wal, 1));
    assert_eq!(wal.segments().last().unwrap().first(), Seq::new(81));
    assert_eq!(records(&recovered(&wal, Seq::BEGINNING)), all);
}

#[test]
fn restart_after_kill_syncs_only_recent_segments() {
    let disk = FakeDisk::default();
    let OpenedWal { wal, .. } = open_as(&disk, config(SyncPolicy::Always)).unwrap();
    let mut all = append_some(&wal, 2000);
    wal.sync().unwrap();
    all.extend(append_some(&wal, 20));
    drop(wal);
    let before = disk.syncs();
    drop(open_as(&disk, config(SyncPolicy::Always)).unwrap());
    assert!(disk.syncs() - before < 80, "{} syncs for 400 segments", disk.syncs() - before);
    disk.lose_power(|_| 0);
    assert_eq!(records(&recovered(&open(&disk).wal, Seq::BEGINNING)), all);
}

#[test]
fn index_memory_does_not_grow_with_the_log() {
    let disk = FakeDisk::default();
    let config = Config { segment_bytes: 64 << 10, ..config(SyncPolicy::Os) };
    let stretches =
        |wal: &Wal| wal.segments().iter().map(|segment| segment.state.read().index.capacity()).sum::<usize>();
    let OpenedWal { wal, .. } = open_as(&disk, config.clone()).unwrap();
    let all: Vec<_> = (0..4000).map(|i| append(&wal, &[i as u8; 500])).collect();
    assert!(stretches(&wal) <= 1200, "{}", stretches(&wal));
    for after in (0..4000).step_by(97) {
        let read = wal.read(Seq::new(after), Seq::new(4000), 0, |_| true).unwrap();
        assert_eq!(read.records, [all[after as usize].clone()]);
    }
    drop(wal);
    let OpenedWal { wal, .. } = open_as(&disk, config).unwrap();
    assert!(stretches(&wal) <= 1200, "{}", stretches(&wal));
}

#[test]
fn small_tenant_reads_only_its_stretches() {
    let disk = FakeDisk::default();
    let config = Config { segment_bytes: 20_000, ..config(SyncPolicy::Os) };
    let (mut wal, small, mut own) = (open_as(&disk, config.clone()).unwrap().wal, tenant("small"), Vec::new());
    for number in 0..2000 {
        append_as(&wal, &tenant(&format!("large{}", number % 7)), &[1; 60]).unwrap();
        own.extend((number % 700 == 300).then(|| append_as(&wal, &small, b"rare").unwrap()));
    }
    for _ in 0..2 {
        let before = disk.read_bytes();
        assert_eq!(scanned(&wal.segments(), &small), own.iter().cloned().map(WalItem::Record).collect::<Vec<_>>());
        assert_eq!(followed(&wal, &small), own);
        assert!(disk.read_bytes() - before < wal.bytes() / 50, "{} bytes", disk.read_bytes() - before);
        drop(wal);
        wal = open_as(&disk, config.clone()).unwrap().wal;
    }
    drop(wal);
    // The tenant of a record with a corrupt header is unknown, so all tenants hear of it.
    disk.edit(&segment_path(Seq::new(1)), |content| content[5000..5200].fill(0));
    let OpenedWal { wal, .. } = open_as(&disk, config).unwrap();
    let lost = missing(&scanned(&wal.segments(), &small));
    assert!(matches!(lost[..], [MissingRange { reason: GapReason::Corrupt, .. }]), "{lost:?}");
}

#[test]
fn skim_reads_headers_of_old_segments() {
    let disk = FakeDisk::default();
    let config = Config { segment_bytes: 250_000, keep_bytes: 300_000, ..config(SyncPolicy::Os) };
    let OpenedWal { wal, .. } = open_as(&disk, config).unwrap();
    let all: Vec<_> = (0..10).map(|i| append(&wal, &[i; 100_000])).collect();
    for (newer_bytes, old) in [(0, 6), (500_000, 4), (u64::MAX, 0)] {
        let (before, mut found) = (disk.read_bytes(), Vec::new());
        let f = |item, len| {
            found.push((item, len));
            ControlFlow::Continue(())
        };
        wal.skim(Seq::BEGINNING, newer_bytes, f, |_| {}).unwrap();
        let head = |stored: &StoredRecord| StoredRecord { payload: stored.payload.slice(..1024), ..stored.clone() };
        assert_eq!(found, all[..old].iter().map(|stored| (WalItem::Record(head(stored)), 100_000)).collect::<Vec<_>>());
        assert!(disk.read_bytes() - before <= old as u64 * 10_000);
    }
}
