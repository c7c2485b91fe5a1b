//! Lines that a release has removed neither come back nor count as lost.
//!
//! No test sets a retention or a size limit, so only the release's records explain the removals.

use tailwater_integration::client::{self, QueryLine};
use tailwater_integration::fixtures::{ALL, DELETE_TENANT, Machine, START, batch_lines, settings, stop};
use tailwater_integration::read::warnings;

use crate::{FIRST_WITH_TIES, assert_blocks, flush, machine};

/// The first midnight of the lines, in nanoseconds.
const SECOND_DAY: i64 = START + 4 * 3_600_000_000_000;

/// Returns the lines that the size limit, retention and the executed delete request have left.
fn stored_lines() -> Vec<QueryLine> {
    let mut lines = batch_lines(DELETE_TENANT, [0]);
    lines.retain(|line| line.timestamp >= SECOND_DAY && !line.labels.contains("mail") && !line.line.contains("card="));
    lines
}

#[tokio::test]
async fn repair_brings_no_removed_line_back() {
    let machine = machine(FIRST_WITH_TIES, "removals");
    // The list of delete requests would explain one of the removals too.
    for name in ["manifest.json", "deletes.json"] {
        for path in machine.files("data/store", name) {
            std::fs::remove_file(path).unwrap();
        }
    }

    machine.run("storage repair").await;
    assert_blocks("repaired", &machine.data(), DELETE_TENANT, &stored_lines()).await;
}

#[tokio::test]
async fn backup_takes_no_removed_line_for_lost() {
    let machine = machine(FIRST_WITH_TIES, "removals");
    let server = machine.start(&settings()).await;
    machine.run(&format!("storage backup backup --addr {}", server.url())).await;
    stop(server).await;

    machine.run("storage restore backup --data-dir second").await;
    assert_blocks("restored", &machine.project.path("second"), DELETE_TENANT, &stored_lines()).await;
}

#[tokio::test]
async fn emptied_store_gets_no_removed_line_back() {
    let machine = machine(FIRST_WITH_TIES, "removals");
    machine.remove("data/store");
    let server = machine.start(&settings()).await;
    flush(&server).await;
    stop(server).await;

    // The pending request is gone with the store, so it could no longer hide its lines.
    let mut expected = stored_lines();
    expected.retain(|line| !line.line.contains("phone="));
    assert_blocks("flushed again", &machine.data(), DELETE_TENANT, &expected).await;
}

#[tokio::test]
async fn mark_does_not_warn_of_another_tenants_removal() {
    assert_eq!(warnings_of_marks(&machine(FIRST_WITH_TIES, "removals")).await, ["", ""]);
}

#[tokio::test]
async fn mark_from_before_a_removal_without_a_tenant_warns() {
    // Release 0.3.0 notes only the time, and drops the other fields.
    let machine = machine(FIRST_WITH_TIES, "removals");
    let path = machine.project.path("data/store/.removals");
    let mut record: serde_json::Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    record.as_object_mut().unwrap().remove("unrecorded").unwrap();
    std::fs::write(path, record.to_string()).unwrap();

    let [old, new] = warnings_of_marks(&machine).await;
    assert!(old.contains("has removed lines"), "{old}");
    assert_eq!(new, "");
}

/// Returns the warnings after the release's mark and a new one. Their tenant has all its lines.
async fn warnings_of_marks(machine: &Machine) -> [String; 2] {
    let server = machine.start(&settings()).await;
    // Until it is flushed, the retired WAL answers in place of the blocks.
    flush(&server).await;

    let mark = machine.note("mark");
    let answer = server.tenant("blue").get_with("/api/v1/arrivals", &[("query", ALL), ("after", &mark)]).await.json();
    assert_eq!(client::lines(&answer).len(), 1, "{answer}");

    let mark = client::text(&server.tenant("blue").get("/api/v1/mark").await.json()["data"]["mark"]);
    let response = server.tenant("blue").get_with("/api/v1/arrivals", &[("query", ALL), ("after", &mark)]).await;
    assert_eq!(response.status, 200);
    [warnings(&answer).concat(), warnings(&response.json()).concat()]
}
