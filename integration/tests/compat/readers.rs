//! Marks, cursors, credentials, sessions, bookmarks and captures of a release.

use serde_json::Value;
use tailwater_integration::client::{self, QueryLine};
use tailwater_integration::fixtures::scenes::access_settings;
use tailwater_integration::fixtures::{ALL, Machine, assert_same_lines, batch_lines, line_id, page, settings};
use tailwater_integration::read::warnings;
use tailwater_integration::rules::items;
use tailwater_integration::{Batch, Client, Tail};

use crate::{LAST_WITH_VERSION_1, flush, machine, push, test_each_release};

const LABELS: &str = "/loki/api/v1/labels";

async fn arrivals(client: &Client, mut mark: String) -> Vec<QueryLine> {
    let mut lines = Vec::new();
    for _ in 0..100 {
        let answer = client.get_with("/api/v1/arrivals", &[("query", ALL), ("after", &mark)]).await.json();
        assert!(warnings(&answer).is_empty(), "{:?}", warnings(&answer));
        lines.extend(client::lines(&answer));
        if answer["data"]["more"] == false {
            return lines;
        }
        mark = client::text(&answer["data"]["mark"]);
    }
    panic!("the arrivals do not end");
}

async fn assert_marks(when: &str, machine: &Machine, client: &Client, batches: u32) {
    for stored in machine.notes["marks"].as_array().unwrap() {
        let mut expected = batch_lines("blue", 1..batches);
        expected.retain(|line| !items(&stored["received"]).contains(&line_id(&line.line).into()));
        assert_same_lines(when, arrivals(client, client::text(&stored["mark"])).await, expected);
    }
}

test_each_release!(marks_and_cursor_continue_exactly);
async fn marks_and_cursor_continue_exactly(release: &str) {
    let machine = machine(release, "marks");
    let server = machine.start(&settings()).await;
    let client = server.tenant("blue");
    assert_marks("opened", &machine, &client, 3).await;

    let first = &machine.notes["page"];
    let rest = page(&client, &client::text(&first["cursor"]), 5_000).await;
    assert_same_lines("pages", [client::lines(first), client::lines(&rest)].concat(), batch_lines("blue", 0..3));

    push(&server, 3).await;
    flush(&server).await;
    assert_marks("after a flush", &machine, &client, 4).await;
}

test_each_release!(tokens_and_cookie_keep_their_rights: from_fbbe21d, from_52df84b4, from_2d01853a);
async fn tokens_and_cookie_keep_their_rights(release: &str) {
    let machine = machine(release, "access");
    let Some(server) = machine.start_back_then(&access_settings(&machine)).await else { return };

    let reader = server.client().bearer(&machine.note("reader"));
    assert_eq!(reader.get(LABELS).await.status, 200);
    assert_eq!(reader.push(&Batch::one(r#"{app="shop"}"#, "refused")).await.status, 403);
    // 0.2.0 signed cookies with a key in the store, with which any reader of that could forge one.
    let status = if release == LAST_WITH_VERSION_1 { 401 } else { 200 };
    assert_eq!(server.client().header("Cookie", &machine.note("cookie")).get(LABELS).await.status, status);
    assert_eq!(server.client().bearer(&machine.note("revoked")).get(LABELS).await.status, 401);
}

async fn texts(mut tail: Tail, count: usize) -> Vec<String> {
    tail.lines(count).await.into_iter().map(|line| line.line).collect()
}

test_each_release!(session_tail_and_grafana_continue_under_access_control: from_fbbe21d, from_52df84b4, from_2d01853a);
async fn session_tail_and_grafana_continue_under_access_control(release: &str) {
    let machine = machine(release, "access");
    let Some(server) = machine.start_back_then(&access_settings(&machine)).await else { return };
    let admin = server.client().bearer(&machine.note("admin"));
    admin.push_ok(&Batch::new().line(r#"{app="shop"}"#, machine.packed_at(), "new")).await;

    let tail = admin.tail(&[("query", ALL), ("resume", &machine.note("tail_token"))]).await;
    assert_eq!(texts(tail, 2).await, ["seen by Grafana", "new"]);
    let grafana = admin.clone().header("User-Agent", "Grafana/12.0").tail(&[("query", ALL)]).await;
    assert_eq!(texts(grafana, 1).await, ["new"]);

    let released = &machine.notes["session"];
    let id = client::text(&released["id"]);
    let found = admin.get(&format!("/api/v1/stream/sessions/{id}")).await.json();
    for key in ["status", "owner", "reason", "started_at", "expires_at"] {
        assert_eq!(found["session"][key], released[key].as_str().unwrap(), "{key}");
    }

    let target = client::target(&format!("/api/v1/stream/ws/{id}"), &[("resume", &machine.note("viewer_token"))]);
    let mut viewer = Tail::open(&admin, &target).await.unwrap();
    for expected in ["seen by Grafana", "new"] {
        assert_eq!(viewer.log_message().await["message"], expected);
    }
}

fn captured_line(json: &str) -> QueryLine {
    let mut entry: Value = serde_json::from_str(json).unwrap();
    for (name, value) in entry["meta"].take().as_object().into_iter().flatten() {
        entry["labels"][name] = value.clone();
    }

    let time: jiff::Timestamp = client::text(&entry["ts"]).parse().unwrap();
    let timestamp = time.as_nanosecond().try_into().unwrap();
    QueryLine { labels: client::labels(&entry["labels"]), timestamp, line: client::text(&entry["msg"]) }
}

test_each_release!(capture_and_its_snapshot_have_all_lines: from_fbbe21d, from_52df84b4);
async fn capture_and_its_snapshot_have_all_lines(release: &str) {
    let machine = machine(release, "capture");
    machine.run("capture sign --verify capture").await;
    machine.run("capture snapshot --extract snapshot.tar.zst --output extracted").await;

    for folder in ["capture", "extracted"] {
        let output = machine.run(&format!("capture grep . {folder}")).await.stdout();
        assert_same_lines(folder, output.lines().map(captured_line).collect(), batch_lines("blue", [0]));
    }
}
