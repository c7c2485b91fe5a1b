//! Data folders of a release: the binary under test opens them and must query, tail and delete the
//! lines as if it had written them. The `README.md` of each release in `integration/fixtures`
//! describes the folders.

#![expect(clippy::unwrap_used, reason = "in a test a panic is the failure")]

mod block_versions;
mod cluster;
mod killed;
mod moved;
mod newer;
mod readers;
mod released;
mod removals;
mod rules;
mod senders;
mod stopped;
mod stores;
mod ties;
mod views;

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;
use tailwater_integration::client::QueryLine;
use tailwater_integration::fixtures::{
    ALL, Machine, StoredToken, TENANTS, assert_same_lines, batch, batch_lines, folder, line_id, query,
};
use tailwater_integration::server::command;
use tailwater_integration::tail::{TailEvent, TailLine, lines};
use tailwater_integration::{Server, eventually, within};

/// Path of the object store's program.
const S3_SERVER: &str = env!("CARGO_BIN_EXE_s3-server");

/// Time to wait for duplicates after the last expected line.
const DUPLICATES_TIMEOUT: Duration = Duration::from_millis(300);

/// The first release.
const FIRST_RELEASE: &str = "6cd5e8d";

/// The last release that knows only blocks of version 1.
const LAST_WITH_VERSION_1: &str = "fbbe21d";

/// The first release with blocks of version 2, rules, marks and imports.
const FIRST_WITH_VERSION_2: &str = "52df84b4";

/// The first release with ties, reasons for removals, derived data and saved views.
const FIRST_WITH_TIES: &str = "2d01853a";

/// Runs a function as a test of its own for each of these releases, by default 0.3.0 and 0.4.0.
macro_rules! test_each_release {
    ($check:ident) => {
        test_each_release!($check: from_52df84b4, from_2d01853a);
    };
    ($check:ident: $($test:ident),+) => {
        mod $check {
            $(
                #[tokio::test]
                async fn $test() {
                    super::$check(stringify!($test).trim_start_matches("from_")).await;
                }
            )+
        }
    };
}
use test_each_release;

/// Unpacks an archive of a release.
fn machine(release: &str, name: &str) -> Machine {
    Machine::unpack(&fixture_of(release, name))
}

/// Folder of a fixture of the first release.
fn fixture(name: &str) -> PathBuf {
    fixture_of(FIRST_RELEASE, name)
}

fn fixture_of(release: &str, name: &str) -> PathBuf {
    folder(release).join(name)
}

/// Pushes a batch of each tenant.
async fn push(server: &Server, number: u32) {
    for tenant in TENANTS {
        server.tenant(tenant).push_ok(&batch(tenant, number)).await;
    }
}

async fn flush(server: &Server) {
    let reply = server.client().send("POST", "/flush", &[], "").await;
    assert_eq!(reply.status, 204, "{}", reply.text());
}

/// Checks that queries return exactly the first `batches` batches of each tenant, once they have no
/// warnings. A member that has just started may not know every log.
async fn assert_queries(when: &str, server: &Server, batches: u32) {
    for tenant in TENANTS {
        let mut lines = Vec::new();
        eventually("a result without warnings", async || {
            let warnings;
            (lines, warnings) = query(&server.tenant(tenant), ALL).await;
            warnings.is_empty()
        })
        .await;
        assert_same_lines(&format!("{when}, tenant {tenant}"), lines, batch_lines(tenant, 0..batches));
    }
}

/// Checks that every token of the release continues its tail with exactly those lines of the first
/// `batches` batches that its client has not received. Each client must lack at least one line.
async fn assert_tokens(when: &str, server: &Server, fixture: &Path, batches: u32) {
    for first in resume_tokens(when, server, fixture, batches).await {
        assert_eq!(first["resumed"], true, "{when}: {first}");
    }
}

/// Does the same, but returns the first frame of each tail, which may report a gap.
async fn resume_tokens(when: &str, server: &Server, fixture: &Path, batches: u32) -> Vec<Value> {
    let tokens = StoredToken::read_all(fixture);
    assert_eq!(tokens.len(), 6, "{when}");
    futures_util::future::join_all(tokens.iter().map(|token| resume(when, server, token, batches))).await
}

async fn resume(when: &str, server: &Server, token: &StoredToken, batches: u32) -> Value {
    let when = format!("{when}, token {} of {}", token.state, token.tenants);
    let expected = missing_lines(token, batches);
    let mut tail = server.tenant(&token.tenants).tail(&[("query", ALL), ("resume", &token.token)]).await;
    let first = loop {
        match tail.event().await {
            TailEvent::Frame(frame) => break frame,
            TailEvent::Ping(_) => {}
            end => panic!("{when}: {end:?}"),
        }
    };

    let mut received = lines(&first);
    if received.len() < expected.len() {
        received.extend(tail.lines(expected.len() - received.len()).await);
    }
    received.extend(tail.lines_within(DUPLICATES_TIMEOUT).await);
    let query_line = |TailLine { labels, timestamp, line }| QueryLine { labels, timestamp, line };
    assert_same_lines(&when, received.into_iter().map(query_line).collect(), expected);
    first
}

/// Lines of the first `batches` batches that the client of a token has not received, with the
/// labels of its tail.
fn missing_lines(token: &StoredToken, batches: u32) -> Vec<QueryLine> {
    let mut missing = Vec::new();
    for tenant in token.tenants.split('|') {
        let lines = batch_lines(tenant, 0..batches).into_iter();
        missing.extend(lines.filter(|line| !token.received.contains(&line_id(&line.line))).map(|mut line| {
            if token.tenants.contains('|') {
                line.labels = line.labels.replacen('{', &format!("{{__tenant_id__={tenant:?}, "), 1);
            }
            line
        }));
    }
    missing
}

/// Output of `tailwater storage` for a data folder.
async fn storage(data: &Path, args: &[&str]) -> String {
    let output = command(["storage"]).args(args).arg("--data-dir").arg(data).output();
    let output = within("tailwater storage", output).await.unwrap();
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Checks that the blocks of a tenant are undamaged and have the texts of exactly these lines.
async fn assert_blocks(when: &str, data: &Path, tenant: &str, expected: &[QueryLine]) {
    storage(data, &["check", tenant]).await;
    let text = storage(data, &["cat", "--output", "raw", tenant, ALL]).await;
    let mut found: Vec<_> = text.split_terminator('\n').collect();
    let mut expected: Vec<_> = expected.iter().map(|line| line.line.as_str()).collect();
    found.sort_unstable();
    expected.sort_unstable();
    assert!(found == expected, "{when}, blocks of {tenant}: {} lines instead of {}", found.len(), expected.len());
}

/// Checks that blocks have exactly the first `batches` batches of each tenant.
async fn assert_batches_in_blocks(when: &str, data: &Path, batches: u32) {
    for tenant in TENANTS {
        assert_blocks(when, data, tenant, &batch_lines(tenant, 0..batches)).await;
    }
}
