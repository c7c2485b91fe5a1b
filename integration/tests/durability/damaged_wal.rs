//! Segments of the write-ahead log are cut, overwritten, emptied or removed: the server starts,
//! reports the lost records, and has all others.
//!
//! A segment has the bodies of pushes unchanged and in order, so the test finds the place of each
//! push by searching for its body. Bytes between two bodies belong to the second one.

use std::ops::Range;
use std::path::{Path, PathBuf};

use tailwater_integration::ledger::{PushReceipt, Selection};
use tailwater_integration::lines::TestRng;
use tailwater_integration::load::SharedLedger;
use tailwater_integration::read::RangeQuery;
use tailwater_integration::{Ledger, Server, ServerConfig, now_ns, seeds};

use crate::{LOAD, assert_complete, check_tenants, config, flush, segments, shared, wal};

/// Maximum number of bytes between two bodies.
const MAX_BODY_GAP: usize = 1024;

/// A push, the name of its segment, and its bytes there, from the end of the push before.
struct PushLocation {
    receipt: PushReceipt,
    segment: String,
    bytes: Range<usize>,
}

fn yaml() -> String {
    config(&["target_block_mb: 1024", "max_block_age: 1h", &wal("os", 1, 64)])
}

fn name(path: &Path) -> String {
    path.file_name().unwrap().to_string_lossy().into_owned()
}

/// Pushes one batch and returns its body.
async fn push(server: &Server, ledger: &SharedLedger, count: usize, numbers: &mut TestRng) -> (PushReceipt, Vec<u8>) {
    let part = format!("s{}", numbers.below(4));
    let (batch, receipt) = ledger.lock().push("t", &[(&part, now_ns())], count, numbers);
    let body = batch.snappy();
    let headers = [("Content-Type", "application/x-protobuf")];
    let reply = server.tenant("t").send("POST", "/loki/api/v1/push", &headers, body.clone()).await;
    assert_eq!(reply.status, 204, "{}", reply.text());
    (receipt, body)
}

/// Finds the bodies in the segments.
fn locate_pushes(server_config: &ServerConfig, pushed: Vec<(PushReceipt, Vec<u8>)>) -> Vec<PushLocation> {
    let mut segments = segments(server_config).into_iter();
    let mut path = segments.next().expect("there is a segment");
    let mut bytes = std::fs::read(&path).unwrap();
    let mut end = 0;
    let mut locations = Vec::new();
    for (receipt, body) in pushed {
        let start = loop {
            let gap = bytes[end..].windows(body.len()).take(MAX_BODY_GAP).position(|window| window == body);
            if let Some(gap) = gap {
                break end + gap;
            }
            path = segments.next().expect("every body lies in a segment as it came");
            bytes = std::fs::read(&path).unwrap();
            end = 0;
        };
        locations.push(PushLocation { receipt, segment: name(&path), bytes: end..start + body.len() });
        end = start + body.len();
    }
    locations
}

/// Copies a data folder, so that its files can be damaged.
fn copy(of: &ServerConfig) -> ServerConfig {
    let server_config = ServerConfig::new(&yaml());
    let mut folders = vec![PathBuf::new()];
    while let Some(folder) = folders.pop() {
        std::fs::create_dir_all(server_config.data().join(&folder)).unwrap();
        for entry in std::fs::read_dir(of.data().join(&folder)).unwrap() {
            let entry = entry.unwrap();
            let path = folder.join(entry.file_name());
            if entry.file_type().unwrap().is_dir() {
                folders.push(path);
            } else {
                std::fs::copy(entry.path(), server_config.data().join(path)).unwrap();
            }
        }
    }
    server_config
}

#[derive(Debug)]
enum Damage {
    BitFlips(String, Vec<usize>),
    Truncated(String, usize),
    Removed(String),
    Garbage(String, usize, u8),
}

impl Damage {
    fn at_random(numbers: &mut TestRng, segments: &[(String, usize)]) -> Self {
        let last = segments.last().unwrap().0.clone();
        let (name, length) = segments[numbers.below(segments.len() as u64) as usize].clone();
        match numbers.below(8) {
            0..=2 => {
                let count = 1 + numbers.below(3);
                Self::BitFlips(name, (0..count).map(|_| numbers.below(length as u64) as usize).collect())
            }
            3 => Self::Truncated(name, numbers.below(length as u64) as usize),
            4 => Self::Truncated(last, numbers.below(segments.last().unwrap().1 as u64) as usize),
            5 => Self::Truncated(name, 0),
            6 => Self::Removed(name),
            _ => Self::Garbage(
                last,
                1 + numbers.below(5000) as usize,
                [0, numbers.next() as u8][numbers.below(2) as usize],
            ),
        }
    }

    fn inflict(&self, wal: &Path) {
        match self {
            Self::BitFlips(name, offsets) => {
                let mut bytes = std::fs::read(wal.join(name)).unwrap();
                for &offset in offsets {
                    bytes[offset] ^= 1 << (offset % 8);
                }
                std::fs::write(wal.join(name), bytes).unwrap();
            }
            Self::Truncated(name, length) => {
                let file = std::fs::File::options().write(true).open(wal.join(name)).unwrap();
                file.set_len(*length as u64).unwrap();
            }
            Self::Removed(name) => std::fs::remove_file(wal.join(name)).unwrap(),
            Self::Garbage(name, length, byte) => {
                let mut bytes = std::fs::read(wal.join(name)).unwrap();
                bytes.extend((0..*length).map(|i| byte.wrapping_mul(i as u8)));
                std::fs::write(wal.join(name), bytes).unwrap();
            }
        }
    }

