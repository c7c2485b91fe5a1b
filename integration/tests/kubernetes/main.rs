//! The Kubernetes source and taps against a fake API server, for faults that a real one does not
//! show on demand. `integration/kubernetes` has the tests on a real node.

#![expect(clippy::unwrap_used, reason = "in a test a panic is the failure")]

mod access;
mod agent;
mod containers;
mod forwarder;
mod logs;
mod receiver;
mod taps;
mod watch;

use tailwater_integration::collector::{Process, Project};
use tailwater_integration::kube::ApiServer;

const MILLISECOND: i64 = 1_000_000;
const SECOND: i64 = 1_000 * MILLISECOND;

/// Text of the notice about a gap.
const GAP: &str = "may be missing";

/// An API server and a project whose kubeconfig names it.
async fn setup() -> (ApiServer, Project) {
    let api = ApiServer::start().await;
    let project = project(&api);
    (api, project)
}

fn project(api: &ApiServer) -> Project {
    Project::new().env("KUBECONFIG", api.kubeconfig())
}

/// Starts `stream`, which prints only the texts of lines.
fn stream(project: &Project, args: &[&str]) -> Process {
    project.spawn(&[&["stream", "-o", "raw", "--no-multiline"], args].concat())
}

/// Runs `stream --no-follow` in a new project and checks its exit code.
async fn read_once(api: &ApiServer, args: &[&str], code: i32) -> Process {
    let project = project(api);
    let mut process = stream(&project, &[args, &["--no-follow"]].concat());
    assert_eq!(process.exit_code().await, code, "exit code");
    process
}

/// Waits for the `expected` lines, ends the command, and asserts that it printed no others. The
/// order is free, because containers are read independently.
async fn finish_unordered(process: &mut Process, expected: &[&str]) {
    for line in expected {
        process.wait_for_stdout(&format!("{line}\n")).await;
    }
    assert_eq!(process.stop("INT").await, 0, "exit code");
    assert_eq!(sorted(process.lines()), sorted(expected.to_vec()));
}

/// Also asserts the order, and that no gap was reported.
async fn finish(process: &mut Process, expected: &[&str]) {
    finish_unordered(process, expected).await;
    assert_eq!(process.lines(), expected);
    assert_notices(process, GAP, 0);
}

#[track_caller]
fn assert_notices(process: &Process, text: &str, count: usize) {
    assert_eq!(process.stderr().lines().filter(|line| line.contains(text)).count(), count, "notices with {text:?}");
}

fn sorted<T: Ord>(mut items: Vec<T>) -> Vec<T> {
    items.sort();
    items
}

/// A whole second in the past.
fn seconds_ago(seconds: i64) -> i64 {
    (tailwater_integration::now_ns() / SECOND - seconds) * SECOND
}
