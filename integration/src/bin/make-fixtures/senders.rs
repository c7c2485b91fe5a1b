//! The states of `agent`, `stream` and `import`.

use std::path::Path;

use serde_json::json;
use tailwater_integration::collector::wait_for_entries;
use tailwater_integration::fixtures::scenes::{
    IMPORTED_BATCHES, agent_command, file_text, import_command, stream_command,
};
use tailwater_integration::fixtures::{ALL, Machine, batch, query, settings, stop, wait_for_agent, write_gzip};
use tailwater_integration::{ReservedPort, Server, eventually};

/// Writes a killed agent. It has sent the lines 0 to 9, has the next ten in its disk buffer, and
/// has not read ten more.
pub(crate) async fn write_agent(fixture: &Path) {
    let mut machine = Machine::default();
    let server = Server::with_config(&settings().yaml()).await;

    machine.project.write("logs/app.log", file_text(0..10));
    let mut agent = machine.spawn(&agent_command(&server.url()));
    let entries = wait_for_entries(&server.client(), r#"{host="edge"}"#, 10).await;
    machine.notes["labels"] = json!(entries[0].labels);
    machine.notes["agent_id"] = json!(wait_for_agent(&server.client()).await);
    assert_eq!(agent.stop("TERM").await, 0);

    let closed = ReservedPort::any();
    machine.project.append("logs/app.log", file_text(10..20));
    let mut agent = machine.spawn(&agent_command(&format!("http://{}", closed.addr)));
    let state = &machine.files("../home", ".state")[0];
    let position = format!(r#""offset":{},"#, file_text(0..20).len());
    eventually("the lines to be in the disk buffer", async || {
        std::fs::read_to_string(state).is_ok_and(|text| text.contains(&position))
    })
    .await;
    agent.stop("KILL").await;

    machine.project.append("logs/app.log", file_text(20..30));
    machine.pack(fixture);
}

/// Writes a `stream` that has sent the lines 0 to 19 of a compressed and a plain file.
pub(crate) async fn write_stream(fixture: &Path) {
    let machine = Machine::default();
    let server = Server::with_config(&settings().yaml()).await;

    write_gzip(&machine.project.path("logs/old.log"), file_text(0..10).as_bytes());
    machine.project.write("logs/app.log", file_text(10..20));
    assert_eq!(machine.run(&stream_command(&server.url())).await.stdout(), file_text(0..20));
    machine.pack(fixture);
}

/// Writes an import that was killed while the destination's limit held it up, and its server.
pub(crate) async fn write_import(fixture: &Path) {
    let mut machine = Machine::default();
    let limit = "green: {ingestion_rate_mb: 0.00001, ingestion_burst_size_mb: 0.015}";
    let server = machine.start(&settings().set("overrides", limit)).await;
    for number in IMPORTED_BATCHES {
        server.tenant("blue").push_ok(&batch("blue", number)).await;
    }

    let mut import = machine.spawn(&import_command(&server.url()));
    import.wait_for_stderr("the import is slowed").await;
    import.stop("KILL").await;

    let copied = query(&server.tenant("green"), ALL).await.0.len();
    assert!(copied > 0, "the import must have begun");
    machine.notes["copied"] = json!(copied);
    machine.notes["url"] = json!(server.url());
    stop(server).await;
    machine.pack(fixture);
}
