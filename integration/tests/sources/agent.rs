//! `tailwater agent`: configuration, stages, delivery to a failing server, and metrics.

use tailwater_integration::collector::{ALL, Process, entries, texts};
use tailwater_integration::{eventually, read};

use crate::support::{Fault, Setup, assert_contains, assert_numbered, bulky, ends, numbered};

const METRICS: &str = "--metrics-listen=127.0.0.1:0";

async fn metric(agent: &Process, name: &str) -> usize {
    let value = read::metric(&agent.metrics().await, &format!("tailwater_agent_{name}")).await;
    value.unwrap_or_default() as usize
}

async fn wait_for_metric(agent: &Process, name: &str, values: impl std::ops::RangeBounds<usize>) {
    eventually(name, async || values.contains(&metric(agent, name).await)).await;
}

#[tokio::test]
async fn sources_inherit_and_override_the_configuration() {
    let setup = Setup::new().await;
    let config = "
org-id: blue
from-start: true
labels: {env: prod, team: all}
sources:
  - plain.log
  - source: shop/*.log
    labels: {team: shop}
    multiline: true
    stages: '!= \"GET /health\"'
";
    setup.project.write("agent.yaml", format!("addr: {}{config}", setup.url));
    for name in ["plain.log", "shop/web.log"] {
        setup.project.write(name, "GET /health\nfailed\n  at main\n");
    }
    let agent = setup.project.run(&["agent", "--config", "agent.yaml", "--no-follow"], 0).await;
    assert_eq!(agent.stdout(), "");
    let blue = setup.server.tenant("blue");
    assert_eq!(texts(&entries(&blue, r#"{env="prod", team="all"}"#).await), ["GET /health", "failed", "  at main"]);
    assert_eq!(texts(&entries(&blue, r#"{env="prod", team="shop"}"#).await), ["failed\n  at main"]);

    setup.send_once(&["--config", "agent.yaml", "--org-id", "green", "--state", "other"]).await;
    assert_eq!(entries(&setup.server.tenant("green"), ALL).await.len(), 4);
}

#[tokio::test]
async fn mistakes_in_the_configuration_are_named() {
    let setup = Setup::new().await;
    for (config, expected) in [
        ("sources: [a.log]\nbufer: 1MiB", "bufer"),
        ("sources: [a.log]\nbuffer: plenty", "plenty"),
        ("sources: [{source: a.log, multilin: true}]", "multilin"),
        ("sources: [{source: a.log, stages: '| jsno'}]", "stages"),
        ("sources: [{multiline: true}]", "source"),
        ("sources: []", "source"),
        ("sources: [a.log", "agent.yaml"),
    ] {
        setup.project.write("agent.yaml", config);
        let mut agent = setup.agent(&["--config", "agent.yaml"]);
        assert_ne!(agent.exit_code().await, 0, "{config}");
        assert_contains(&agent.stderr(), &[expected]);
    }
}

#[tokio::test]
async fn brokers_are_valid_or_name_their_feature() {
    let setup = Setup::new().await;
    for feature in ["kafka", "nats"] {
        setup.project.write("agent.yaml", format!("sources: ['{feature}://127.0.0.1:1/logs']"));
        let mut check = setup.project.spawn(&["agent", "check", "agent.yaml"]);

        // `TAILWATER_BIN` may name a build with the features.
        if check.exit_code().await == 0 {
            assert_contains(&check.stdout(), &[&format!("source  {feature}://127.0.0.1:1/logs")]);
        } else {
            assert_contains(&check.stderr(), &[&format!("cargo build --release -p tailwater --features {feature}")]);
        }
    }
}

#[tokio::test]
async fn stages_and_flags_rewrite_lines_and_labels() {
    let setup = Setup::new().await;
    setup.project.write("app.log", "msg=paid customer=ann card=4111\nmsg=ping\nmsg=left customer=bob\n");
    let stages = r#"| logfmt | msg != "ping" | label_format tenant=customer | line_format "{{.msg}}" | drop filename"#;
    let _agent = setup.send_once(&["app.log", "--stages", stages, "--label", "job=shop", "--label", "host="]).await;
    let stored = setup.stored().await;
    let found: Vec<_> = stored.iter().map(|entry| [&entry.line, entry.label("tenant"), entry.label("job")]).collect();
    assert_eq!(found, [["paid", "ann", "shop"], ["left", "bob", "shop"]]);
    assert!(stored[0].labels.keys().eq(["job", "service_name", "tenant"]), "{stored:?}");
    assert_eq!(stored[0].meta("card"), "");
}

#[tokio::test]
async fn failed_pushes_are_reported_and_retried() {
    let outlast = async |fault, notice| {
        let setup = Setup::new().await;
        setup.set_fault(fault);
        setup.project.write("app.log", numbered(0..5));
        let agent = setup.agent(&["app.log", METRICS]);
        agent.wait_for_stderr(notice).await;
        wait_for_metric(&agent, "retries_total", 1..).await;
        setup.project.append("app.log", numbered(5..50));
        setup.set_fault(Fault::None);
        setup.finish(agent, 0..50).await;
    };
    tokio::join!(
        outlast(Fault::Away, "connection"),
        outlast(Fault::Status(401), "401"),
        outlast(Fault::Status(429), "not today"),
        outlast(Fault::Status(503), "not today"),
    );
}

#[tokio::test]
async fn batch_that_is_too_large_is_split() {
    let setup = Setup::with_config("distributor:\n  max_recv_msg_size: 20000\n").await;
    setup.project.write("app.log", bulky(0..200));
    let _agent = setup.send_once(&["app.log"]).await;
    assert_numbered(&setup.stored_of("app").await, 0..200);

    setup.project.append("app.log", bulky(0..50).replace('\n', " ") + "\nline 200\n");
    let agent = ends(setup.agent(&["app.log", "--no-follow"]), 1).await;
    assert_contains(&agent.stderr(), &["rejected"]);
    assert_numbered(&setup.stored_of("app").await, 0..201);
}

#[tokio::test]
async fn refused_lines_are_counted_with_their_reason() {
    let setup = Setup::new().await;
    setup.set_fault(Fault::Status(400));
    setup.project.write("app.log", numbered(0..3));
    let mut agent = setup.agent(&["app.log", METRICS]);
    wait_for_metric(&agent, "refused_lines_total", 3..=3).await;
    setup.set_fault(Fault::None);
    setup.project.append("app.log", numbered(3..5));
    assert_numbered(&texts(&setup.wait_for(2).await), 3..5);
    assert_eq!(agent.stop("TERM").await, 1);
    assert_contains(&agent.stderr(), &["not today"]);
}

#[tokio::test]
async fn full_buffers_pause_files() {
    let pause_with = async |flags: &[&str], buffer| {
        let setup = Setup::new().await;
        setup.set_fault(Fault::Away);
        setup.project.write("app.log", bulky(0..6_000));
        let agent = setup.agent(&[&["app.log", "--from-start", "--buffer", "1MiB", METRICS], flags].concat());
        wait_for_metric(&agent, buffer, 1..).await;
        setup.wait_for_pushes(2).await;
        assert!(metric(&agent, "read_lines_total").await < 6_000);
        setup.set_fault(Fault::None);
        wait_for_metric(&agent, "sent_lines_total", 6_000..).await;
        setup.finish(agent, 0..6_000).await;
    };
    tokio::join!(pause_with(&[], "buffer_bytes"), pause_with(&["--disk-buffer", "1MiB"], "disk_buffer_bytes"));
}

#[tokio::test]
async fn end_during_an_outage_reports_the_unsent_lines() {
    let setup = Setup::new().await;
    setup.set_fault(Fault::Away);
    setup.project.write("app.log", numbered(0..7));
    let mut file = setup.agent(&["app.log", METRICS]);
    let program = setup.stream(&["--", "seq", "3"]);
    wait_for_metric(&file, "read_lines_total", 7..).await;
    assert_eq!(file.stop("TERM").await, 0);
    assert_contains(&file.stderr(), &["7 lines", "next run"]);
    assert_contains(&ends(program, 1).await.stderr(), &["3 lines", "lost"]);
    setup.set_fault(Fault::None);
    setup.project.append("app.log", numbered(7..30));
    setup.finish(setup.agent(&["app.log"]), 0..30).await;
}

#[tokio::test]
async fn disk_buffer_keeps_lines_over_a_kill() {
    let setup = Setup::new().await;
    setup.set_fault(Fault::Away);
    setup.project.write("app.log", numbered(0..100));
    let args = ["app.log", "--from-start", "--disk-buffer", "spool,10MiB", METRICS];
    let mut agent = setup.agent(&args);
    wait_for_metric(&agent, "disk_buffer_bytes", 1..).await;
    wait_for_metric(&agent, "buffer_bytes", 0..=0).await;
    agent.stop("KILL").await;
    // Only the buffer has the first lines now.
    setup.project.write("app.log", numbered(100..150));
    setup.set_fault(Fault::None);
    let agent = setup.agent(&args);
    setup.wait_for(150).await;
    wait_for_metric(&agent, "disk_buffer_bytes", 0..=0).await;
    setup.finish(agent, 0..150).await;
}

#[tokio::test]
async fn metrics_account_for_every_line() {
    let setup = Setup::new().await;
    setup.project.write("app.log", format!("kept\nnoise\n{}\n", "x".repeat(5_000)));
    let agent = setup.agent(&["app.log", "docker", "--stages", r#"!= "noise""#, "--max-line-size", "1KiB", METRICS]);
    for (kind, count) in [("sent", 2), ("read", 3), ("filtered", 1), ("cut", 1), ("dropped", 0), ("refused", 0)] {
        wait_for_metric(&agent, &format!("{kind}_lines_total"), count..=count).await;
    }
    for name in ["read_bytes_total", "pushes_total", "source_errors_total"] {
        wait_for_metric(&agent, name, 1..).await;
    }
    let client = agent.metrics().await;
    assert_eq!(client.get("/ready").await.status, 200);
    let expected =
        ["dropped_lines_total{source=", "gaps_total{source=", "refused_lines_total 0", "_buffer_bytes gauge"];
    assert_contains(&client.get("/metrics").await.text(), &expected);
}

#[tokio::test]
async fn level_drops_lower_lines_before_the_stages() {
    let setup = Setup::new().await;
    setup.project.write("app.log", "DEBUG a\nplain\nWARN b\nWARN c\n");
    setup.send_once(&["app.log", "--level", "info", "--stages", r#"!= "c" | keep service_name"#]).await;
    assert_eq!(setup.stored_of("app").await, ["plain", "WARN b"]);
}

#[tokio::test]
async fn narrower_source_reads_a_shared_file_and_a_tie_is_reported() {
    let setup = Setup::new().await;
    let config = "
sources:
  - {source: logs, labels: {team: all}}
  - {source: logs/*.log, labels: {team: logs}}
  - {source: logs/auth.log, labels: {team: auth}, multiline: true}
  - {source: logs/auth.log, labels: {team: late}}
";
    setup.project.write("agent.yaml", config);
    for name in ["logs/auth.log", "logs/web.log", "logs/notes.txt"] {
        setup.project.write(name, "");
    }

    for round in 1..=2 {
        for name in ["logs/auth.log", "logs/web.log", "logs/notes.txt"] {
            setup.project.append(name, "failed\n  at main\n");
        }
        let agent = setup.send_once(&["--config", "agent.yaml"]).await;
        assert_eq!(agent.stderr().matches("reads with its own settings").count(), usize::from(round == 1));

        for (team, service, count) in [("auth", "auth", 1), ("logs", "web", 2), ("all", "notes", 2)] {
            let found = entries(&setup.server.client(), &format!("{{team={team:?}}}")).await;
            assert_eq!(
                Vec::from_iter(found.iter().map(|entry| entry.label("service_name"))),
                vec![service; count * round]
            );
        }
    }
}

#[tokio::test]
async fn empty_token_file_and_no_break_space_are_named() {
    let setup = Setup::new().await;
    setup.project.write("app.log", "a\n");
    setup.project.write("token", "\n");
    let agent = setup.send_once(&["app.log", "--bearer-token-file", "token"]).await;
    assert_contains(&agent.stderr(), &["the token file token is empty"]);

    setup.project.write("rules.yaml", "-\u{a0}name: a\n");
    for flag in ["--redact-patterns", "--alert-rules"] {
        let mut receiver =
            setup.project.spawn(&["capture", "recv", "--listen=127.0.0.1:0", "--dir=c", flag, "rules.yaml"]);
        assert_ne!(receiver.exit_code().await, 0);
        assert_contains(&receiver.stderr(), &["line 1 has a no-break space"]);
    }
}
