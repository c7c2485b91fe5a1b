//! Tests of deliveries to Alertmanagers.

use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UdpSocket;

use super::*;
use crate::queue::format_millis;
use crate::settings::Credentials;

#[tokio::test]
async fn every_alertmanager_gets_relabelled_alerts() {
    let one = Mock::start(200).await;
    let two = Mock::start(200).await;
    let mut all = to_alertmanagers(&[one.url("").replace("//", "//ann:p%40ss@"), two.url("/prefix/")]);
    all.external_labels = pairs(&[("pod", "other"), ("site", "north"), ("replica", "a")]);
    all.alertmanagers.relabel =
        relabel("[{action: labeldrop, regex: replica}, {action: drop, source_labels: [site, pod], regex: north;b}]");
    let rig = Rig::start(all);

    rig.send([muted(resolved("a")), firing("b")]);

    let expected = json!([{
        "labels": {"alertname": "Errors", "pod": "a", "site": "north"},
        "annotations": {"summary": "too many errors"},
        "startsAt": "2023-11-14T22:13:20.123Z",
        "endsAt": "2023-11-14T22:14:50.123Z",
        "generatorURL": "https://grafana.example/explore",
    }]);
    let first = one.take(1).await.remove(0);
    assert_eq!(first.json(), expected);
    assert_eq!(first.target, "/api/v2/alerts");
    assert_eq!(first.header("authorization"), Some("Basic YW5uOnBAc3M="));
    assert_eq!(first.header("x-scope-orgid"), Some("shop"));
    assert_eq!(first.header("content-type"), Some("application/json"));

    let second = two.take(1).await.remove(0);
    assert_eq!(second.json(), expected);
    assert_eq!(second.target, "/prefix/api/v2/alerts");
    assert_eq!(second.header("authorization"), None);
}

#[tokio::test]
async fn token_file_is_read_for_each_request() {
    let mock = Mock::start(200).await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("token");
    let mut all = to_alertmanagers(&[mock.url("").replace("//", "//ann:old@")]);
    all.alertmanagers.credentials =
        Credentials::Token { scheme: "Bearer".into(), token: SecretSource::File(file.clone()) };
    let rig = Rig::start(all);

    rig.send([firing("a")]);
    assert!(rig.problem().await.contains("cannot read"));

    std::fs::write(&file, "\u{feff}one\r\n").unwrap();
    assert_eq!(mock.take(1).await[0].header("authorization"), Some("Bearer one"));

    std::fs::write(&file, "two").unwrap();
    rig.send([firing("b")]);
    assert_eq!(mock.take(2).await[1].header("authorization"), Some("Bearer two"));
}

#[tokio::test]
async fn full_queue_drops_the_oldest_and_batches_the_rest() {
    let mock = Mock::start(200).await;
    let mut all = to_alertmanagers(&[mock.url("")]);
    all.alertmanagers.queue_capacity = 300;
    let rig = Rig::start(all);

    rig.send((0..310).map(|pod| firing(&pod.to_string())));
    assert!(rig.problem().await.contains("its queue is full"));
    rig.close().await;

    let batches: Vec<_> = mock.taken().iter().map(|post| pods(&post.json())).collect();
    assert_eq!(Vec::from_iter(batches.iter().map(Vec::len)), [256, 44]);
    assert_eq!(batches[0][0], "10");
    assert_eq!(rig.metric(&["tailwater_ruler_delivery_dropped_total", "alertmanager", "full"]), 10);
    assert_eq!(rig.metric(&["tailwater_ruler_delivery_sent_total"]), 300);
    assert_eq!(rig.metric(&["tailwater_ruler_delivery_waiting"]), 0);
}

#[tokio::test]
async fn outage_keeps_newest_sendings_and_undelivered_firings() {
    let away = Mock::start(503).await;
    let well = Mock::start(200).await;
    let rig = Rig::start(to_alertmanagers(&[away.url(""), well.url("")]));

    rig.send([firing("short"), firing("long"), again(firing("known"))]);
    well.take(1).await;
    assert_eq!(rig.problem().await, format!("Alertmanager {}: it responds with 503 Service Unavailable", away.url("")));

    let newer = Alert { annotations: pairs(&[("summary", "newer")]), ..again(firing("long")) };
    let lapsed = Alert { ends_at: START, ..again(firing("short")) };
    rig.send([newer, lapsed, resolved("short"), resolved("known")]);
    until(|| away.posts().iter().any(|post| post.json()[1]["annotations"]["summary"] == "newer")).await;
    away.answer_with(200);

    let posts = away.take(2).await;
    assert_eq!(pods(&posts[0].json()), ["short", "long", "known"]);
    assert!(
        posts[0].json()[0]["endsAt"].as_str().unwrap() > format_millis(START.saturating_add(HOUR).nanos()).as_str()
    );
    assert_eq!(posts[0].json()[1]["annotations"]["summary"], "newer");
    assert_eq!(posts[0].json()[2]["endsAt"], "2023-11-14T22:14:50.123Z");
    assert_eq!(pods(&posts[1].json()), ["short"]);
    assert_eq!(posts[1].json()[0]["endsAt"], "2023-11-14T22:14:50.123Z");
    until(|| rig.problems().is_empty()).await;
}

#[tokio::test]
async fn invalid_alerts_do_not_block_later_ones() {
    let mock = Mock::start(200).await;
    mock.answer_once(answer(400, "invalid label"));
    let rig = Rig::start(to_alertmanagers(&[mock.url("")]));

    rig.send([firing("a")]);
    rig.problem().await;
    rig.send([Alert { generator_url: "grafana/explore?left=http://a".to_owned(), ..firing("b") }]);

    let alerts = mock.take(1).await[0].json();
    assert_eq!(pods(&alerts), ["b"]);
    assert_eq!(alerts[0].get("generatorURL"), None);
    assert_eq!(rig.metric(&["dropped", "refused"]), 1);
}

