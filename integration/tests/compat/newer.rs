//! Folders of the release in which a newer version has written one file. The binary under test says
//! so, and leaves the file as it is. docs/formats/README.md lists the formats.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tailwater_integration::cluster::{Cluster, Role, Settings};
use tailwater_integration::fixtures::{
    ALL, DELETE_TENANT, END, START, batch_lines, cluster_settings, query, settings, settings_with_resume_secret, unpack,
};
use tailwater_integration::read::{RangeQuery, metric};
use tailwater_integration::s3::{S3Server, files};
use tailwater_integration::server::command;
use tailwater_integration::wal_files::{edit_record, records, seal_segment_header};
use tailwater_integration::{Server, ServerConfig, client, eventually, within};

use crate::{S3_SERVER, assert_queries, fixture, flush, push};

const NEWER: &str = "a newer version wrote it";

const SEGMENT: &str = "wal/00000000000000000001.wal";

fn unpacked(name: &str, yaml: &str) -> ServerConfig {
    let config = ServerConfig::new(yaml);
    unpack(&fixture(name).join("data"), config.data());
    config
}

/// Changes a file and returns its new content.
fn edit(path: &Path, change: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut bytes = std::fs::read(path).unwrap();
    change(&mut bytes);
    std::fs::write(path, &bytes).unwrap();
    bytes
}

fn contents(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    files(folder, "").into_iter().map(|path| (path.clone(), std::fs::read(path).unwrap())).collect()
}

fn set_title_version(bytes: &mut [u8]) {
    let end = bytes.iter().position(|byte| *byte == b'\n').unwrap();
    bytes[end - 1] = b'2';
}

fn edit_last_record(segment: &mut [u8], change: impl FnOnce(&mut [u8], &mut [u8])) {
    edit_record(segment, records(segment).pop().unwrap(), change);
}

