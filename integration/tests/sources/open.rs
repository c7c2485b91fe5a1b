//! `open` without a terminal: what its server holds, and what it says about missing lines.

use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Stdio;

use serde_json::Value;
use tailwater_integration::collector::{ALL, Process, Project, entries, texts};
use tailwater_integration::{Client, skip};

use crate::support::{assert_contains, assert_numbered, shell};
use crate::times::{SECOND, clock, gzip, offsets, recently};

const DAY: i64 = 24 * 3600 * SECOND;

/// A project whose commands have a temporary folder of their own.
fn project() -> Project {
    let project = Project::new();
    let folder = project.home().join("tmp");
    std::fs::create_dir(&folder).unwrap();
    project.env("TMPDIR", folder)
}

fn temporary_folders(project: &Project) -> Vec<PathBuf> {
    project.home().join("tmp").read_dir().unwrap().map(|entry| entry.unwrap().path()).collect()
}

async fn open(project: &Project, args: &[&str]) -> (Process, Client) {
    let process = project.spawn(&[&["open"], args].concat());
    process.wait_for_stderr("Loaded ").await;
    let client = process.client_after("Web UI:    http://").await;
    (process, client)
}

fn tar(members: &[(&str, &[u8])]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (name, content) in members {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        builder.append_data(&mut header, name, *content).unwrap();
    }
    builder.into_inner().unwrap()
}

async fn warnings(client: &Client) -> Value {
    client.get_with("/loki/api/v1/query_range", &[("query", ALL)]).await.json()["warnings"].take()
}

#[tokio::test]
async fn services_and_folders_may_have_their_own_zones() {
    let project = project();
    let start = recently() - 2 * DAY;
    for (second, file, hours) in [(0, "logs/orders.log.1", 2), (1, "logs/web.log", 0), (2, "logs/us/db.log", -5)] {
        project.write(file, format!("{} line\n", clock(start + second * SECOND, hours)));
    }

    let zones = ["orders=+02:00", "utc", "./logs/us/=-05:00", "oders=+03:00"].map(|zone| ["--input-zone", zone]);
    let (process, client) = open(&project, &[zones.as_flattened(), &["logs"]].concat()).await;

    assert_eq!(offsets(&entries(&client, ALL).await, start), [0, SECOND, 2 * SECOND]);
    assert_contains(&process.stderr(), &["--input-zone names oders, which matches no"]);
}

