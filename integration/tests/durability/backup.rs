//! Backups beside running servers, and what a server answers after their restore.

use std::path::Path;

use tailwater_integration::cluster::{Cluster, Settings};
use tailwater_integration::read::RangeQuery;
use tailwater_integration::s3::{S3Server, files};
use tailwater_integration::server::command;
use tailwater_integration::{Batch, Client, Server, ServerConfig, eventually, now_ns};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use crate::{LOAD, S3_SERVER, flush};

/// Settings with which blocks are merged at once, and the old ones vanish.
const BUSY: &str = "compactor: {retention_enabled: true, compaction_interval: 100ms, retention_delete_delay: 0s}\n";

/// Runs `tailwater storage`. Returns the exit code and all output.
pub(crate) async fn storage(args: &[&str], environment: &[(&str, &str)]) -> (i32, String) {
    let output = command(["storage"]).args(args).envs(environment.iter().copied()).output().await.unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

pub(crate) async fn expect(code: i32, said: &str, args: &[&str]) {
    let (found, text) = storage(args, &[]).await;
    assert!(found == code && text.contains(said), "{args:?}: {found} {text}");
}

pub(crate) fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

pub(crate) async fn back_up(server: &Server, target: &Path, code: i32, said: &str) {
    expect(code, said, &["backup", text(target), "--data-dir", text(server.home().data()), "--addr", &server.url()])
        .await;
}

pub(crate) async fn lines(client: &Client) -> Vec<String> {
    let answer = RangeQuery::all(LOAD).read(client).await.unwrap_or_else(|reply| panic!("{}", reply.text()));
    assert!(answer.warnings.is_empty(), "{:?}", answer.warnings);
    answer.lines.into_iter().map(|line| line.line).collect()
}

pub(crate) async fn restored(backup: &Path, yaml: &str) -> Server {
    let home = ServerConfig::new(yaml);
    expect(0, "all verified", &["restore", text(backup), "--data-dir", text(home.data())]).await;
    expect(0, "verified", &["check", "--data-dir", text(home.data())]).await;
    home.start().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_has_unflushed_and_held_lines_and_deletes() {
    const YAML: &str = "compactor: {retention_enabled: true}\n";
    let server = Server::with_config(YAML).await;
    let (a, b, backup) = (server.tenant("a"), server.tenant("b"), server.folder().join("backup"));
    // One time for both lines, so that they are in one block also at midnight.
    let earlier = now_ns() - 9_000_000_000;
    a.push_ok(&Batch::new().line(LOAD, earlier, "secret").line(LOAD, earlier, "kept")).await;
    b.push_ok(&Batch::one(LOAD, "listed")).await;
    back_up(&server, &backup, 0, "2 blocks, 3 lines").await;
    back_up(&server, &backup, 0, "; 0 B copied").await;

    let delete = "/loki/api/v1/delete?query=%7Bapp%3D%22load%22%7D%7C%3D%22secret%22&start=1000000000";
    assert_eq!(a.send("POST", delete, &[], "").await.status, 204);
    let manifest = files(&server.home().data().join("store/b"), "manifest.json").remove(0);
    std::fs::remove_file(&manifest).unwrap();
    back_up(&server, &backup, 1, "has lost 1 line, which the backup keeps; restore it if a repair").await;
    std::fs::write(manifest, "{").unwrap();
    b.push_ok(&Batch::one(LOAD, "held")).await;
    back_up(&server, &backup, 1, "keeps its earlier copy of b/").await;
    let copy = restored(&backup, YAML).await;
    assert_eq!(lines(&copy.tenant("a")).await, ["kept"]);
    eventually("each line once", async || lines(&copy.tenant("b")).await == ["listed", "held"]).await;

    let (data, target) = (text(copy.home().data()).to_owned(), text(&backup));
    expect(1, "stop it first", &["restore", target, "--data-dir", &data]).await;
    let _home = copy.home().clone();
    copy.kill().await;
    expect(2, "is not empty", &["restore", target, "--data-dir", &data]).await;
    expect(2, "overlap", &["backup", &format!("{data}/store/x"), "--data-dir", &data, "--no-flush"]).await;
    let other = Server::start().await;
    back_up(&other, &backup, 2, "--replace").await;
    expect(1, "can be restored, but is incomplete", &["restore", "--dry-run", target]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_refuses_damaged_objects() {
    let server = Server::start().await;
    let (backup, home) = (server.folder().join("backup"), ServerConfig::new(""));
    for tenant in ["a", "b"] {
        server.tenant(tenant).push_ok(&Batch::one(LOAD, tenant)).await;
    }
    back_up(&server, &backup, 0, "has flushed").await;
    let block = files(&backup, ".blk").remove(0);
    let mut content = std::fs::read(&block).unwrap();
    content[20] ^= 1;
    std::fs::write(&block, content).unwrap();
    let restore = ["restore", text(&backup), "--data-dir", text(home.data())];
    expect(1, "its checksum is wrong", &["restore", "--dry-run", text(&backup)]).await;
    expect(1, "--skip-damaged", &restore).await;
    assert!(files(home.data(), ".json").is_empty());
    expect(1, "restore of this store is incomplete", &["check", "--data-dir", text(home.data())]).await;

    std::fs::remove_file(block).unwrap();
    back_up(&server, &backup, 0, "2 blocks").await;
    expect(0, "all verified", &restore).await;
    let index = backup.join("backup.json");
    std::fs::write(&index, std::fs::read_to_string(&index).unwrap().replace("\"version\":1", "\"version\":2")).unwrap();
    back_up(&server, &backup, 1, "a newer version wrote it").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unfinished_restore_takes_no_other_backup_and_is_not_ready() {
    let server = Server::start().await;
    let damaged = server.folder().join("damaged");
    let intact = server.folder().join("intact");
    for backup in [&damaged, &intact] {
        server.client().push_ok(&Batch::one(LOAD, text(backup))).await;
        back_up(&server, backup, 0, "has flushed").await;
    }
    std::fs::remove_file(files(&damaged, ".blk").remove(0)).unwrap();

    let home = ServerConfig::new("");
    expect(1, "--skip-damaged", &["restore", text(&damaged), "--data-dir", text(home.data())]).await;
    expect(2, "restore of another backup", &["restore", text(&intact), "--data-dir", text(home.data())]).await;

    let started = home.launch().await;
    let says_why = async || started.client().get("/ready").await.text().contains("its restore is incomplete");
    eventually("the server is not ready", says_why).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_manifest_does_not_empty_the_backup() {
    let home = ServerConfig::new("");
    let backup = home.folder().join("backup");
    let server = home.start().await;
    server.client().push_ok(&Batch::one(LOAD, "earlier")).await;
    back_up(&server, &backup, 0, "1 block, 1 line").await;
    server.terminate().await;

    std::fs::remove_file(files(&home.data().join("store"), "manifest.json").remove(0)).unwrap();
    let server = home.start().await;
    back_up(&server, &home.folder().join("first"), 1, "the catalog lacks 1 line in 1 block").await;

    server.client().push_ok(&Batch::one(LOAD, "later")).await;
    back_up(&server, &backup, 1, "the store has lost 1 line, which the backup keeps").await;
    assert_eq!(lines(&restored(&backup, "").await.client()).await, ["earlier", "later"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopped_server_behind_a_proxy_is_backed_up_whole() {
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", proxy.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = proxy.accept().await {
            let _request = socket.read(&mut [0; 4096]).await;
            let _gone = socket.write_all(b"HTTP/1.0 502 Bad Gateway\r\n\r\n<html>").await;
        }
    });

    let home = ServerConfig::new("");
    let backup = home.folder().join("backup");
    let command = ["backup", text(&backup), "--data-dir", text(home.data()), "--addr", &url];
    let server = home.start().await;
    server.client().push_ok(&Batch::one(LOAD, "unflushed")).await;

    expect(1, "a proxy returned 502", &command).await;
    server.kill().await;
    expect(0, "1 block, 1 line", &command).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_survives_compaction_and_interruption() {
    let (server, mut bucket) = (Server::with_config(BUSY).await, S3Server::start(S3_SERVER).await);
    let (client, data) = (server.client(), server.home().data());
    let add_block = async |number: usize| {
        client.push_ok(&Batch::one(LOAD, &number.to_string())).await;
        flush(&client).await;
    };
    let environment = bucket.environment().map(|(name, value)| (name.to_owned(), value.to_owned()));
    let environment: Vec<_> = environment.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    let args = ["backup", "s3://logs/backup", "--data-dir", text(data), "--no-flush"];
    for number in 0..3 {
        add_block(number).await;
    }
    // The second and third block vanish while the first is uploaded.
    let first = files(data, ".blk");
    bucket.set_fault("hang 0 PUT .blk").await;
    let compact = async {
        bucket.wait_for_fault().await;
        add_block(3).await;
        eventually("the compaction", async || first.iter().all(|block| !block.exists())).await;
        bucket.set_fault("ok").await;
    };
    let ((code, said), ()) = tokio::join!(storage(&args, &environment), compact);
    assert!(code == 0 && said.contains("1 block, 4 lines"), "{said}");
    assert_eq!(bucket.objects(".blk").len(), 1);

    add_block(4).await;
    bucket.set_fault("refuse PUT backup.json").await;
    assert_eq!(storage(&args, &environment).await.0, 1);
    let home = ServerConfig::new("");
    let (code, said) = storage(&["restore", "s3://logs/backup", "--data-dir", text(home.data())], &environment).await;
    assert_eq!(code, 0, "{said}");
    assert_eq!(lines(&home.start().await.client()).await, ["0", "1", "2", "3"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_flushes_all_ingesters() {
    let mut cluster = Cluster::start(S3_SERVER, Settings::new(), 2, 1).await;
    for node in ["i0", "i1"] {
        cluster.tenant(node, "a").push_ok(&Batch::one(LOAD, node)).await;
    }
    let (url, backup) = (cluster.server("q0").url(), cluster.server("q0").folder().join("backup"));
    let (bucket, backup) = (cluster.store(), text(&backup));
    let run = async |args: &[&str]| storage(args, &bucket.environment()).await;
    let (code, said) = run(&["backup", backup, "--storage-url", "s3://logs/here", "--addr", &url]).await;
    assert!(code == 0 && !said.contains("warning"), "{said}");
    assert_eq!(run(&["restore", backup, "--storage-url", "s3://logs/here"]).await.0, 2);
    assert_eq!(run(&["restore", backup, "--storage-url", "s3://logs/new"]).await.0, 0);
    let home = ServerConfig::new("storage: {url: 's3://logs/new'}\n");
    let home = home.arg("--gossip-listen").arg("127.0.0.1:0").arg("--grpc-listen").arg("127.0.0.1:0");
    let member = bucket.environment().into_iter().fold(home, |home, (name, value)| home.env(name, value)).start().await;
    assert_eq!(lines(&member.tenant("a")).await, ["i0", "i1"]);
}

#[tokio::test]
async fn refused_flush_fails_the_command_after_the_copy() {
    let (server, target) = (ServerConfig::new("").start().await, tempfile::tempdir().unwrap());
    // It refuses every request without a signature.
    let refusing = S3Server::start(S3_SERVER).await;
    let args = ["backup", text(target.path()), "--data-dir", text(server.home().data()), "--addr", refusing.endpoint()];
    expect(1, "a server has not flushed", &args).await;
    expect(
        1,
        "but is incomplete",
        &["restore", text(target.path()), "--dry-run", "--data-dir", text(server.home().data())],
    )
    .await;
}
