//! Backups and warnings claim no more than the log and the store prove, and no less.

use std::fs;
use std::time::Duration;

use tailwater_integration::cluster::{Cluster, Settings};
use tailwater_integration::read::RangeQuery;
use tailwater_integration::s3::{S3Server, files};
use tailwater_integration::server::{command, signal};
use tailwater_integration::wal_files::split_segments;
use tailwater_integration::{Batch, Client, Server, ServerConfig, eventually, now_ns};

use super::{
    HOUR, NOWHERE, Outcome, Stop, assert_answer, back_up, backup_of, check, damage, push, run, text, three_segments,
    warns,
};
use crate::{LOAD, S3_SERVER, flush, segments};

/// Backs up the store of `home` from the folder of `here`, whose `./data` is the default.
async fn back_up_from(here: &ServerConfig, home: &ServerConfig, url: &str) -> Outcome {
    let store = home.data().join("store");
    let target = backup_of(home);
    let args = ["storage", "backup", text(&target), "--storage-url", text(&store), "--addr", url];
    let output = command(args).current_dir(here.folder()).output().await.unwrap();
    Outcome {
        code: output.status.code().unwrap(),
        stdout: String::new(),
        stderr: String::from_utf8(output.stderr).unwrap(),
    }
}

async fn has_open_losses(client: &Client, count: usize) -> bool {
    client.get("/metrics").await.text().contains(&format!("\ntailwater_wal_unaccepted_losses {count}\n"))
}

#[tokio::test]
async fn backup_ignores_log_of_another_server() {
    let other = three_segments(Stop::Orderly).await;
    let server = Server::start().await;
    let home = server.home();
    push(&server.client(), &["own"]).await;

    back_up_from(&other, home, &server.url()).await.is(0, "1 block, 1 line");
    back_up_from(&other, home, NOWHERE).await.is(0, "only the store is backed up");
    back_up_from(&other, home, NOWHERE).await.is(0, "1 block, 1 line");

    let running = other.start().await;
    flush(&running.client()).await;
    push(&running.client(), &["d"]).await;
    back_up_from(&other, home, &server.url()).await.is(0, "1 block, 1 line");
    running.terminate().await;
    back_up_from(&other, home, &server.url()).await.is(0, "1 block, 1 line");

    let store = home.data().join("store");
    let target = backup_of(home);
    let both = ["--storage-url", text(&store), "--data-dir", text(other.data()), "--addr", &server.url()];
    run(&[&["storage", "backup", text(&target)], &both[..]].concat(), &[]).await.is(0, "1 block, 1 line");
}

#[tokio::test]
async fn backup_takes_own_log_whose_flushed_lines_are_gone() {
    let folder = tempfile::tempdir().unwrap();
    let store = folder.path().join("store");
    let home = ServerConfig::new(&format!("storage: {{url: {store:?}}}"));
    let server = home.start().await;
    push(&server.client(), &["a"]).await;
    flush(&server.client()).await;
    push(&server.client(), &["b"]).await;
    server.terminate().await;
    fs::remove_dir_all(store.join("fake")).unwrap();

    let config = home.folder().join("config.yaml");
    let target = backup_of(&home);
    let args = ["--config", text(&config), "--data-dir", text(home.data()), "--addr", NOWHERE];
    let outcome = run(&[&["storage", "backup", text(&target)], &args[..]].concat(), &[]).await;
    outcome.is(1, "1 block, 1 line");
    outcome.is(1, "has none of the lines");
    assert_eq!(run(&[&["storage", "check"], &args[..4]].concat(), &[]).await.code, 1);

    let retention = [("TAILWATER_COMPACTOR_RETENTION_ENABLED", "true")];
    let outcome = run(&[&["storage", "backup", text(&target)], &args[..]].concat(), &retention).await;
    outcome.is(0, "unless they have expired");
}

#[tokio::test]
async fn backup_keeps_log_of_a_replaced_server() {
    let folder = tempfile::tempdir().unwrap();
    let yaml = format!("storage: {{url: {:?}}}", folder.path().join("store"));
    let home = ServerConfig::new(&yaml);
    let server = home.start().await;
    push(&server.client(), &["a"]).await;
    flush(&server.client()).await;
    push(&server.client(), &["b"]).await;
    server.kill().await;

    let successor = Server::with_config(&yaml).await;
    push(&successor.client(), &["c"]).await;

    let config = home.folder().join("config.yaml");
    let target = backup_of(&home);
    let args = ["--config", text(&config), "--data-dir", text(home.data()), "--addr", &successor.url()];
    run(&[&["storage", "backup", text(&target)], &args[..]].concat(), &[]).await.is(0, "3 blocks, 3 lines");
}

