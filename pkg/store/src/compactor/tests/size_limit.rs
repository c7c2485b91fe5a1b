//! The share of the lines that the size limit takes.

use super::*;
use crate::block::BlockVersion;

const LIMIT: u64 = 60_000;

/// Returns lines that do not compress, of about 64 bytes each in a block.
fn random_lines(seq: u64, times: &[i64]) -> Vec<Line> {
    let mut rng = fastrand::Rng::with_seed(seq);
    let mut lines = some_lines("a", Seq::new(seq), times);
    for line in &mut lines {
        line.text = (0..120).map(|_| rng.digit(16)).collect();
    }
    lines
}

async fn assert_nearly_full(store: &TestStore) {
    let mut bytes = 0;
    for name in ["t", "u"] {
        let found = store.catalog.blocks(&tenant(name), i64::MIN, i64::MAX).await.unwrap();
        bytes += found.blocks.iter().map(|block| block.bytes).sum::<u64>();
    }
    assert!((LIMIT * 9 / 10..=LIMIT).contains(&bytes), "{bytes}");
}

#[tokio::test]
async fn merges_leave_the_limit_small_steps() {
    let store = TestStore::new(Settings { max_bytes: LIMIT, ..Settings::default() }, Limits::default());
    for seq in 1..=70_u64 {
        store.add_block("t", build_with(&random_lines(seq, &[seq.cast_signed(); 20]), BlockOptions::default())).await;
        store.round().await;
        if seq > 50 {
            assert_nearly_full(&store).await;
        }
    }
}

#[tokio::test]
async fn large_blocks_lose_only_their_oldest_lines() {
    for version in [BlockVersion::V1, BlockVersion::V2] {
        let store = TestStore::new(Settings { max_bytes: LIMIT, ..Settings::default() }, Limits::default());
        // Most lines are at the start of their block's time.
        let times: Vec<_> = (0..700).map(|number| number * number * number).collect();
        for name in ["t", "u"] {
            let options = BlockOptions { version, ..BlockOptions::default() };
            store.add_block(name, build_with(&random_lines(1, &times), options)).await;
        }

        store.round().await;
        store.round().await;
        assert_nearly_full(&store).await;
        for name in ["t", "u"] {
            let left = store.lines(name).await;
            assert!((300..550).contains(&left.len()) && random_lines(1, &times).ends_with(&left), "{}", left.len());
        }
    }
}
