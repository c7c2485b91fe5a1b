//! Small snapshots, captures and pushes get a refusal or a right result within 512 MiB.

use serde_json::{Value, json};
use tailwater_integration::collector::{Process, Project};
use tailwater_integration::push::otlp_protobuf;
use tar::{EntryType, Header};

use crate::{entries, entry, receiver, words};

const MIB: usize = 1 << 20;
const TIME: &str = "2026-03-01T10:00:00Z";
/// The item of an array whose tree is largest for its text.
const COSTLY_ITEM: &str = r#"{"":0},"#;

async fn run_capped(project: &Project, line: &str, code: i32) -> Process {
    project.run_capped(&words(&format!("capture {line}")), code).await
}

fn frame(content: impl AsRef<[u8]>) -> Vec<u8> {
    zstd::encode_all(content.as_ref(), 1).unwrap()
}

/// Frames of zstd with `mib` MiB of one byte, a multiple of 8. Only the first is compressed.
fn run_of(byte: u8, mib: usize) -> Vec<u8> {
    frame(vec![byte; 8 * MIB]).repeat(mib / 8)
}

fn header(kind: EntryType, name: &str, size: usize) -> Vec<u8> {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_path(name).unwrap();
    header.set_size(size as u64);
    header.set_cksum();
    header.as_bytes().to_vec()
}

/// A file of a snapshot.
fn member(name: &str, content: impl AsRef<[u8]>) -> Vec<u8> {
    let content = content.as_ref();
    let padding = vec![0; content.len().next_multiple_of(512) - content.len()];
    frame([&header(EntryType::Regular, name, content.len()), content, &padding].concat())
}

fn costly_array(mib: usize) -> String {
    format!("[{}0]", COSTLY_ITEM.repeat(mib * MIB / COSTLY_ITEM.len()))
}

#[tokio::test]
async fn snapshots_beyond_a_bound_are_refused() {
    let project = Project::new();
    let huge = |kind, name| [frame(header(kind, name, 1200 * MIB)), run_of(0xff, 1200)].concat();
    let folders = frame(header(EntryType::Directory, "a", 0).repeat(1000)).repeat(101);
    let endless = [member("a.jsonl", entry(0, "a", "kept")), run_of(0, 1200)].concat();

    for (snapshot, reason) in [
        (huge(EntryType::GNULongName, "name"), "a header is larger than 1 MiB"),
        (huge(EntryType::GNULongLink, "link"), "a header is larger than 1 MiB"),
        (huge(EntryType::XHeader, "pax"), "a header is larger than 1 MiB"),
        (huge(EntryType::XGlobalHeader, "pax"), "unpacks to more than"),
        (huge(EntryType::Regular, "index.jsonl"), "unpacks to more than"),
        (endless, "unpacks to more than"),
        (folders, "has more than 100,000 entries"),
    ] {
        project.write("c.tar.zst", snapshot);
        let stderr = run_capped(&project, "inspect c.tar.zst", 1).await.stderr();
        assert!(stderr.contains(reason), "{reason}: {stderr}");
    }
}

#[tokio::test]
async fn captures_that_compress_well_still_open() {
    let project = Project::new();
    let line = entry(0, "a", &"at frame ".repeat(7000));
    let name = format!("{}.jsonl", "n".repeat(200));
    project.write(&format!("capture/{name}"), line.repeat(200));

    run_capped(&project, "snapshot capture -o c.tar.zst", 0).await;
    assert!(project.path("c.tar.zst").metadata().unwrap().len() < 200 * line.len() as u64 / 1000);
    assert_eq!(run_capped(&project, "grep frame c.tar.zst --count", 0).await.lines(), [format!("{name}\t200")]);
}

