//! The write-ahead log or the store of a single server is lost, put back or swapped.

use std::fs;
use std::path::Path;

use tailwater_integration::client::target;
use tailwater_integration::read::RangeQuery;
use tailwater_integration::s3::{S3Server, files};
use tailwater_integration::tail::{self, TailEvent};
use tailwater_integration::wal_files::copy_folder;
use tailwater_integration::{Batch, Server, ServerConfig, eventually, now_ns, within};

use crate::backup::{back_up, expect, lines, text};
use crate::{LOAD, S3_SERVER, config, flush, wal};

const WITH_DELETES: &str = "compactor: {retention_enabled: true}";

async fn push(server: &Server, line: &str) {
    server.client().push_ok(&Batch::one(LOAD, line)).await;
}

/// Starts a server, flushes a line, and stops it.
async fn store_line(home: &ServerConfig, line: &str) {
    let server = home.start().await;
    push(&server, line).await;
    flush(&server.client()).await;
    server.terminate().await;
}

/// Flushes 24 lines that fill more than two segments of 1 MiB.
async fn store_two_segments(server: &Server) {
    for _ in 0..24 {
        push(server, &std::iter::repeat_with(fastrand::alphanumeric).take(100_000).collect::<String>()).await;
    }
    flush(&server.client()).await;
}

async fn assert_loss(server: &Server) {
    let warnings = RangeQuery::all(LOAD).read(&server.client()).await.ok().unwrap().warnings;
    assert!(warnings.concat().contains("tailwater storage accept-loss"), "{warnings:?}");
    expect(1, "are lost", &["check", "--data-dir", text(server.home().data())]).await;
}

async fn accept_loss(server: &Server) {
    assert_loss(server).await;
    expect(0, "", &["accept-loss", "--addr", &server.url()]).await;
}

/// Requests the deletion of the lines with a word, and waits until the data folder knows of that.
async fn delete(server: &Server, word: &str) {
    let query = format!("{LOAD} |= \"{word}\"");
    let request = target("/loki/api/v1/delete", &[("query", &query), ("start", "1700000000")]);
    assert_eq!(server.client().send("POST", &request, &[], "").await.status, 204);
    wait_until_remembered(server, word).await;
}

async fn wait_until_remembered(server: &Server, word: &str) {
    let file = server.home().data().join("wal/removals.json");
    eventually("the folder to know of a removal", async || {
        fs::read_to_string(&file).unwrap_or_default().contains(word)
    })
    .await;
}

async fn cancel_first_request(server: &Server) {
    let client = server.client();
    let id = client.get("/loki/api/v1/delete").await.json()[0]["request_id"].as_str().unwrap().to_owned();
    assert_eq!(client.send("DELETE", &format!("/loki/api/v1/delete?request_id={id}"), &[], "").await.status, 204);
}

