//! Streams beyond the server's limit stop no others.

use tailwater_integration::collector::{ALL, Process, entries, texts};
use tailwater_integration::eventually;
use tailwater_integration::read::metric;
use tailwater_integration::released::{assert_kept, metrics_in};

use crate::promtail::{configure, promtail};
use crate::support::{Setup, assert_contains};

const LIMIT: &str = "limits_config: {max_global_streams_per_user: 20}";
const JOB: &str = "
  - job_name: app
    static_configs:
      - labels: {job: app, __path__: FOLDER/logs/*.log}
";

/// Adds 30 streams to a first one, of which 11 are too many, and then a line to the first.
async fn overflow(setup: &Setup, start: impl FnOnce() -> Process) -> Process {
    setup.project.write("logs/main.log", "one\n");
    let command = start();
    setup.wait_for(1).await;

    for job in 0..30 {
        setup.project.write(&format!("logs/job{job}x.log"), "done\n");
    }
    command.wait_for_stderr("other streams continue").await;
    setup.project.append("logs/main.log", "two\n");

    let stored = setup.wait_for(21).await;
    assert_eq!(texts(&stored).iter().filter(|line| **line == "done").count(), 19);
    assert_eq!(stored.last().unwrap().line, "two");
    command
}

#[tokio::test]
async fn agent_counts_the_surplus_and_repeats_nothing() {
    let setup = Setup::with_config(LIMIT).await;
    let url = setup.server.url();
    let args = ["agent", "--addr", &url, "logs", "--from-start", "--metrics-listen=127.0.0.1:0"];
    let mut agent = overflow(&setup, || setup.project.spawn(&args)).await;

    let metrics = agent.metrics().await;
    eventually("the count", async || metric(&metrics, "tailwater_agent_refused_lines_total").await == Some(11.0)).await;
    assert_eq!(metric(&metrics, "tailwater_agent_retries_total").await, Some(0.0));
    assert_kept("agent-metrics", &metrics_in(&metrics.get("/metrics").await.text()));
    assert_eq!(agent.stop("TERM").await, 1);
    assert_contains(&agent.stderr(), &["max_global_streams_per_user"]);

    setup.project.run(&[&args[..], &["--no-follow"]].concat(), 0).await;
    assert_eq!(entries(&setup.server.client(), ALL).await.len(), 21);
}

/// The proxy passes on no header, so the answers are those of Loki.
#[tokio::test]
async fn stream_finds_the_surplus_without_a_count() {
    let setup = Setup::with_config(LIMIT).await;
    let mut stream = overflow(&setup, || setup.stream(&["logs", "--from-start"])).await;

    assert_eq!(stream.stop("TERM").await, 1);
    assert_contains(&stream.stderr(), &["11 rejected"]);
    let accepted = metric(&setup.server.client(), "tailwater_ingester_lines_total").await;
    assert_eq!(accepted, Some(21.0));
}

#[tokio::test]
async fn promtail_mode_goes_on_beside_the_surplus() {
    let setup = Setup::with_config(LIMIT).await;
    configure(&setup, JOB);
    setup.project.write("bin/.keep", "");

    overflow(&setup, || promtail(&setup, &[])).await.stop("TERM").await;
}
