//! Members that are away stay named until their lines are in blocks or an operator gives them up,
//! and deleted lines do not return with them.

use serde_json::Value;
use tailwater_integration::cluster::{Cluster, Role, Settings, active_members};
use tailwater_integration::collector::Project;
use tailwater_integration::read::{self, RangeQuery};
use tailwater_integration::tail::{self, TailEvent};
use tailwater_integration::{Batch, Client, Tail, client, eventually, now_ns, server, within};

use crate::{S3_SERVER, flush, pause};

pub(crate) const STREAM: &str = r#"{app="t"}"#;

/// Time after which gossip alone would have dropped a member that left, in milliseconds.
const LEFT_MS: u64 = 2_500;

fn without_final_flush() -> Settings {
    Settings::new().set("ingester", "wal: {sync: os, segment_mb: 1, keep_mb: 64, flush_on_shutdown: false}")
}

/// Starts `i0`, `i1`, `q0`, and `strict`, which refuses partial answers. Each ingester has a line.
async fn start(settings: Settings) -> Cluster {
    let mut cluster = Cluster::new(tailwater_integration::s3::S3Server::start(S3_SERVER).await, settings);
    cluster.define("strict", Role::Querier, &Settings::default().set("querier", "allow_partial: false"));
    cluster.populate(2, 1).await;
    for node in ["i0", "i1"] {
        cluster.tenant(node, "a").push_ok(&Batch::one(STREAM, &format!("on {node}"))).await;
    }
    cluster
}

/// Returns the sorted lines and the warnings, or the status and text of a refusal.
pub(crate) async fn query(cluster: &Cluster, node: &str) -> Result<(Vec<String>, String), (u16, String)> {
    let answer = RangeQuery::all(STREAM).read(&cluster.tenant(node, "a")).await.map_err(|e| (e.status, e.text()))?;
    let mut lines: Vec<_> = answer.lines.into_iter().map(|line| line.line).collect();
    lines.sort();
    Ok((lines, answer.warnings.concat()))
}

pub(crate) fn complete(lines: &[&str]) -> Result<(Vec<String>, String), (u16, String)> {
    Ok((lines.iter().map(|line| (*line).to_owned()).collect(), String::new()))
}

async fn assert_named(cluster: &Cluster, name: &str) {
    let named = format!("ingester {name} ");
    let (lines, warnings) = query(cluster, "q0").await.unwrap();
    assert!(lines == ["on i0"] && warnings.contains(&named), "{lines:?} {warnings}");
    let (status, text) = query(cluster, "strict").await.unwrap_err();
    assert!(status == 503 && text.contains(&named), "{status} {text}");
    for path in ["labels", "index/stats", "detected_labels", "detected_fields", "detected_field/x/values"] {
        let answer = cluster.tenant("q0", "a").get_with(&format!("/loki/api/v1/{path}"), &[("query", STREAM)]).await;
        assert!(read::warnings(&answer.json()).concat().contains(&named), "{path}: {}", answer.text());
    }
}

async fn wait_until_gone(cluster: &Cluster, name: &str) {
    for (_, server) in cluster.running_nodes() {
        eventually("gossip to miss it", async || !active_members(&server.client()).await.contains(name)).await;
    }
    pause(LEFT_MS).await;
}

