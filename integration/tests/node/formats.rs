//! The score of the binary on the labelled formats in `integration/formats`.
//!
//! Each format is sent by `agent --time auto` and read back with `| detect`. Its entries are also
//! pushed as any other client would, to score the levels that the server finds alone.
//! `TAILWATER_TEST_FORMATS` names another folder, and `--nocapture` shows the table and the misses.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde_json::Value;
use tailwater_integration::client::{nanoseconds, text};
use tailwater_integration::server::command;
use tailwater_integration::{Batch, Server, now_ns};

const GOAL_PERCENT: f64 = 97.0;
const DAY: i64 = 24 * 3600 * 1_000_000_000;
/// The labels have times in milliseconds.
const TIME_TOLERANCE: i64 = 1_000_000;
/// Room for the dates of the files, whenever the test runs.
const CONFIG: &str = "limits_config: {reject_old_samples: false, max_query_length: 0s, creation_grace_period: 87600h}";

/// An entry of a format with its right reading.
struct Labelled {
    text: String,
    reading: Value,
}

/// An entry as the server returns it.
struct Stored {
    text: String,
    time: i64,
    labels: Value,
}

#[derive(Default)]
struct Tally {
    right: u32,
    all: u32,
}

#[derive(Default)]
struct Score {
    by_question: BTreeMap<&'static str, Tally>,
    misses: Vec<String>,
}

impl Score {
    fn add(&mut self, question: &'static str, is_right: bool, entry: &Labelled, found: Option<&Stored>) {
        let tally = self.by_question.entry(question).or_default();
        tally.all += 1;
        tally.right += u32::from(is_right);

        if !is_right {
            let labels = found.map(|found| found.labels.to_string()).unwrap_or_default();
            self.misses.push(format!("{question}: {:?} {labels}", entry.text.lines().next().unwrap_or_default()));
        }
    }

    /// Scores the entries of one format. One that is cut wrongly is wrong in every respect.
    fn add_format(&mut self, entries: &[Labelled], sent: &[Stored], pushed: &[Stored]) {
        let found: Vec<_> = entries.iter().map(|entry| find(entry, sent)).collect();
        for (entry, stored) in entries.iter().zip(found.iter().copied()) {
            let wanted = &entry.reading;
            let mut add = |question, is_right: &dyn Fn(&Stored) -> bool| {
                self.add(question, stored.is_some_and(is_right), entry, stored);
            };

            add("boundaries", &|_| true);
            add("level", &|stored| has_level(stored, wanted));
            add("message", &|stored| stored.labels["detected_message"] == wanted["message"]);
            add("error", &|stored| stored.labels["detected_error"] == wanted["error"]);
            add("id", &|stored| stored.labels["correlation_id"] == wanted["id"]);
            add("group", &|stored| has_group(stored, wanted, entries, &found));
            if let Some(time) = wanted["time"].as_str() {
                let time = time.parse::<jiff::Timestamp>().unwrap().as_nanosecond() as i64;
                add("time", &|stored| (stored.time - time).abs() <= TIME_TOLERANCE);
            }
            if let Some(fields) = wanted["fields"].as_object() {
                let as_label = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
                add("fields", &|stored| fields.iter().all(|(name, value)| stored.labels[name] == as_label(value)));
            }

            let pushed = find(entry, pushed);
            self.add("level when pushed", pushed.is_some_and(|stored| has_level(stored, wanted)), entry, pushed);
        }
    }
}

fn find<'a>(entry: &Labelled, stored: &'a [Stored]) -> Option<&'a Stored> {
    stored.iter().find(|stored| stored.text.trim_end() == entry.text.trim_end())
}

fn has_level(stored: &Stored, wanted: &Value) -> bool {
    let level = text(&stored.labels["detected_level"]).replace("critical", "fatal");
    level == wanted["level"].as_str().unwrap_or("unknown") || wanted["also"] == level
}