#[tokio::test]
async fn late_firing_does_not_resolve_its_alert() {
    let mock = Mock::start(200).await;
    let rig = Rig::start(to_alertmanagers(&[mock.url("")]));
    let now = crate::queue::format_millis(Timestamp::now().nanos());

    rig.send([again(firing("repeated")), firing("first")].map(|alert| Alert { ends_at: START, ..alert }));

    let alerts = mock.take(1).await[0].json();
    assert_eq!(pods(&alerts), ["first"]);
    assert!(alerts[0]["endsAt"].as_str() > Some(now.as_str()), "{alerts}");
}

#[tokio::test]
async fn new_address_inherits_what_waits() {
    let old = Mock::start(503).await;
    let new = Mock::start(200).await;
    let rig = Rig::start(to_alertmanagers(&[old.url("")]));
    rig.send([firing("a")]);
    rig.problem().await;

    rig.change(to_alertmanagers(&[new.url("")]));

    assert_eq!(pods(&new.take(1).await[0].json()), ["a"]);
    assert_eq!(rig.metric(&["dropped"]), 0);
}

#[tokio::test]
async fn silent_server_runs_into_the_timeout() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut all = to_alertmanagers(&[format!("http://ann:hunter2@{}/?key=hunter3", silent.local_addr().unwrap())]);
    all.alertmanagers.timeout = Duration::from_millis(50);
    all.alertmanagers.urls.push(secret("http://127.0.0.1:hunter4/x@127.0.0.1"));
    let rig = Rig::start(all);

    rig.send([firing("a")]);

    until(|| rig.problems().len() == 2).await;
    let problems = rig.problems().join("\n");
    assert!(problems.contains("no response within 50.0 ms") && problems.contains("is not a URL"), "{problems}");
    assert!(!problems.contains("hunter"), "{problems}");
}

/// Knows only the name `_http._tcp.am.shop`, with a target on loopback for each port.
fn srv_answer(query: &[u8], ports: &[u16], is_truncated: bool) -> Vec<u8> {
    let is_known = query[12..].starts_with(b"\x05_http\x04_tcp\x02am\x04shop\0") && !ports.is_empty();
    let mut answer = query.to_vec();
    answer[2] |= if is_truncated { 0x82 } else { 0x80 };
    answer[3] = if is_known { 0 } else { 3 };
    if is_known && !is_truncated {
        answer[7] = ports.len() as u8;
        for port in ports {
            answer.extend([0xc0, 12, 0, 33, 0, 1, 0, 0, 0, 9, 0, 17, 0, 0, 0, 0]);
            answer.extend(port.to_be_bytes());
            answer.extend(b"\x03127\x010\x010\x011\0");
        }
    }
    answer
}

/// Starts a name server whose answers over UDP have room for one target.
async fn name_server(ports: Arc<Mutex<Vec<u16>>>, tasks: &mut JoinSet<()>) -> Resolver {
    let (udp, tcp) = loop {
        let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
        if let Ok(udp) = UdpSocket::bind(tcp.local_addr().unwrap()).await {
            break (udp, tcp);
        }
    };
    let servers = vec![udp.local_addr().unwrap()];

    tasks.spawn(async move {
        let mut query = [0; 512];
        loop {
            tokio::select! {
                Ok((length, peer)) = udp.recv_from(&mut query) => {
                    let ports = ports.lock().clone();
                    udp.send_to(b"no answer to this query", peer).await.unwrap();
                    udp.send_to(&srv_answer(&query[..length], &ports, ports.len() > 1), peer).await.unwrap();
                }
                Ok((mut stream, _)) = tcp.accept() => {
                    let mut query = vec![0; stream.read_u16().await.unwrap().into()];
                    stream.read_exact(&mut query).await.unwrap();
                    let answer = srv_answer(&query, &ports.lock(), false);
                    stream.write_u16(answer.len() as u16).await.unwrap();
                    stream.write_all(&answer).await.unwrap();
                }
            }
        }
    });
    Resolver { servers, search: vec!["other".to_owned(), "shop".to_owned()], ndots: 5 }
}

#[tokio::test]
async fn discovery_sends_to_every_target() {
    let one = Mock::start(200).await;
    let two = Mock::start(200).await;
    let three = Mock::start(200).await;
    let ports = Arc::new(Mutex::new(Vec::new()));
    let mut tasks = JoinSet::new();
    let resolver = name_server(Arc::clone(&ports), &mut tasks).await;
    let mut all = to_alertmanagers(&["http://ann:p%40ss@_http._tcp.am/prefix".to_owned()]);
    all.alertmanagers.discovery_interval = Some(Duration::from_millis(200));
    let rig = Rig::start_with(all, None, Some(resolver));

    rig.send([firing("early")]);
    assert!(rig.problem().await.ends_with("_http._tcp.am cannot be discovered: the name has no SRV record"));

    *ports.lock() = vec![one.port, two.port];
    for mock in [&one, &two] {
        let post = mock.take(1).await.remove(0);
        assert_eq!(pods(&post.json()), ["early"]);
        assert_eq!(post.target, "/prefix/api/v2/alerts");
        assert_eq!(post.header("authorization"), Some("Basic YW5uOnBAc3M="));
    }

    // A failed lookup keeps the targets.
    ports.lock().clear();
    rig.problem().await;
    two.answer_with(503);
    rig.send([firing("late")]);
    one.take(2).await;

    *ports.lock() = vec![three.port];
    assert_eq!(pods(&three.take(1).await[0].json()), ["late"]);
}
