//! Lost parts of the write-ahead log are reported until an operator accepts them, and backups say
//! whether they have all lines.

use std::path::{Path, PathBuf};

use serde_json::Value;
use tailwater_integration::cluster::{Cluster, Settings};
use tailwater_integration::read::RangeQuery;
use tailwater_integration::s3::{S3Server, files};
use tailwater_integration::server::command;
use tailwater_integration::wal_files::{records, split_segments};
use tailwater_integration::{Batch, Client, Server, ServerConfig, client, eventually, now_ns};

use crate::{LOAD, S3_SERVER, flush, segments};

mod evidence;

const HOUR: i64 = 3_600_000_000_000;
const COUNT: &str = r#"sum(count_over_time({app="load"}[1h]))"#;

/// An address at which nothing listens.
const NOWHERE: &str = "http://127.0.0.1:1";

struct Outcome {
    code: i32,
    stdout: String,
    stderr: String,
}

async fn run(args: &[&str], environment: &[(&str, &str)]) -> Outcome {
    let output = command(args).envs(environment.iter().copied()).output().await.unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    Outcome { code: output.status.code().unwrap(), stdout: text(output.stdout), stderr: text(output.stderr) }
}

impl Outcome {
    #[track_caller]
    fn is(&self, code: i32, said: &str) {
        let text = format!("{}{}", self.stdout, self.stderr);
        assert!(self.code == code && text.contains(said), "expected {code} and {said:?}, found {}: {text}", self.code);
    }
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

async fn check(home: &ServerConfig) -> Outcome {
    run(&["storage", "check", "--data-dir", text(home.data())], &[]).await
}

fn backup_of(home: &ServerConfig) -> PathBuf {
    home.folder().join("backup")
}

async fn back_up(home: &ServerConfig, url: &str) -> Outcome {
    run(&["storage", "backup", text(&backup_of(home)), "--data-dir", text(home.data()), "--addr", url], &[]).await
}

async fn verify(home: &ServerConfig, max_age: &str) -> Outcome {
    run(&["storage", "restore", "--dry-run", "--max-age", max_age, text(&backup_of(home))], &[]).await
}

async fn push(client: &Client, lines: &[&str]) {
    for line in lines {
        client.push_ok(&Batch::one(LOAD, line)).await;
    }
}

/// Asserts the lines of the tenant, and whether the answer warns of lost ones.
async fn assert_answer(when: &str, client: &Client, lines: &[&str], warns: bool) {
    let answer = RangeQuery::all(LOAD).read(client).await.unwrap_or_else(|reply| panic!("{when}: {}", reply.text()));
    assert_eq!(answer.lines.iter().map(|line| &line.line).collect::<Vec<_>>(), lines, "{when}");
    assert_eq!(!answer.warnings.is_empty(), warns, "{when}: {:?}", answer.warnings);
    assert!(answer.warnings.iter().all(|text| text.contains("accept-loss")), "{when}: {:?}", answer.warnings);
}

async fn warns(client: &Client, path: &str) -> bool {
    let reply = client.get(&format!("/loki/api/v1/{path}")).await;
    assert_eq!(reply.status, 200, "{path}: {}", reply.text());
    serde_json::from_str::<Value>(&reply.text()).unwrap()["warnings"].is_array()
}

#[derive(Clone, Copy, Debug)]
enum Stop {
    Orderly,
    Killed,
}

/// Returns a stopped server whose log has the lines a, b and c in a segment each.
async fn three_segments(stop: Stop) -> ServerConfig {
    let home = ServerConfig::new("");
    let server = home.start().await;
    push(&server.client(), &["a", "b", "c"]).await;
    match stop {
        Stop::Orderly => drop(server.terminate().await),
        Stop::Killed => drop(server.kill().await),
    }

    assert_eq!(split_segments(&home.data().join("wal")), 3);
    home
}

fn edit(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = std::fs::read(path).unwrap();
    change(&mut bytes);
    std::fs::write(path, bytes).unwrap();
}

fn damage(kind: &str, segments: &[PathBuf]) {
    match kind {
        "first" => std::fs::remove_file(&segments[0]).unwrap(),
        "middle" => std::fs::remove_file(&segments[1]).unwrap(),
        "last" => std::fs::remove_file(&segments[2]).unwrap(),
        "flipped" => edit(&segments[1], |bytes| *bytes.last_mut().unwrap() ^= 1),
        "cut" => edit(&segments[2], |bytes| bytes.truncate(bytes.len() - 3)),
        _ => {
            for path in segments {
                std::fs::remove_file(path).unwrap();
            }
        }
    }
}

const DAMAGES: [(&str, &[&str]); 6] = [
    ("first", &["b", "c"]),
    ("middle", &["a", "c"]),
    ("last", &["a", "b"]),
    ("flipped", &["a", "c"]),
    ("cut", &["a", "b"]),
    ("all", &[]),
];

#[tokio::test]
async fn lost_segments_taint_earlier_marks() {
    let mark = async |server: &Server| client::text(&server.client().get("/api/v1/mark").await.json()["data"]["mark"]);
    let judge = async |server: &Server, mark: &str| {
        run(&["expect", LOAD, "--count=3", "--within=0", "--after", mark, "--addr", &server.url()], &[]).await
    };

    for kind in ["first", "last", "flipped"] {
        let home = ServerConfig::new("");
        let server = home.start().await;
        let earlier = mark(&server).await;
        push(&server.client(), &["a", "b", "c"]).await;
        server.kill().await;
        assert_eq!(split_segments(&home.data().join("wal")), 3);
        damage(kind, &segments(&home));

        let server = home.start().await;
        let later = mark(&server).await;
        judge(&server, &earlier).await.is(3, "may be lost");

        server.tenant("other").push_ok(&Batch::one(LOAD, "new")).await;
        flush(&server.client()).await;
        judge(&server, &earlier).await.is(3, "may be lost");
        judge(&server, &later).await.is(1, "none arrived");
    }
}

#[tokio::test]
async fn lost_segments_warn_until_accepted() {
    for stop in [Stop::Orderly, Stop::Killed] {
        for (kind, left) in DAMAGES {
            let when = format!("{kind}, {stop:?}");
            let home = three_segments(stop).await;
            damage(kind, &segments(&home));
            check(&home).await.is(1, "are lost");

            let server = home.start().await;
            assert_answer(&when, &server.client(), left, true).await;
            push(&server.client(), &["new"]).await;
            server.kill().await;

            let left = [left, &["new"]].concat();
            let server = home.start().await;
            assert_answer(&format!("{when}, restarted"), &server.client(), &left, true).await;
            flush(&server.client()).await;
            server.kill().await;

            let server = home.start().await;
            assert_answer(&format!("{when}, flushed"), &server.client(), &left, true).await;
            check(&home).await.is(1, "are lost");
            run(&["storage", "accept-loss", "--addr", &server.url()], &[]).await.is(0, "accepted: lines between");
            assert_answer(&format!("{when}, accepted"), &server.client(), &left, false).await;
            check(&home).await.is(0, "verified");
        }
    }
}

#[tokio::test]
async fn flushed_segments_and_torn_end_are_no_loss() {
    for (kind, _) in DAMAGES {
        let home = three_segments(Stop::Killed).await;
        let server = home.start().await;
        flush(&server.client()).await;
        server.kill().await;
        damage(kind, &segments(&home));
        check(&home).await.is(0, "3 lines");

        let server = home.start().await;
        push(&server.client(), &["new"]).await;
        assert_answer(kind, &server.client(), &["a", "b", "c", "new"], false).await;
        flush(&server.client()).await;
        check(&home).await.is(0, "4 lines");
    }

    let home = three_segments(Stop::Killed).await;
    edit(&segments(&home)[2], |bytes| bytes.extend_from_within(records(bytes)[0].start..bytes.len() - 3));
    check(&home).await.is(0, "verified");
    assert_answer("torn", &home.start().await.client(), &["a", "b", "c"], false).await;
}

#[tokio::test]
async fn loss_concerns_its_time_and_tenant() {
    let home = ServerConfig::new("");
    let server = home.start().await;
    let then = now_ns() - 30 * HOUR;
    server.tenant("a").push_ok(&Batch::new().line(LOAD, then, "late")).await;
    server.kill().await;
    damage("all", &segments(&home));

    let server = home.start().await;
    let selector = "%7Bapp%3D%22load%22%7D";
    for is_flushed in [false, true] {
        for route in ["query_range", "labels", "label/app/values", "series", "index/stats", "index/volume"] {
            let path =
                |at: i64| format!("{route}?query={selector}&match[]={selector}&start={}&end={}", at - HOUR, at + HOUR);
            assert!(warns(&server.tenant("a"), &path(then)).await, "{route}, flushed: {is_flushed}");
            assert!(!warns(&server.tenant("a"), &path(now_ns())).await, "{route}, flushed: {is_flushed}");
            assert!(!warns(&server.tenant("b"), &path(then)).await, "{route}, flushed: {is_flushed}");
        }
        flush(&server.client()).await;
    }
}

#[tokio::test]
async fn loss_in_log_of_earlier_release_warns() {
    for (kind, left) in DAMAGES {
        let home = three_segments(Stop::Orderly).await;
        std::fs::remove_file(home.data().join("wal/written")).unwrap();
        damage(kind, &segments(&home));

        home.start().await.kill().await;
        assert_answer(kind, &home.start().await.client(), left, true).await;
    }
}

#[tokio::test]
async fn returned_segment_and_acceptance_outlast_restarts() {
    let home = three_segments(Stop::Orderly).await;
    let middle = segments(&home).remove(1);
    let content = std::fs::read(&middle).unwrap();
    std::fs::remove_file(&middle).unwrap();
    let server = home.start().await;
    eventually("the record", async || check(&home).await.code == 1).await;
    server.kill().await;

    std::fs::write(&middle, content).unwrap();
    check(&home).await.is(0, "verified");
    let server = home.start().await;
    eventually("the withdrawal", async || !warns(&server.client(), "labels").await).await;
    assert_answer("returned", &server.client(), &["a", "b", "c"], false).await;
    server.kill().await;

    std::fs::remove_file(&middle).unwrap();
    let server = home.start().await;
    run(&["storage", "accept-loss", "--addr", &server.url()], &[]).await.is(0, "batch 2");
    server.kill().await;
    check(&home).await.is(0, "verified");
    assert_answer("accepted", &home.start().await.client(), &["a", "c"], false).await;
}

#[tokio::test]
async fn partial_answer_exits_with_3_on_request() {
    let home = three_segments(Stop::Orderly).await;
    damage("middle", &segments(&home));
    let server = home.start().await;
    let url = server.url();

    let commands: [(&[&str], &str); 4] = [
        (&["query", LOAD, "--batch", "1", "--forward", "-o", "raw"], "a\nc\n"),
        (&["query", COUNT, "-o", "raw"], "2\n"),
        (&["query", COUNT, "--since", "0s", "--step", "1ms", "-o", "raw"], "2\n"),
        (&["request", "c", "-o", "raw"], "c\n"),
    ];
    for (args, printed) in commands {
        run(&[args, &["--addr", &url]].concat(), &[]).await.is(0, "are lost");
        let strict = run(&[args, &["--addr", &url, "--fail-on-partial"]].concat(), &[]).await;
        strict.is(3, "are lost");
        assert!(strict.stdout.starts_with(printed), "{args:?}: {}", strict.stdout);
    }

    run(&["storage", "accept-loss", "--addr", &url], &[]).await.is(0, "accepted");
    for (args, printed) in commands {
        run(&[args, &["--addr", &url, "--fail-on-partial"]].concat(), &[]).await.is(0, printed);
    }
    run(&["query", LOAD, "--addr", &url, "--fail-on-partial", "--org-id", "other"], &[]).await.is(0, "other tenants");
}

#[tokio::test]
async fn backup_of_stopped_server_has_each_line_once() {
    let home = ServerConfig::new("");
    let wal = home.data().join("wal");
    let server = home.start().await;
    push(&server.client(), &["a"]).await;
    let before_flush = std::fs::read(wal.join("written")).unwrap();
    flush(&server.client()).await;
    push(&server.client(), &["b"]).await;
    push(&server.tenant("only-in-log"), &["c"]).await;
    server.kill().await;

    // The process has died between the change of the manifest and that of its checkpoint.
    std::fs::remove_file(wal.join("covered")).unwrap();
    std::fs::write(wal.join("written"), before_flush).unwrap();

    let contents = || files(home.data(), "").into_iter().map(|path| std::fs::read(path).unwrap()).collect::<Vec<_>>();
    let before = contents();
    back_up(&home, NOWHERE).await.is(0, "3 blocks, 3 lines");
    assert!(contents() == before, "the data folder has changed");
    verify(&home, "1h").await.is(0, "3 lines");
    verify(&home, "1ms").await.is(1, "is older than");

    // The second restore keeps the old log.
    std::fs::remove_dir_all(home.data().join("store")).unwrap();
    for target in [&ServerConfig::new(""), &home] {
        let source = backup_of(&home);
        run(&["storage", "restore", text(&source), "--data-dir", text(target.data())], &[]).await.is(0, "all verified");
        let server = target.start().await;
        assert_answer("restored", &server.client(), &["a", "b"], false).await;
        assert_answer("restored", &server.tenant("only-in-log"), &["c"], false).await;
        flush(&server.client()).await;
        check(target).await.is(0, "3 lines");
    }
}

#[tokio::test]
async fn backup_without_acknowledged_lines_fails() {
    let server = Server::start().await;
    let other = Server::start().await;
    let home = server.home();
    push(&server.client(), &["a"]).await;

    back_up(home, NOWHERE).await.is(1, "the server that runs on");
    verify(home, "1h").await.is(1, "but is incomplete");
    back_up(home, &other.url()).await.is(1, "name the server of this store");
    verify(home, "1h").await.is(1, "but is incomplete");

    let target = backup_of(home);
    run(&["storage", "backup", text(&target), "--data-dir", text(home.data()), "--no-flush"], &[]).await.is(0, "lacks");
    verify(home, "1h").await.is(0, "--no-flush");
    back_up(home, &server.url()).await.is(0, "1 line");
    verify(home, "1h").await.is(0, "1 line");
}

#[tokio::test]
async fn backup_with_a_loss_fails_and_restores_the_warning() {
    let home = three_segments(Stop::Orderly).await;
    damage("last", &segments(&home));
    back_up(&home, NOWHERE).await.is(1, "are lost");
    verify(&home, "1h").await.is(1, "are lost");

    let target = ServerConfig::new("");
    let source = backup_of(&home);
    run(&["storage", "restore", text(&source), "--data-dir", text(target.data())], &[]).await.is(0, "are lost");
    assert_answer("restored", &target.start().await.client(), &["a", "b"], true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_reports_loss_of_a_member() {
    let mut cluster = Cluster::start(S3_SERVER, Settings::new(), 2, 1).await;
    push(&cluster.tenant("i0", "a"), &["a", "b", "c"]).await;
    cluster.kill("i0").await;

    let url = cluster.server("q0").url();
    let folder = tempfile::tempdir().unwrap();
    let data = cluster.data("i0").to_owned();
    let backup = ["storage", "backup", text(folder.path()), "--storage-url", "s3://logs/here", "--addr"];
    for url in [&url, NOWHERE] {
        run(&[&backup[..], &[url]].concat(), &cluster.store().environment()).await.is(1, "i0 has not flushed");
    }

    split_segments(&data.join("wal"));
    let mut segments = files(&data.join("wal"), ".wal");
    segments.sort();
    damage("middle", &segments);
    cluster.run("i0").await;
    cluster.converge().await;

    let client = cluster.tenant("q0", "a");
    let has_both = async || RangeQuery::all(LOAD).read(&client).await.is_ok_and(|answer| answer.lines.len() == 2);
    eventually("the lines of i0", has_both).await;
    assert_answer("in the log", &client, &["a", "c"], true).await;

    cluster.terminate("i0").await;
    eventually("a whole backup but for the loss", async || {
        let outcome = run(&[&backup[..], &[&url]].concat(), &cluster.store().environment()).await;
        outcome.code == 1 && outcome.stdout.contains("are lost") && !outcome.stderr.contains("not flushed")
    })
    .await;
    assert_answer("after its owner has left", &cluster.tenant("i1", "a"), &["a", "c"], true).await;

    run(&["storage", "accept-loss", "--addr", &url], &[]).await.is(0, "batch 2");
    for node in ["q0", "i1"] {
        eventually("no warning", async || !warns(&cluster.tenant(node, "a"), "labels").await).await;
    }
}

#[tokio::test]
async fn cluster_command_shows_outage_of_store() {
    let mut store = S3Server::start(S3_SERVER).await;
    let config = store.server_config("").arg("--gossip-listen").arg("127.0.0.1:0");
    let server = config.arg("--grpc-listen").arg("127.0.0.1:0").start().await;
    let args = ["cluster", "--addr", &server.url()];

    for fault in ["ok", "down", "refuse", "ok"] {
        store.set_fault(fault).await;
        let outcome = run(&args, &[]).await;
        outcome.is(0, "\tactive\t");
        let is_shown = outcome.stderr.contains("the store s3://logs/here is unavailable");
        assert_eq!(is_shown, fault != "ok", "{fault}: {}", outcome.stderr);
    }
}
