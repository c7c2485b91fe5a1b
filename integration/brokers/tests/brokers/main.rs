//! `agent` and `stream` against librdkafka's mock cluster and a real `nats-server`.
//! `.ci/run brokers` builds the binary that they need, and runs them.

#![expect(clippy::unwrap_used, reason = "in a test a panic is the failure")]

mod gate;
mod kafka;
mod nats;
mod promtail;
#[path = "../../../tests/sources/support.rs"]
#[expect(dead_code, reason = "the tests of the other sources use the rest")]
mod support;

use std::ops::Range;

use tailwater_integration::collector::{Entry, Project};

/// Writes `ca.pem`, and `NAME.pem` with `NAME.key` for `server` and `client`.
async fn create_certificates(project: &Project) {
    let script = "
        new() { openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 \"$@\"; }
        new -subj /CN=ca -keyout ca.key -out ca.pem
        for name in server client; do
            new -subj /CN=$name -keyout $name.key -out $name.pem -CA ca.pem -CAkey ca.key \
                -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1
        done";
    support::shell(project, script).await;
}

fn lines(numbers: Range<usize>) -> Vec<String> {
    numbers.map(|number| format!("line {number}")).collect()
}

/// Checks that each numbered line is stored once, in any order.
#[track_caller]
fn assert_each_once(stored: &[Entry], numbers: Range<usize>) {
    let mut found: Vec<_> = stored.iter().map(|entry| entry.line.as_str()).collect();
    found.sort_by_key(|line| line.split(' ').nth(1).and_then(|number| number.parse::<usize>().ok()));
    support::assert_numbered(&found, numbers);
}
