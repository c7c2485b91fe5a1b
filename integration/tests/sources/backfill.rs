//! `--time auto` loads old lines into a server with default limits.

use tailwater_integration::collector::{ALL, Project};
use tailwater_integration::push::rfc3339;
use tailwater_integration::read::{RangeQuery, metric};
use tailwater_integration::{Batch, eventually, now_ns};

use crate::support::{Fault, Setup, assert_contains};

const DAY: i64 = 86_400_000_000_000;

fn dated(days_ago: i64, text: &str) -> String {
    format!("{} {text}\n", rfc3339(now_ns() - days_ago * DAY))
}

/// The stored lines without their times, oldest first.
async fn stored(setup: &Setup) -> Vec<String> {
    let query = RangeQuery { start: now_ns() - 29 * DAY, ..RangeQuery::all(ALL) };
    let found = query.read(&setup.server.client()).await.unwrap();
    found.lines.iter().map(|line| line.line.rsplit(' ').next().unwrap().to_owned()).collect()
}

#[tokio::test]
async fn push_loads_old_lines_behind_newer_ones() {
    let setup = Setup::with_config("").await;
    setup.server.client().push_ok(&Batch::one(r#"{app="a"}"#, "newer")).await;
    setup.project.write("old.log", dated(20, "a") + &dated(1, "b"));

    setup.project.run(&["push", "--addr", &setup.url, "-l", "app=a", "--time=auto", "old.log"], 0).await;

    assert_eq!(stored(&setup).await, ["a", "b", "newer"]);
}

#[tokio::test]
async fn agent_backfills_through_its_disk_buffer_and_follows_live() {
    let setup = Setup::with_config("").await;
    let client = setup.server.client();
    let mut tail = client.tail(&[("query", ALL)]).await;
    client.wait_for_tails(1).await;
    let args = ["app.log", "--from-start", "--time=auto", "--disk-buffer=16MiB", "--metrics-listen=127.0.0.1:0"];

    setup.set_fault(Fault::Away);
    setup.project.write("app.log", dated(20, "a") + &dated(1, "b") + &dated(0, "c"));
    let mut agent = setup.agent(&args);
    let metrics = agent.metrics().await;
    eventually("the disk buffer", async || metric(&metrics, "tailwater_agent_disk_buffer_bytes").await > Some(0.0))
        .await;
    agent.stop("KILL").await;

    setup.set_fault(Fault::None);
    let mut agent = setup.agent(&args);
    assert!(tail.lines(1).await[0].line.ends_with(" c"));
    setup.project.append("app.log", dated(0, "d"));
    assert!(tail.lines(1).await[0].line.ends_with(" d"));
    assert_eq!(agent.stop("TERM").await, 0);
    assert_eq!(stored(&setup).await, ["a", "b", "c", "d"]);
}

#[tokio::test]
async fn lines_beyond_retention_are_reported() {
    let setup = Setup::with_config("compactor: {retention_enabled: true}\nlimits_config: {retention_period: 3d}").await;
    setup.project.write("old.log", dated(20, "a") + &dated(1, "b"));

    let url = setup.server.url();
    let push = setup.project.run(&["push", "--addr", &url, "-l", "app=a", "--time=auto", "old.log"], 1).await;
    assert_contains(&push.stderr(), &["beyond retention", "pushed 1 line", "1 line refused"]);
    let stream = setup.project.run(&["stream", "--addr", &url, "old.log", "--no-follow", "--time=auto"], 1).await;
    assert_contains(&stream.stderr(), &["beyond retention", "1 line refused"]);
    assert_eq!(stored(&setup).await, ["b", "b"]);
}

#[tokio::test]
async fn server_of_a_project_keeps_old_lines() {
    let project = Project::new();
    project.write("api.log", dated(4, "request_id=abc-123 received"));
    project.run(&["stream", "--no-follow", "--time=auto", "api.log"], 0).await;

    let request = project.run(&["request", "abc-123"], 1).await;
    assert_contains(&request.stderr(), &["--since looks further back"]);
    assert_contains(&project.run(&["query", ALL], 0).await.stderr(), &["--since and --from look further back"]);

    assert_contains(&project.run(&["request", "abc-123", "--since=5d"], 0).await.stdout(), &["received"]);
}
