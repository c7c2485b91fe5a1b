use tailwater_client::push::BodyBuilder;
use tailwater_model::{Labels, Timestamp};
use tailwater_sessions::protocol::Progress;
use tailwater_wire::compress::BodyLimits;
use tailwater_wire::push::decode_snappy;
use tokio::time::advance;

use super::*;

const STORED: PushEnd = PushEnd::Answered { refused: 0 };

fn agent(history_bytes: usize) -> OnDemand {
    OnDemand::new(OnDemandOptions { history_bytes, history_age: Duration::from_secs(900), max_rate: 0 }, Arc::default())
}

fn read(agent: &OnDemand, lines: &[&str]) {
    let mut builder = BodyBuilder::default();
    let stream = builder.add_stream(&Labels::from_pairs(vec![("service_name".into(), "a".into())]));
    for line in lines {
        builder.add_entry(stream, Timestamp::now(), line.as_bytes(), &[]);
    }
    agent.add(builder.finish().unwrap());
}

fn order(session: &str, pattern: &str, history: u64) -> Order {
    let session = session.to_owned();
    let query = format!("|= {pattern:?}");
    Order { session, query, seconds: 300, history_seconds: Some(history), ..Order::default() }
}

fn push(agent: &OnDemand) -> Vec<String> {
    let mut lines = Vec::new();
    while let Some(outgoing) = agent.take() {
        let push = decode_snappy(&outgoing.body.bytes, &BodyLimits::default()).unwrap();
        lines.extend(push.entries.iter().map(|entry| String::from_utf8_lossy(push.line(entry)).into_owned()));
        agent.finish(&outgoing, STORED);
    }
    lines
}

#[tokio::test(start_paused = true)]
async fn sessions_get_their_history_and_share_lines() {
    let agent = agent(1 << 20);
    read(&agent, &["old a"]);
    advance(Duration::from_secs(100)).await;
    read(&agent, &["1 a", "2 b", "3 ab"]);
    assert!(push(&agent).is_empty());

    agent.on_message(&ToAgent::Start(order("A", "a", 60)));
    assert_eq!(push(&agent), ["1 a", "3 ab"]);

    agent.on_message(&ToAgent::Start(order("B", "b", 60)));
    read(&agent, &["4 ab", "5"]);
    assert_eq!(push(&agent), ["2 b", "4 ab"]);

    let stopped = agent.on_message(&ToAgent::Stop { session: "B".into(), idle: false });
    assert!(matches!(&stopped[..], [FromAgent::Stopped(Progress { lines: 3, bytes: 11, .. })]), "{stopped:?}");
}

#[tokio::test(start_paused = true)]
async fn lost_and_sent_lines_add_up() {
    let agent = agent(2000);
    agent.on_message(&ToAgent::Start(order("A", "a", 0)));
    for number in 0..100 {
        read(&agent, &[&format!("{number} a"), "other"]);
    }

    let sent = push(&agent);
    let messages = agent.take_reports();
    let [FromAgent::Started(_), FromAgent::Lost(lost), FromAgent::Progress(_)] = &messages[..] else {
        panic!("{messages:?}")
    };
    assert_eq!(lost.count + sent.len() as u64, 100);
    assert_eq!(sent[0], format!("{} a", lost.count));

    agent.on_message(&ToAgent::Start(order("B", "b", 60)));
    assert!(matches!(&agent.take_confirmations()[..], [FromAgent::Started(started)] if started.history_cut));
}

#[tokio::test(start_paused = true)]
async fn a_session_pauses_without_a_connection_and_ends_by_itself() {
    let agent = agent(1 << 20);
    agent.on_message(&ToAgent::Start(order("A", "", 0)));
    agent.on_disconnect();
    read(&agent, &["1"]);
    assert_eq!(push(&agent), ["1"]);

    advance(MAX_AWAY).await;
    read(&agent, &["2"]);
    assert!(push(&agent).is_empty());

    agent.on_message(&ToAgent::Welcome(Welcome { sessions: vec!["A".into()], ..Welcome::default() }));
    agent.on_message(&ToAgent::Start(order("A", "", 30)));
    assert_eq!(push(&agent), ["2"]);

    advance(Duration::from_secs(300)).await;
    read(&agent, &["3"]);
    assert!(push(&agent).is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_update_is_confirmed_after_the_push_in_flight() {
    let agent = agent(1 << 20);
    agent.on_message(&ToAgent::Start(order("A", "a", 0)));
    agent.take_confirmations();
    read(&agent, &["a"]);
    let outgoing = agent.take().unwrap();
    agent.on_message(&ToAgent::Update(order("A", "b", 0)));
    assert!(agent.take_confirmations().is_empty());

    agent.finish(&outgoing, STORED);
    assert!(matches!(&agent.take_confirmations()[..], [FromAgent::Updated(_)]));

    let refused = agent.on_message(&ToAgent::Update(order("unknown", "b", 0)));
    assert!(matches!(&refused[..], [FromAgent::Unsupported { .. }]));
}
