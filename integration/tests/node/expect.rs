//! `tailwater mark` and `tailwater expect`, and the routes behind them.

use std::process::Stdio;
use std::time::{Duration, Instant};

use tailwater_integration::collector::{Process, Project};
use tailwater_integration::lines::TestRng;
use tailwater_integration::read::metric;
use tailwater_integration::server::{WIDE_LIMITS, signal};
use tailwater_integration::{Batch, Client, ReservedPort, Server, ServerConfig, binary, client, eventually, now_ns};

const STREAM: &str = r#"{app="a"}"#;
const MINUTE: i64 = 60_000_000_000;

/// A folder whose commands talk to a server.
fn project_of(url: &str) -> Project {
    Project::new().env("LOKI_ADDR", url).env("TAILWATER", std::path::absolute(binary::path()).unwrap())
}

async fn mark(project: &Project) -> String {
    project.run(&["mark"], 0).await.stdout().trim().to_owned()
}

/// Judges the lines that have arrived after a mark.
async fn judge(project: &Project, mark: &str, flags: &[&str], code: i32) -> Process {
    project.run(&[&["expect", STREAM, "-o", "raw", "--within", "0", "--after", mark], flags].concat(), code).await
}

async fn push(server: &Server, line: &str) {
    server.client().push_ok(&Batch::one(STREAM, line)).await;
}

async fn wait_for_requests(client: &Client, count: f64) {
    eventually("waiting requests", async || metric(client, "tailwater_querier_arrivals_active").await == Some(count))
        .await;
}

/// Pushes so much for another tenant that a log of 1 MiB drops all earlier lines.
async fn fill_log(server: &Server) {
    let mut rng = TestRng::new(1);
    let incompressible: String = (0..12_500).map(|_| format!("{:016x}", rng.next())).collect();
    for _ in 0..12 {
        server.tenant("filler").push_ok(&Batch::one(STREAM, &incompressible)).await;
    }
}

