//! `agent`, `stream` and `import` continue from the states of a release.
//!
//! The first two send to an empty server, which cannot hide a repeated line as a duplicate.

use std::path::{Path, PathBuf};

use ring::digest::{SHA256, digest};
use tailwater_integration::client::{self, QueryLine};
use tailwater_integration::fixtures::scenes::{
    IMPORTED_BATCHES, agent_command, file_text, import_command, stream_command,
};
use tailwater_integration::fixtures::{
    ALL, Machine, START, assert_same_lines, batch_lines, query, settings, wait_for_agent,
};
use tailwater_integration::read::RangeQuery;
use tailwater_integration::{Server, eventually, skip};

use crate::{FIRST_WITH_VERSION_2, machine, test_each_release};

/// Unpacks a machine whose state names its files by `/proc`, or skips the test.
fn collecting_machine(release: &str, name: &str) -> Option<Machine> {
    if !Path::new("/proc/self/cwd").exists() {
        skip(std::thread::current().name().unwrap_or(name), "it needs /proc");
        return None;
    }
    Some(machine(release, name))
}

/// Starts a server that takes the times of the disk buffer and of the present in any order.
async fn empty_server() -> Server {
    let settings =
        settings().set("limits_config", "creation_grace_period: 876000h").set("ingester", "max_chunk_age: 876000h");
    Server::with_config(&settings.yaml()).await
}

/// Returns all collected lines, sorted by their text.
async fn collected(machine: &Machine, server: &Server) -> Vec<QueryLine> {
    let recent = RangeQuery::all(r#"{host="edge"}"#);
    let query = RangeQuery { start: START, end: recent.end.max(machine.packed_at()), ..recent };
    let mut lines = query.read(&server.client()).await.unwrap().lines;
    lines.sort_by(|a, b| a.line.cmp(&b.line));
    lines
}

fn text_of(lines: &[QueryLine]) -> String {
    lines.iter().flat_map(|line| [&line.line, "\n"]).collect()
}

test_each_release!(agent_sends_its_disk_buffer_and_continues_its_file: from_fbbe21d, from_52df84b4);
async fn agent_sends_its_disk_buffer_and_continues_its_file(release: &str) {
    let Some(machine) = collecting_machine(release, "agent") else { return };
    let server = empty_server().await;

    let mut agent = machine.spawn(&agent_command(&server.url()));
    assert_eq!(wait_for_agent(&server.client()).await, machine.note("agent_id"));
    machine.project.append("logs/app.log", file_text(30..40));
    eventually("the lines to be sent", async || collected(&machine, &server).await.len() >= 30).await;
    assert_eq!(agent.stop("TERM").await, 0);

    let lines = collected(&machine, &server).await;
    assert_eq!(text_of(&lines), file_text(10..40));
    for line in lines {
        assert_eq!(line.labels, client::labels(&machine.notes["labels"]));
    }
    assert!(machine.files("../home", ".batch").is_empty());
}

test_each_release!(stream_reads_only_what_is_new);
async fn stream_reads_only_what_is_new(release: &str) {
    let Some(machine) = collecting_machine(release, "stream") else { return };
    let server = empty_server().await;

    machine.project.append("logs/app.log", file_text(20..30));
    assert_eq!(machine.run(&stream_command(&server.url())).await.stdout(), file_text(20..30));

    // This range has the lines only if they have got their own times.
    let (lines, _) = query(&server.client(), r#"{host="edge"}"#).await;
    assert_eq!(text_of(&lines), file_text(20..30));
}

/// Returns the path that docs/formats/import-state.md gives the state of the import.
fn import_state(machine: &Machine, url: &str) -> PathBuf {
    let hash = digest(&SHA256, [url, "blue", url, "green", "{}"].join("\n").as_bytes());
    let name = u64::from_be_bytes(hash.as_ref()[..8].try_into().unwrap());
    machine.project.home().join(format!("state/tailwater/imports/{name:016x}.json"))
}

#[tokio::test]
async fn import_copies_only_the_rest() {
    let machine = machine(FIRST_WITH_VERSION_2, "import");
    let server = machine.start(&settings()).await;

    // The server has another port now.
    std::fs::rename(import_state(&machine, &machine.note("url")), import_state(&machine, &server.url())).unwrap();
    let import = machine.run(&import_command(&server.url())).await;

    let expected = batch_lines("blue", IMPORTED_BATCHES);
    let rest = expected.len() as u64 - machine.notes["copied"].as_u64().unwrap();
    let said = import.stderr();
    assert!(said.contains("earlier runs have covered") && !said.contains("warning"), "{said}");
    assert!(said.contains(&format!("copied {rest} lines")), "{said}");
    assert_same_lines("imported", query(&server.tenant("green"), ALL).await.0, expected);
}