#[tokio::test]
async fn whole_backup_needs_no_readable_log_or_scratch() {
    let server = Server::start().await;
    let home = server.home().clone();
    push(&server.client(), &["a"]).await;

    // Unlike a mode, a file in place of the folder also stops root.
    let unreadable = tempfile::NamedTempFile::new().unwrap();
    let store = home.data().join("store");
    let target = backup_of(&home);
    let backup = ["storage", "backup", text(&target), "--storage-url", text(&store), "--data-dir"];
    run(&[&backup[..], &[text(unreadable.path()), "--addr", &server.url()]].concat(), &[]).await.is(0, "1 line");
    run(&[&backup[..], &[text(unreadable.path()), "--addr", NOWHERE]].concat(), &[]).await.is(1, "is not read");

    server.terminate().await;
    let args = [&backup[..], &[text(home.data()), "--addr", NOWHERE]].concat();
    run(&args, &[("TMPDIR", text(unreadable.path()))]).await.is(0, "1 line");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn folder_of_killed_member_counts_only_if_it_is_complete() {
    let mut cluster = Cluster::start(S3_SERVER, Settings::new(), 1, 0).await;
    push(&cluster.tenant("i0", "a"), &["a"]).await;
    cluster.kill("i0").await;

    let folder = tempfile::tempdir().unwrap();
    let data = cluster.data("i0").to_owned();
    let backup = ["storage", "backup", text(folder.path()), "--storage-url", "s3://logs/here"];
    let args = [&backup[..], &["--data-dir", text(&data), "--addr", NOWHERE]].concat();
    run(&args, &cluster.store().environment()).await.is(0, "1 line");

    // Without its boot ID, the log is taken for one that has lost power.
    fs::remove_file(data.join("wal/meta")).unwrap();
    run(&args, &cluster.store().environment()).await.is(1, "i0 has not flushed");
}

#[tokio::test]
async fn backup_of_stopped_log_omits_deleted_lines() {
    let yaml = "compactor: {retention_enabled: true, compaction_interval: 1s, delete_request_cancel_period: 1s}";
    let home = ServerConfig::new(yaml);
    let server = home.start().await;
    push(&server.client(), &["secret", "kept"]).await;
    server.terminate().await;

    // Another process completes the request while this log is away.
    let wal = home.data().join("wal");
    let away = home.folder().join("away");
    fs::rename(&wal, &away).unwrap();
    let server = home.start().await;
    let client = server.client();
    let query = "%7Bapp%3D%22load%22%7D%7C%3D%22secret%22";
    tokio::time::sleep(Duration::from_secs(1)).await;
    let request = format!("/loki/api/v1/delete?query={query}&start=1000000000");
    assert_eq!(client.send("POST", &request, &[], "").await.status, 204);
    eventually("the deletion", async || client.get("/loki/api/v1/delete").await.text().contains("processed")).await;
    server.terminate().await;
    fs::remove_dir_all(&wal).unwrap();
    fs::rename(&away, &wal).unwrap();

    back_up(&home, NOWHERE).await.is(0, "1 block, 1 line");
}

#[tokio::test]
async fn partly_noted_loss_has_an_unknown_time() {
    let home = ServerConfig::new("");
    let written = home.data().join("wal/written");
    let server = home.start().await;
    server.client().push_ok(&Batch::new().line(LOAD, now_ns() - 30 * HOUR, "noted")).await;
    let stale = fs::read(&written).unwrap();
    push(&server.client(), &["unnoted", "kept"]).await;
    server.terminate().await;

    fs::write(&written, stale).unwrap();
    split_segments(&home.data().join("wal"));
    damage("all", &segments(&home)[..2]);
    check(&home).await.is(1, "lines of an unknown time are lost");
    check(&home).await.is(1, "batches 1 to 2");
    assert!(warns(&home.start().await.client(), "labels").await);
}

/// Returns a log whose lines a, b and c are in blocks, although its checkpoint does not say so.
async fn flushed_without_checkpoint(before_flush: &str) -> ServerConfig {
    let home = three_segments(Stop::Killed).await;
    let wal = home.data().join("wal");
    let written = fs::read(wal.join("written")).unwrap();
    if !before_flush.is_empty() {
        damage(before_flush, &segments(&home));
    }

    let server = home.start().await;
    flush(&server.client()).await;
    server.kill().await;
    fs::remove_file(wal.join("covered")).unwrap();
    fs::write(wal.join("written"), written).unwrap();
    home
}

#[tokio::test]
async fn missing_batches_in_blocks_are_no_loss() {
    let home = flushed_without_checkpoint("").await;
    damage("middle", &segments(&home));
    check(&home).await.is(0, "3 lines");

    let server = home.start().await;
    eventually("the end of the warning", async || !warns(&server.client(), "labels").await).await;
    assert_answer("in blocks", &server.client(), &["a", "b", "c"], false).await;
    assert!(has_open_losses(&server.client(), 0).await);
    check(&home).await.is(0, "3 lines");
}

#[tokio::test]
async fn flush_over_a_loss_is_no_proof_of_its_lines() {
    let home = flushed_without_checkpoint("middle").await;
    check(&home).await.is(1, "batch 2");

    let server = home.start().await;
    flush(&server.client()).await;
    assert_answer("covered", &server.client(), &["a", "c"], true).await;
}

#[tokio::test]
async fn damaged_list_is_replaced_with_the_loss() {
    let home = three_segments(Stop::Orderly).await;
    damage("middle", &segments(&home));
    fs::write(home.data().join("store/.losses.json"), "{\"vers").unwrap();

    let server = home.start().await;
    flush(&server.client()).await;
    check(&home).await.is(1, "batch 2");
    check(&home).await.is(1, "the list of losses was damaged");
    assert!(has_open_losses(&server.client(), 2).await);

    let answer = RangeQuery::all(LOAD).read(&server.client()).await.ok().unwrap();
    assert_eq!(answer.warnings.len(), 1);
    assert!(!answer.warnings[0].contains(|letter: char| letter.is_ascii_digit()), "{:?}", answer.warnings);

    run(&["storage", "accept-loss", "--addr", &server.url()], &[]).await.is(0, "batch 2");
    assert!(has_open_losses(&server.client(), 0).await);
}

#[tokio::test]
async fn refused_list_of_losses_is_a_warning() {
    let mut store = S3Server::start(S3_SERVER).await;
    store.set_fault("refuse GET .losses.json").await;
    let server = store.server_config("").start().await;
    push(&server.client(), &["a"]).await;
    flush(&server.client()).await;

    let answer = RangeQuery::all(LOAD).read(&server.client()).await.unwrap_or_else(|reply| panic!("{}", reply.text()));
    assert_eq!(answer.lines.len(), 1);
    assert!(answer.warnings[0].contains(".losses.json"), "{:?}", answer.warnings);
}

#[tokio::test]
async fn interrupted_backup_removes_its_copy() {
    let home = three_segments(Stop::Orderly).await;
    let scratch = tempfile::tempdir().unwrap();
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", silent.local_addr().unwrap());

    let target = backup_of(&home);
    let args = ["storage", "backup", text(&target), "--data-dir", text(home.data()), "--addr", &url];
    let mut backup = command(args).env("TMPDIR", scratch.path()).spawn().unwrap();
    let _waiting = silent.accept().await.unwrap();
    assert_eq!(files(scratch.path(), ".blk").len(), 1);

    signal(backup.id().unwrap(), "TERM").await;
    backup.wait().await.unwrap();
    assert_eq!(fs::read_dir(scratch.path()).unwrap().count(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn folder_of_killed_member_does_not_replace_its_replica() {
    let settings = Settings::new().set("common", "replication_factor: 2").set("ingester", "orphan_after: 10m");
    let mut cluster = Cluster::start(S3_SERVER, settings, 2, 0).await;
    push(&cluster.tenant("i0", "a"), &["a"]).await;
    cluster.kill("i0").await;

    let url = cluster.server("i1").url();
    let folder = tempfile::tempdir().unwrap();
    let data = cluster.data("i0").to_owned();
    let backup = ["storage", "backup", text(folder.path()), "--storage-url", "s3://logs/here"];
    let args = [&backup[..], &["--data-dir", text(&data), "--addr", &url]].concat();
    eventually("the absence of i0", async || {
        let outcome = run(&args, &cluster.store().environment()).await;
        assert_eq!(outcome.code, 1, "{}", outcome.stderr);
        outcome.stderr.contains("i0 has not flushed (it is down")
    })
    .await;
}
