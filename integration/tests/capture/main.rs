//! `tailwater capture` and `logtap` as users run them.

#![expect(clippy::unwrap_used, reason = "in a test a panic is the failure")]

mod limits;
mod logtap;
mod open;
mod reading;
mod record;
mod recv;
mod sharing;
mod text;
mod tools;

use serde_json::{Value, json};
use tailwater_integration::Client;
use tailwater_integration::collector::{Process, Project};

const SECOND: i64 = 1_000_000_000;

/// The words of a command line. Those in single quotes may have blanks.
fn words(line: &str) -> Vec<&str> {
    let parts = line.split('\'').enumerate();
    parts.flat_map(|(n, part)| if n % 2 == 1 { vec![part] } else { part.split_whitespace().collect() }).collect()
}

fn spawn(project: &Project, line: &str) -> Process {
    project.spawn(&words(&format!("capture {line}")))
}

async fn run(project: &Project, line: &str, code: i32) -> Process {
    project.run(&words(&format!("capture {line}")), code).await
}

/// The result of a successful command with `--json`.
async fn result(project: &Project, line: &str) -> Value {
    serde_json::from_str(&run(project, &format!("{line} --json"), 0).await.stdout()).unwrap()
}

/// The entries of a capture, with filters.
async fn entries(project: &Project, dir: &str) -> Vec<Value> {
    run(project, &format!("grep '' {dir}"), 0)
        .await
        .lines()
        .iter()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

async fn texts(project: &Project, dir: &str) -> Vec<String> {
    entries(project, dir).await.iter().map(|entry| entry["msg"].as_str().unwrap().to_owned()).collect()
}

fn read(project: &Project, name: &str) -> String {
    std::fs::read_to_string(project.path(name)).unwrap()
}

fn json_lines(project: &Project, name: &str) -> Vec<Value> {
    read(project, name).lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// The names of the data files, sorted.
fn data_files(project: &Project, dir: &str) -> Vec<String> {
    let names = project.path(dir).read_dir().unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<_> = names.filter(|name| name.starts_with("20")).collect();
    names.sort();
    names
}

async fn receiver(project: &Project, flags: &str) -> (Process, Client) {
    let process = spawn(project, &format!("recv --listen 127.0.0.1:0 {flags}"));
    let client = process.client_after("listening on ").await;
    (process, client)
}

/// A line of a data file, `second` seconds after 2026-03-01T10:00:00Z.
fn entry(second: usize, app: &str, text: &str) -> String {
    let ts = format!("2026-03-01T10:{:02}:{:02}Z", second / 60, second % 60);
    json!({"ts": ts, "labels": {"app": app}, "msg": text}).to_string() + "\n"
}

async fn push_raw(client: &Client, lines: String) {
    let reply = client.send("POST", "/logtap/raw", &[], lines).await;
    assert_eq!(reply.status, 204, "{}", reply.text());
}

/// Makes a capture of these lines with the receiver.
async fn capture_of(project: &Project, flags: &str, lines: impl IntoIterator<Item = String>) {
    let (mut process, client) = receiver(project, flags).await;
    push_raw(&client, lines.into_iter().collect()).await;
    assert_eq!(process.stop("TERM").await, 0);
}

/// Ten minutes with a line a second. In minute 5 the till fails.
fn shop() -> impl Iterator<Item = String> {
    (0..600).map(|n| match n % 2 {
        0 if n / 60 == 5 => entry(n, "till", &format!("card reader 10.0.0.{} refused write {n}", n % 200)),
        0 => entry(n, "till", &format!("receipt {n} printed")),
        _ => entry(n, "oven", &format!("level=info timeout=30s loaf={n}")),
    })
}
