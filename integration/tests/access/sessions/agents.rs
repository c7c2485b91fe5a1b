//! Agents: what they send, when, and as whom.

use std::sync::atomic::Ordering;
use std::time::Duration;

use serde_json::{Value, json};
use tailwater_integration::{Batch, Client, eventually};

use super::{Agent, Link, Socket, agent_with_status, error, post, refusal, session, setup, start};
use crate::support::{admin, assert_fields, audited, entry, holder, reload, replace_file, texts};

const OF_AGENTS: &str = r#"{agent_id=~".+"}"#;

#[tokio::test]
async fn an_agent_sends_counts_always_and_lines_on_demand() {
    let setup = setup().set("agents", "report_interval: 1s").set("sessions", "idle_timeout: 1s");
    let server = setup.start().await;
    let (reader, agent) = (holder(&server, "read"), Agent::start(server.addr(), &["--on-demand", "--redact", "email"]));
    agent.write("INFO 1\nERROR 2 ann@example.com\nWARN 3\n");
    let id = agent_with_status(&reader, "online").await["id"].as_str().unwrap().to_owned();
    let counted = format!(
        r#"tailwater_agent_lines_total{{tenant="shop",agent="{id}",name="edge",source="app",level="error"}} 1"#
    );
    eventually("counts", async || holder(&server, "admin").get("/metrics/agents").await.text().contains(&counted))
        .await;
    assert_eq!(texts(&reader, OF_AGENTS).await, [""; 0]);

    let first = start(&reader, &json!({"agent_id": id, "history_seconds": 60, "filters": {"level": ["ERROR"]}})).await;
    let mut errors = Socket::join(&reader, &first, &[("resume", "true")]).await;
    assert_eq!(errors.lines(1).await, ["ERROR 2 [REDACTED:email]"]);
    let second =
        start(&reader, &json!({"agent_id": "edge", "history_seconds": 60, "filters": {"level": "warn"}})).await;
    let mut warnings = Socket::join(&reader, &second, &[]).await;
    assert_eq!(warnings.lines(2).await, ["ERROR 2 [REDACTED:email]", "WARN 3"]);
    agent.write("INFO 4\nERROR 5\n");
    let fifth = errors.next().await;
    assert_eq!((&fifth["message"], warnings.lines(1).await), (&json!("ERROR 5"), vec!["ERROR 5".to_owned()]));
    assert_eq!(texts(&reader, OF_AGENTS).await, ["ERROR 2 [REDACTED:email]", "WARN 3", "ERROR 5"]);

    post(&reader, "stop", &json!({ "session_id": second })).await;
    drop(errors);
    eventually("the pause", async || agent.errors().contains(&format!("{first} has no viewer"))).await;
    agent.write("ERROR 6\n");
    let two = counted.replace("} 1", "} 3");
    eventually("counts", async || holder(&server, "admin").get("/metrics/agents").await.text().contains(&two)).await;
    assert_eq!(texts(&reader, OF_AGENTS).await.len(), 3);
    let mut errors = Socket::join(&reader, &first, &[("resume", fifth["resume"].as_str().unwrap())]).await;
    assert_eq!(errors.lines(1).await, ["ERROR 6"]);
    assert_eq!(session(&reader, &first).await["lines"], 3);
}