fn put_back(aside: &Path, folder: &Path) {
    fs::remove_dir_all(folder).unwrap();
    fs::rename(aside, folder).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn older_log_is_not_continued_and_only_its_lost_lines_warn() {
    let home = ServerConfig::new("");
    let wal = home.data().join("wal");
    let copy = home.folder().join("copy");
    store_line(&home, "1").await;
    copy_folder(&wal, &copy);
    store_line(&home, "2").await;

    copy_folder(&copy, &wal);
    store_line(&home, "3").await;
    copy_folder(&wal, &copy);
    let server = home.start().await;
    assert_eq!(lines(&server.client()).await, ["1", "2", "3"]);
    push(&server, "lost").await;
    server.terminate().await;

    copy_folder(&copy, &wal);
    store_line(&home, "4").await;
    let server = home.start().await;
    accept_loss(&server).await;
    server.kill().await;
    assert_eq!(lines(&home.start().await.client()).await, ["1", "2", "3", "4"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_log_warns_if_it_had_unflushed_lines_and_until_it_is_back() {
    let home = ServerConfig::new("");
    let wal = home.data().join("wal");
    let aside = home.folder().join("aside");
    store_line(&home, "1").await;
    fs::remove_dir_all(&wal).unwrap();

    let server = home.start().await;
    push(&server, "2").await;
    assert_eq!(lines(&server.client()).await, ["1", "2"]);
    eventually("the store to know of the line", async || {
        let records = files(&home.data().join("store/.logs"), ".json");
        records.iter().all(|record| fs::read_to_string(record).unwrap().contains(r#""head":1"#))
    })
    .await;
    server.kill().await;

    fs::rename(&wal, &aside).unwrap();
    let server = home.start().await;
    assert_loss(&server).await;
    server.terminate().await;

    put_back(&aside, &wal);
    assert_eq!(lines(&home.start().await.client()).await, ["1", "2"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tail_resumes_across_a_start_without_the_store() {
    let mut store = S3Server::start(S3_SERVER).await;
    let home = store.server_config("querier: {resume_secret: the-same-at-every-start}");
    let server = home.start().await;
    push(&server, "0").await;
    let mut first = server.client().tail(&[("query", LOAD), ("resume", "true")]).await;
    let token = first.frame().await["resume"].as_str().unwrap().to_owned();
    push(&server, "1").await;
    server.kill().await;

    store.set_fault("down").await;
    let mut server = home.start().await;
    push(&server, "2").await;
    for is_store_back in [false, true] {
        if is_store_back {
            store.set_fault("ok").await;
            assert_eq!(lines(&server.client()).await, ["0", "1", "2"]);
            flush(&server.client()).await;
            server.terminate().await;
            server = home.start().await;
        }

        let mut resumed = server.client().tail(&[("query", LOAD), ("resume", &token)]).await;
        let mut tailed = Vec::new();
        while tailed.len() < 2 {
            let TailEvent::Frame(frame) = within("a frame", resumed.event()).await else {
                panic!("the tail has ended")
            };
            assert!(frame["resumed"] != false && frame["dropped_entries"][0].is_null(), "{frame}");
            tailed.extend(tail::lines(&frame).into_iter().map(|line| line.line));
        }
        tailed.sort();
        assert_eq!(tailed, ["1", "2"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tail_that_resumes_on_an_empty_store_is_told_of_its_loss() {
    let small_log = config(&[&wal("os", 1, 0)]);
    let home = ServerConfig::new(&format!("{small_log}\nquerier: {{resume_secret: the-same-at-every-start}}"));
    let server = home.start().await;
    push(&server, "0").await;
    let mut first = server.client().tail(&[("query", LOAD), ("resume", "true")]).await;
    let token = first.frame().await["resume"].as_str().unwrap().to_owned();
    drop(first);
    store_two_segments(&server).await;
    server.terminate().await;

    fs::remove_dir_all(home.data().join("store")).unwrap();
    let server = home.start().await;
    flush(&server.client()).await;

    let mut resumed = server.client().tail(&[("query", LOAD), ("resume", &token)]).await;
    let TailEvent::Frame(frame) = within("a frame", resumed.event()).await else { panic!("the tail has ended") };
    assert_eq!(frame["resumed"], false);
    assert_eq!(frame["dropped_entries"][0]["labels"]["reason"], "log_trimmed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_or_restored_store_gets_the_lines_of_the_log_again() {
    let home = ServerConfig::new("");
    let store = home.data().join("store");
    let backup = home.folder().join("backup");
    let server = home.start().await;
    push(&server, "1").await;
    back_up(&server, &backup, 0, "1 block, 1 line").await;
    server.terminate().await;
    store_line(&home, "2").await;

    // The volume is not mounted for one run.
    let aside = home.folder().join("aside");
    fs::rename(&store, &aside).unwrap();
    store_line(&home, "3").await;
    for step in ["stays empty", "is mounted", "is restored"] {
        if step == "is mounted" {
            put_back(&aside, &store);
        } else if step == "is restored" {
            fs::remove_dir_all(&store).unwrap();
            expect(0, "all verified", &["restore", text(&backup), "--data-dir", text(home.data())]).await;
        }

        let server = home.start().await;
        assert_eq!(lines(&server.client()).await, ["1", "2", "3"], "the store {step}");
        server.terminate().await;
        expect(0, "3 lines", &["check", "--data-dir", text(home.data())]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn store_that_is_emptied_while_the_server_runs_is_filled_again() {
    let store = S3Server::start(S3_SERVER).await;
    let server = store.server_config("").start().await;
    for line in ["1", "2"] {
        fs::rename(store.store_folder(), server.folder().join(line)).unwrap();
        push(&server, line).await;
        flush(&server.client()).await;
    }
    server.terminate().await;
    assert_eq!(lines(&store.server_config("").start().await.client()).await, ["1", "2"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trimmed_lines_are_a_loss_in_an_empty_store_and_none_after_a_move() {
    let home = ServerConfig::new(&config(&[&wal("os", 1, 0)]));
    let store = home.data().join("store");
    let backup = home.folder().join("backup");
    let server = home.start().await;
    store_two_segments(&server).await;
    server.terminate().await;

    expect(0, "24 lines", &["backup", text(&backup), "--data-dir", text(home.data()), "--no-flush"]).await;
    fs::remove_dir_all(&store).unwrap();
    expect(0, "all verified", &["restore", text(&backup), "--data-dir", text(home.data())]).await;
    let server = home.start().await;
    assert_eq!(lines(&server.client()).await.len(), 24);
    server.terminate().await;

    fs::remove_dir_all(&store).unwrap();
    let server = home.start().await;
    accept_loss(&server).await;
    server.terminate().await;
    assert!((1..24).contains(&lines(&home.start().await.client()).await.len()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleted_and_expired_lines_are_not_flushed_again() {
    let limits = "limits_config: {reject_old_samples: false, retention_period: 24h}";
    let compactor = "compactor: {retention_enabled: true, compaction_interval: 1s}";
    let home = ServerConfig::new(&format!("{limits}\n{compactor}"));
    let server = home.start().await;
    let client = server.client();
    let long_ago = now_ns() - 72 * 3_600_000_000_000;
    client.push_ok(&Batch::new().line(LOAD, long_ago, "expired")).await;
    for line in ["deleted", "spared", "kept"] {
        push(&server, line).await;
    }
    flush(&client).await;

    delete(&server, "spared").await;
    delete(&server, "deleted").await;
    wait_until_remembered(&server, "retention").await;
    cancel_first_request(&server).await;
    server.terminate().await;

    fs::remove_dir_all(home.data().join("store")).unwrap();
    let without_retention = ServerConfig::new("").data_dir(home.data());
    assert_eq!(lines(&without_retention.start().await.client()).await, ["spared", "kept"]);
    expect(0, "1 block, 2 lines", &["check", "--data-dir", text(home.data())]).await;

    // A tail that reads the first batch from blocks hears of its expiry only by this record.
    let removals = fs::read(home.data().join("store/fake/removals.json")).unwrap();
    let removals: serde_json::Value = serde_json::from_slice(&removals).unwrap();
    let ranges = removals["batches"]["ranges"].as_array().unwrap();
    assert!(ranges.iter().any(|range| range["cause"] == "retention" && range["batches"]["first"] == 1), "{removals}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn delete_request_can_be_cancelled_after_a_run_on_the_wrong_store() {
    let home = ServerConfig::new(WITH_DELETES);
    let store = home.data().join("store");
    let aside = home.folder().join("aside");
    let server = home.start().await;
    push(&server, "spared").await;
    delete(&server, "spared").await;
    server.terminate().await;

    fs::rename(&store, &aside).unwrap();
    store_line(&home, "new").await;
    put_back(&aside, &store);
    let server = home.start().await;
    cancel_first_request(&server).await;
    assert_eq!(lines(&server.client()).await, ["spared", "new"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unflushed_line_stays_deleted_if_the_store_is_emptied_under_its_server() {
    let store = S3Server::start(S3_SERVER).await;
    let home = store.server_config(WITH_DELETES);
    let server = home.start().await;
    push(&server, "kept").await;
    flush(&server.client()).await;
    push(&server, "secret").await;
    delete(&server, "secret").await;

    // The push makes the server write its record. The stand-in checks the condition of a write
    // before it stores the object, so a pending one would land in the emptied store.
    let records = store.store_folder().join(".logs");
    eventually("the store to know of the push", async || {
        files(&records, ".json").iter().any(|file| fs::read_to_string(file).unwrap().contains(r#""head":2"#))
    })
    .await;

    fs::rename(store.store_folder(), home.folder().join("aside")).unwrap();
    eventually("the log to be flushed again", async || records.exists() && !files(&records, ".json").is_empty()).await;
    server.terminate().await;
    let server = home.start().await;
    flush(&server.client()).await;
    assert_eq!(lines(&server.client()).await, ["kept"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lines_of_another_folder_are_missed_in_an_unrelated_store_until_the_right_one_is_back() {
    let unrelated = ServerConfig::new("");
    unrelated.start().await.terminate().await;
    let home = ServerConfig::new("");
    let wal = home.data().join("wal");
    let store = home.data().join("store");
    let aside = home.folder().join("aside");
    store_line(&home, "1").await;
    fs::rename(&wal, &aside).unwrap();
    store_line(&home, "2").await;
    put_back(&aside, &wal);
    store_line(&home, "3").await;

    fs::rename(&store, &aside).unwrap();
    fs::rename(unrelated.data().join("store"), &store).unwrap();
    let server = home.start().await;
    assert_loss(&server).await;
    server.terminate().await;

    put_back(&aside, &store);
    assert_eq!(lines(&home.start().await.client()).await, ["1", "2", "3"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_sides_of_a_fork_keep_their_lines_and_repeat_none() {
    let mut store = S3Server::start(S3_SERVER).await;
    let home = store.server_config("");
    let clone = store.server_config("");
    let server = home.start().await;
    push(&server, "1").await;
    server.terminate().await;

    let server = home.start().await;
    store.set_fault("refuse PUT .logs/").await;
    copy_folder(home.data(), clone.data());
    push(&server, "2").await;
    server.kill().await;
    store.set_fault("ok").await;

    // The clone of a whole machine has the inodes of the original.
    fs::rename(home.data().join("wal/anchor"), clone.data().join("wal/anchor")).unwrap();
    store_line(&clone, "3").await;
    let server = home.start().await;
    flush(&server.client()).await;
    assert_eq!(lines(&server.client()).await, ["1", "2", "3"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_continues_after_starts_that_were_killed_while_they_claimed_it() {
    let mut store = S3Server::start(S3_SERVER).await;
    let home = store.server_config("");
    store_line(&home, "1").await;

    for _ in 0..2 {
        store.set_fault("hang 0 PUT .logs/").await;
        let starting = home.spawn();
        store.wait_for_fault().await;
        starting.kill().await;
    }

    store.set_fault("ok").await;
    assert_eq!(lines(&home.start().await.client()).await, ["1"]);
    assert!(!home.data().join("wal/retired").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flushed_lines_of_one_time_keep_their_order_beside_a_retired_log() {
    let mut store = S3Server::start(S3_SERVER).await;
    let home = store.server_config("");
    let time = now_ns();
    for line in ["1", "2"] {
        // Without its anchor, the open log of the first run looks like a copy.
        drop(fs::remove_file(home.data().join("wal/anchor")));
        let server = home.start().await;
        server.client().push_ok(&Batch::new().line(LOAD, time, line)).await;
        flush(&server.client()).await;
        server.kill().await;
    }

    // Queries ask a retired log until the store has confirmed it.
    let retired = fs::read_dir(home.data().join("wal/retired")).unwrap().next().unwrap().unwrap();
    store.set_fault(&format!("hang 0 GET .logs/{}", retired.file_name().display())).await;
    let server = home.start().await;
    let answer = RangeQuery::all(LOAD).read(&server.client()).await.ok().unwrap();
    let found: Vec<_> = answer.lines.iter().map(|line| &line.line).collect();
    assert_eq!(found, ["1", "2"]);
}