#[tokio::test]
async fn rotations_and_archives_are_merged_at_their_times() {
    let project = project();
    let start = recently() - 2 * DAY;
    let line = |n: i64| format!("{} line {n}\n", clock(start + n * SECOND, 2));
    project.write("logs/access.log.2.gz", gzip(line(0)));
    project.write("logs/access.log.1", line(2));
    project.write("logs/access.log", line(4) + "\tat shop.Pay.run(Pay.java:10)\n");
    project.write("logs/image.png", b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR");
    project.write("old.tgz", gzip(tar(&[("app-2026-12-25.log.gz", &gzip(line(1))), ("app.log", line(3).as_bytes())])));

    let (mut process, client) = open(&project, &["--input-zone", "+02:00", "logs", "old.tgz", "logs/access.log"]).await;

    let stored = entries(&client, ALL).await;
    assert_eq!(offsets(&stored, start), [0, 1, 2, 3, 4].map(|n| n * SECOND));
    assert_eq!(stored[4].line.lines().count(), 2);
    assert_eq!(
        Vec::from_iter(stored.iter().map(|entry| entry.label("service_name"))),
        ["access", "app", "access", "app", "access"]
    );
    assert_eq!([stored[0].label("filename"), stored[3].label("filename")], ["logs/access.log.2.gz", "old.tgz/app.log"]);
    assert_eq!(warnings(&client).await, Value::Null);

    let [from, to] = [start, start + 5 * SECOND].map(|time| clock(time, 0).replace(' ', "T"));
    assert_contains(
        &process.stderr(),
        &["logs/image.png: is binary", "Loaded 5 lines of 5 files", &format!("?q=&from={from}Z&to={to}Z")],
    );

    let foreign = client
        .send("GET", "/loki/api/v1/labels", &[("Host", "other.example"), ("Sec-Fetch-Site", "same-origin")], "")
        .await;
    assert_eq!(foreign.status, 403);
    assert_eq!(temporary_folders(&project)[0].metadata().unwrap().permissions().mode() & 0o777, 0o700);
    assert_eq!(process.stop("INT").await, 0);
    assert_eq!(temporary_folders(&project), [] as [PathBuf; 0]);
}

#[tokio::test]
async fn no_limit_of_age_or_size_applies() {
    let project = project();
    let long = format!("2009-02-03T04:05:06Z {}", "x".repeat(3 << 20));
    project.write("app.log", format!("2021-01-01T00:00:00Z new\n{long}\n"));

    let (_process, client) = open(&project, &["app.log"]).await;

    let params =
        [("query", ALL), ("start", "2009-01-01T00:00:00Z"), ("end", "2022-01-01T00:00:00Z"), ("direction", "forward")];
    let answer = client.get_with("/loki/api/v1/query_range", &params).await.json();
    let values = &answer["data"]["result"][0]["values"];
    assert_eq!([&values[0][0], &values[1][0]], ["1233633906000000000", "1609459200000000000"]);
    assert!(values[0][1] == long.as_str());
}

#[tokio::test]
async fn answers_are_marked_until_loading_ends() {
    let project = project();
    let start = recently();
    project.write("app.log", format!("{} first\n", clock(start, 0)));
    let mut process = Process::spawn(project.command(&["open", "app.log", "-"]).stdin(Stdio::piped()));
    let client = process.client_after("Web UI:    http://").await;

    assert_eq!(entries(&client, ALL).await.len(), 1);
    assert_contains(&warnings(&client).await.to_string(), &["still loading"]);
    assert_contains(&client.get("/ui/loading").await.json()["progress"].to_string(), &["Loading", "1 line"]);

    process.input(format!("{} second\n", clock(start + SECOND, 0))).await;
    process.close_input();
    process.wait_for_stderr("Loaded 2 lines").await;
    assert_eq!(warnings(&client).await, Value::Null);
    assert_eq!(client.get("/ui/loading").await.json()["progress"], Value::Null);
}

#[tokio::test]
async fn unreadable_inputs_are_named_and_fail_the_command() {
    let project = project();
    let time = clock(recently(), 0);
    let text: String = (0..20_000).map(|n| format!("{time} line {n}\n")).collect();
    project.write("short.gz", &gzip(&text)[..9000]);
    project.write("short.tar", &tar(&[("a.log", &[b'\n'; 512]), ("b.log", b"b\n")])[..1024]);
    project.write("core", b"\x7fELF\x02\x01\x01\0\0\0\0");

    let (mut process, client) = open(&project, &["short.gz", "short.tar", "core", "absent.log"]).await;

    let stored = entries(&client, r#"{filename="short.gz"}"#).await;
    assert!(stored.len() > 1000);
    assert_numbered(&Vec::from_iter(texts(&stored).iter().map(|line| &line[20..])), 0..stored.len());
    assert_contains(&warnings(&client).await.to_string(), &["absent.log: does not exist", "2 more"]);
    assert_contains(
        &process.stderr(),
        &["short.gz: the compressed data is truncated", "short.tar: ", "core: is binary"],
    );
    assert_eq!(process.stop("TERM").await, 1);

    assert_contains(&project.run(&["open", "core"], 1).await.stderr(), &["core: is binary", "no line to show"]);
    assert_eq!(temporary_folders(&project), [] as [PathBuf; 0]);
}

#[tokio::test]
async fn zip_archives_are_read() {
    if std::process::Command::new("python3").arg("--version").output().is_err() {
        return skip("zip_archives_are_read", "python3 is not installed");
    }
    let project = project();
    let start = recently();
    project.write("logs/app.log", format!("{} a\n", clock(start, 0)).repeat(3));
    shell(&project, "python3 -m zipfile -c logs.zip logs").await;

    let (_process, client) = open(&project, &["logs.zip"]).await;

    assert_eq!(offsets(&entries(&client, r#"{filename="logs.zip/logs/app.log"}"#).await, start), [0, 1, 2]);
}

#[tokio::test]
async fn captures_and_snapshots_keep_their_labels() {
    let project = project();
    project.write("app.log", format!("{} a\n", clock(recently(), 0)));
    let (process, _client) = open(&project, &["app.log"]).await;
    let stderr = process.stderr();
    let address = stderr.split("Loki API:  ").nth(1).unwrap().lines().next().unwrap();
    project.run(&["capture", "record", ALL, "--addr", address, "--since", "1h", "--out", "saved"], 0).await;
    project.run(&["capture", "snapshot", "saved", "--output", "saved.tar.zst"], 0).await;

    for input in ["saved", "saved.tar.zst"] {
        let (_process, client) = open(&project, &[input]).await;
        assert_eq!(entries(&client, r#"{filename="app.log"}"#).await.len(), 1, "{input}");
    }
}

#[tokio::test]
async fn members_are_all_shown_and_named_by_their_own_paths() {
    let project = project();
    let start = recently();
    let paths = ["api/app.log", "web/logs/app.log", "api/old/app.log.1", ".xsession-errors", "._app.log", ".DS_Store"];
    let lines = [0, 1, 2, 3, 4, 5].map(|n| format!("{} a\n", clock(start + n * SECOND, 0)));
    let mut members: Vec<_> = paths.into_iter().zip(lines.iter().map(String::as_bytes)).collect();
    members.push(members[0]);
    project.write("i.tar", tar(&members));

    let (process, client) = open(&project, &["i.tar"]).await;

    let stored = entries(&client, ALL).await;
    assert_eq!(
        Vec::from_iter(stored.iter().map(|entry| entry.label("service_name"))),
        ["api/app", "api/app", "web/app", "api/app", ".xsession-errors"]
    );
    assert_eq!(entries(&client, r#"{filename="i.tar/api/app.log (2)"}"#).await.len(), 1);
    assert_contains(&process.stderr(), &["Loaded 5 lines"]);
}

#[tokio::test]
async fn lines_of_an_open_pipe_are_shown() {
    let project = project();
    let time = clock(recently(), 0);
    let mut process = Process::spawn(project.command(&["open", "-"]).stdin(Stdio::piped()));

    process.input(format!("{time} first\n{time} sec")).await;
    let client = process.client_after("Web UI:    http://").await;
    assert_eq!(texts(&entries(&client, ALL).await), [format!("{time} first")]);

    process.input("ond\n").await;
    process.close_input();
    process.wait_for_stderr("Loaded 2 lines").await;
    assert_eq!(entries(&client, ALL).await[1].line, format!("{time} second"));
}

#[tokio::test]
async fn records_of_containers_are_unwrapped() {
    let project = project();
    let start = recently();
    let [early, late] = [start, start + SECOND].map(|time| clock(time, 0).replace(' ', "T") + "Z");
    let records = ["stdout P a", "stdout F b", "stderr F ab"].map(|record| format!("{early} {record}\n"));
    project.write("pods/shop_web-0_1/app/0.log", records.concat());
    project.write("db-json.log", format!(r#"{{"log":"ready\n","stream":"stdout","time":"{late}"}}"#));

    let (_process, client) = open(&project, &["pods", "db-json.log"]).await;

    let stored = entries(&client, ALL).await;
    assert_eq!(texts(&stored), ["ab", "ab", "ready"]);
    assert_eq!(offsets(&stored, start), [0, 1, SECOND]);
    assert_eq!(stored[0].label("service_name"), "web");
}
