//! The receiver: formats, redaction, rotation, crashes, a full disk, webhooks and TLS.

use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::{Value, json};
use tailwater_integration::collector::{Process, Project};
use tailwater_integration::push::otlp_protobuf;
use tailwater_integration::read::metric;
use tailwater_integration::released::{assert_kept, metrics_in};
use tailwater_integration::{Batch, binary, eventually};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::{
    capture_of, data_files, entries, entry, json_lines, push_raw, read, receiver, result, run, shop, texts, words,
};

const PUSH: &str = "/loki/api/v1/push";

#[tokio::test]
async fn every_format_of_loki_is_stored_by_the_rules_of_the_format() {
    let project = Project::new();
    let (mut process, client) = receiver(&project, "--compress=false --headless").await;
    let at = 1_234_567_890_720_000_000;
    client.push_ok(&Batch::new().with_metadata(r#"{app="a"}"#, at, "<b> & \u{2028}\n", &[("id", "7")])).await;
    let odd = json!({"streams": [{"stream": {"bäcker": "x", "a.b": "y"}, "values": [["5", "old"]]}]});
    assert_eq!(client.send("POST", PUSH, &[("Content-Type", "application/json")], odd.to_string()).await.status, 204);
    let otlp = otlp_protobuf(&[("service.name", "s")], &[(at, "otlp", &[])]);
    assert_eq!(
        client.send("POST", "/otlp/v1/logs", &[("Content-Type", "application/x-protobuf")], otlp).await.status,
        200
    );
    push_raw(&client, r#"{"ts":"2026-03-01T10:00:00+05:30","msg":""}"#.into()).await;
    assert_eq!(client.send("POST", "/logtap/raw", &[], entry(0, "a", "not stored") + "{").await.status, 400);
    assert_eq!([client.get(PUSH).await.status, client.get("/x").await.status], [405, 404]);
    assert_eq!(client.get("/readyz").await.text(), r#"{"status":"ok"}"#);
    assert_eq!(client.get("/api/version").await.json()["api"], 1);
    assert_eq!(metric(&client, "logtap_logs_received_total").await, Some(4.0));
    assert_kept("receiver-metrics", &metrics_in(&client.get("/metrics").await.text()));
    assert!(read(&project, "capture/metadata.json").contains(r#""stopped": "0001-01-01T00:00:00Z""#));
    assert_eq!(process.stop("INT").await, 0);

    let expected = r#"{"ts":"2009-02-13T23:31:30.72Z","labels":{"app":"a"},"msg":"\u003cb\u003e \u0026 \u2028\n","meta":{"id":"7"}}
{"ts":"1970-01-01T00:00:00.000000005Z","labels":{"a.b":"y","bäcker":"x"},"msg":"old"}
{"ts":"2009-02-13T23:31:30.72Z","labels":{"service_name":"s"},"msg":"otlp"}
{"ts":"2026-03-01T10:00:00+05:30","msg":""}
"#;
    assert_eq!(read(&project, &format!("capture/{}", data_files(&project, "capture")[0])), expected);
    assert!(
        process.stderr().ends_with(&format!("shutting down...\ndone: 4 lines, {} bytes written\n", expected.len()))
    );
    let index = json_lines(&project, "capture/index.jsonl");
    assert_eq!(
        json!([index[0]["lines"], index[0]["bytes"], index[0]["labels"]["app"]]),
        json!([4, expected.len(), {"a": 1}])
    );
    let events: Vec<_> =
        json_lines(&project, "capture/audit.jsonl").iter().map(|record| record["event"].clone()).collect();
    for event in ["server_started", "loki_push_received", "raw_push_received", "push_refused", "server_stopped"] {
        assert!(events.contains(&event.into()), "{event}");
    }
}

#[tokio::test]
async fn redaction_comes_before_the_disk() {
    let project = Project::new();
    project.write("own.yaml", "- name: order id\r\n  pattern: 'order-(\\d)\\d+'\r\n  replacement: '[ORDER $1]'\r\n");
    let line = "ann@example.com paid order-481516 with 4539-1488-0343-6467 at 1766031600123";
    capture_of(&project, "--redact --redact-patterns own.yaml --compress=false", [entry(0, "a", line)]).await;
    assert_eq!(
        texts(&project, "capture").await,
        ["[REDACTED:email] paid [ORDER 4] with [REDACTED:cc] at 1766031600123"]
    );
    let patterns = json!(["credit_card", "email", "jwt", "bearer", "ip_v4", "ssn", "phone", "order id"]);
    assert_eq!(result(&project, "inspect capture").await["metadata"]["redaction"]["patterns"], patterns);
    assert!(run(&project, "recv --dir other --redact=emial", 2).await.stderr().contains("email"));
    assert!(!project.path("other").exists());
}

#[tokio::test]
async fn redaction_knows_names_of_fields() {
    let project = Project::new();
    let (mut process, client) = receiver(&project, "--redact all --compress=false --headless").await;
    let labels = r#"{api_key="hunter2", host="192.0.2.1"}"#;
    let line = r#"{"password"=>"hunter2"}"#;
    client.push_ok(&Batch::new().with_metadata(labels, 1, line, &[("password", "hunter2")])).await;
    assert_eq!(process.stop("INT").await, 0);

    let stored = &json_lines(&project, &format!("capture/{}", data_files(&project, "capture")[0]))[0];
    assert_eq!(stored["labels"], json!({"api_key": "[REDACTED:secret]", "host": "192.0.2.1"}));
    assert_eq!(stored["meta"], json!({"password": "[REDACTED:secret]"}));
    assert_eq!(stored["msg"], r#"{"password"=>"[REDACTED:secret]"}"#);
    assert!(!read(&project, "capture/index.jsonl").contains("hunter2"));
}

#[tokio::test]
async fn acknowledged_lines_survive_kills_and_a_small_buffer() {
    let (project, mut expected) = (Project::new(), Vec::new());
    for round in 0..4 {
        let (mut process, client) = receiver(&project, "--max-file 4KB --buffer 1").await;
        let lines = |sender| Vec::from_iter((0..25).map(|n| format!("{round} {sender} {n:02}")));
        let push = |sender| push_raw(&client, lines(sender).iter().map(|line| entry(0, "a", line)).collect());
        futures_util::future::join_all((0..8).map(push)).await;
        expected.extend((0..8).flat_map(lines));
        assert!(round == 0 || process.stderr().contains("recovered"), "{}", process.stderr());
        assert!(run(&project, "recv --listen 127.0.0.1:0", 1).await.stderr().contains("another process"));
        assert_eq!(process.stop("KILL").await, -9);
    }
    let mut found = texts(&project, "capture").await;
    found.sort();
    assert_eq!(found, expected);
}

#[tokio::test]
async fn the_disk_cap_holds_and_the_capture_says_what_it_took() {
    let project = Project::new();
    project.write("capture/notes.txt", "mine");
    let (mut process, client) = receiver(&project, "--max-file 4KB --max-disk 24KB --compress=false").await;
    for lines in shop().collect::<Vec<_>>().chunks(20) {
        push_raw(&client, lines.concat()).await;
        let size: u64 =
            project.path("capture").read_dir().unwrap().flat_map(|file| file?.metadata()).map(|file| file.len()).sum();
        assert!(size <= 25 << 10, "{size}");
    }
    assert_eq!(process.stop("TERM").await, 0);
    let (inspected, kept) = (result(&project, "inspect capture").await, entries(&project, "capture").await);
    assert_eq!(inspected["missing_lines"].as_u64().unwrap() + kept.len() as u64, 600);
    assert!(kept.len() < 600 && kept.last().unwrap()["ts"] == "2026-03-01T10:09:59Z");
    assert_eq!(read(&project, "capture/notes.txt"), "mine");
    assert!(read(&project, "capture/audit.jsonl").contains("file_deleted"));
}

#[tokio::test]
async fn a_full_disk_refuses_pushes_until_there_is_room() {
    let project = Project::new();
    let script = "mount -t tmpfs -o size=2m tmpfs disk && head -c 1900k /dev/zero >disk/ballast && exec \"$0\" \"$@\"";
    std::fs::create_dir(project.path("disk")).unwrap();
    if !project
        .program("unshare")
        .args(words("-rm mount -t tmpfs tmpfs disk"))
        .output()
        .await
        .is_ok_and(|output| output.status.success())
    {
        return tailwater_integration::skip(
            "a_full_disk_refuses_pushes_until_there_is_room",
            "it needs a mount namespace",
        );
    }
    let mut command = project.program("unshare");
    command.args(["-rm", "sh", "-c", script]).arg(std::path::absolute(binary::path()).unwrap());
    let process = Process::spawn(command.args(words("capture recv --listen 127.0.0.1:0 --dir disk/c")));
    let client = process.client_after("listening on ").await;
    let (line, mut stored) = (entry(0, "a", &"x".repeat(20_000)), 0);
    let refusal = loop {
        match client.send("POST", "/logtap/raw", &[], line.clone()).await {
            reply if reply.status == 204 => stored += 1,
            reply => break reply,
        }
    };
    assert_eq!((refusal.status, refusal.header("retry-after")), (503, "1"));
    assert_eq!(client.get("/readyz").await.status, 503);
    let disk = format!("/proc/{}/root{}", process.pid(), project.path("disk").display());
    std::fs::remove_file(format!("{disk}/ballast")).unwrap();
    eventually("readiness", async || client.get("/readyz").await.status == 200).await;
    push_raw(&client, line).await;
    let inspected = result(&project, &format!("inspect {disk}/c")).await;
    assert_eq!(json!([inspected["total_lines"], inspected["unreadable_lines"]]), json!([stored + 1, 0]));
}

#[tokio::test]
async fn a_start_that_fails_writes_nothing() {
    let (project, taken) = (Project::new(), std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    run(&project, &format!("recv --listen {}", taken.local_addr().unwrap()), 1).await;
    for (flags, code) in [
        ("--tls-cert c.pem", 2),
        ("--tls-cert c.pem --tls-key k.pem", 3),
        ("--webhook-auth x", 2),
        ("--alert-rules a.yaml", 3),
    ] {
        run(&project, &format!("recv --listen 127.0.0.1:0 {flags}"), code).await;
    }
    assert!(!project.path("capture").exists());
}

#[tokio::test]
async fn tls_serves_curl() {
    let project = Project::new();
    let make = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=x -addext subjectAltName=IP:127.0.0.1 -keyout k.pem -out c.pem";
    let made = project.program("openssl").args(words(make)).output().await;
    let has_curl = project.program("curl").arg("--version").output().await.is_ok();
    if !has_curl || !made.is_ok_and(|output| output.status.success()) {
        return tailwater_integration::skip("tls_serves_curl", "it needs curl and openssl");
    }

    let (_process, client) = receiver(&project, "--tls-cert c.pem --tls-key k.pem").await;
    let line = format!("-sf --cacert c.pem -d '{}' https://{}/logtap/raw", entry(0, "a", "secure"), client.addr());
    assert!(project.program("curl").args(words(&line)).output().await.unwrap().status.success());
    assert_eq!(texts(&project, "capture").await, ["secure"]);
}

#[tokio::test]
async fn webhooks_get_signed_events_and_alerts() {
    let (project, hook) = (Project::new(), tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap());
    let (url, requests) =
        (format!("http://{}/hook/?key=1", hook.local_addr().unwrap()), Arc::new(Mutex::new(Vec::new())));
    let received = Arc::clone(&requests);
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = hook.accept().await {
            let mut request = Vec::new();
            while !request.ends_with(b"}") && socket.read_buf(&mut request).await.unwrap() > 0 {}
            received.lock().push(String::from_utf8(request).unwrap());
            socket.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
        }
    });
    project.write(
        "rules.yaml",
        "rules:\n  - {name: busy, metric: logs_received, op: gt, threshold: 1, detail: many lines}\n",
    );
    let flags = format!("--max-file 1 --webhook {url} --webhook-auth hmac-sha256:secret --alert-rules rules.yaml");
    let (mut process, client) = receiver(&project, &flags).await;
    push_raw(&client, shop().take(2).collect()).await;
    eventually("the alert", async || requests.lock().len() == 3).await;
    assert_eq!(process.stop("TERM").await, 0);
    let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, b"secret");
    let event = |request: &String| {
        let (head, body) = request.split_once("\r\n\r\n").unwrap();
        let signature: String =
            ring::hmac::sign(&key, body.as_bytes()).as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        assert!(
            head.starts_with("POST /hook/?key=1 ") && head.contains(&format!("x-logtap-signature: sha256={signature}")),
            "{head}"
        );
        let event: Value = serde_json::from_str(body).unwrap();
        json!([event["event"], event["detail"], event["name"], event["stats"]["lines_written"]])
    };
    let expected = json!([
        ["start", null, null, null],
        ["rotation", "size", null, null],
        ["alert", "many lines", "busy", null],
        ["stop", null, null, 2]
    ]);
    assert_eq!(requests.lock().iter().map(event).collect::<Value>(), expected);
}