#[tokio::test]
async fn arrival_decides_and_not_the_timestamp() {
    let server = Server::start().await;
    let project = project_of(&server.url());
    let first = mark(&project).await;
    assert!(first.starts_with('T') && first.bytes().all(|c| c.is_ascii_alphanumeric() || b"-_".contains(&c)));

    server.client().push_ok(&Batch::new().line(r#"{app="a", n="0"}"#, now_ns() + 9 * MINUTE, "before")).await;
    let second = mark(&project).await;
    let backfill = Batch::new().line(STREAM, now_ns(), "backfill");
    server.client().header("x-tailwater-backfill", "true").push_ok(&backfill).await;
    assert_eq!(judge(&project, &second, &["--none"], 0).await.stdout(), "");
    assert!(judge(&project, &second, &[], 1).await.stderr().contains("expected 1 line within 0s, but none arrived"));

    let past = Batch::new().line(r#"{app="a", n="1"}"#, now_ns() - 6 * 1440 * MINUTE, "past");
    server.client().push_ok(&past.line(r#"{app="a", n="2"}"#, now_ns() + 9 * MINUTE, "future")).await;
    assert_eq!(judge(&project, &second, &["--count", "2"], 0).await.lines(), ["past", "future"]);
    assert_eq!(judge(&project, &second, &["--count", "3"], 1).await.lines(), ["past", "future"]);
    assert_eq!(judge(&project, &first, &["--none"], 1).await.lines(), ["before"]);
}

#[tokio::test]
async fn waits_end_at_a_line_and_leave_room_for_queries() {
    let limits = "limits_config: {max_query_parallelism: 1, max_concurrent_tail_requests: 1}";
    let server = Server::with_config(limits).await;
    let project = project_of(&server.url());
    let mark = mark(&project).await;

    let wait = |flags: &[&str]| {
        project.spawn(&[&["expect", STREAM, "-o", "raw", "--within", "1h", "--after", &mark], flags].concat())
    };
    let mut for_two = wait(&["--count", "2"]);
    let mut for_none = wait(&["--none"]);
    wait_for_requests(&server.client(), 2.0).await;
    assert_eq!(server.client().lines(STREAM).await.len(), 0);
    drop(server.client().tail(&[("query", STREAM)]).await);

    push(&server, "one").await;
    assert_eq!(for_none.exit_code().await, 1);
    assert_eq!(for_none.lines(), ["one"]);
    for_two.wait_for_stdout("one").await;
    push(&server, "two").await;
    assert_eq!(for_two.exit_code().await, 0);
    assert_eq!(for_two.lines(), ["one", "two"]);

    let began = Instant::now();
    project.run(&["expect", STREAM, "--none", "--within", "700ms"], 0).await;
    assert!(began.elapsed() >= Duration::from_millis(700));

    let mut interrupted = project.spawn(&["expect", STREAM, "--within", "1h"]);
    wait_for_requests(&server.client(), 1.0).await;
    assert_eq!(interrupted.stop("TERM").await, -15);
    wait_for_requests(&server.client(), 0.0).await;
}

#[tokio::test]
async fn pages_divide_a_push() {
    let server = Server::with_config("limits_config: {max_entries_limit_per_query: 7}").await;
    let project = project_of(&server.url());
    let mark = mark(&project).await;
    let lines: Vec<_> = (0..50).map(|number| format!("line {number}")).collect();
    let time = now_ns();
    server.client().push_ok(&lines.iter().fold(Batch::new(), |batch, line| batch.line(STREAM, time, line))).await;

    assert_eq!(judge(&project, &mark, &["--count", "50"], 0).await.lines(), lines);

    let page = server.client().get_with("/api/v1/arrivals", &[("query", STREAM), ("after", &mark)]).await.json();
    assert_eq!(client::lines(&page).len(), 7);
    assert_eq!(page["data"]["more"], true);
}

#[tokio::test]
async fn mark_outlasts_restarts_and_trims() {
    for block_version in [1, 2] {
        let ingester = "ingester: {log_memory_mb: 1, wal: {sync: os, segment_mb: 1, keep_mb: 0}}";
        let port = ReservedPort::any();
        let yaml = format!("{WIDE_LIMITS}{ingester}\nstorage: {{block_version: {block_version}}}");
        let home = ServerConfig::new(&yaml).listen_on(port.addr);
        let server = home.start().await;
        let project = project_of(&server.url());

        push(&server, "before").await;
        let mark = mark(&project).await;
        server.client().header("x-tailwater-backfill", "true").push_ok(&Batch::one(STREAM, "backfill")).await;
        push(&server, "one").await;
        let mut waiting = project.spawn(&["expect", STREAM, "-o", "raw", "--count=3", "--within=1h", "--after", &mark]);
        waiting.wait_for_stdout("one").await;

        server.kill().await;
        waiting.wait_for_stderr("trying again").await;
        judge(&project, &mark, &["--none"], 3).await;
        let server = home.start().await;
        push(&server, "two").await;
        assert_eq!(judge(&project, &mark, &["--count", "3"], 1).await.lines(), ["one", "two"]);

        fill_log(&server).await;
        assert_eq!(server.client().send("POST", "/flush", &[], "").await.status, 204);
        let trimmed = async || metric(&server.client(), "tailwater_wal_trimmed_segments_total").await > Some(0.0);
        eventually("a trimmed log", trimmed).await;
        assert_eq!(judge(&project, &mark, &["--count", "3"], 1).await.lines(), ["one", "two"]);

        server.terminate().await;
        let server = home.start().await;
        push(&server, "three").await;
        assert_eq!(waiting.exit_code().await, 0);
        assert_eq!(waiting.lines(), ["one", "two", "three"]);
        assert_eq!(judge(&project, &mark, &["--count", "4"], 1).await.lines(), ["one", "two", "three"]);

        server.kill().await;
        for block in tailwater_integration::s3::files(&home.data().join("store/fake"), ".blk") {
            std::fs::write(block, "damaged").unwrap();
        }
        let _server = home.start().await;
        judge(&project, &mark, &["--count", "4"], 3).await;
    }
}

#[tokio::test]
async fn lines_that_have_left_the_blocks_prove_nothing() {
    let ingester = "ingester: {log_memory_mb: 1, wal: {sync: os, segment_mb: 1, keep_mb: 0}}";
    let compactor = "compactor: {retention_enabled: true, compaction_interval: 200ms}";
    let deletion = client::target("/loki/api/v1/delete", &[("query", STREAM), ("start", "1000000000")]);

    for (setting, is_deleted) in [("storage: {max_bytes: 1B}", false), ("", true)] {
        let server = Server::with_config(&format!("{WIDE_LIMITS}{ingester}\n{compactor}\n{setting}")).await;
        let project = project_of(&server.url());
        let mark = mark(&project).await;
        server.client().push_ok(&Batch::new().line(STREAM, now_ns() - MINUTE, "removed")).await;
        judge(&project, &mark, &["--none"], 1).await;
        if is_deleted {
            assert_eq!(server.client().send("POST", &deletion, &[], "").await.status, 204);
            assert_eq!(judge(&project, &mark, &["--none"], 3).await.stdout(), "");
        }

        fill_log(&server).await;
        assert_eq!(server.client().send("POST", "/flush", &[], "").await.status, 204);
        let trimmed = async || metric(&server.client(), "tailwater_wal_trimmed_segments_total").await > Some(0.0);
        eventually("a trimmed log", trimmed).await;
        eventually("the removal", async || server.client().lines(STREAM).await.is_empty()).await;

        assert!(judge(&project, &mark, &["--none"], 3).await.stderr().contains("has removed lines"), "{setting}");
        project.run(&["expect", STREAM, "--none", "--within", "0"], 0).await;
    }
}

#[tokio::test]
async fn lines_that_have_left_the_memory_prove_nothing() {
    let port = ReservedPort::any();
    let yaml = format!("{WIDE_LIMITS}ingester: {{log_memory_mb: 1, wal: {{enabled: false}}}}");
    let home = ServerConfig::new(&yaml).listen_on(port.addr);
    let server = home.start().await;
    let project = project_of(&server.url());

    let mark = mark(&project).await;
    push(&server, "evicted").await;
    fill_log(&server).await;
    assert!(judge(&project, &mark, &["--none"], 3).await.stderr().contains("may be lost"));
    push(&server, "kept").await;
    assert_eq!(judge(&project, &mark, &[], 0).await.lines(), ["kept"]);

    let mut waiting = project.spawn(&["expect", STREAM, "--none", "--within", "1h"]);
    wait_for_requests(&server.client(), 1.0).await;
    server.kill().await;
    let _server = home.start().await;
    assert_eq!(waiting.exit_code().await, 3);
}

#[tokio::test]
async fn command_runs_between_mark_and_verdict() {
    let server = Server::start().await;
    let project = project_of(&server.url());
    let expect = async |flags: &[&str], script: &str, code| {
        project.run(&[&["expect", "-o", "raw"], flags, &["--", "sh", "-c", script]].concat(), code).await
    };
    let log = r#"echo noise; echo "boom $$" | "$TAILWATER" push -q --label app=a"#;

    let found = expect(&["app=a boom", "--within", "0"], log, 0).await;
    assert!(found.lines().len() == 1 && found.stdout().starts_with("boom") && found.stderr().contains("noise"));
    expect(&["app=a boom", "--within", "0", "--none"], "true", 0).await;
    expect(&["app=a boom", "--within", "1h", "--none"], log, 1).await;

    let failed = expect(&[STREAM, "--within", "1h"], &format!("{log}; exit 7"), 1).await;
    assert!(failed.stdout().starts_with("boom") && failed.stderr().contains("sh has failed (exit status: 7)"));
    expect(&[STREAM, "--within", "1h", "--none"], "kill -KILL $$", 1).await;

    // The label does not exist before the command, so the filter begins as a search for a text.
    expect(&["fresh:b", "--within", "0", "--none"], r#"echo x | "$TAILWATER" push -q --label fresh=b"#, 1).await;

    expect(&[r#"{app="a"} | context 2"#], "touch ran", 2).await;
    expect(&[STREAM, "--after", "invalid"], "touch ran", 2).await;
    assert!(!project.path("ran").exists());
    assert!(project.run(&["expect", STREAM, "--", "no-such-program"], 2).await.stderr().contains("not found"));
}

#[tokio::test]
async fn filter_that_may_miss_a_line_proves_nothing() {
    let usual = Server::start().await;
    let undetected =
        Server::with_config("limits_config: {discover_log_levels: false, discover_service_name: []}").await;

    for (server, verdicts) in [
        (&usual, &[("app=web status=500", 3), ("app=web status>=500", 3), ("app=web status=404", 0), ("500", 1)][..]),
        (&undetected, &[("app=web level>=error", 3), ("panic", 3), ("app=web panic", 0)]),
    ] {
        let project = project_of(&server.url());
        let mark = mark(&project).await;
        server.client().push_ok(&Batch::one(r#"{job="probe", status="up"}"#, "panic")).await;
        server.client().push_ok(&Batch::one(r#"{app="web"}"#, "level=error status=500")).await;

        for (filter, code) in verdicts {
            project.run(&["expect", filter, "--none", "--within", "0", "--after", &mark], *code).await;
        }
    }
}

#[tokio::test]
async fn mistyped_names_get_a_warning() {
    let server = Server::start().await;
    let project = project_of(&server.url());
    server.client().push_ok(&Batch::one(r#"{app="shop"}"#, "level=info status=200")).await;
    let stderr =
        async |args: &[&str]| project.run(&[&["expect", "--none", "--within", "0"], args].concat(), 0).await.stderr();

    assert!(stderr(&["app=shpo level>=error"]).await.contains("did you mean shop"));
    assert!(stderr(&["ap=shop"]).await.contains("did you mean app"));
    assert!(stderr(&["app=shop", "--org-id", "other"]).await.contains("this tenant has no stream"));
    assert!(!stderr(&["app=shop level>=error status=500"]).await.contains("warning"));
}

#[tokio::test]
async fn signals_reach_the_command() {
    let server = Server::start().await;
    let project = project_of(&server.url());
    let script = "trap 'echo cleaned up; exit 0' INT TERM; echo started; while :; do sleep 0.05; done";

    for (name, code) in [("TERM", 143), ("INT", 130)] {
        let mut expect = project.spawn(&["expect", STREAM, "--none", "--within", "0", "--", "sh", "-c", script]);
        expect.wait_for_stderr("started").await;
        signal(expect.pid(), name).await;
        assert_eq!(expect.exit_code().await, code);
        assert!(expect.stderr().contains("cleaned up"));
    }
}

#[tokio::test]
async fn closed_pipe_keeps_the_verdict() {
    let server = Server::start().await;
    let project = project_of(&server.url());
    let mark = mark(&project).await;
    push(&server, "boom").await;

    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut command = project.command(&["expect", STREAM, "--none", "--after", &mark]);
    assert_eq!(command.stdout(writer).stderr(Stdio::null()).status().await.unwrap().code(), Some(1));
}

#[tokio::test]
async fn bad_usage_exits_with_2() {
    let server = Server::start().await;
    let project = project_of(&server.url());
    let mark = mark(&project).await;

    for (args, text) in [
        (&[STREAM, "--after", ""][..], "has `tailwater mark` failed?"),
        (&[STREAM, "--after", &mark[1..].replace('-', "_")], "the mark is not valid"),
        (&[STREAM, "--after", &mark, "--org-id", "other"], "the mark is of another tenant"),
        (&[STREAM, "--count", "0"], "write --none"),
        (&[STREAM, "--count", "2", "--none"], "cannot be used with"),
        (&[r#"rate({app="a"}[1m])"#], "or a log query"),
        (&[r#"{app="a"#], "or a log query"),
    ] {
        let stderr = project.run(&[&["expect"], args].concat(), 2).await.stderr();
        assert!(stderr.contains(text), "{args:?}: {stderr}");
    }

    for (name, value) in [("after", ""), ("wait", "-1"), ("limit", "0"), ("query", "vector(1)")] {
        let params = [(name, value), ("query", STREAM), ("after", &mark)];
        assert_eq!(server.client().get_with("/api/v1/arrivals", &params).await.status, 400, "{name}");
    }
}

#[tokio::test]
async fn server_without_answers_exits_with_3() {
    let server = Server::start().await;
    let without_marks = project_of(&format!("{}/elsewhere", server.url()));
    assert!(without_marks.run(&["mark"], 3).await.stderr().contains("has no marks"));
    assert!(without_marks.run(&["expect", STREAM, "--none"], 3).await.stderr().contains("has no marks"));

    let port = ReservedPort::any();
    let project = project_of(&format!("http://{}", port.addr));
    assert_eq!(project.run(&["mark"], 3).await.stdout(), "");
    project.run(&["expect", STREAM, "--within", "100ms", "--", "touch", "ran"], 3).await;
    assert!(!project.path("ran").exists());

    let mut late = project.spawn(&["expect", STREAM, "--none", "--within", "3s"]);
    let mut patient = project.spawn(&["expect", STREAM, "--within", "1h", "--", "touch", "ran"]);
    late.wait_for_stderr("trying again").await;
    let server = ServerConfig::new("").listen_on(port.addr).start().await;
    assert_eq!(late.exit_code().await, 3);

    eventually("the command", async || project.path("ran").exists()).await;
    push(&server, "line").await;
    assert_eq!(patient.exit_code().await, 0);
}

#[tokio::test]
async fn marks_of_a_project_outlast_its_stream() {
    let project = Project::new();
    project.write("app.log", "first\n");
    let mut stream = project.spawn(&["stream", "app.log"]);
    let server = stream.server().await;
    eventually("the first line", async || !server.lines(r#"{service_name=~".+"}"#).await.is_empty()).await;

    let mark = mark(&project).await;
    let found = project.run(&["expect", "-o", "raw", "second", "--", "sh", "-c", "echo second >> app.log"], 0).await;
    assert_eq!(found.lines(), ["second"]);

    stream.stop("INT").await;
    project.run(&["expect", "second", "--after", &mark, "--within", "0"], 0).await;
    project.run(&["expect", "first", "--after", &mark, "--within", "0", "--none"], 0).await;
}

#[tokio::test]
async fn doubtful_absence_passes_with_a_warning() {
    let server = Server::start().await;
    let project = project_of(&server.url());
    let after = mark(&project).await;
    push(&server, "level=info status=200").await;
    let old = Batch::new().line(STREAM, now_ns() - 180 * MINUTE, "ERROR boom");
    server.client().header("x-tailwater-backfill", "auto").push_ok(&old).await;

    for (query, warning) in [
        ("level>=error", Some("but as backfill")),
        ("status=5xx", Some("x is no wildcard")),
        ("service=a level=warn", Some("did you mean service_name?")),
        ("app=a status=500", None),
        ("app=a panic", None),
    ] {
        let text = project.run(&["expect", query, "--none", "--within", "0", "--after", &after], 0).await.stderr();
        assert!(warning.map_or(!text.contains("warning"), |part| text.contains(part)), "{query}: {text}");
    }
}