/// Returns true if exactly the entries of its group have its shape.
fn has_group(stored: &Stored, wanted: &Value, entries: &[Labelled], found: &[Option<&Stored>]) -> bool {
    entries.iter().zip(found).all(|(other, found)| {
        let has_shape = found.is_some_and(|found| found.labels["detected_shape"] == stored.labels["detected_shape"]);
        has_shape == (other.reading["group"] == wanted["group"])
    })
}

fn entries_of(format: &Value) -> Vec<Labelled> {
    let mut lines = format["text"].as_str().unwrap().split('\n');
    let entry = |reading: &Value| {
        let own: Vec<_> = lines.by_ref().take(reading["lines"].as_u64().unwrap() as usize).collect();
        Labelled { text: own.join("\n"), reading: reading.clone() }
    };
    format["entries"].as_array().unwrap().iter().map(entry).collect()
}

async fn send_with_agent(server: &Server, name: &str, format: &Value) {
    let file = server.folder().join(format!("{name}.log"));
    std::fs::write(&file, text(&format["text"])).unwrap();

    let mut agent = command(["agent", "--no-follow", "--multiline", "--time", "auto", "--addr", &server.url()]);
    agent.args(["--input-zone", &text(&format["zone"]), "--label", &format!("sent={name}")]);
    agent.arg("--state").arg(file.with_extension("state")).arg(&file);

    let output = agent.output().await.unwrap();
    assert!(output.status.success(), "{name}: {}", String::from_utf8_lossy(&output.stderr));
}

async fn push(server: &Server, name: &str, entries: &[Labelled]) {
    let mut batch = Batch::new();
    for (time, entry) in (now_ns()..).zip(entries) {
        batch = batch.line(&format!(r#"{{pushed="{name}"}}"#), time, &entry.text);
    }
    server.client().push_ok(&batch).await;
}

async fn read(server: &Server, label: &str, name: &str) -> Vec<Stored> {
    let query = format!(r#"{{{label}="{name}"}} | detect"#);
    let start = (now_ns() - 30 * 365 * DAY).to_string();
    let end = (now_ns() + 365 * DAY).to_string();
    let params = [("query", query.as_str()), ("start", &start), ("end", &end), ("limit", "5000")];

    let reply = server.client().get_with("/loki/api/v1/query_range", &params).await;
    assert_eq!(reply.status, 200, "{}", reply.text());

    let mut stored = Vec::new();
    for stream in reply.json()["data"]["result"].as_array().unwrap() {
        for value in stream["values"].as_array().unwrap() {
            stored.push(Stored {
                text: text(&value[1]),
                time: nanoseconds(&value[0]),
                labels: stream["stream"].clone(),
            });
        }
    }
    stored
}

fn format_files() -> Vec<PathBuf> {
    let own = || Path::new(env!("CARGO_MANIFEST_DIR")).join("formats");
    let folder = std::env::var_os("TAILWATER_TEST_FORMATS").map_or_else(own, PathBuf::from);

    let mut files: Vec<_> = folder.read_dir().unwrap().map(|entry| entry.unwrap().path()).collect();
    files.retain(|file| file.extension().is_some_and(|extension| extension == "json"));
    files.sort();
    files
}

#[tokio::test]
async fn common_formats_are_read_right() {
    let server = Server::with_config(CONFIG).await;
    let mut score = Score::default();
    for file in format_files() {
        let name = file.file_stem().unwrap().to_str().unwrap();
        let format: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
        let entries = entries_of(&format);

        send_with_agent(&server, name, &format).await;
        push(&server, name, &entries).await;
        score.add_format(&entries, &read(&server, "sent", name).await, &read(&server, "pushed", name).await);
    }

    println!("{}", score.misses.join("\n"));
    let mut missed_goals = Vec::new();
    for (question, Tally { right, all }) in &score.by_question {
        let percent = 100.0 * f64::from(*right) / f64::from(*all);
        println!("{question:<18} {right:>4} of {all:>4}  {percent:5.1} %");
        if percent < GOAL_PERCENT {
            missed_goals.push(question);
        }
    }
    assert!(!score.by_question.is_empty() && missed_goals.is_empty(), "below {GOAL_PERCENT} %: {missed_goals:?}");
}