async fn add_delete_request(server: &Server) -> u16 {
    let target = client::target("/loki/api/v1/delete", &[("query", r#"{app="mail"}"#), ("start", "1767643200")]);
    server.tenant(DELETE_TENANT).send("POST", &target, &[], "").await.status
}

#[tokio::test]
async fn newer_log_prevents_the_start_and_stays_unchanged() {
    type Change = fn(&mut [u8]);
    let newer_segment: Change = |segment| {
        segment[8] = 2;
        seal_segment_header(segment);
    };
    let changes: [(&str, Change); 4] = [
        ("wal/meta", set_title_version),
        ("wal/covered", set_title_version),
        (SEGMENT, newer_segment),
        (SEGMENT, |segment| edit_last_record(segment, |header, _| header[26] = 2)),
    ];
    for (file, change) in changes {
        let config = unpacked("killed", "");
        edit(&config.data().join(file), |bytes| change(bytes));
        let before = contents(config.data());
        let mut serve = command(["serve", "--http-listen", "127.0.0.1:0", "--data-dir"]);
        let output = within("the refusal", serve.arg(config.data()).output()).await.unwrap();
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(1) && text.contains(NEWER) && !text.contains("damaged"), "{file}: {text}");
        assert!(contents(config.data()) == before, "{file}: the folder has changed");
    }
}

#[tokio::test]
async fn newer_payload_prevents_readiness_and_is_kept() {
    let config = unpacked("killed", &settings().yaml());
    let path = config.data().join(SEGMENT);
    let before = edit(&path, |segment| edit_last_record(segment, |_, payload| payload[0] = 2));
    let server = config.launch().await;
    eventually("the refusal", async || server.log().contains(NEWER)).await;
    assert_eq!(server.client().get("/ready").await.status, 503);
    assert_ne!(server.client().send("POST", "/flush", &[], "").await.status, 204);
    let (_, log) = server.terminate().await;
    assert!(!log.contains("lines are lost"), "{log}");
    assert!(std::fs::read(&path).unwrap() == before);

    edit(&path, |segment| edit_last_record(segment, |_, payload| payload[0] = 1));
    assert_queries("with a version that knows the payload", &config.start().await, 4).await;
}

#[tokio::test]
async fn newer_replica_is_not_served_and_stays_unchanged() {
    let store = S3Server::start(S3_SERVER).await;
    let mut cluster = Cluster::new(store, cluster_settings());
    cluster.define("i1", Role::All, &Settings::default());
    unpack(&fixture("cluster").join("i1"), cluster.data("i1"));
    let copies = cluster.data("i1").join("copies");
    edit(&files(&copies, ".wal")[0], |segment| edit_last_record(segment, |header, _| header[26] = 2));
    let before = contents(&copies);
    cluster.run("i1").await;
    eventually("the refusal", async || cluster.server("i1").log().contains(NEWER)).await;
    let client = cluster.tenant("i1", "blue");
    eventually("a warning", async || !query(&client, ALL).await.1.is_empty()).await;
    cluster.kill("i1").await;
    assert!(contents(&copies) == before);
}

#[tokio::test]
async fn newer_block_is_named_in_warnings() {
    let config = unpacked("stopped", &settings_with_resume_secret().yaml());
    // Queries read lines from the log as long as it has them.
    std::fs::remove_dir_all(config.data().join("wal")).unwrap();
    let path = files(&config.data().join("store/blue/2026-01-07"), ".blk").remove(0);
    let before = edit(&path, |block| {
        let len = block.len();
        (block[len - 16], block[len - 1]) = (9, b'9');
    });
    let server = config.start().await;
    let (lines, warnings) = query(&server.tenant("blue"), ALL).await;
    assert!(!lines.is_empty() && lines.len() < batch_lines("blue", 0..4).len());
    let name = path.file_name().unwrap().to_str().unwrap();
    assert!(
        !warnings.is_empty() && warnings.iter().all(|text| text.contains(NEWER) && text.contains(name)),
        "{warnings:?}"
    );
    assert_eq!(metric(&server.client(), "tailwater_history_damaged_parts_total").await, Some(0.0));
    assert!(metric(&server.client(), "tailwater_history_unknown_format_parts_total").await > Some(0.0));
    let log = server.kill().await;
    assert!(!["damaged", "corrupt", "is lost", "logs are lost"].iter().any(|part| log.contains(part)), "{log}");
    assert!(std::fs::read(&path).unwrap() == before);
}

#[tokio::test]
async fn newer_delete_requests_fail_queries_and_are_kept() {
    let config = unpacked("stopped", &settings_with_resume_secret().yaml());
    let path = config.data().join("store/red/deletes.json");
    let server = config.start().await;
    assert_eq!(add_delete_request(&server).await, 204);
    let written: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    assert_eq!((&written["version"], written["requests"].as_array().unwrap().len()), (&json!(1), 3));

    let changes: [fn(&mut Value); 4] = [
        |file| *file = json!({"version": 2, "rules": []}),
        |file| file["held"] = json!(true),
        |file| file["requests"][1]["logs"] = json!([]),
        |file| file["requests"][1]["status"] = json!("paused"),
    ];
    for change in changes {
        let mut file = written.clone();
        change(&mut file);
        let before = edit(&path, |bytes| *bytes = file.to_string().into_bytes());
        // Until its cache expires, the server answers with the requests from before the change.
        let query = RangeQuery { start: START, end: END, ..RangeQuery::all(ALL) };
        let client = server.tenant(DELETE_TENANT);
        eventually("a query to fail", async || query.page(&client).await.is_err()).await;

        let Err(reply) = query.page(&client).await else { panic!("answered again despite {file}") };
        assert!(reply.status >= 500 && reply.text().contains(NEWER), "{file}: {}", reply.text());
        assert!(add_delete_request(&server).await >= 500, "{file}");
        assert!(std::fs::read(&path).unwrap() == before, "{file}");
    }
    assert_queries("other tenants", &server, 4).await;
}

#[tokio::test]
async fn newer_block_marker_means_version_1_and_is_kept() {
    let config = unpacked("killed", &settings().set("storage", "block_version: 2").yaml());
    let path = config.data().join("store/.block-version");
    let content = json!({"version": 2, "block_version": 3}).to_string();
    std::fs::write(&path, &content).unwrap();

    let server = config.start().await;
    flush(&server).await;
    assert_eq!(metric(&server.client(), "tailwater_block_version").await, Some(1.0));

    let (_, log) = server.terminate().await;
    assert!(log.contains(&format!(".block-version: {NEWER}")), "{log}");
    assert_eq!(std::fs::read_to_string(path).unwrap(), content);
}

#[tokio::test]
async fn newer_secret_and_bookmarks_are_not_used_or_replaced() {
    let config = unpacked("killed", &settings().yaml());
    let newer = [
        ("store/.resume-secret", format!("tailwater resume secret 2\n{}", "x".repeat(32))),
        ("tail-bookmarks.json", json!({"version": 2}).to_string()),
    ];
    for (file, content) in &newer {
        std::fs::write(config.data().join(file), content).unwrap();
    }
    let server = config.start().await;
    push(&server, 4).await;
    flush(&server).await;
    let (_, log) = server.terminate().await;
    assert!(log.contains(&format!(".resume-secret: {NEWER}")) && log.contains("wrote tail-bookmarks.json"), "{log}");
    for (file, content) in newer {
        assert_eq!(std::fs::read_to_string(config.data().join(file)).unwrap(), content);
    }
}