#[tokio::test]
async fn oversized_index_and_metadata_cost_no_line() {
    let project = Project::new();
    let data = member("a.jsonl", entry(0, "a", "kept"));
    let no_text = [frame(header(EntryType::Regular, "index.jsonl", 128 * MIB)), run_of(0xff, 128)].concat();

    let names: String = (0..100_000).map(|name| format!(r#""{name}":{{"":1}},"#)).collect();
    let many_labels: String = (0..15)
        .map(|file| {
            let totals = format!(r#""file":"{file}.jsonl","from":"{TIME}","to":"{TIME}","lines":1,"bytes":1"#);
            format!("{{{totals},\"labels\":{{{names}\"a\":{{}}}}}}\n")
        })
        .collect();

    for (part, warning) in [
        (no_text, "index.jsonl: 1 line unreadable"),
        (member("index.jsonl", "\n".repeat(MIB)), "index.jsonl: only 100,002 lines are read"),
        (member("index.jsonl", many_labels), "in all 15 lines known to be missing"),
        (member("metadata.json", format!(r#"{{"a":{}}}"#, costly_array(8))), "it has more than 100000 values"),
    ] {
        project.write("c.tar.zst", [data.as_slice(), &part].concat());
        let grep = run_capped(&project, "grep kept c.tar.zst", 0).await;

        assert_eq!(grep.lines().len(), 1);
        assert!(grep.stderr().contains(warning), "{warning}: {}", grep.stderr());
    }
}

#[tokio::test]
async fn oversized_lines_are_reported_and_their_neighbours_read() {
    let project = Project::new();
    let between = |lines: Vec<u8>| [frame(entry(0, "a", "before")), lines, frame(entry(1, "a", "after"))].concat();
    let line_of = |byte, mib| [run_of(byte, mib), frame("\n")].concat();
    let nested = format!("{{\"ts\":\"{TIME}\",\"msg\":\"nested\",\"other\":{}}}\n", costly_array(6));

    for (lines, count, warning) in [
        (line_of(0xff, 600), 2, "a line is longer than 128 MiB"),
        (line_of(0xff, 40), 2, "1 line unreadable: \"(longer than 32 MiB)"),
        (frame(nested), 3, ""),
    ] {
        project.write("capture/a.jsonl.zst", between(lines));
        let grep = run_capped(&project, "grep '' capture", 0).await;

        assert_eq!(grep.lines().len(), count);
        assert!(grep.stderr().contains(warning), "{warning}: {}", grep.stderr());
    }
}

#[tokio::test]
async fn receiver_keeps_nested_values_as_text_or_refuses_them() {
    let project = Project::new();
    let (mut process, client) = receiver(&project, "--compress=false").await;
    let push = async |path: &str, content_type: &str, body: &[u8]| {
        let headers = [("Content-Encoding", "zstd"), ("Content-Type", content_type)];
        client.send("POST", path, &headers, frame(body)).await
    };

    let array = costly_array(6);
    let resource = "x".repeat(MIB);
    let otlp = otlp_protobuf(&[("large", resource.as_str())], &vec![(1, "line", &[][..]); 600]);
    let raw = |field: &str, array: &str| format!(r#"{{"msg":"raw","{field}":{{"a":{array}}}}}"#).into_bytes();
    let lax = format!(r#"{{"streams":[{{"values":[["now",{array}]]}}]}}"#).into_bytes();

    for (path, content_type, body, status) in [
        ("/logtap/raw", "application/json", raw("labels", &costly_array(1)), 413),
        ("/logtap/raw", "application/json", raw("meta", &array), 204),
        ("/loki/api/v1/push", "application/json", lax, 204),
        ("/otlp/v1/logs", "application/x-protobuf", otlp, 413),
    ] {
        let reply = push(path, content_type, &body).await;
        assert_eq!(reply.status, status, "{path}: {}", reply.text());
        process.assert_within_memory_cap();
    }
    assert_eq!(process.stop("TERM").await, 0);

    let stored: Vec<Value> = entries(&project, "capture").await;
    assert_eq!(stored.len(), 2);
    assert!(stored[0]["meta"] == json!({"a": array}) && stored[1]["msg"] == array);
}

#[tokio::test]
async fn parallel_pushes_stay_within_the_memory_cap() {
    let project = Project::new();
    let (process, client) = receiver(&project, "--compress=false").await;

    // The labels of each line make the batch larger than a receiver takes.
    let values = vec![json!(["1", ""]); 300];
    let push = json!({"streams": [{"stream": {"a": "x".repeat(MIB / 2)}, "values": values}]}).to_string();
    let body = frame(push);
    let headers = [("Content-Encoding", "zstd"), ("Content-Type", "application/json")];

    let pushes = (0..8).map(|_| client.send("POST", "/loki/api/v1/push", &headers, body.clone()));
    for reply in futures_util::future::join_all(pushes).await {
        assert!([413, 429].contains(&reply.status), "{}", reply.text());
    }
    process.assert_within_memory_cap();
}

#[tokio::test]
async fn aliases_of_rule_files_are_bounded() {
    let project = Project::new();
    project.write("rules.yaml", format!("a: &x {}\nb: [{}]\n", "x".repeat(100_000), "*x, ".repeat(10_000)));

    let stderr = run_capped(&project, "recv --listen 127.0.0.1:0 --alert-rules rules.yaml", 2).await.stderr();
    assert!(stderr.contains("rules.yaml:2:") && stderr.contains("aliases repeat more than 16 MiB"), "{stderr}");
}
