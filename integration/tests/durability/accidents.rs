//! Accidents of operators: parts of the store are deleted, put back or edited between two starts.

use std::fs;

use tailwater_integration::read::RangeQuery;
use tailwater_integration::s3::{S3Server, files};
use tailwater_integration::{Batch, Server, ServerConfig, eventually, now_ns};

use crate::backup::{back_up, expect, lines, restored, storage, text};
use crate::{LOAD, S3_SERVER, flush};

/// Flushes one line. With the same time, lines are in one day also at midnight.
async fn store_line(server: &Server, time: i64, line: &str) {
    server.client().push_ok(&Batch::new().line(LOAD, time, line)).await;
    flush(&server.client()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_older_or_altered_manifest_warns_until_it_is_repaired() {
    let home = ServerConfig::new("");
    let data = text(home.data());
    let time = now_ns();
    let mut server = home.start().await;
    store_line(&server, time, "first").await;
    let manifest = files(home.data(), "manifest.json").remove(0);
    let older = fs::read_to_string(&manifest).unwrap();
    store_line(&server, time, "second").await;
    let altered = fs::read_to_string(&manifest).unwrap().replace(r#"":2},"blocks"#, r#"":9},"blocks"#);

    for content in [None, Some(older), Some(altered)] {
        server.terminate().await;
        match content {
            Some(content) => fs::write(&manifest, content).unwrap(),
            None => fs::remove_file(&manifest).unwrap(),
        }
        expect(1, "tailwater storage repair", &["check", "--data-dir", data]).await;

        server = home.start().await;
        eventually("a warning that names the repair", async || {
            let answer = RangeQuery::all(LOAD).read(&server.client()).await;
            answer.is_ok_and(|answer| answer.warnings.concat().contains("tailwater storage repair"))
        })
        .await;
        expect(0, "a repair would change 1 day", &["repair", "--dry-run", "--data-dir", data]).await;
        expect(1, "stop it first", &["repair", "--data-dir", data]).await;

        server.terminate().await;
        expect(0, "repaired 1 day", &["repair", "--data-dir", data]).await;
        expect(0, "2 blocks, 2 lines", &["check", "--data-dir", data]).await;
        server = home.start().await;
        assert_eq!(lines(&server.client()).await, ["first", "second"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_keeps_the_lines_of_a_lost_tenant_until_the_loss_is_accepted() {
    let home = ServerConfig::new("");
    let backup = home.folder().join("backup");
    let server = home.start().await;
    store_line(&server, now_ns(), "earlier").await;
    back_up(&server, &backup, 0, "1 block, 1 line").await;
    server.terminate().await;

    fs::remove_dir_all(home.data().join("store/fake")).unwrap();
    let server = home.start().await;
    back_up(&server, &backup, 1, "the store has lost 1 line, which the backup keeps").await;
    store_line(&server, now_ns(), "later").await;
    back_up(&server, &backup, 1, "2 blocks, 2 lines").await;
    assert_eq!(lines(&restored(&backup, "").await.client()).await, ["earlier", "later"]);

    expect(0, "", &["accept-loss", "--addr", &server.url()]).await;
    back_up(&server, &backup, 0, "drops 1 line whose loss was accepted").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn target_that_refuses_reads_keeps_lost_lines() {
    let home = ServerConfig::new("");
    let server = home.start().await;
    store_line(&server, now_ns(), "earlier").await;
    server.terminate().await;

    let mut bucket = S3Server::start(S3_SERVER).await;
    let args = ["backup", "s3://logs/backup", "--data-dir", text(home.data()), "--no-flush"];
    assert_eq!(storage(&args, &bucket.environment()).await.0, 0);
    fs::remove_dir_all(home.data().join("store/fake")).unwrap();
    bucket.set_fault("refuse GET .blk").await;
    assert_eq!(storage(&args, &bucket.environment()).await.0, 1);
    assert_eq!(bucket.objects(".blk").len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn raised_position_in_a_manifest_without_a_seal_swallows_no_line() {
    let home = ServerConfig::new("");
    let time = now_ns();
    let server = home.start().await;
    store_line(&server, time, "first").await;
    server.terminate().await;

    let manifest = files(home.data(), "manifest.json").remove(0);
    let altered = fs::read_to_string(&manifest).unwrap().replace(r#"":1},"blocks"#, r#"":9},"blocks"#);
    let mut json: serde_json::Value = serde_json::from_str(&altered).unwrap();
    json["change"] = "0".repeat(26).into();
    fs::write(manifest, json.to_string()).unwrap();
    expect(1, "batches that were never flushed", &["check", "--data-dir", text(home.data())]).await;

    let server = home.start().await;
    server.client().push_ok(&Batch::new().line(LOAD, time, "second")).await;
    eventually("the flush", async || server.client().send("POST", "/flush", &[], "").await.status == 204).await;
    server.terminate().await;
    expect(0, "repaired 1 day", &["repair", "--data-dir", text(home.data())]).await;
    assert_eq!(lines(&home.start().await.client()).await, ["first", "second"]);
}
