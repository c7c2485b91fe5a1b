use tailwater_logql::matchers::Matchers;
use tailwater_visibility::View;

use super::*;

fn select(limit: usize) -> SelectRequest {
    SelectRequest {
        view: View::unrestricted(tenant()),
        scope: ReadScope::LogOnly { after: Seq::new(3) },
        query: query(r#"{a="1"} | size > 1234B"#),
        detect_level: true,
        as_of: Seq::new(9),
        start: Timestamp(-5),
        end: Timestamp(1 << 60),
        direction: Direction::Backward,
        limit,
        max_bytes: 256 << 20,
    }
}

fn samples(max_bytes: usize) -> SamplesRequest {
    let query = sample_query(r#"sum by (x) (quantile_over_time(0.5, {a="1"} | unwrap v [1m] offset 3s))"#);
    SamplesRequest {
        view: View::unrestricted(tenant()),
        scope: ReadScope::All,
        grid: query.grid(steps(1000)),
        query,
        detect_level: false,
        range: SeqRange::new(Seq::new(1), Seq::new(7)),
        from: Timestamp(-1),
        settled: Some(Timestamp(77)),
        max_bytes,
    }
}

fn labels(name: Option<&str>) -> LabelsRequest {
    let matchers = |text: &str| Arc::new(Matchers::new(&tailwater_logql::parse_match(text).unwrap()).unwrap());
    LabelsRequest {
        view: View::unrestricted(tenant()),
        scope: ReadScope::LogOnly { after: Seq::BEGINNING },
        matchers: name.map(|_| matchers(r#"{a=~"b|c", d!="e"}"#)),
        start: Timestamp(5),
        end: Timestamp(50),
        name: name.map(str::to_owned),
    }
}

/// Asserts that a call returns the same locally and remotely.
macro_rules! assert_same_response {
    ($test_server:ident, $method:ident, $request:expr) => {{
        let local = $test_server.log.$method($request).await;
        let remote = with_timeout($test_server.remote().$method($request)).await;
        assert_eq!(format!("{remote:?}"), format!("{local:?}"), stringify!($method));
        remote
    }};
}

#[tokio::test]
async fn remote_responses_equal_local_ones() {
    let test_server = test_server();
    for age in [None, Some(Duration::from_millis(17))] {
        assert_same_response!(test_server, state, StateRequest { age }).unwrap();
    }
    let read = |after, max_bytes| ReadRequest {
        view: View::unrestricted(tenant()),
        query: query(r#"{a="1"} |= "\xff""#),
        detect_level: false,
        range: SeqRange::new(Seq::new(after), Seq::new(8)),
        max_bytes,
    };
    assert_same_response!(test_server, read, read(0, 0)).unwrap();
    assert_same_response!(test_server, read, read(0, 10)).unwrap();
    assert_same_response!(test_server, read, read(1, 10)).unwrap_err();
    for limit in [0, 1, 2100] {
        assert_same_response!(test_server, select, select(limit)).unwrap();
    }
    let sampled = assert_same_response!(test_server, samples, samples(1 << 30)).unwrap();
    assert!(sampled.series.iter().map(|(_, column)| column.memory()).sum::<usize>() > 4 * MAX_PIECE_BYTES);
    assert_same_response!(test_server, samples, samples(1)).unwrap_err();
    assert_same_response!(test_server, labels, labels(None)).unwrap();
    assert_same_response!(test_server, labels, labels(Some("x"))).unwrap();
    assert_eq!(test_server.metrics.connections.get(), 1);
    assert!(test_server.metrics.received.get() > 1 << 20);
}

#[tokio::test]
async fn query_without_matchers_is_transferred() {
    let test_server = test_server();
    let all = tailwater_logql::ast::LogExpr { selector: Vec::new(), stages: Vec::new() };
    let request = || SelectRequest { query: Arc::new(LogQuery::compile(&all).unwrap()), ..select(2) };
    let selected = assert_same_response!(test_server, select, request()).unwrap();
    assert_eq!(selected.lines[1].1, "{}");
}

#[tokio::test]
async fn responses_above_the_limit_are_refused() {
    // The peer ignores the limit, and the caller enforces it.
    let error = with_timeout(test_server().remote().samples(samples(2))).await.unwrap_err();
    assert!(matches!(error, LogError::TooLarge { limit: 2 }), "{error}");
    let mut assembler = chunks::ChunkAssembler::new(10);
    assert!(assembler.push(&vec![0; 10].into()).is_ok());
    assert!(matches!(assembler.push(&vec![0; 1].into()), Err(chunks::ReassemblyError::TooLarge)));
    // A record whose announced length exceeds the limit is refused at once.
    let mut assembler = chunks::ChunkAssembler::new(1000);
    assembler.push(&vec![0xff, 0xff, 0x7f].into()).unwrap();
    assert!(matches!(assembler.next(), Err(chunks::ReassemblyError::TooLarge)));
}

#[tokio::test]
async fn unknown_log_is_unavailable() {
    let test_server = test_server();
    let error = with_timeout(test_server.peer.reader(LogId::from_u128(99), "b").state(StateRequest::default()))
        .await
        .unwrap_err();
    let text = error.to_string();
    assert!(matches!(error, LogError::Unavailable { log, .. } if log == LogId::from_u128(99)));
    assert!(text.contains("ingester b at 127.0.0.1:9: it does not have the log"), "{text}");
}

#[tokio::test]
async fn calls_to_another_cluster_are_refused() {
    let test_server = test_server_of("theirs", "ours\u{1}");
    let error = with_timeout(test_server.remote().state(StateRequest::default())).await.unwrap_err();
    assert!(error.to_string().contains("it is of another cluster"), "{error}");
    let reason = match with_timeout(
        test_server
            .remote()
            .follow(FollowRequest {
                purpose: FollowPurpose::Tail,
                pace: FollowPace::Steady,
                view: View::unrestricted(tenant()),
                query: query(r#"{a="1"}"#),
                detect_level: false,
                after: Seq::BEGINNING,
            })
            .next(),
    )
    .await
    {
        Some(FollowEvent::Unavailable { reason }) => reason,
        other => panic!("{other:?}"),
    };
    assert!(reason.contains("it is of another cluster"), "{reason}");
}

#[tokio::test]
async fn dropped_call_is_cancelled_on_the_peer() {
    let test_server = test_server();
    test_server.log.hangs.store(true, Relaxed);
    let (started, dropped) = (Arc::clone(&test_server.log.started), Arc::clone(&test_server.log.dropped));
    let calls: Vec<_> = (0..50).map(|_| tokio::spawn(test_server.remote().select(select(1)))).collect();
    wait_until(|| started.load(Relaxed) == 50).await;
    assert_eq!(dropped.load(Relaxed), 0);
    calls.iter().for_each(tokio::task::JoinHandle::abort);
    wait_until(|| dropped.load(Relaxed) == 50).await;
    test_server.log.hangs.store(false, Relaxed);
    with_timeout(test_server.remote().select(select(1))).await.unwrap();
    assert_eq!(test_server.metrics.connections.get(), 1, "the connection is fine");
}

#[tokio::test]
async fn broken_connection_is_replaced() {
    let TestServer { peer, server, stop: _stop, .. } = test_server();
    let remote = peer.reader(LOG, "a");
    with_timeout(remote.state(StateRequest::default())).await.unwrap();
    server.abort();
    wait_until(|| server.is_finished()).await;
    let error = with_timeout(remote.state(StateRequest::default())).await.unwrap_err();
    assert!(matches!(error, LogError::Unavailable { .. }), "{error}");

    let peer_service = peer_service();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let peers = Peers::new(Arc::new(Tcp), "c".into(), RpcMetrics::default());
    let remote = peers.peer(address).reader(LOG, "a");
    for _ in 0..2 {
        let (io, _) = tokio::select! {
            accepted = listener.accept() => accepted.unwrap(),
            answer = async { loop {
                if remote.state(StateRequest::default()).await.is_ok() { break }
                tokio::time::sleep(Duration::from_millis(50)).await;
            } } => panic!("{answer:?} without a connection"),
        };
        let incoming = futures_util::stream::iter([Ok(Box::new(io) as Io)]).chain(futures_util::stream::pending());
        let server = tokio::spawn(serve(
            incoming,
            Arc::clone(&peer_service) as _,
            "c".into(),
            crate::rpc::Routes::default(),
            ServeMetrics::default(),
            std::future::pending(),
        ));
        with_timeout(async {
            while remote.state(StateRequest::default()).await.is_err() {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        })
        .await;
        server.abort();
        wait_until(|| server.is_finished()).await;
    }
}

/// Connects to a peer that does not speak HTTP/2.
struct FaultyPeer(fn(tokio::io::DuplexStream));

impl Connect for FaultyPeer {
    fn connect(&self, _: SocketAddr) -> Pin<Box<dyn Future<Output = io::Result<Io>> + Send>> {
        let (local, remote) = tokio::io::duplex(1 << 20);
        (self.0)(remote);
        Box::pin(async { Ok(Box::new(local) as Io) })
    }
}

struct UnreachablePeer;

impl Connect for UnreachablePeer {
    fn connect(&self, _: SocketAddr) -> Pin<Box<dyn Future<Output = io::Result<Io>> + Send>> {
        Box::pin(std::future::pending())
    }
}

#[tokio::test(start_paused = true)]
async fn only_state_requests_without_an_age_share_a_call() {
    for (age, calls) in [(None, 1), (Some(Duration::from_secs(1)), 10)] {
        let metrics = RpcMetrics::default();
        let peers = Peers::new(Arc::new(UnreachablePeer), "c".into(), metrics.clone());
        let remote = peers.peer(address()).reader(LOG, "a");
        let responses = futures_util::future::join_all((0..10).map(|_| remote.state(StateRequest { age }))).await;
        assert!(responses.iter().all(Result::is_err));
        assert_eq!(metrics.errors.get(), calls);
    }
}

#[tokio::test(start_paused = true)]
async fn calls_to_a_silent_peer_time_out() {
    let metrics = RpcMetrics::default();
    let peers = Peers::new(Arc::new(UnreachablePeer), "c".into(), metrics.clone());
    let peer = peers.peer(address());
    let started = tokio::time::Instant::now();
    let calls = futures_util::future::join_all((0..10).map(|_| peer.reader(LOG, "a").state(StateRequest::default())));
    assert!(calls.await.iter().all(Result::is_err));
    assert!(started.elapsed() < 2 * CONNECT_TIMEOUT, "all of them wait for one attempt");
    assert_eq!((metrics.connections.get(), metrics.errors.get()), (1, 10));

    // This peer accepts the connection but never responds.
    let silent = FaultyPeer(|remote| {
        tokio::spawn(async move {
            let _held = remote;
            std::future::pending::<()>().await;
        });
    });
    let peers = Peers::new(Arc::new(silent), "c".into(), RpcMetrics::default());
    let remote = peers.peer(address()).reader(LOG, "a");
    let started = tokio::time::Instant::now();
    let error = remote.state(StateRequest::default()).await.unwrap_err();
    assert!(started.elapsed() < SILENCE_TIMEOUT + PING_INTERVAL, "{error}");
}

#[tokio::test]
async fn invalid_http2_is_an_error() {
    for garbage in [&b"HTTP/1.1 400 Bad Request\r\n\r\n"[..], &[0xff; 5000], &[0; 64]] {
        static GARBAGE: parking_lot::Mutex<Vec<u8>> = parking_lot::Mutex::new(Vec::new());
        garbage.clone_into(&mut GARBAGE.lock());
        let faulty = FaultyPeer(|mut remote| {
            tokio::spawn(async move {
                let garbage = GARBAGE.lock().clone();
                let _ = tokio::io::AsyncWriteExt::write_all(&mut remote, &garbage).await;
                let _ = tokio::io::AsyncReadExt::read(&mut remote, &mut [0; 1000]).await;
            });
        });
        let peers = Peers::new(Arc::new(faulty), "c".into(), RpcMetrics::default());
        let error =
            with_timeout(peers.peer(address()).reader(LOG, "a").state(StateRequest::default())).await.unwrap_err();
        assert!(matches!(error, LogError::Unavailable { .. }), "{error}");
    }
}

#[tokio::test]
async fn pushes_are_forwarded() {
    let test_server = test_server();
    let push = |bytes: usize| ForwardedPush {
        tenant: tenant(),
        body: vec![7; bytes].into(),
        mode: Default::default(),
        routing: Default::default(),
        documents: None,
    };
    let answer = with_timeout(test_server.peer.push(push(5 << 20))).await.unwrap();
    assert_eq!(
        answer,
        PushResponse {
            status: 429,
            refused_lines: 0,
            backfill_lines: 0,
            deleted_lines: 0,
            refused: Vec::new(),
            message: format!("one {}", 5 << 20)
        }
    );
    let limit = peer_service().max_push_bytes();
    assert_eq!(with_timeout(test_server.peer.push(push(limit))).await.unwrap().status, 429);
    let refusal = with_timeout(test_server.peer.push(push(limit + 2048))).await.unwrap();
    assert!(refusal.status == 413 && refusal.message.contains("nothing of it is stored"), "{refusal:?}");
    let info = with_timeout(test_server.peer.info()).await.unwrap();
    assert_eq!(info, PeerInfo { name: "a".into(), logs: vec![LOG, LogId::from_u128(8)], values: Vec::new() });
}

#[tokio::test]
async fn server_counts_calls_by_method() {
    use super::super::metrics::MethodLabels;
    let test_server = test_server();
    let of = |method| MethodLabels { method };
    for _ in 0..3 {
        with_timeout(test_server.remote().state(StateRequest::default())).await.unwrap();
    }
    let unknown = with_timeout(test_server.peer.reader(LogId::from_u128(8), "a").state(StateRequest::default())).await;
    assert!(matches!(unknown, Err(LogError::Unavailable { .. })), "{unknown:?}");
    let ServeMetrics { calls, refused, connections, sent, received, .. } = &test_server.serve_metrics;
    assert_eq!(calls.get_or_create(&of("State")).get(), 4);
    assert_eq!(refused.get_or_create(&of("State")).get(), 1);
    assert_eq!(calls.get_or_create(&of("unknown")).get(), 0);
    assert_eq!(connections.get(), 1);
    assert!(sent.get() > 0 && received.get() > 0);
    assert!(test_server.metrics.sent.get() > 0);
}

#[tokio::test]
async fn owner_reader_reads_only_owned_logs() {
    let test_server = test_server();
    let state = async |log| with_timeout(test_server.peer.owner_reader(log, "a").state(StateRequest::default())).await;
    assert_eq!(state(LOG).await.unwrap().head, Seq::new(9));
    let error = state(LogId::from_u128(8)).await.unwrap_err();
    assert!(matches!(&error, LogError::Unavailable { reason, .. } if reason.contains("not the owner")), "{error}");
}

#[tokio::test]
async fn calls_of_a_newer_protocol_are_refused() {
    let (to, incoming) = mpsc::channel(1);
    let (routes, metrics) = (crate::rpc::Routes::default(), ServeMetrics::default());
    tokio::spawn(serve(
        ReceiverStream::new(incoming),
        peer_service(),
        "c".into(),
        routes,
        metrics,
        std::future::pending(),
    ));
    let io = hyper_util::rt::TokioIo::new(InMemoryConnector(to).connect(address()).await.unwrap());
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(hyper_util::rt::TokioExecutor::new(), io).await.unwrap();
    tokio::spawn(connection);
    for (version, is_refused) in [(None, false), (Some("2"), false), (Some("3"), true), (Some("one"), true)] {
        let mut request = http::Request::post("http://node/tailwater.v1.Host/Info").header(CLUSTER_HEADER, "c");
        if let Some(version) = version {
            request = request.header(PROTOCOL_HEADER, version);
        }
        let empty_message = tonic::body::Body::new(String::from("\0\0\0\0\0"));
        let response = with_timeout(sender.send_request(request.body(empty_message).unwrap())).await.unwrap();
        let refusal = tonic::Status::from_header_map(response.headers());
        assert_eq!(refusal.as_ref().map(|status| status.message().contains("upgrade it")), is_refused.then_some(true));
    }
}