#[tokio::test]
async fn line_numbers_count_traces_and_survive_a_restart() {
    let setup = setup();
    let server = setup.start().await;
    let reader = holder(&server, "read");
    let mut agent = Agent::start(server.addr(), &["--on-demand", "--multiline"]);
    agent.write("one\na.Error: b\n\tat c\nfour\n");
    agent_with_status(&reader, "online").await;

    let id = start(&reader, &json!({"agent_id": "edge", "history_seconds": 60})).await;
    let mut viewer = Socket::join(&reader, &id, &[]).await;
    for number in [1, 2, 4] {
        assert_eq!(viewer.next().await["metadata"]["line"], number);
    }

    let state = agent.folder.path().join("state");
    eventually("the position", async || std::fs::read_to_string(&state).unwrap().contains(r#""lines":4"#)).await;
    agent.kill().await;
    agent.write("five\n");
    agent.spawn();
    assert_eq!(viewer.until("message", "five").await["metadata"]["line"], 5);
}

#[tokio::test]
async fn agent_that_always_sends_numbers_lines_for_sessions_only() {
    let setup = setup();
    let server = setup.start().await;
    let reader = holder(&server, "read");
    let agent = Agent::start(server.addr(), &[]);
    agent_with_status(&reader, "online").await;
    agent.write("1\n");
    eventually("its line", async || texts(&reader, r#"{agent_id=~".+"} | line="""#).await == ["1"]).await;

    let mut viewer = Socket::join(&reader, &start(&reader, &json!({"agent_id": "edge"})).await, &[]).await;
    let mut number = 1;
    eventually("a number", async || {
        number += 1;
        agent.write(&format!("{number}\n"));
        viewer.next().await["metadata"]["line"] == number
    })
    .await;
}

#[tokio::test]
async fn list_has_the_queue_and_drops_of_agents_that_report_them() {
    let setup = setup().set("agents", "report_interval: 1s").set("limits_config", "max_line_size: 100");
    let server = setup.start().await;
    let reader = holder(&server, "read");
    let mut scripted = Socket::hello(&holder(&server, "other-agent"), "a-1", &json!({})).await;
    scripted.send(&json!({"type": "counts", "seq": 1})).await;
    assert_eq!(agent_with_status(&reader, "online").await["queue_bytes"], Value::Null);

    let listed = async |field: &str, is_wanted: fn(&Value) -> bool| {
        let agents = reader.get("/api/v1/agents").await.json();
        agents["agents"].as_array().unwrap().iter().any(|agent| is_wanted(&agent[field]))
    };
    scripted.send(&json!({"type": "counts", "seq": 2, "q": [4096, 0]})).await;
    eventually("the queue", async || listed("queue_bytes", |bytes| bytes == 4096).await).await;

    let agent = Agent::start(server.addr(), &[]);
    agent.write(&format!("{}\n", "x".repeat(200)).repeat(3));
    eventually("a rate", async || listed("drops_per_second", |rate| rate.as_f64() > Some(0.0)).await).await;
    eventually("the total", async || listed("dropped_lines", |lines| lines == 3).await).await;
}

#[tokio::test]
async fn an_agent_that_always_sends_is_listed() {
    let setup = setup().set("limits_config", "max_label_names_per_series: 3");
    let server = setup.start().await;
    let (reader, agent) = (holder(&server, "read"), Agent::start(server.addr(), &[]));
    agent.write("one\n");
    assert_eq!(agent_with_status(&reader, "online").await["on_demand"], false);
    eventually("its line", async || texts(&reader, OF_AGENTS).await == ["one"]).await;
    let mut viewer = Socket::join(&reader, &start(&reader, &json!({"agent_id": "edge"})).await, &[]).await;
    agent.write("two\n");
    assert_eq!(viewer.lines(1).await, ["two"]);
}

#[tokio::test]
async fn an_unnamed_agent_keeps_its_streams_except_for_sessions() {
    let server = tailwater_integration::Server::start().await;
    let (reader, mut agent) = (server.client(), Agent::start(server.addr(), &[]));
    agent.kill().await;
    agent.args.retain(|arg| !["--name", "edge"].contains(&arg.as_str()));
    agent.spawn();
    let mut listed = Value::Null;
    eventually("the agent", async || {
        listed = agent_with_status(&reader, "online").await;
        listed["name"] != "edge"
    })
    .await;
    agent.write("one\n");
    eventually("its line", async || texts(&reader, r#"{job="files", agent_id=""}"#).await == ["one"]).await;
    let id = start(&reader, &json!({"agent_id": listed["id"], "history_seconds": 60})).await;
    let mut viewer = Socket::join(&reader, &id, &[]).await;
    assert_eq!(viewer.next().await["reason"], "history_incomplete");
    eventually("a line with its ID", async || {
        agent.write("two\n");
        !texts(&reader, OF_AGENTS).await.is_empty()
    })
    .await;
    assert_eq!(viewer.lines(1).await, ["two"]);
}

#[tokio::test]
async fn a_breaking_link_shows_every_line_once() {
    const CUTS: usize = 4;
    // With this role the ingester stores a repeated push again.
    let setup = setup().role("support", json!({"rights": ["read"], "redact": ["all"]}));
    let server = setup.start().await;
    let link = Link::to(server.addr()).await;
    let (reader, agent) = (holder(&server, "read"), Agent::start(link.addr, &["--on-demand", "--batch-wait", "5ms"]));
    agent_with_status(&reader, "online").await;
    let id = start(&reader, &json!({"agent_id": "edge", "history_seconds": 60})).await;
    let writing = async {
        for first in (0..).step_by(10) {
            agent.write(&(first..first + 10).map(|number| format!("{number} from 192.0.2.1\n")).collect::<String>());
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let reading = async {
        let (remote, mut next, mut resume) =
            (Client::new(link.addr).bearer(&crate::support::token("read")), 0, "true".to_owned());
        for _ in 0..=CUTS {
            let mut viewer = Socket::join(&remote, &id, &[("resume", &resume)]).await;
            // The rest of what has arrived is dropped, as by a client that crashes.
            for _ in 0..777 {
                let message = viewer.next().await;
                assert_eq!(message["message"], format!("{next} from 192.0.2.1"), "{message}");
                (next, resume) = (next + 1, message["resume"].as_str().unwrap().to_owned());
            }
            link.cuts.send_replace(());
        }
    };
    tokio::select! {
        () = writing => {}
        () = reading => {}
    }
}

#[tokio::test]
async fn lines_that_the_buffer_overwrites_are_counted() {
    const LINES: u64 = 20_000;
    let setup = setup();
    let server = setup.start().await;
    let flags = ["--on-demand", "--history-buffer", "64KiB", "--max-rate", "64KiB"];
    let (reader, agent) = (holder(&server, "read"), Agent::start(server.addr(), &flags));
    agent_with_status(&reader, "online").await;
    let id = start(&reader, &json!({"agent_id": "edge", "history_seconds": 60})).await;
    let mut viewer = Socket::join(&reader, &id, &[("batch", "true")]).await;
    agent.write("first\n");
    viewer.lines(1).await;
    agent.write(&(0..LINES).map(|n| format!("{n} {}\n", crate::support::sha256(&n.to_string()))).collect::<String>());
    let (mut delivered, mut lost) = (0, 0);
    while delivered + lost < LINES {
        let message = viewer.next().await;
        assert!(message["type"] == "log" || message["reason"] == "agent_buffer", "{message}");
        (delivered, lost) =
            (delivered + u64::from(message["type"] == "log"), lost + message["count"].as_u64().unwrap_or(0));
    }
    assert!(delivered + lost == LINES && lost > 0, "{delivered} delivered, {lost} lost");
}

#[tokio::test]
async fn an_agent_keeps_its_id_and_a_session_tells_of_its_restart() {
    let setup = setup();
    let server = setup.start().await;
    let (reader, mut agent) = (holder(&server, "read"), Agent::start(server.addr(), &["--on-demand"]));
    let agent_id = agent_with_status(&reader, "online").await["id"].clone();
    agent.kill().await;
    agent_with_status(&reader, "offline").await;
    let offline = post(&reader, "start", &json!({ "agent_id": agent_id })).await;
    assert!(refusal(&offline) == (409, "agent_offline".into()) && error(&offline)["last_seen"].is_string());
    let id = start(&reader, &json!({"agent_id": agent_id, "wait": true, "history_seconds": 60})).await;
    assert_eq!(session(&reader, &id).await["status"], "waiting");
    let mut viewer = Socket::join(&reader, &id, &[("events", "all")]).await;
    assert_eq!(viewer.next().await["event"], "agent_offline");
    agent.write("one\n");
    agent.spawn();
    assert_eq!(viewer.until("type", "log").await["message"], "one");
    assert_eq!(session(&reader, &id).await["status"], "active");
    agent.kill().await;
    agent.spawn();
    assert_eq!(viewer.until("event", "lines_missing").await["reason"], "agent_restarted");
    assert_eq!(audited(&server, "agent.registered").len(), 1);
}

#[tokio::test]
async fn an_id_belongs_to_its_token() {
    let bound = entry("bound", "agent", &["shop"]) + "    agent: a-1\n";
    let setup = setup().tokens(&bound);
    let server = setup.start().await;
    let hello = async |token, id| Socket::hello(&holder(&server, token), id, &json!({})).await;
    let mut first = hello("agent", "a-1").await;
    assert_fields(
        &first.next().await,
        &json!({"type": "welcome", "protocol": 1, "report_seconds": 240, "sessions": []}),
    );
    first.send(&json!({"type": "later"})).await;
    assert_eq!(first.next().await, json!({"type": "unsupported", "what": "later"}));
    assert_eq!(hello("other-agent", "a-1").await.closed().await, (4403, "agent_id belongs to another token".into()));

    let forged = Batch::one(r#"{app="a", agent_id="a-1"}"#, "forged");
    let naming = |token, id| holder(&server, token).header("X-Tailwater-Agent", id);
    assert_eq!(naming("other-agent", "a-1").push(&forged).await.status, 403);
    naming("other-agent", "a-2").push_ok(&forged).await;
    holder(&server, "other-agent").push_ok(&forged).await;
    naming("push", "a-3").push_ok(&Batch::one(r#"{app="a"}"#, "no agent")).await;
    let values = holder(&server, "read").get("/loki/api/v1/label/agent_id/values").await.json();
    assert_eq!(values["data"], json!(["a-2"]));

    let mut second = hello("agent", "a-1").await;
    assert_eq!((second.next().await["replaced"].clone(), first.closed().await.0), (json!(true), 4409));
    assert_eq!(hello("bound", "a-2").await.closed().await.0, 4403);
    let mut third = hello("bound", "a-1").await;
    assert_eq!(third.next().await["type"], "welcome");
    assert_eq!(hello("agent", "a-1").await.closed().await.0, 4403);
    assert_eq!(admin(&server, "shop").send("DELETE", "/api/v1/agents/a-1", &[], "").await.status, 200);
    assert_eq!(third.closed().await.0, 4410);
    assert_eq!(hello("agent", "a-1").await.next().await["type"], "welcome");
}

#[tokio::test]
async fn an_agent_learns_a_scope_but_no_guess() {
    let role = json!({"rights": ["stream"], "select": [r#"{team="shop"}"#], "redact": ["all"]});
    let setup = setup().role("support", role);
    let server = setup.start().await;
    let (support, agent) = (holder(&server, "support"), holder(&server, "agent"));
    let mut hidden = Socket::hello(&agent, "hr-1", &json!({"team": "hr"})).await;
    let mut visible = Socket::hello(&agent, "shop-1", &json!({"team": "shop", "ip": "192.0.2.1"})).await;
    let _welcomes = (hidden.next().await, visible.next().await);
    let listed = support.get("/api/v1/agents").await.json();
    assert_eq!((&listed["total"], &listed["agents"][0]["labels"]["ip"]), (&json!(1), &json!("[REDACTED:ip]")));
    assert_eq!(refusal(&post(&support, "start", &json!({"agent_id": "hr-1"})).await), (404, "agent_unknown".into()));
    let of_hidden = start(&holder(&server, "read"), &json!({"agent_id": "hr-1"})).await;
    assert_eq!(session(&support, &of_hidden).await, Value::Null);
    let ambiguous = post(&holder(&server, "read"), "start", &json!({"agent_id": "edge"})).await;
    assert_eq!(refusal(&ambiguous), (409, "ambiguous".into()));

    let id =
        start(&support, &json!({"agent_id": "edge", "filters": {"level": ["ERROR"], "pattern": "4539148803436467"}}))
            .await;
    assert_fields(
        &visible.next().await,
        &json!({"type": "start", "query": r#"| detected_level=~"error" | (team="shop")"#}),
    );
    // A report counts only for the agent's own sessions.
    hidden.send(&json!({"type": "lost", "session": id, "count": 1})).await;
    hidden.send(&json!({"type": "later"})).await;
    hidden.until("type", "unsupported").await;
    visible.send(&json!({"type": "lost", "session": id, "count": 1204, "from": "a", "to": "b"})).await;
    let mut viewer = Socket::join(&support, &id, &[]).await;
    assert_fields(&viewer.next().await, &json!({"event": "lines_missing", "count": 1204, "from": "a", "to": "b"}));
}

#[tokio::test]
async fn counts_take_less_than_ten_kilobytes_an_hour() {
    const REPORTS: u64 = 3;
    let setup = setup().set("agents", "report_interval: 1s");
    let server = setup.start().await;
    let (link, folder) = (Link::to(server.addr()).await, tempfile::tempdir().unwrap());
    let files: Vec<_> = (0..20).map(|number| folder.path().join(format!("service-{number}.log"))).collect();
    files.iter().for_each(|file| std::fs::write(file, "ERROR a\nINFO b\n".repeat(500)).unwrap());
    let _agent = Agent::start(link.addr, &["--on-demand", folder.path().to_str().unwrap()]);
    let reader = holder(&server, "read");
    eventually("all rates", async || agent_with_status(&reader, "online").await["rates"][19].is_object()).await;
    let (began, before) = (std::time::Instant::now(), link.bytes.load(Ordering::Relaxed));
    while began.elapsed().as_secs() < REPORTS {
        files.iter().for_each(|file| super::append(file, "WARN c\nDEBUG d\n"));
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    let (reports, bytes) = (began.elapsed().as_secs() + 1, link.bytes.load(Ordering::Relaxed) - before);
    // An hour has 15 reports, each with TCP, IP, TLS and an acknowledgement.
    assert!(bytes > 0 && 15 * (bytes / (reports - 1) + 126) < 10_240, "{bytes} bytes in {reports} reports");
}

#[tokio::test]
async fn replaced_token_leaves_its_ids_to_one_of_its_name() {
    let old = entry("nodes", "agent", &["shop"]);
    let setup = setup().tokens(&old);
    let server = setup.start().await;
    let mut first = Socket::hello(&holder(&server, "nodes"), "a-1", &json!({})).await;
    assert_eq!(first.next().await["type"], "welcome");

    let new = entry("new", "agent", &["shop"]).replace("name: new", "name: nodes");
    replace_file(&setup.tokens_file(), &std::fs::read_to_string(setup.tokens_file()).unwrap().replace(&old, &new));
    reload(&server).await;

    eventually("the new token", async || {
        holder(&server, "new").push(&Batch::one(r#"{app="a"}"#, "first")).await.status != 401
    })
    .await;
    for (token, status) in [("other-agent", 403), ("new", 204)] {
        let agent = holder(&server, token).header("X-Tailwater-Agent", "a-1");
        assert_eq!(agent.push(&Batch::one(r#"{app="a"}"#, "line")).await.status, status, "{token}");
    }
    assert_eq!(Socket::hello(&holder(&server, "new"), "a-1", &json!({})).await.next().await["type"], "welcome");
}
