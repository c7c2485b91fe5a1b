//! The things that readers keep: marks, cursors, credentials, sessions, captures and saved views.

use std::path::Path;

use serde_json::json;
use tailwater_integration::fixtures::scenes::{VIEWS, access_settings};
use tailwater_integration::fixtures::{ALL, Machine, batch, line_id, page, settings, stop};
use tailwater_integration::{Batch, Tail, client};

use crate::{flush, push};

/// Two views that together have every key.
const VIEWS_FILE: &str = r"views:
  - name: slow
    filter: service_name=postgres took>100
    default_for: postgres
    since: 6h
    tab: chart
    columns: [took, user]
    whole_lines: true
    newest_first: true
    search_in: [statement]
    fields:
      - regexp: 'duration: (?P<took>[\d.]+) ms'
    charts:
      - {show: p95, of: took, by: user, top: 3, filter: env=prod, title: Slowest users}
  - name: Störung / 100%
    from: '2026-01-05T20:00:00Z'
    to: '2026-01-06T00:00:00Z'
    tab: patterns
";

/// Writes a killed server with the batches 0 to 2, of which the last is only in its log. One mark
/// is before batch 1, and one within it.
pub(crate) async fn write_marks(fixture: &Path) {
    let mut machine = Machine::default();
    let server = machine.start(&settings()).await;
    let nodes = [server.addr(); 2];
    let client = server.tenant("blue");

    push(&nodes, 0).await;
    let mark = client::text(&client.get("/api/v1/mark").await.json()["data"]["mark"]);
    push(&nodes, 1).await;
    flush(&client).await;
    push(&nodes, 2).await;

    let arrivals =
        client.get_with("/api/v1/arrivals", &[("query", ALL), ("after", &mark), ("limit", "70")]).await.json();
    let received: Vec<_> = client::lines(&arrivals).iter().map(|line| line_id(&line.line)).collect();
    machine.notes["marks"] =
        json!([{"mark": mark, "received": []}, {"mark": arrivals["data"]["mark"], "received": received}]);
    machine.notes["page"] = page(&client, "true", 70).await;

    server.kill().await;
    machine.pack(fixture);
}

/// Writes a server with access control and two lines. A tail and the viewer of a session have got
/// the first, and Grafana has got both.
pub(crate) async fn write_access(fixture: &Path) {
    let mut machine = Machine::default();
    for (name, role) in [("admin", "admin"), ("reader", "read"), ("revoked", "read")] {
        let created = machine.run(&format!("token create {name} --role {role} --file tokens.yaml")).await;
        machine.notes[name] = json!(created.stdout().trim());
    }
    machine.run("token revoke revoked --file tokens.yaml").await;

    let server = machine.start(&access_settings(&machine)).await;
    let admin = server.client().bearer(&machine.note("admin"));
    let headers = [("Content-Type", "application/json")];

    let body = json!({"token": machine.note("reader")});
    let reply = server.client().send("POST", "/session", &headers, body.to_string()).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    machine.notes["cookie"] = json!(reply.header("set-cookie").split(';').next());

    let body = json!({"selector": ALL, "timeout_seconds": 3600, "reason": "an upgrade"});
    let session = admin.send("POST", "/api/v1/stream/start", &headers, body.to_string()).await.json()["session"].take();
    let target = format!("/api/v1/stream/ws/{}?resume=true", client::text(&session["id"]));
    machine.notes["session"] = session;

    let mut viewer = Tail::open(&admin, &target).await.expect("the session runs");
    let mut grafana = admin.clone().header("User-Agent", "Grafana/12.0").tail(&[("query", ALL)]).await;
    let mut tail = admin.tail(&[("query", ALL), ("resume", "true")]).await;
    admin.push_ok(&Batch::one(r#"{app="shop"}"#, "seen")).await;
    machine.notes["tail_token"] = tail.frame().await["resume"].take();
    machine.notes["viewer_token"] = viewer.log_message().await["resume"].take();

    admin.push_ok(&Batch::one(r#"{app="shop"}"#, "seen by Grafana")).await;
    grafana.lines(2).await;
    stop(server).await;
    machine.pack(fixture);
}

/// Writes a signed capture of batch 0, and its snapshot.
pub(crate) async fn write_capture(fixture: &Path) {
    let machine = Machine::default();
    let server = machine.start(&settings()).await;
    server.client().push_ok(&batch("blue", 0)).await;

    let range = "--from 2026-01-05 --to 2026-01-08";
    machine.run(&format!("capture record {ALL} {range} --out capture --addr {}", server.url())).await;
    machine.run("capture sign capture").await;
    machine.run("capture snapshot capture --output snapshot.tar.zst").await;

    stop(server).await;
    machine.remove("data");
    machine.pack(fixture);
}

/// Writes a server with saved views, their export and a backup. Access control gives them an
/// author.
pub(crate) async fn write_views(fixture: &Path) {
    let mut machine = Machine::default();
    let created = machine.run("token create editor --role admin --tenant * --file tokens.yaml").await;
    let token = created.stdout().trim().to_owned();
    machine.project = machine.project.env("LOKI_BEARER_TOKEN", &token).env("LOKI_ORG_ID", "fake");

    let server = machine.start(&access_settings(&machine)).await;
    machine.project.write("views.yaml", VIEWS_FILE);
    machine.run(&format!("views apply views.yaml --addr {}", server.url())).await;
    let exported = machine.run(&format!("views export --addr {}", server.url())).await;
    machine.project.write("views.yaml", exported.stdout());

    machine.notes["views"] = server.tenant("fake").bearer(&token).get(VIEWS).await.json()["views"].take();
    machine.run(&format!("storage backup backup --addr {}", server.url())).await;
    stop(server).await;
    machine.pack(fixture);
}
