//! `--time auto` loads old lines into a server with default limits.

use tailwater_integration::collector::{ALL, Project};
use tailwater_integration::push::rfc3339;
use tailwater_integration::read::{RangeQuery, metric};
use tailwater_integration::{Batch, eventually, now_ns};

use crate::support::{Fault, Setup, assert_contains};
use crate::times::clock;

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
async fn summaries_count_backfill() {
    let setup = Setup::with_config("limits_config: {max_line_size: 100}").await;
    let url = setup.server.url();
    setup.project.write("old.log", dated(20, "a") + &dated(1, "b") + &dated(1, &"x".repeat(200)) + &dated(0, "c"));

    for command in [&["push", "-l", "app=a"][..], &["agent", "--from-start", "--no-follow"]] {
        let process = setup.project.run(&[command, &["--addr", &url, "--time=auto", "old.log"]].concat(), 1).await;
        assert_contains(&process.stderr(), &["2 as backfill", "1 line rejected"]);
        assert!(!process.stderr().contains("--input-zone"), "{}", process.stderr());
    }
}

#[tokio::test]
async fn fresh_lines_in_a_wrong_zone_are_reported_once() {
    let setup = Setup::with_config("").await;
    let line = || format!("{} a\n", clock(now_ns(), 0));
    setup.project.write("app.log", line());
    let mut agent =
        setup.project.spawn(&["agent", "--addr", &setup.server.url(), "--time=auto", "--input-zone=+02:00", "app.log"]);

    for count in 1..=3 {
        eventually("the line", async || stored(&setup).await.len() == count).await;
        assert!(count > 1 || !agent.stderr().contains("--input-zone"), "{}", agent.stderr());
        setup.project.append("app.log", line());
    }
    eventually("the last line", async || stored(&setup).await.len() == 4).await;

    assert_eq!(agent.stop("TERM").await, 0);
    assert_contains(&agent.stderr(), &["behind", "4 as backfill"]);
    assert_eq!(agent.stderr().matches("--input-zone").count(), 1, "{}", agent.stderr());
}

#[tokio::test]
async fn lines_beyond_retention_are_reported() {
    let setup = Setup::with_config("compactor: {retention_enabled: true}\nlimits_config: {retention_period: 3d}").await;
    setup.project.write("old.log", dated(20, "a") + &dated(1, "b"));

    let url = setup.server.url();
    let push = setup.project.run(&["push", "--addr", &url, "-l", "app=a", "--time=auto", "old.log"], 1).await;
    assert_contains(&push.stderr(), &["beyond retention", "pushed 1 line", "1 line rejected"]);
    let stream = setup.project.run(&["stream", "--addr", &url, "old.log", "--no-follow", "--time=auto"], 1).await;
    assert_contains(&stream.stderr(), &["beyond retention", "1 line rejected"]);
    assert_eq!(stored(&setup).await, ["b", "b"]);
}

#[tokio::test]
async fn server_of_a_project_keeps_old_lines() {
    let project = Project::new();
    project.write("api.log", dated(4, "request_id=abc-123 received"));
    project.run(&["stream", "--no-follow", "--time=auto", "api.log"], 0).await;

    assert_contains(&project.run(&["query", ALL], 0).await.stderr(), &["--since and --from look further back"]);

    assert_contains(&project.run(&["request", "abc-123"], 0).await.stdout(), &["received"]);
}
