//! Clusters of real processes. Nodes join, leave, die, pause and lose packets, while pushers, tails
//! and queries check that no line is lost. One module per kind of fault.
//!
//! Randomized tests print their seed. `TAILWATER_TEST_SEED` repeats one,
//! `integration/tests/durability/seeds.txt` lists seeds that failed before, and
//! `TAILWATER_TEST_LONG=1` makes the tests run longer.

#![expect(clippy::unwrap_used, reason = "in a test a panic is the failure")]

// Tests start in the order of their names, and this module has by far the longest one.
mod alerts;
mod any_node;
mod backfill;
mod block_versions;
mod builds;
mod context;
mod deaths;
mod health;
mod leaving;
mod limits;
mod marks;
mod members;
mod mistakes;
mod network;
mod power;
mod rejections;
mod related;
mod replicas;
mod resume;
mod roster;
mod sizes;
mod slices;
mod status;
mod stores;
mod subsets;

use std::time::Duration;

use tailwater_integration::Client;
use tailwater_integration::cluster::{Cluster, Settings};
use tailwater_integration::cluster_checks::{
    LOAD, assert_exact, assert_exact_since, assert_no_violations, shared, verdict, wait_for_acknowledged,
    wait_until_balanced, wait_until_complete,
};
use tailwater_integration::cluster_load::LoadReport;
use tailwater_integration::load::SharedLedger;
use tailwater_integration::probe::Probe;

/// Path of the object store's program.
const S3_SERVER: &str = env!("CARGO_BIN_EXE_s3-server");

/// Settings with two replicas of every line.
fn with_two_replicas() -> Settings {
    Settings::new().set("common", "replication_factor: 2").set("ingester", "replication_timeout: 2s")
}

async fn pause(milliseconds: u64) {
    tokio::time::sleep(Duration::from_millis(milliseconds)).await;
}

/// Flushes everything into blocks.
async fn flush(client: &Client) {
    let reply = client.send("POST", "/flush", &[], "").await;
    assert_eq!(reply.status, 204, "{}", reply.text());
}

/// Prints a text, which the test harness shows beside a failure or with `--nocapture`.
#[expect(clippy::print_stdout, reason = "the test harness shows it beside a failure")]
fn note(text: &str) {
    println!("{text}");
}

/// Ends a test: checks that no node has panicked or violated an invariant, and prints the results
/// of the pushers.
async fn finish(cluster: &mut Cluster, ledger: &SharedLedger, outcome: &LoadReport) {
    assert_no_violations(cluster).await;
    cluster.assert_healthy();
    let (sent, acknowledged) = ledger.lock().counts();
    let LoadReport { statuses, unreachable, longest, refusals } = outcome;
    note(&format!(
        "{sent} lines sent, {acknowledged} acknowledged; answers {statuses:?}, {unreachable} unreachable; \
         the longest push took {longest:?}; refusals: {refusals:?}"
    ));
    assert!(acknowledged > 200, "too little load to prove anything");
}
