use std::net::Ipv4Addr;

use tailwater_visibility::View;

use super::*;

/// Connects within the simulated network.
struct Simulated;

impl Connect for Simulated {
    fn connect(&self, to: SocketAddr) -> Pin<Box<dyn Future<Output = io::Result<Io>> + Send>> {
        Box::pin(async move { Ok(Box::new(turmoil::net::TcpStream::connect(to).await?) as Io) })
    }
}

fn follow(peer: &Arc<Peer>) -> FollowStream {
    let (tenant, query) = (tenant(), query(r#"{a="1"}"#));
    peer.reader(LOG, "a").follow(FollowRequest {
        view: View::unrestricted(tenant),
        query,
        detect_level: false,
        after: Seq::BEGINNING,
        purpose: FollowPurpose::Tail,
        pace: FollowPace::Steady,
    })
}

/// The follow ends within the keepalive timeout when the network is cut. A new one succeeds after
/// the network is repaired.
#[test]
fn follow_recovers_from_a_network_partition() {
    let mut sim = turmoil::Builder::new()
        .simulation_duration(Duration::from_secs(120))
        .tick_duration(Duration::from_millis(5))
        .build();
    let server = peer_service();
    let events = server.log.events.clone();
    sim.host("ingester", move || {
        let server = Arc::clone(&server);
        async move {
            let listener = turmoil::net::TcpListener::bind((Ipv4Addr::UNSPECIFIED, 9095)).await?;
            let incoming = futures_util::stream::unfold(listener, |listener| async move {
                let accepted = listener.accept().await.map(|(io, _)| Box::new(io) as Io);
                Some((accepted, listener))
            });
            serve(
                incoming,
                server,
                "c".into(),
                crate::rpc::Routes::default(),
                ServeMetrics::default(),
                std::future::pending(),
            )
            .await;
            Ok(())
        }
    });
    sim.client("querier", async move {
        let to = SocketAddr::new(turmoil::lookup("ingester"), 9095);
        let peer = Peers::new(Arc::new(Simulated), "c".into(), RpcMetrics::default()).peer(to);
        for round in 1..4 {
            let mut following = follow(&peer);
            assert!(matches!(following.next().await, Some(FollowEvent::Idle { .. })));
            let sent = batch(Seq::new(round), &["one", "two"]);
            events.send(FollowEvent::Lines(Arc::new(sent.clone()))).unwrap();
            let Some(FollowEvent::Lines(got)) = following.next().await else { panic!("no lines") };
            assert_eq!(format!("{got:?}"), format!("{sent:?}"));
            let cut = tokio::time::Instant::now();
            turmoil::partition("querier", "ingester");
            let Some(FollowEvent::Unavailable { reason }) = following.next().await else { panic!("not away") };
            assert!(cut.elapsed() < SILENCE_TIMEOUT + PING_INTERVAL, "{reason}");
            assert!(follow(&peer).next().await.is_some_and(|event| matches!(event, FollowEvent::Unavailable { .. })));
            turmoil::repair("querier", "ingester");
            tokio::time::sleep(2 * RECONNECT_BACKOFF).await;
        }
        Ok(())
    });
    sim.run().unwrap();
}