    fn affects(&self, location: &PushLocation) -> bool {
        match self {
            Self::BitFlips(name, offsets) => {
                *name == location.segment && offsets.iter().any(|offset| location.bytes.contains(offset))
            }
            Self::Truncated(name, length) => *name == location.segment && location.bytes.end > *length,
            Self::Removed(name) => *name == location.segment,
            Self::Garbage(..) => false,
        }
    }

    /// Returns whether the server can detect the damage. It cannot if only the end of the log is
    /// missing.
    fn is_detectable(&self, last: &str) -> bool {
        match self {
            Self::BitFlips(..) => true,
            Self::Truncated(name, _) | Self::Removed(name) => name != last,
            Self::Garbage(..) => false,
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_wal_loses_only_damaged_records() {
    for seed in seeds::for_test("damaged-wal") {
        damage_at_random(seed, seeds::short_or_long(3, 100)).await;
    }
}

async fn damage_at_random(seed: u64, trials: u64) {
    let mut numbers = TestRng::new(seed);
    let server_config = ServerConfig::new(&yaml());
    let ledger = shared(seed);
    let server = server_config.start().await;
    let mut pushed = Vec::new();
    for _ in 0..150 {
        let count = 1 + numbers.below(200) as usize;
        pushed.push(push(&server, &ledger, count, &mut numbers).await);
    }
    server.kill().await;
    let locations = locate_pushes(&server_config, pushed);
    let sizes: Vec<_> =
        segments(&server_config).iter().map(|path| (name(path), path.metadata().unwrap().len() as usize)).collect();
    let used: Vec<_> = sizes.into_iter().filter(|(name, _)| locations.iter().any(|p| p.segment == *name)).collect();
    assert!(used.len() > 2, "several segments are needed: {used:?}");
    let pristine = ledger.lock().clone();
    for trial in 0..trials {
        // No earlier segment shows the loss of the oldest one, so every run tries it.
        let is_last = trial + 1 == trials;
        let damage = if is_last { Damage::Removed(used[0].0.clone()) } else { Damage::at_random(&mut numbers, &used) };
        let when = format!("seed {seed}, trial {trial}, {damage:?}");
        let server_config = copy(&server_config);
        damage.inflict(&server_config.data().join("wal"));
        let untouched: Vec<_> = locations.iter().filter(|location| !damage.affects(location)).collect();
        let mut left: Ledger = pristine.clone();
        untouched.iter().for_each(|location| left.acknowledge(&location.receipt));
        let ledger = std::sync::Arc::new(parking_lot::Mutex::new(left));
        let mut server = server_config.start().await;
        let answer =
            RangeQuery::all(LOAD).read(&server.tenant("t")).await.unwrap_or_else(|e| panic!("{when}: {}", e.text()));
        let verdict = ledger.lock().judge("t", &answer.lines, &Selection::ALL);
        assert!(verdict.is_clean(), "{when}: {verdict}");
        let log = server.log();
        let is_reported =
            ["lost", "corrupt", "damaged", "missing"].iter().any(|word| log.to_lowercase().contains(word));
        let lost = untouched.len() < locations.len() && verdict.delivered < pristine.counts().0;
        assert!(
            is_reported || !lost || !damage.is_detectable(&used.last().unwrap().0),
            "{when}: nothing is said: {log}"
        );
        // New pushes are stored normally.
        for _ in 0..3 {
            let (receipt, _) = push(&server, &ledger, 20, &mut numbers).await;
            ledger.lock().acknowledge(&receipt);
        }
        check_tenants(&when, &server, &ledger).await;
        server.assert_healthy();
        server.kill().await;
        let server = server_config.start().await;
        check_tenants(&format!("{when}, started again"), &server, &ledger).await;
        if trial % 3 == 0 {
            flush(&server.client()).await;
            check_tenants(&format!("{when}, in blocks"), &server, &ledger).await;
        }
    }
}

/// Lines in blocks do not need the log, and new lines are not mistaken for those that it had.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_wal_loses_only_unflushed_lines() {
    let mut numbers = TestRng::new(5);
    let server_config = ServerConfig::new(&yaml());
    let ledger = shared(5);
    for round in 0..4 {
        let server = server_config.start().await;
        assert_complete(&format!("round {round}"), &server, &ledger).await;
        for _ in 0..=numbers.below(10) {
            let (receipt, _) = push(&server, &ledger, 20, &mut numbers).await;
            ledger.lock().acknowledge(&receipt);
        }
        assert_complete(&format!("round {round}, pushed"), &server, &ledger).await;
        flush(&server.client()).await;
        assert_complete(&format!("round {round}, in blocks"), &server, &ledger).await;
        server.kill().await;
        if round % 2 == 0 {
            std::fs::remove_dir_all(server_config.data().join("wal")).unwrap();
        } else {
            segments(&server_config).iter().for_each(|path| std::fs::remove_file(path).unwrap());
        }
    }
}
