//! The `kafka` jobs of Promtail.

use tailwater_integration::collector::{entries, texts, wait_for_entries};
use tailwater_integration::now_ns;

use crate::kafka::{Kafka, TOPIC};
use crate::lines;
use crate::support::{Setup, assert_contains, ends};

const GROUP: &str = "promtail";
const CONFIG: &str = "--config=promtail.yaml";

/// Writes a file with one job, whose key `kafka` has the brokers and then `rest`.
fn configure(setup: &Setup, kafka: &Kafka, rest: &str) {
    let text = format!(
        "server: {{disable: true}}
positions: {{filename: positions.yaml}}
clients:
  - url: {}/loki/api/v1/push
    batchwait: 10ms
    backoff_config: {{min_period: 10ms, max_period: 50ms}}
scrape_configs:
  - job_name: orders
    kafka:
      brokers: ['{}']{rest}",
        setup.url,
        kafka.mock.bootstrap_servers()
    );
    setup.project.write("promtail.yaml", text);
}

#[tokio::test]
async fn job_continues_at_the_offsets_of_its_group() {
    let setup = Setup::new().await;
    let kafka = Kafka::new(1);
    for topic in ["audit-eu", "logs-old"] {
        kafka.mock.create_topic(topic, 1, 1).unwrap();
        kafka.write_with(topic, "none", "", &[topic]);
    }
    kafka.write_with(TOPIC, "none", "ann", &lines(0..5));
    kafka.commit(GROUP, 3);
    let job = "
      topics: [logs, ^audit-.*]
      assignor: roundrobin
      version: 2.8.0
      use_incoming_timestamp: true
      labels: {job: shop}
    relabel_configs:
      - {action: labelmap, regex: __meta_kafka_(.+)}";
    configure(&setup, &kafka, job);

    let dry_run = setup.project.run(&["agent", CONFIG, "--no-follow", "-dry-run"], 0).await;
    assert!(dry_run.stdout().contains("line 3") && !dry_run.stdout().contains("line 2"), "{}", dry_run.stdout());
    assert_eq!(kafka.committed(GROUP), Some(3));

    let agent = setup.project.run(&["agent", CONFIG, "--no-follow"], 0).await;
    assert_contains(&agent.stderr(), &["would also read the topic logs-old"]);
    assert_eq!(kafka.committed(GROUP), Some(5));

    let client = setup.server.client();
    let of_logs = entries(&client, r#"{job="shop", topic="logs", partition="0", message_key="ann"}"#).await;
    assert_eq!(texts(&of_logs), ["line 3", "line 4"]);
    assert_eq!(of_logs[0].timestamp / 1_000_000, kafka.time);
    assert_eq!(of_logs[0].label("group_id"), GROUP);
    assert!(of_logs[0].label("member_id").starts_with("tailwater-"));
    assert_eq!(texts(&entries(&client, r#"{message_key="none"}"#).await), ["audit-eu"]);
}

#[tokio::test]
async fn offsets_stay_before_lines_that_a_stage_holds() {
    let setup = Setup::new().await;
    let mut kafka = Kafka::new(1);
    kafka.time -= 60_000;
    let job = "
      topics: [logs]
      group_id: own
      assignor: sticky
    pipeline_stages:
      - drop: {expression: noise}
      - multiline: {firstline: '^begin', max_wait_time: 1h}";
    configure(&setup, &kafka, job);
    kafka.write(&["begin 1", "rest 1", "noise", "begin 2", "rest 2", "noise"]);

    let started = now_ns();
    let mut agent = setup.project.spawn(&["agent", CONFIG]);
    let client = setup.server.client();
    let stored = wait_for_entries(&client, r#"{job="orders"}"#, 1).await;
    assert!(stored[0].timestamp > started, "a job takes the time of reading by default");
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    assert!(kafka.committed("own").unwrap() <= 3);

    assert_eq!(agent.stop("TERM").await, 0);
    assert_eq!(texts(&entries(&client, r#"{job="orders"}"#).await), ["begin 1\nrest 1", "begin 2\nrest 2"]);
    assert_eq!(kafka.committed("own"), Some(6));
}

#[tokio::test]
async fn check_describes_jobs_and_finds_their_mistakes() {
    let setup = Setup::new().await;
    let kafka = Kafka::new(1);
    let valid = "
      topics: [logs]
      authentication:
        type: sasl
        sasl_config: {mechanism: SCRAM-SHA-512, user: ann, password: hunter2, use_tls: true, server_name: a}";
    configure(&setup, &kafka, valid);

    let check = setup.project.run(&["agent", "check", "promtail.yaml", "-print-config-stderr"], 0).await;
    assert_contains(&check.stdout(), &["Kafka's logs on 127.0.0.1:", "as group promtail", "server_name: is ignored"]);
    assert!(!(check.stdout() + &check.stderr()).contains("hunter2"));

    configure(&setup, &kafka, "\n      topics: [a]\n    pipeline_stages: [{multiline: {firstline: '^a'}}]");
    let check = setup.project.run(&["agent", "check", "promtail.yaml"], 0).await;
    assert_contains(&check.stdout(), &["may join lines of different partitions"]);

    for (rest, expected) in [
        ("group_id: a", "kafka.topics: is missing"),
        ("topics: ['^(']", "the pattern ^("),
        ("topics: [a]\n      asignor: range", "did you mean assignor"),
        ("topics: [a]\n      authentication: {type: ssl, tls_config: {ca_file: absent.pem}}", "absent.pem"),
        ("topics: [a]\n      authentication: {type: sasl, sasl_config: {user: a}}", "password: is missing"),
    ] {
        configure(&setup, &kafka, &format!("\n      {rest}"));
        let check = ends(setup.project.spawn(&["agent", "check", "promtail.yaml"]), 2).await;
        assert_contains(&check.stderr(), &[expected]);
    }
}