/// Runs `tailwater cluster` at a node. Returns the exit code and all output.
pub(crate) async fn command(cluster: &Cluster, node: &str, args: &[&str]) -> (i32, String) {
    let url = cluster.server(node).url();
    let output = server::command([&["cluster"], args, &["--addr", &url]].concat()).output().await.unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unflushed_member_is_named_until_given_up() {
    let mut cluster = start(without_final_flush()).await;
    let (code, text) = command(&cluster, "q0", &["forget", "i1"]).await;
    assert!(code == 1 && text.contains("i1 is running"), "{text}");
    assert_eq!(command(&cluster, "q0", &["--json", "forget", "i1"]).await.0, 2);
    let address_first = ["cluster", "--addr", &cluster.server("q0").url(), "forget", "i1"].map(str::to_owned);
    assert_eq!(server::command(address_first).output().await.unwrap().stderr, text.as_bytes());
    cluster.terminate("i1").await;
    wait_until_gone(&cluster, "i1").await;
    assert_named(&cluster, "i1").await;

    let project = Project::new();
    let mut tail = project.spawn(&["tail", "--addr", &cluster.server("q0").url(), "--org-id", "a", STREAM]);
    tail.wait_for_stderr("the history is incomplete").await;
    tail.stop("INT").await;
    assert!(!tail.stderr().contains("available again"), "{}", tail.stderr());

    // No running process has ever heard of it.
    cluster.kill_all().await;
    for node in ["i0", "q0", "strict"] {
        cluster.run(node).await;
    }
    cluster.converge().await;
    assert_named(&cluster, "i1").await;
    let (_, text) = command(&cluster, "q0", &[]).await;
    assert!(text.contains("i1\taway\t") && text.contains("tailwater cluster forget i1"), "{text}");

    let (code, text) = command(&cluster, "q0", &["forget", "i1"]).await;
    assert!(code == 0 && text.contains("are lost"), "{text}");
    assert_eq!(query(&cluster, "q0").await, complete(&["on i0"]));
    eventually("all to know", async || query(&cluster, "strict").await == complete(&["on i0"])).await;

    // Its lines are back with it, and it is missed again.
    cluster.start_all().await;
    assert_eq!(query(&cluster, "strict").await, complete(&["on i0", "on i1"]));
    cluster.kill("i1").await;
    assert_named(&cluster, "i1").await;
    cluster.assert_healthy();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaving_member_flushes_and_is_not_missed() {
    let mut cluster = start(Settings::new()).await;
    let all = complete(&["on i0", "on i1"]);
    assert_eq!(query(&cluster, "strict").await, all);
    let (_, log) = cluster.terminate("i1").await;
    assert!(log.contains("its data directory may be deleted"), "{log}");
    assert_eq!(query(&cluster, "strict").await, all);
    wait_until_gone(&cluster, "i1").await;
    assert_eq!(query(&cluster, "strict").await, all);

    // A push is visible as soon as the restarted member has acknowledged it.
    cluster.run("i1").await;
    cluster.tenant("i1", "a").push_ok(&Batch::one(STREAM, "restarted")).await;
    let all = complete(&["on i0", "on i1", "restarted"]);
    assert_eq!(query(&cluster, "strict").await, all);

    // Without any ingester, a new querier knows that nothing is missing.
    for node in ["i0", "i1", "strict"] {
        cluster.terminate(node).await;
    }
    cluster.run("strict").await;
    cluster.server("strict").ready().await;
    assert_eq!(query(&cluster, "strict").await, all);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_that_cannot_flush_is_named() {
    let mut cluster = start(Settings::new().set("server", "graceful_shutdown_timeout: 3s")).await;
    cluster.store().set_fault("errors 100 PUT").await;
    let (status, log) = cluster.terminate("i1").await;
    assert!(status.success() && log.contains("keep its data directory"), "{log}");
    cluster.store().set_fault("ok").await;
    wait_until_gone(&cluster, "i1").await;
    assert_named(&cluster, "i1").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_with_the_only_copy_keeps_its_folder() {
    let mut cluster = Cluster::start(S3_SERVER, crate::with_two_replicas(), 2, 1).await;
    cluster.tenant("i1", "a").push_ok(&Batch::one(STREAM, "on i1")).await;
    cluster.kill("i1").await;
    let is_read = async || command(&cluster, "i0", &[]).await.1.contains("is read from its copy on i0");
    eventually("the owner to be missed", is_read).await;
    let (_, log) = cluster.terminate("i0").await;
    assert!(log.contains("leaving with a WAL replica") && !log.contains("may be deleted"), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn resumed_tail_does_not_wait_for_a_forgotten_member() {
    let (mut cluster, project) = (start(Settings::new()).await, Project::new());
    let url = cluster.server("q0").url();
    let args = ["tail", "--addr", &url, "--org-id", "a", "--resume-file", "pos", STREAM];
    // It keeps the feed open, which then has more of the member's log than the stopped tail.
    let other = project.spawn(&["tail", "--addr", &url, "--org-id", "a", STREAM]);
    let mut stopped = project.spawn(&args);
    for tail in [&other, &stopped] {
        tail.wait_until("the history", |tail| tail.lines().len() == 2).await;
    }
    stopped.stop("INT").await;
    cluster.tenant("i1", "a").push_ok(&Batch::one(STREAM, "lost")).await;
    other.wait_for_stdout("lost").await;
    cluster.kill("i1").await;
    eventually("it to be given up", async || command(&cluster, "q0", &["forget", "i1"]).await.0 == 0).await;

    // A retry of the log would last as long as the deadline of a test.
    let mut resumed = project.spawn(&args);
    resumed.wait_for_stderr("lines may be missing here").await;
    cluster.tenant("i0", "a").push_ok(&Batch::one(STREAM, "later")).await;
    resumed.wait_for_stdout("later").await;
    resumed.stop("INT").await;
    assert!(resumed.lines().len() == 1 && resumed.stderr().contains("unknown number dropped"), "{}", resumed.stderr());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_tails_say_that_a_member_is_given_up() {
    let mut cluster = start(Settings::new()).await;
    let project = Project::new();
    let url = cluster.server("q0").url();
    let tail = project.spawn(&["tail", "--addr", &url, "--org-id", "a", STREAM]);
    let quiet = project.spawn(&["tail", "--addr", &url, "--org-id", "a", "--quiet", STREAM]);
    for tail in [&tail, &quiet] {
        tail.wait_until("the history", |tail| tail.lines().len() == 2).await;
    }

    cluster.kill("i1").await;
    tail.wait_for_stderr("is unavailable").await;
    eventually("it to be given up", async || command(&cluster, "q0", &["forget", "i1"]).await.0 == 0).await;

    // A loss is printed in spite of `--quiet`.
    for tail in [&tail, &quiet] {
        tail.wait_for_stderr("does not return: it has ended or was given up").await;
    }
}

/// Returns the frames of a tail up to the one with this line.
async fn frames_until(socket: &mut Tail, last: &str) -> Vec<Value> {
    let read = async {
        let mut frames: Vec<Value> = Vec::new();
        while !frames.iter().flat_map(tail::lines).any(|line| line.line == last) {
            match socket.event().await {
                TailEvent::Frame(frame) => frames.push(frame),
                TailEvent::Ping(_) => {}
                end => panic!("the tail has ended: {end:?}"),
            }
        }
        frames
    };
    within(last, read).await
}

fn reasons_of_losses(frames: &[Value]) -> Vec<String> {
    let entries = frames.iter().filter_map(|frame| frame["dropped_entries"].as_array()).flatten();
    entries.map(|entry| client::text(&entry["labels"]["reason"])).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tails_report_a_forgotten_member_once() {
    let mut cluster = start(Settings::new()).await;
    let mut open = cluster.tenant("q0", "a").tail(&[("query", STREAM)]).await;
    let mut stopped = cluster.tenant("q0", "a").tail(&[("query", STREAM), ("resume", "true")]).await;
    let token = client::text(&stopped.frame().await["resume"]);
    drop(stopped);

    cluster.tenant("i1", "a").push_ok(&Batch::one(STREAM, "lost")).await;
    cluster.kill("i1").await;
    eventually("it to be given up", async || command(&cluster, "q0", &["forget", "i1"]).await.0 == 0).await;
    cluster.tenant("i0", "a").push_ok(&Batch::one(STREAM, "later")).await;
    assert_eq!(reasons_of_losses(&frames_until(&mut open, "later").await), ["log_gone"]);

    // This querier cannot tell when the member was given up.
    cluster.kill("strict").await;
    cluster.run("strict").await;
    cluster.server("strict").ready().await;
    eventually("it to know", async || query(&cluster, "strict").await == complete(&["later", "on i0"])).await;

    for (node, next_node) in [("q0", "strict"), ("strict", "q0")] {
        let mut resumed = cluster.tenant(node, "a").tail(&[("query", STREAM), ("resume", &token)]).await;
        let frames = frames_until(&mut resumed, "later").await;
        assert_eq!(frames[0]["resumed"], false, "{frames:?}");
        assert_eq!(reasons_of_losses(&frames), ["log_gone"]);

        let reported = client::text(&frames[0]["resume"]);
        let mut again = cluster.tenant(next_node, "a").tail(&[("query", STREAM), ("resume", &reported)]).await;
        let frames = frames_until(&mut again, "later").await;
        assert_eq!(frames[0]["resumed"], true, "{frames:?}");
        assert!(reasons_of_losses(&frames).is_empty(), "{frames:?}");
    }
}

async fn request_status(client: &Client) -> String {
    client::text(&client.get("/loki/api/v1/delete").await.json()[0]["status"])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleted_lines_do_not_return_with_a_member() {
    let settings = without_final_flush()
        .set("compactor", "retention_enabled: true")
        .set("compactor", "delete_request_cancel_period: 1s")
        .set("compactor", "compaction_interval: 1s");
    let mut cluster = Cluster::start(S3_SERVER, settings, 2, 0).await;
    // It applies no delete requests, so it shows what blocks contain.
    cluster.define("raw", Role::Querier, &Settings::default().set("compactor", "retention_enabled: false"));
    cluster.start_all().await;
    let past = now_ns() - 60_000_000_000;
    let batch = Batch::new().line(STREAM, past, "card=4711").line(STREAM, past + 1, "harmless");
    cluster.tenant("i1", "a").push_ok(&batch).await;
    cluster.terminate("i1").await;
    let (start, end) = ((past / 1_000_000_000 - 60).to_string(), (now_ns() / 1_000_000_000).to_string());
    let params = [("query", r#"{app="t"} |= "card=""#), ("start", &start), ("end", &end)];
    let i0 = cluster.tenant("i0", "a");
    assert_eq!(i0.send("POST", &client::target("/loki/api/v1/delete", &params), &[], "").await.status, 204);
    // A tenant without blocks has no rounds of the compactor.
    i0.push_ok(&Batch::one(STREAM, "on i0")).await;
    flush(&i0).await;

    wait_until_gone(&cluster, "i1").await;
    let rounds = async || read::metric(&i0, "tailwater_housekeeping_rounds_total").await.unwrap();
    let before = rounds().await;
    eventually("rounds of the compactor", async || rounds().await >= before + 3.0).await;
    assert_eq!(request_status(&i0).await, "received");
    eventually("it to be given up", async || command(&cluster, "i0", &["forget", "i1"]).await.0 == 0).await;
    eventually("the request to be processed", async || request_status(&i0).await == "processed").await;

    cluster.start_all().await;
    // The request does not concern lines that are accepted after it was processed.
    cluster.tenant("i1", "a").push_ok(&Batch::new().line(STREAM, past + 2, "card=later")).await;
    flush(&cluster.server("i1").client()).await;
    cluster.terminate("i1").await;
    assert_eq!(query(&cluster, "raw").await, complete(&["card=later", "harmless", "on i0"]));
}
