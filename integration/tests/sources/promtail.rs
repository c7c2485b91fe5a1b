//! The agent with a configuration file of Promtail.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::ops::Range;
use std::os::unix::fs::MetadataExt as _;

use tailwater_integration::collector::{Process, entries, texts, wait_for_entries};
use tailwater_integration::released::{assert_kept, metrics_in};
use tailwater_integration::{Batch, Client, ReservedPort, binary, eventually, now_ns};

use crate::files::change;
use crate::support::{Fault, Setup, assert_contains, assert_numbered, ends, numbered};

const FILE_JOB: &str = "
  - job_name: app
    static_configs:
      - labels: {job: app, __path__: FOLDER/*.log}
";

/// Writes `promtail.yaml`. In `jobs`, `FOLDER` stands for the project's folder.
pub(crate) fn configure(setup: &Setup, jobs: &str) {
    let text = format!(
        "server: {{http_listen_address: 127.0.0.1, http_listen_port: 0}}
positions: {{filename: FOLDER/positions.yaml, sync_period: 50ms}}
clients:
  - url: {}/loki/api/v1/push
    batchwait: 10ms
    backoff_config: {{min_period: 10ms, max_period: 50ms, max_retries: 1}}
scrape_configs:{jobs}",
        setup.url
    );
    setup.project.write("promtail.yaml", text.replace("FOLDER", &setup.project.folder().display().to_string()));
}

/// Starts the program through a link named `promtail`.
pub(crate) fn promtail(setup: &Setup, flags: &[&str]) -> Process {
    let link = setup.project.path("bin/promtail");
    if !link.exists() {
        std::os::unix::fs::symlink(std::path::absolute(binary::path()).unwrap(), &link).unwrap();
    }
    Process::spawn(setup.project.program(link).arg("-config.file=promtail.yaml").args(flags))
}

async fn send_syslog(agent: &Process, messages: &str) {
    agent.wait_for_stderr("listening on tcp://").await;
    let address = agent.stderr().split_once("listening on tcp://").unwrap().1.lines().next().unwrap().to_owned();
    std::net::TcpStream::connect(address).unwrap().write_all(messages.as_bytes()).unwrap();
}

/// The offset of `app.log` in `positions.yaml`.
fn position(setup: &Setup) -> usize {
    let text = std::fs::read_to_string(setup.project.path("positions.yaml")).unwrap_or_default();
    let entry = text.lines().find_map(|line| line.split_once("app.log: "));
    entry.map_or(0, |(_, offset)| offset.trim_matches('"').parse().unwrap())
}

/// Acts as a run of Promtail: sends `count` lines from its position, and saves the new one.
async fn run_original(setup: &Setup, count: usize) {
    let (path, start) = (setup.project.path("app.log"), position(setup));
    let text = std::fs::read_to_string(&path).unwrap();
    let lines: Vec<_> = text[start..].lines().take(count).collect();
    let values: Vec<_> = lines.iter().zip(now_ns()..).map(|(line, time)| (time.to_string(), line)).collect();
    let body = serde_json::json!({"streams": [{"stream": {"job": "app", "filename": path}, "values": values}]});
    let (headers, client) = ([("content-type", "application/json")], setup.server.client());
    let reply = client.try_send("POST", "/loki/api/v1/push", &headers, body.to_string().into()).await.unwrap();
    assert_eq!(reply.status, 204);
    let end = start + lines.iter().map(|line| line.len() + 1).sum::<usize>();
    setup.project.write("positions.yaml", format!("positions:\n  {}: \"{end}\"\n", path.display()));
}

#[tokio::test]
async fn switching_over_and_back_with_lines_in_flight_loses_and_repeats_nothing() {
    let setup = Setup::new().await;
    configure(&setup, FILE_JOB);
    let write = |numbers: Range<usize>| setup.project.append("app.log", numbered(numbers));
    write(0..5000);
    for round in 0..2 {
        run_original(&setup, 3000).await;
        let mut agent = promtail(&setup, &[]);
        agent.wait_for_stderr("continuing at Promtail's positions").await;
        for step in 0..30 {
            let first = 5000 + round * 15_000 + step * 500;
            write(first..first + 500);
            tokio::task::yield_now().await;
            if step == 20 {
                setup.wait_for(first - 5000).await;
                agent.signal("TERM").await;
            }
        }
        assert_eq!(agent.exit_code().await, 0);
    }
    write(35_000..40_000);
    run_original(&setup, usize::MAX).await;
    let stored = setup.stored().await;
    assert_numbered(&texts(&stored), 0..40_000);
    assert!(stored.iter().all(|entry| entry.labels == stored[0].labels && entry.metadata == stored[0].metadata));
}

#[tokio::test]
async fn the_position_waits_for_the_server_however_often_it_fails() {
    let setup = Setup::new().await;
    configure(&setup, FILE_JOB);
    setup.project.write("app.log", numbered(0..100));
    let mut agent = promtail(&setup, &[]);
    eventually("the position", async || position(&setup) == numbered(0..100).len()).await;
    setup.set_fault(Fault::Status(503));
    setup.project.append("app.log", numbered(100..200));
    setup.wait_for_pushes(8).await;
    assert_eq!(position(&setup), numbered(0..100).len());
    agent.stop("KILL").await;

    setup.set_fault(Fault::None);
    setup.finish(promtail(&setup, &[]), 0..200).await;
    assert_eq!(position(&setup), numbered(0..200).len());
}

#[tokio::test]
async fn the_way_back_after_an_end_without_a_server_loses_nothing() {
    let setup = Setup::new().await;
    configure(&setup, FILE_JOB);
    setup.project.write("app.log", numbered(0..100));
    setup.set_fault(Fault::Away);
    let mut agent = promtail(&setup, &[]);
    setup.wait_for_pushes(2).await;
    assert_eq!(agent.stop("TERM").await, 0);
    run_original(&setup, usize::MAX).await;
    assert_numbered(&texts(&setup.stored().await), 0..100);
}

#[tokio::test]
async fn the_last_lines_of_a_rotated_file_are_read() {
    let setup = Setup::new().await;
    configure(&setup, FILE_JOB);
    setup.project.write("app.log", numbered(0..10));
    let mut agent = promtail(&setup, &[]);
    setup.wait_for(10).await;
    agent.signal("STOP").await;
    setup.project.append("app.log", numbered(10..20));
    std::fs::rename(setup.project.path("app.log"), setup.project.path("app.log.1")).unwrap();
    setup.project.write("app.log", numbered(20..30));
    agent.signal("CONT").await;
    setup.wait_for(30).await;
    assert_eq!(agent.stop("TERM").await, 0);

    // The same while no agent runs.
    setup.project.append("app.log", numbered(30..40));
    std::fs::rename(setup.project.path("app.log"), setup.project.path("app.log.1")).unwrap();
    setup.project.write("app.log", numbered(40..50));
    let agent = promtail(&setup, &[]);
    setup.wait_for(50).await;
    let metrics = agent.client_after("listening on http://").await.get("/metrics").await.text();
    let size = metrics.lines().find(|line| line.starts_with("promtail_file_bytes_total")).unwrap();
    assert!(size.ends_with(&format!(" {}", numbered(40..50).len())), "{size} is not of the new file");
    setup.finish(agent, 0..50).await;
}

#[tokio::test]
async fn received_lines_and_their_tenants_outlive_an_outage_and_a_restart() {
    let setup = Setup::with_config("auth_enabled: true").await;
    let job = "
  - job_name: syslog
    syslog: {listen_address: '127.0.0.1:0', labels: {job: syslog}}
    relabel_configs: [{source_labels: [__syslog_message_app_name], target_label: app}]
    pipeline_stages: [tenant: {label: app}]
";
    configure(&setup, job);
    setup.set_fault(Fault::Away);
    let mut agent = promtail(&setup, &[]);
    let messages: String = (0..200).map(|n| format!("<14>1 - host team{} - - - line {}\n", n % 2, n / 2)).collect();
    send_syslog(&agent, &messages).await;
    setup.wait_for_pushes(4).await;
    assert_eq!(agent.stop("TERM").await, 0);
    assert_contains(&agent.stderr(), &["lines wait in the disk buffer"]);

    setup.set_fault(Fault::None);
    let _agent = promtail(&setup, &[]);
    for tenant in ["team0", "team1"] {
        let stored =
            wait_for_entries(&setup.server.client().header("X-Scope-OrgID", tenant), r#"{job="syslog"}"#, 100).await;
        assert_numbered(&texts(&stored), 0..100);
        assert!(stored.iter().all(|entry| entry.label("app") == tenant));
    }
}

#[tokio::test]
async fn syslog_time_that_servers_refuse_is_replaced() {
    let setup = Setup::new().await;
    let syslog = "{listen_address: '127.0.0.1:0', use_incoming_timestamp: true, labels: {job: net}}";
    configure(&setup, &format!("{FILE_JOB}  - {{job_name: net, syslog: {syslog}}}"));
    let agent = promtail(&setup, &[]);
    send_syslog(&agent, "<14>1 2100-01-02T15:04:05Z host app - - - text").await;

    let entry = wait_for_entries(&setup.server.client(), r#"{job="net"}"#, 1).await.remove(0);
    assert_eq!([entry.line.as_str(), entry.meta("sender_time")], ["text", "2100-01-02T15:04:05Z"]);
}

#[tokio::test]
async fn a_rotation_behind_a_disk_buffer_removes_the_old_offset() {
    let setup = Setup::new().await;
    configure(&setup, &format!("{FILE_JOB}  - {{job_name: net, syslog: {{listen_address: '127.0.0.1:0'}}}}"));
    setup.project.write("app.log", numbered(0..100));
    let mut agent = promtail(&setup, &[]);
    eventually("the position", async || position(&setup) > 0).await;
    setup.set_fault(Fault::Away);
    send_syslog(&agent, "<14>1 - host app - - - text\n").await;
    let buffer = setup.project.path("positions.yaml.tailwater.buffer");
    let has_batch = |folder: std::fs::DirEntry| folder.path().read_dir().unwrap().next().is_some();
    eventually("the buffer", async || buffer.read_dir().unwrap().flatten().any(has_batch)).await;
    std::fs::rename(setup.project.path("app.log"), setup.project.path("app.log.1")).unwrap();
    setup.project.write("app.log", numbered(100..300));
    assert_eq!(agent.stop("TERM").await, 0);
    assert_eq!(position(&setup), 0);
}

#[tokio::test]
async fn a_server_that_is_away_does_not_stop_the_other_client() {
    let (setup, other) = (Setup::new().await, Setup::new().await);
    configure(&setup, FILE_JOB);
    setup.set_fault(Fault::Away);
    setup.project.write("app.log", numbered(0..1000));
    let agent = promtail(&setup, &[&format!("-client.url={}/loki/api/v1/push", other.url)]);
    assert_numbered(&texts(&other.wait_for(1000).await), 0..1000);
    assert_eq!(position(&setup), 0);
    setup.set_fault(Fault::None);
    setup.finish(agent, 0..1000).await;
    assert_eq!(other.stored().await.len(), 1000);
}

#[tokio::test]
async fn a_reload_takes_a_valid_file_and_keeps_the_old_one_otherwise() {
    let setup = Setup::new().await;
    configure(&setup, FILE_JOB);
    setup.project.write("app.log", numbered(0..1));
    let agent = promtail(&setup, &[]);
    setup.wait_for(1).await;
    configure(&setup, &format!("{FILE_JOB}    pipeline_stages: [regex: {{expression: '('}}]"));
    agent.signal("HUP").await;
    agent.wait_for_stderr("the previous configuration stays in effect").await;
    setup.project.append("app.log", numbered(1..2));
    setup.wait_for(2).await;
    configure(&setup, &format!("{FILE_JOB}    pipeline_stages: [static_labels: {{stage: new}}]"));
    agent.signal("HUP").await;
    agent.wait_for_stderr("the file is read again").await;
    setup.project.append("app.log", numbered(2..3));
    setup.wait_for(3).await;

    let metrics = agent.client_after("listening on http://").await.get("/metrics").await.text();
    assert_contains(&metrics, &["promtail_config_reload_fail_total 1", "promtail_files_active_total 1"]);
    assert_kept("promtail-metrics", &metrics_in(&metrics));
    setup.finish(agent, 0..3).await;
    assert_eq!(texts(&entries(&setup.server.client(), r#"{stage="new"}"#).await), ["line 2"]);
}

#[tokio::test]
async fn stages_make_the_labels_time_and_line() {
    let setup = Setup::new().await;
    let stages = r#"    pipeline_stages:
      - cri: {}
      - json: {expressions: {level: "", text: message.text, id: ""}}
      - drop: {source: level, value: debug}
      - labels: {level: }
      - structured_metadata: {id: }
      - labeldrop: [filename]
      - output: {source: text}
"#;
    configure(&setup, &format!("{FILE_JOB}{stages}"));
    let time = now_ns() - 60_000_000_000;
    let at = jiff::Timestamp::from_nanosecond(time.into()).unwrap();
    let lines = format!(
        "{at} stdout F {{\"level\":\"debug\"}}\n{at} stderr P {{\"level\":\"warn\",\"id\":7,\n\
         {at} stderr F \"message\":{{\"text\":\"disk is full\"}}}}\n"
    );
    setup.project.write("app.log", lines);
    setup.project.run(&["agent", "--config", "promtail.yaml", "--no-follow"], 0).await;
    let stored = setup.stored().await;
    assert_eq!((texts(&stored), stored[0].timestamp, stored[0].meta("id")), (vec!["disk is full"], time, "7"));
    // The server adds `service_name`.
    let labels = [("job", "app"), ("level", "warn"), ("service_name", "app"), ("stream", "stderr")];
    assert_eq!(stored[0].labels, BTreeMap::from(labels.map(|(name, value)| (name.to_owned(), value.to_owned()))));
}

#[tokio::test]
async fn a_dry_run_prints_and_leaves_no_trace() {
    let setup = Setup::new().await;
    configure(&setup, FILE_JOB);
    setup.project.write("app.log", numbered(0..2));
    let agent = ends(promtail(&setup, &["-dry-run", "--no-follow"]), 0).await;
    assert_contains(&agent.stdout(), &[r#"job="app""#, "line 0", "line 1"]);
    assert!(setup.stored().await.is_empty() && !setup.project.path("positions.yaml").exists());
}

#[tokio::test]
async fn check_names_every_problem_with_its_place() {
    let setup = Setup::new().await;
    configure(&setup, FILE_JOB);
    let check = setup.project.run(&["agent", "check", "promtail.yaml"], 0).await;
    assert_contains(&check.stdout(), &["*.log", "Valid config file"]);

    let wrong = "    pipeline_stages: [regex: {expression: '('}, lables: {}]\n  - job_name: orders\n    gcplog: {}";
    configure(&setup, &format!("{FILE_JOB}{wrong}"));
    let check = setup.project.run(&["agent", "check", "promtail.yaml"], 2).await;
    assert_contains(&check.stderr(), &["promtail.yaml:11:31", "promtail.yaml:11:49", "gcplog is not supported"]);
    ends(promtail(&setup, &["-check-syntax"]), 1).await;
}

#[tokio::test]
async fn doubtful_settings_and_unreadable_times_get_warnings() {
    let setup = Setup::new().await;
    let stages = "[regex: {expression: '(?P<t>.+)'}, timestamp: {source: t, format: dd/MM/yyyy}, labels: {staus: }, \
                  multiline: {firstline: ., max_wait_time: 3}]";
    configure(&setup, &format!("{FILE_JOB}    pipeline_stages: {stages}"));
    setup.project.write("app.log", "01/02/2026\n");
    let run = ends(promtail(&setup, &["-dry-run", "--no-follow", "-client.url=http://127.0.0.1:1"]), 0).await;
    let warnings =
        ["is no layout", r#""01/02/2026" does not match"#, r#"the value "staus""#, "has no path", "has no unit"];
    assert_contains(&run.stderr(), &warnings);
}

#[tokio::test]
async fn aliases_are_bounded_by_their_bytes() {
    let setup = Setup::new().await;
    let aliases = format!("a: &x {}\nb: [{}]\n", "x".repeat(100_000), "*x, ".repeat(10_000));
    setup.project.write("promtail.yaml", format!("{aliases}scrape_configs: []\n"));
    setup.project.write("other.yaml", aliases);

    for args in
        [["agent", "check", "promtail.yaml"], ["agent", "check", "other.yaml"], ["config", "import", "other.yaml"]]
    {
        let refused = setup.project.run_capped(&args, 2).await;
        assert_contains(&refused.stderr(), &["aliases repeat more than 16 MiB"]);
    }
}

fn gzip(text: &str) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    encoder.write_all(text.as_bytes()).unwrap();
    encoder.finish().unwrap()
}

#[tokio::test]
async fn small_messages_from_the_network_stay_small() {
    let setup = Setup::new().await;
    let push_port = ReservedPort::any();
    let gelf_address = std::net::UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let jobs = format!(
        "
  - job_name: gelf
    gelf: {{listen_address: '{gelf_address}', labels: {{job: gelf}}}}
    pipeline_stages:
      - json: {{expressions: {{text: short_message, nested: _nested, count: 'length(_nested)'}}}}
      - output: {{source: text}}
  - job_name: push
    loki_push_api: {{server: {{http_listen_address: 127.0.0.1, http_listen_port: {}}}, labels: {{job: push}}}}
",
        push_port.addr.port()
    );
    configure(&setup, &jobs);
    let agent = promtail(&setup, &[]);
    agent.wait_for_stderr(&format!("listening on udp://{gelf_address}")).await;
    agent.wait_for_stderr(&format!("listening on http://{}", push_port.addr)).await;

    let message = format!(r#"{{"short_message":"arrived","_nested":[{}0]}}"#, r#"{"":0},"#.repeat(900_000));
    std::net::UdpSocket::bind("127.0.0.1:0").unwrap().send_to(&gzip(&message), gelf_address).unwrap();
    assert_eq!(texts(&wait_for_entries(&setup.server.client(), r#"{job="gelf"}"#, 1).await), ["arrived"]);

    let headers = [("Content-Type", "application/json"), ("Content-Encoding", "gzip")];
    let blanks = gzip(&" ".repeat(1 << 20)).repeat(1000);
    let reply = Client::new(push_port.addr).send("POST", "/loki/api/v1/push", &headers, blanks).await;
    assert_eq!(reply.status, 413, "{}", reply.text());

    agent.assert_within_memory_cap();
}

/// The agent's token may have rights that the senders to its port lack.
#[tokio::test]
async fn push_receiver_passes_on_no_mark_of_backfill() {
    let setup = Setup::new().await;
    let port = ReservedPort::any();
    let server = format!("{{http_listen_address: 127.0.0.1, http_listen_port: {}}}", port.addr.port());
    let receiver = format!("{{server: {server}, use_incoming_timestamp: true}}");
    configure(&setup, &format!("\n  - {{job_name: push, loki_push_api: {receiver}}}\n"));
    let agent = promtail(&setup, &[]);
    agent.wait_for_stderr(&format!("listening on http://{}", port.addr)).await;
    let mut tail = setup.server.client().tail(&[("query", r#"{app="a"}"#)]).await;
    setup.server.client().wait_for_tails(1).await;

    let sender = Client::new(port.addr).header("X-Tailwater-Backfill", "true");
    let reply = sender.push(&Batch::one(r#"{app="a"}"#, "live")).await;

    assert_eq!(reply.status, 204);
    assert_eq!(reply.header("x-tailwater-backfill"), "");
    assert_eq!(tail.lines(1).await[0].line, "live");
}

#[tokio::test]
async fn renamed_compressed_file_is_sent_once() {
    let setup = Setup::new().await;
    let job = FILE_JOB.replace("*.log", "*.gz");
    configure(&setup, &format!("{job}    decompression: {{enabled: true, format: gz}}\n"));
    change(&setup, "lines 0 4 | gzip >m.log.1.gz").await;
    let agent = promtail(&setup, &[]);
    setup.wait_for(5).await;
    change(&setup, "mv m.log.1.gz m.log.2.gz; lines 5 9 | gzip >new; mv new m.log.1.gz").await;
    setup.finish(agent, 0..10).await;

    change(&setup, "lines 10 14 | gzip >z.gz").await;
    setup.finish(promtail(&setup, &[]), 0..15).await;

    // Release 0.2.0 finds these positions by the start of their keys and by their inodes. It adds
    // its own, whose keys end with the path.
    let state = std::fs::read_to_string(setup.project.path("positions.yaml.tailwater")).unwrap();
    let mut as_released = String::new();
    for line in state.lines() {
        let mut record: serde_json::Value = serde_json::from_str(line).unwrap();
        if let Some(path) = record[1]["lines"]["path"].as_str() {
            assert!(record[0].as_str().unwrap().starts_with("job \"app\"#compressed#"), "{line}");
            assert_eq!(record[1]["lines"]["inode"][1], std::fs::metadata(path).unwrap().ino());
            record[0] = format!("job \"app\"#compressed#{path}").into();
        }
        as_released += &format!("{record}\n");
    }
    assert_eq!(as_released.matches("#compressed#").count(), 3);

    setup.project.write("positions.yaml.tailwater", as_released);
    change(&setup, "rm positions.yaml; lines 15 19 | gzip >zz.gz").await;
    setup.finish(promtail(&setup, &[]), 0..20).await;
}

#[tokio::test]
async fn each_target_of_a_file_gets_its_lines() {
    let setup = Setup::new().await;
    configure(&setup, FILE_JOB);
    change(&setup, "lines 0 4 >app.log; mkdir links; ln -s ../app.log links/a").await;
    setup.finish(promtail(&setup, &[]), 0..5).await;

    let more = "      - labels: {job: auth, __path__: FOLDER/app.log}
      - labels: {job: app, __path__: FOLDER/app.*}
      - labels: {job: link, __path__: FOLDER/links/*}
  - job_name: packed
    decompression: {enabled: true, format: gz}
    static_configs:
      - labels: {job: all, __path__: FOLDER/*.gz}
      - labels: {job: one, __path__: FOLDER/m.gz}
";
    configure(&setup, &format!("{FILE_JOB}{more}"));
    change(&setup, "lines 5 9 >>app.log; lines 0 2 | gzip >m.gz").await;
    let mut agent = promtail(&setup, &[]);
    setup.wait_for(26).await;
    assert_eq!(agent.stop("TERM").await, 0);

    for (job, numbers) in [("app", 0..10), ("auth", 5..10), ("link", 5..10), ("all", 0..3), ("one", 0..3)] {
        assert_numbered(&texts(&entries(&setup.server.client(), &format!("{{job={job:?}}}")).await), numbers);
    }
}

#[tokio::test]
async fn removed_positions_name_the_state_file() {
    let setup = Setup::new().await;
    configure(&setup, FILE_JOB);
    setup.project.write("app.log", numbered(0..5));
    setup.finish(promtail(&setup, &[]), 0..5).await;

    change(&setup, "rm positions.yaml").await;
    promtail(&setup, &[]).wait_for_stderr("positions.yaml.tailwater as well").await;
}

#[tokio::test]
async fn gelf_messages_are_stored_or_counted() {
    const MESSAGES: usize = 300;

    if tailwater_integration::skips::lacks_linux("the count of dropped datagrams") {
        return;
    }

    let setup = Setup::new().await;
    let sender = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = std::net::UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    configure(&setup, &format!(" [{{job_name: gelf, gelf: {{listen_address: '{address}', labels: {{job: gelf}}}}}}]"));
    let agent = promtail(&setup, &[]);
    agent.wait_for_stderr("listening on udp://").await;

    // The first of two chunks, and then more than the receive buffer holds.
    agent.signal("STOP").await;
    sender.send_to(b"\x1e\x0f12345678\x00\x02{", address).unwrap();
    for number in 1..MESSAGES {
        sender.send_to(format!(r#"{{"short_message":"{number}"}}{:60000}"#, "").as_bytes(), address).unwrap();
    }
    agent.signal("TERM").await;
    agent.signal("CONT").await;

    let agent = ends(agent, 0).await;
    let stored = entries(&setup.server.client(), r#"{job="gelf"}"#).await.len();
    assert!(stored > 0);
    assert_contains(&agent.stderr(), &[&format!("· {} dropped", MESSAGES - stored)]);
}
