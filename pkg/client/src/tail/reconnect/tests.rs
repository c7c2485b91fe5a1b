use super::*;
use crate::testing::{FakeLoki, RefusingPort, TailScript, frame};

/// Runs a tail until it has printed `lines` lines. Returns its output and events.
async fn tail(loki: &FakeLoki, lines: u64, reconnect: bool) -> (String, Vec<TailEvent>, Ledger, Result<(), Error>) {
    tail_with_file(loki, lines, reconnect, None).await
}

async fn tail_with_file(
    loki: &FakeLoki,
    lines: u64,
    reconnect: bool,
    resume_file: Option<PathBuf>,
) -> (String, Vec<TailEvent>, Ledger, Result<(), Error>) {
    let stop_sender = CancellationToken::new();
    let stop = stop_sender.clone();
    let options = TailOptions {
        query: "{app=\"a\"}".into(),
        start: Timestamp(1),
        limit: 5,
        delay_for: 2,
        reconnect,
        resume_file,
    };
    let mut client = ReconnectingTail::new(loki.endpoint(), options, stop, RawLines);
    let mut out = StopAfterLines { text: Vec::new(), lines, stop_sender };
    let mut events = Vec::new();
    let outcome = client.run(&mut out, &mut |n| events.push(n)).await;
    (String::from_utf8(out.text).unwrap(), events, client.ledger().clone(), outcome)
}

/// Writes the lines alone.
struct RawLines;

impl EntryWriter for RawLines {
    fn widen_source_column(&mut self, _entries: &[LogEntry]) {}

    fn write(&mut self, out: &mut impl Write, entry: &LogEntry) -> std::io::Result<()> {
        writeln!(out, "{}", entry.line)
    }
}

/// Output that stops the tail after enough lines.
struct StopAfterLines {
    text: Vec<u8>,
    lines: u64,
    stop_sender: CancellationToken,
}

