//! Shared parts of the integration tests: the real binary as a child process, clients that are
//! independent of the server's code, and a checker. The checker compares delivered lines with
//! pushed ones.
//!
//! Invariants:
//! * Nothing here uses a crate of the product. Bodies, frames and rules are implemented a second
//!   time, from the protocol alone.
//! * Every server listens on a free port and has its own folder, so tests run in parallel. It is
//!   killed when its [`Server`] is dropped.
//! * Waiting means polling until [`DEADLINE`]. No assertion depends on how long something took.

use std::time::Duration;

pub mod binary;
pub mod block_versions;
pub mod checker;
pub mod client;
pub mod cluster;
pub mod cluster_checks;
pub mod cluster_load;
mod cluster_permit;
pub mod collector;
pub mod docker;
pub mod fixtures;
pub mod kube;
pub mod ledger;
pub mod lines;
pub mod load;
pub mod netns;
pub mod port;
pub mod probe;
pub mod prometheus;
pub mod push;
pub mod read;
pub mod released;
pub mod resuming_tail;
pub mod rules;
pub mod s3;
pub mod seeds;
pub mod server;
pub mod skips;
pub mod status;
pub mod tail;
pub mod wal_files;

pub use checker::Checker;
pub use client::{Client, Pairs, Reply};
pub use cluster::Cluster;
pub use ledger::Ledger;
pub use port::ReservedPort;
pub use push::Batch;
pub use resuming_tail::ResumingTail;
pub use server::{Server, ServerConfig};
pub use skips::skip;
pub use tail::Tail;

/// Timeout for everything that must happen. It is long, because only a failing test reaches it.
/// `TAILWATER_TEST_EMULATED`, at compile time, allows for an unoptimized binary under an emulator.
pub const DEADLINE: Duration =
    Duration::from_mins(if option_env!("TAILWATER_TEST_EMULATED").is_some() { 15 } else { 1 });

/// The pause between two polls is a quarter of the time waited so far, within these bounds. Quicker
/// polls would take the processor from the servers that they wait for.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(10);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Polls `condition` until it holds.
///
/// # Panics
/// After [`DEADLINE`], with `what` in the message.
pub async fn eventually<F: AsyncFnMut() -> bool>(what: &str, mut condition: F) {
    eventually_ok(what, async || if condition().await { Ok(()) } else { Err(String::new()) }).await;
}

/// Polls `check` until it passes.
///
/// # Panics
/// After [`DEADLINE`], with `what` and the last error in the message.
pub async fn eventually_ok<F: AsyncFnMut() -> Result<(), String>>(what: &str, mut check: F) {
    let began = tokio::time::Instant::now();
    while let Err(error) = within(what, check()).await {
        let waited = began.elapsed();
        assert!(waited < DEADLINE, "waited {DEADLINE:?} in vain for: {what}\n{error}");
        tokio::time::sleep((waited / 4).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL)).await;
    }
}

/// Waits for `future`.
///
/// # Panics
/// After [`DEADLINE`], with `what` in the message.
pub async fn within<F: Future>(what: &str, future: F) -> F::Output {
    match tokio::time::timeout(DEADLINE, future).await {
        Ok(output) => output,
        Err(_) => panic!("waited {DEADLINE:?} in vain for: {what}"),
    }
}

/// Nanoseconds since 1970 by the clock of this machine.
///
/// # Panics
/// If that clock is set before 1970.
#[must_use]
pub fn now_ns() -> i64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).expect("a clock set after 1970");
    i64::try_from(since.as_nanos()).expect("a clock set before 2262")
}