impl Write for StopAfterLines {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.text.extend_from_slice(bytes);
        if self.text.iter().filter(|b| **b == b'\n').count() as u64 >= self.lines {
            self.stop_sender.cancel();
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn tail_resumes_cut_connection_without_loss() {
    let s = 1_000_000_000;
    let loki = FakeLoki::start(
        vec![
            TailScript::ThenCut(vec![frame(&[(10 * s, "a"), (11 * s, "b"), (11 * s, "b2")])]),
            TailScript::Refuse(503, "starting"),
            TailScript::ThenCut(vec![frame(&[(10 * s, "a"), (11 * s, "b"), (11 * s, "b2"), (12 * s, "c")])]),
            TailScript::ThenStay(vec![frame(&[(11 * s, "b"), (11 * s, "b2"), (12 * s, "c"), (13 * s, "d")])]),
        ],
        vec![],
    )
    .await;
    let (text, events, ledger, outcome) = tail(&loki, 5, true).await;
    outcome.unwrap();
    assert_eq!(text, "a\nb\nb2\nc\nd\n");
    assert_eq!((ledger.lines, ledger.reconnects, ledger.repeats, ledger.gaps, ledger.dropped), (5, 2, 6, 0, 0));
    assert_eq!(events.iter().filter(|n| matches!(n, TailEvent::Disconnected { .. })).count(), 2, "{events:?}");
    let requests = loki.requests();
    assert_eq!(
        requests[0],
        "/loki/api/v1/tail?query=%7Bapp%3D%22a%22%7D&start=1&limit=5&delay_for=2&resume=true&notices=true&ledger=true"
    );
    assert!(requests[1].contains(&format!("start={}&limit={RECONNECT_LIMIT}&", 6 * s)), "{}", requests[1]);
    assert!(requests[3].contains(&format!("start={}&", 7 * s)), "{}", requests[3]);
}

/// A frame with further JSON fields.
fn frame_with(entries: &[(i64, &str)], more: &str) -> String {
    frame(entries).replacen('{', &format!("{{{more},"), 1)
}

#[tokio::test]
async fn tail_resumes_by_time_after_refused_token() {
    let s = 1_000_000_000;
    let loki = FakeLoki::start(
        vec![
            TailScript::ThenCut(vec![
                frame_with(&[(10 * s, "a")], r#""resume":"t-1""#),
                frame_with(&[(10 * s, "a")], r#""resume":"t-2""#),
            ]),
            TailScript::ThenCut(vec![frame_with(&[(10 * s, "a"), (9 * s, "b")], r#""resumed":true,"resume":"t-3""#)]),
            TailScript::Refuse(400, "the resume token is not valid"),
            TailScript::ThenStay(vec![frame(&[
                (10 * s, "a"),
                (10 * s, "a"),
                (10 * s, "a"),
                (9 * s, "b"),
                (11 * s, "c"),
            ])]),
        ],
        vec![],
    )
    .await;
    let (text, events, ledger, outcome) = tail(&loki, 5, true).await;
    outcome.unwrap();
    assert_eq!(text, "a\na\na\nb\nc\n", "with a token no line counts as a repeat");
    assert_eq!((ledger.reconnects, ledger.repeats, ledger.gaps), (2, 4, 0));
    assert!(events.contains(&TailEvent::TokenRejected), "{events:?}");
    let resume = |request: &String| request.split("resume=").nth(1).unwrap().split('&').next().unwrap().to_owned();
    assert_eq!(loki.requests().iter().map(resume).collect::<Vec<_>>(), ["true", "t-2", "t-3", "true"]);
}

#[tokio::test]
async fn stale_token_repeats_are_skipped_and_reported() {
    let s = 1_000_000_000;
    let no_token = r#""notices":[{"type":"no_token","reason":"many"}]"#;
    let loki = FakeLoki::start(
        vec![
            TailScript::ThenCut(vec![
                frame_with(&[(10 * s, "a")], r#""resume":"t-1""#),
                frame_with(&[], no_token),
                frame(&[(20 * s, "b"), (3 * s, "late"), (20 * s, "a")]),
            ]),
            TailScript::ThenStay(vec![
                frame_with(&[(3 * s, "late"), (20 * s, "a")], r#""resumed":true"#),
                frame(&[(20 * s, "b"), (20 * s, "a"), (21 * s, "c")]),
            ]),
        ],
        vec![],
    )
    .await;
    let folder = tempfile::tempdir().unwrap();
    let (text, events, ledger, outcome) = tail_with_file(&loki, 6, true, Some(folder.path().join("pos"))).await;
    outcome.unwrap();
    assert_eq!(text, "a\nb\nlate\na\na\nc\n", "the second of the equal lines is a new one");
    assert_eq!((ledger.reconnects, ledger.repeats, ledger.gaps), (1, 3, 0));
    assert!(events.contains(&TailEvent::Notice(Notice::NoToken { reason: "many".into() })), "{events:?}");
    assert!(events.contains(&TailEvent::StaleToken { lines: 3, may_repeat: 0 }), "{events:?}");
    assert_eq!(events.last(), Some(&TailEvent::ResumeFileBehind { lines: 5 }));
    assert!(loki.requests()[1].contains("resume=t-1&"), "{:?}", loki.requests());
}

#[tokio::test]
async fn server_without_tokens_is_detected_by_first_frame() {
    let s = 1_000_000_000;
    let loki = FakeLoki::start(
        vec![
            TailScript::ThenCut(vec![frame_with(&[(10 * s, "a")], r#""resume":"t-1""#)]),
            TailScript::ThenStay(vec![frame(&[(10 * s, "a"), (11 * s, "b")])]),
        ],
        vec![],
    )
    .await;
    let (text, _, ledger, outcome) = tail(&loki, 2, true).await;
    outcome.unwrap();
    assert_eq!((text.as_str(), ledger.repeats), ("a\nb\n", 1));
}

#[tokio::test]
async fn tail_moves_to_nodes_of_draining_notice() {
    let there = FakeLoki::start(
        vec![TailScript::ThenStay(vec![frame_with(&[(2, "b")], r#""resumed":true,"resume":"t-2""#)])],
        vec![],
    )
    .await;
    let dead = RefusingPort::new();
    let nodes = format!("http://{}\",\"http://{}", dead.address(), there.endpoint().address());
    let draining = format!(r#""notices":[{{"type":"draining","nodes":["{nodes}"]}}],"resume":"t-1""#);
    let here = FakeLoki::start(vec![TailScript::ThenStay(vec![frame_with(&[(1, "a")], &draining)])], vec![]).await;
    let (text, events, ledger, outcome) = tail(&here, 2, true).await;
    outcome.unwrap();
    assert_eq!((text.as_str(), ledger.reconnects), ("a\nb\n", 1));
    assert!(events.iter().any(|n| matches!(n, TailEvent::Notice(Notice::Draining { .. }))), "{events:?}");
    assert!(!events.iter().any(|n| matches!(n, TailEvent::Disconnected { .. })), "{events:?}");
    assert!(there.requests()[0].contains("resume=t-1&"), "{:?}", there.requests());
}

#[tokio::test]
async fn resume_file_continues_tail_of_previous_run() {
    let folder = tempfile::tempdir().unwrap();
    let file = || Some(folder.path().join("pos"));
    let first = frame_with(&[(1, "a")], r#""resume":"t-1""#);
    let second = frame_with(&[(2, "b")], r#""resumed":true,"resume":"t-2""#);
    let scripts = vec![
        TailScript::ThenStay(vec![first]),
        TailScript::ThenStay(vec![second]),
        TailScript::Refuse(400, "the resume token is of another query"),
    ];
    let loki = FakeLoki::start(scripts, vec![]).await;
    for (text, token) in [("a\n", "t-1"), ("b\n", "t-2")] {
        let (printed, _, _, outcome) = tail_with_file(&loki, 1, true, file()).await;
        outcome.unwrap();
        assert_eq!(printed, text);
        assert_eq!(std::fs::read_to_string(file().unwrap()).unwrap().trim(), token);
    }
    let requests = loki.requests();
    assert!(requests[0].contains("resume=true&") && requests[1].contains("resume=t-1&"), "{requests:?}");
    let (_, _, _, outcome) = tail_with_file(&loki, 1, true, file()).await;
    assert!(outcome.unwrap_err().to_string().contains("of another query"));
    assert_eq!(std::fs::read_to_string(file().unwrap()).unwrap().trim(), "t-2", "the file is unchanged");
}

#[tokio::test]
async fn resume_file_without_a_position_is_reported() {
    let folder = tempfile::tempdir().unwrap();
    let loki = FakeLoki::start(vec![TailScript::ThenCut(vec![])], vec![]).await;
    let (_, events, _, _) = tail_with_file(&loki, 1, false, Some(folder.path().join("pos"))).await;
    assert!(matches!(events.last(), Some(TailEvent::NoPosition)), "{events:?}");
}

#[tokio::test]
async fn tail_reconnects_at_once_after_max_duration() {
    let dropped =
        r#"{"streams":[],"dropped_entries":[{"timestamp":"7","labels":{"app":"x"}},{"timestamp":"8","labels":{}}]}"#;
    let loki = FakeLoki::start(
        vec![
            TailScript::ThenClose(vec![frame(&[(5, "a")]), dropped.to_owned()], "reached tail max duration limit"),
            TailScript::ThenStay(vec![frame(&[(5, "a"), (6, "b")])]),
        ],
        vec![],
    )
    .await;
    let (text, events, ledger, outcome) = tail(&loki, 2, true).await;
    outcome.unwrap();
    assert_eq!(text, "a\nb\n");
    assert_eq!((ledger.dropped, ledger.reconnects, ledger.repeats), (2, 1, 1));
    assert!(events.iter().any(|n| matches!(n, TailEvent::Dropped(d) if d.len() == 2) && n.is_loss()), "{events:?}");
    assert!(!events.iter().any(|n| matches!(n, TailEvent::Disconnected { .. })), "{events:?}");
}

#[tokio::test]
async fn lost_server_data_is_reported_as_gap() {
    let loki = FakeLoki::start(
        vec![TailScript::ThenCut(vec![frame(&[(5, "a")])]), TailScript::ThenStay(vec![frame(&[(9, "z")])])],
        vec![],
    )
    .await;
    let (text, events, ledger, outcome) = tail(&loki, 2, true).await;
    outcome.unwrap();
    assert_eq!((text.as_str(), ledger.gaps), ("a\nz\n", 1));
    assert!(events.contains(&TailEvent::Gap));
}

#[tokio::test]
async fn refused_tail_is_not_retried() {
    let loki = FakeLoki::start(vec![TailScript::Refuse(400, "parse error at line 1, col 2: oh")], vec![]).await;
    let (_, _, _, outcome) = tail(&loki, 1, true).await;
    assert_eq!(
        outcome.unwrap_err().to_string(),
        "the server returned 400 Bad Request: parse error at line 1, col 2: oh"
    );
    assert_eq!(loki.requests().len(), 1);

    let limit =
        "rpc error: code = Code(400) desc = max concurrent tail requests limit exceeded, count > limit (11 > 10)";
    for reason in ["only log selector is supported", limit] {
        let loki = FakeLoki::start(vec![TailScript::ThenClose(vec![], reason)], vec![]).await;
        let (_, _, _, outcome) = tail(&loki, 1, true).await;
        let text = outcome.unwrap_err().to_string();
        assert!(text.contains(reason), "{text}");
        assert_eq!(text.contains("limits_config.max_concurrent_tail_requests"), reason == limit, "{text}");
    }
}

#[tokio::test]
async fn disconnect_is_an_error_without_reconnecting() {
    let loki = FakeLoki::start(
        vec![TailScript::ThenClose(vec![frame(&[(5, "a")])], "all ingesters closed the connection")],
        vec![],
    )
    .await;
    let (text, _, _, outcome) = tail(&loki, 9, false).await;
    assert_eq!(text, "a\n");
    assert!(outcome.unwrap_err().to_string().contains("all ingesters closed the connection"));
}

#[tokio::test]
async fn connect_error_is_immediate_and_helpful() {
    let port = RefusingPort::new();
    let error = socket::open(&port.endpoint(), "/", 1024).await.unwrap_err();
    assert!(matches!(error, ClientError::Connect { .. }) && error.to_string().contains("tailwater serve"), "{error}");
}
