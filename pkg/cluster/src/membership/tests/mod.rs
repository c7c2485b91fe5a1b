//! Gossip of many nodes in a simulated network, and of a few over the loopback interface.

mod golden;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};

use chitchat::transport::ChannelTransport;
use proptest::prelude::*;
use tokio::time::timeout;

use super::*;

const CLUSTER: &str = "test";

fn address(node: usize) -> SocketAddr {
    ([10, 0, (node / 250) as u8, (node % 250) as u8 + 1], 7946).into()
}

fn config(node: usize, seeds: &[usize]) -> MembershipConfig {
    // The counter grows with every start, like a clock.
    static GENERATION: AtomicU32 = AtomicU32::new(1);
    MembershipConfig {
        cluster_id: CLUSTER.to_owned(),
        name: format!("node-{node:02}"),
        generation: GENERATION.fetch_add(1, Ordering::Relaxed).into(),
        role: if node.is_multiple_of(5) { Role::Querier } else { Role::All },
        zone: Some(format!("z{}", node % 3)),
        version: "0.1.0".to_owned(),
        max_block_version: 2,
        has_ruler: false,
        http: format!("http://node-{node}:3100"),
        grpc: ([10, 1, 0, 1], 9095).into(),
        gossip_listen: address(node),
        gossip_advertise: None,
        seeds: seeds.iter().map(|seed| address(*seed).to_string()).collect(),
        secret: None,
        confirmer: None,
        store: None,
        gossip_interval: Duration::from_millis(200),
    }
}

/// Returns a configuration with fewer gossip rounds, for tests that wait for several minutes.
fn slow_config(node: usize, seeds: &[usize]) -> MembershipConfig {
    MembershipConfig { gossip_interval: Duration::from_secs(1), ..config(node, seeds) }
}

async fn start(net: &ChannelTransport, config: MembershipConfig) -> Arc<Membership> {
    Membership::start_with_transport(config, Arc::new(net.clone()), MembershipMetrics::default()).await.unwrap()
}

fn network() -> ChannelTransport {
    ChannelTransport::with_mtu(65_507)
}

/// Waits until the members that a node lists meet a condition. Returns the time that passed.
async fn sees(node: &Membership, condition: impl Fn(&Members) -> bool) -> Duration {
    let start = Instant::now();
    let mut members = node.members();
    let waited = timeout(Duration::from_secs(60), members.wait_for(|members| condition(members))).await;
    if waited.is_err() {
        panic!("{} sees {:#?}", node.me().name, node.members().borrow());
    }
    start.elapsed()
}

fn state_of(members: &Members, node: usize) -> Option<(MemberState, bool)> {
    members.get(&format!("node-{node:02}")).map(|member| (member.state, member.alive))
}

#[tokio::test(start_paused = true)]
async fn members_notice_crashes_and_departures() {
    let net = network();
    let start_of_all = Instant::now();
    let mut nodes = Vec::new();
    for node in 0..25 {
        let member = start(&net, config(node, &[0, 1, 2])).await;
        member.set_logs(vec![LogId::from_u128(node as u128)]);
        member.set_state(MemberState::Active);
        nodes.push(member);
    }
    for node in &nodes {
        sees(node, |members| {
            members.members.len() == 25
                && members.members.iter().all(|m| m.alive && m.state == MemberState::Active && m.logs.len() == 1)
        })
        .await;
    }
    assert!(start_of_all.elapsed() <= Duration::from_secs(3), "{:?}", start_of_all.elapsed());
    let seen = nodes[7].members().borrow().get("node-13").cloned().unwrap();
    assert_eq!(seen, nodes[13].me());

    // The node crashes without an announcement.
    drop(nodes.remove(24));
    let crash = Instant::now();
    for node in &nodes {
        sees(node, |members| state_of(members, 24) == Some((MemberState::Active, false))).await;
    }
    assert!(crash.elapsed() <= Duration::from_secs(5), "{:?}", crash.elapsed());

    // The state `Leaving` spreads before the node is silent.
    let leaver = nodes.remove(23);
    let leave = Instant::now();
    let left = tokio::spawn(async move { leaver.leave().await });
    for node in &nodes {
        sees(node, |members| matches!(state_of(members, 23), Some((MemberState::Leaving, _)))).await;
    }
    assert!(leave.elapsed() <= Duration::from_secs(1), "{:?}", leave.elapsed());
    left.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn joining_member_is_alive_for_all_before_the_next_round() {
    let net = network();
    let rare = |node, seeds| MembershipConfig { gossip_interval: Duration::from_secs(30), ..config(node, seeds) };
    let (seed, other) = (start(&net, rare(0, &[])).await, start(&net, rare(1, &[0])).await);
    sees(&seed, |members| state_of(members, 1).is_some()).await;
    let _new = start(&net, rare(2, &[0])).await;
    for node in [&seed, &other] {
        let waited = sees(node, |members| state_of(members, 2) == Some((MemberState::Joining, true))).await;
        assert!(waited < REFRESH_INTERVAL / 2, "{waited:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn departure_within_the_first_round_reaches_all() {
    let net = network();
    let rare = |node, seeds| MembershipConfig { gossip_interval: Duration::from_secs(30), ..config(node, seeds) };
    let seed = start(&net, rare(0, &[])).await;
    let other = start(&net, rare(1, &[0])).await;
    sees(&seed, |members| state_of(members, 1).is_some()).await;
    let leaver = start(&net, rare(2, &[0])).await;
    sees(&leaver, |members| state_of(members, 1).is_some()).await;
    leaver.set_flushed(Some(Seq::new(7)));
    leaver.leave().await;
    for node in [&seed, &other] {
        let has_left = |m: &Member| m.state == MemberState::Leaving && m.flushed == Some(Seq::new(7));
        assert!(sees(node, |members| members.get("node-02").is_some_and(has_left)).await <= REFRESH_INTERVAL);
    }
}

#[tokio::test(start_paused = true)]
async fn members_learn_who_lacks_the_store() {
    let net = network();
    let seed = start(&net, config(0, &[])).await;
    let other = start(&net, config(1, &[0])).await;

    for lacks_store in [false, true, false] {
        other.set_lacks_store(lacks_store);
        sees(&seed, |members| members.get("node-01").is_some_and(|member| member.lacks_store == lacks_store)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn silent_member_is_forgotten_until_it_returns() {
    let net = network();
    let a = start(&net, slow_config(0, &[])).await;
    let b = start(&net, slow_config(1, &[0])).await;
    sees(&a, |members| state_of(members, 1) == Some((MemberState::Joining, true))).await;
    drop(b);
    sees(&a, |members| state_of(members, 1) == Some((MemberState::Joining, false))).await;
    tokio::time::sleep(SILENT_MEMBER_TIMEOUT + Duration::from_secs(2)).await;
    assert_eq!(a.members().borrow().members.len(), 1);
    // A replaced pod has the same name and another address.
    let b = start(&net, MembershipConfig { gossip_listen: address(200), ..slow_config(1, &[0]) }).await;
    b.set_state(MemberState::Active);
    sees(&a, |members| state_of(members, 1) == Some((MemberState::Active, true))).await;
}

#[tokio::test(start_paused = true)]
async fn newest_node_with_a_name_is_listed() {
    let net = network();
    let a = start(&net, config(0, &[])).await;
    let old = start(&net, config(1, &[0])).await;
    sees(&a, |members| state_of(members, 1).is_some()).await;
    sleep(RAISE_GENERATION_WINDOW).await;
    let new = start(&net, MembershipConfig { gossip_listen: address(201), ..config(1, &[0]) }).await;
    sees(&a, |members| members.get("node-01").is_some_and(|member| member.gossip == address(201))).await;
    tokio::time::sleep(CONFLICT_LOG_DELAY * 2).await;
    for (observer, gossip) in [(&a, address(201)), (&new, address(201)), (&old, address(1))] {
        let members = observer.members().borrow().clone();
        assert_eq!(members.members.len(), 2);
        assert_eq!(members.get("node-01").unwrap().gossip, gossip);
    }
}

#[tokio::test(start_paused = true)]
async fn restart_with_an_earlier_clock_is_listed() {
    for address_after in [address(1), address(201)] {
        let net = network();
        let a = start(&net, config(0, &[])).await;
        let before = start(&net, MembershipConfig { generation: u64::MAX / 2, ..config(1, &[0]) }).await;
        sees(&a, |members| state_of(members, 1) == Some((MemberState::Joining, true))).await;
        drop(before);
        sleep(Duration::from_millis(1)).await;
        let after = start(&net, MembershipConfig { gossip_listen: address_after, ..config(1, &[0]) }).await;
        after.set_state(MemberState::Active);
        // Members of earlier releases list the highest generation, alive or not.
        let is_newest = |member: &Member| member.alive && member.generation > u64::MAX / 2;
        let took = sees(&a, |members| members.get("node-01").is_some_and(is_newest)).await;
        assert!(took < Duration::from_secs(5), "{took:?}");
        assert_eq!(state_of(&a.members().borrow(), 1), Some((MemberState::Active, true)));
    }
}

#[tokio::test(start_paused = true)]
async fn other_clusters_are_ignored() {
    let net = network();
    let metrics = MembershipMetrics::default();
    let a = Membership::start_with_transport(config(0, &[]), Arc::new(net.clone()), metrics.clone()).await.unwrap();
    let other = start(&net, MembershipConfig { cluster_id: "other".to_owned(), ..config(1, &[0]) }).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(a.members().borrow().members.len(), 1);
    assert_eq!(other.members().borrow().members.len(), 1);
    assert!(metrics.dropped("other_cluster") > 0);
}

#[tokio::test(start_paused = true)]
async fn divided_cluster_reunites_through_seeds() {
    let net = network();
    let a = start(&net, slow_config(0, &[0, 1])).await;
    let b = start(&net, slow_config(1, &[0, 1])).await;
    for node in [&a, &b] {
        sees(node, |members| members.members.len() == 2 && members.members.iter().all(|m| m.alive)).await;
    }
    net.remove_link(address(0), address(1)).await;
    sleep(SILENT_MEMBER_TIMEOUT).await;
    for node in [&a, &b] {
        sees(node, |members| members.members.len() == 1).await;
    }
    net.add_link(address(0), address(1)).await;
    for node in [&a, &b] {
        sees(node, |members| members.members.len() == 2 && members.members.iter().all(|m| m.alive)).await;
    }
}

#[tokio::test]
async fn invalid_settings_are_errors() {
    let net = network();
    let start = |config| Membership::start_with_transport(config, Arc::new(net.clone()), MembershipMetrics::default());
    let everywhere = MembershipConfig { gossip_listen: ([0, 0, 0, 0], 7946).into(), ..config(0, &[]) };
    assert!(matches!(start(everywhere.clone()).await, Err(Error::Advertise { .. })));
    let advertised = start(MembershipConfig { gossip_advertise: Some(([10, 0, 0, 9], 0).into()), ..everywhere }).await;
    assert_eq!(advertised.ok().unwrap().me().gossip, ([10, 0, 0, 9], 7946).into());
    let nameless = MembershipConfig { name: String::new(), ..config(1, &[]) };
    assert!(matches!(start(nameless).await, Err(Error::Name { .. })));
    let taken = Membership::start_with_transport(config(2, &[]), Arc::new(net.clone()), MembershipMetrics::default())
        .await
        .unwrap();
    assert!(matches!(start(config(2, &[])).await, Err(Error::Gossip { .. })));
    drop(taken);
}

/// Uses real sockets. Nodes with another secret or without one do not become members.
#[tokio::test]
async fn members_need_the_secret() {
    let local = |node, secret: Option<&str>, seed: Option<SocketAddr>| MembershipConfig {
        gossip_listen: ([127, 0, 0, 1], 0).into(),
        gossip_interval: Duration::from_millis(50),
        secret: secret.map(|secret| Secret::new(secret).unwrap()),
        seeds: seed.iter().map(SocketAddr::to_string).collect(),
        ..config(node, &[])
    };
    let metrics = MembershipMetrics::default();
    let a = Membership::start(local(0, Some("correct horse"), None), metrics.clone()).await.unwrap();
    let seed = Some(a.gossip_addr());
    let begin = |config| Membership::start(config, MembershipMetrics::default());
    let b = begin(local(1, Some("correct horse"), seed)).await.unwrap();
    // Several nodes of each type provide several datagrams without waiting for retries.
    let mut strangers = Vec::new();
    for node in 2..8 {
        let secret = (node < 5).then_some("correct house");
        strangers.push(begin(local(node, secret, seed)).await.unwrap());
    }
    b.set_state(MemberState::Active);
    sees(&a, |members| state_of(members, 1) == Some((MemberState::Active, true))).await;
    sees(&b, |members| matches!(state_of(members, 0), Some((_, true)))).await;
    let start = Instant::now();
    while metrics.dropped("forged") < 3 || metrics.dropped("malformed") < 3 {
        assert!(start.elapsed() < Duration::from_secs(30));
        sleep(Duration::from_millis(20)).await;
    }
    let expected = [(&a, 2), (&b, 2)].into_iter().chain(strangers.iter().map(|stranger| (stranger, 1)));
    for (node, count) in expected {
        assert_eq!(node.members().borrow().members.len(), count, "{}", node.me().name);
    }
}

#[derive(Clone, Debug)]
enum MembershipChange {
    Start(usize),
    Crash(usize),
    Leave(usize),
    SetState(usize, MemberState),
    Logs(usize, u8),
    Disconnect(usize, usize),
    Reconnect(usize, usize),
    Wait(u16),
}

fn any_change() -> impl Strategy<Value = MembershipChange> {
    let node = 0..4_usize;
    let state = prop_oneof![Just(MemberState::Joining), Just(MemberState::Active), Just(MemberState::Leaving)];
    prop_oneof![
        4 => node.clone().prop_map(MembershipChange::Start),
        1 => node.clone().prop_map(MembershipChange::Crash),
        1 => node.clone().prop_map(MembershipChange::Leave),
        2 => (node.clone(), state).prop_map(|(node, state)| MembershipChange::SetState(node, state)),
        2 => (node.clone(), 0..5_u8).prop_map(|(node, logs)| MembershipChange::Logs(node, logs)),
        1 => (node.clone(), node.clone()).prop_map(|(a, b)| MembershipChange::Disconnect(a, b)),
        1 => (node.clone(), node).prop_map(|(a, b)| MembershipChange::Reconnect(a, b)),
        3 => (0..3000_u16).prop_map(MembershipChange::Wait),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, ..ProptestConfig::default() })]

    /// After any sequence of changes, every node lists the last values of all living nodes, and no
    /// others as alive.
    #[test]
    fn members_agree_after_any_changes(changes in proptest::collection::vec(any_change(), 1..25)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        runtime.block_on(async {
            let net = network();
            let mut nodes: BTreeMap<usize, Arc<Membership>> = BTreeMap::new();
            for change in changes {
                match change {
                    MembershipChange::Start(node) if !nodes.contains_key(&node) => {
                        // A stopped node may need a moment to release its address.
                        sleep(Duration::from_millis(1)).await;
                        nodes.insert(node, start(&net, config(node, &[0, 1, 2, 3])).await);
                    }
                    MembershipChange::Crash(node) => drop(nodes.remove(&node)),
                    MembershipChange::Leave(node) => if let Some(gone) = nodes.remove(&node) { gone.leave().await },
                    MembershipChange::SetState(node, state) => if let Some(node) = nodes.get(&node) { node.set_state(state) },
                    MembershipChange::Logs(node, count) => if let Some(node) = nodes.get(&node) {
                        node.set_logs((0..count).map(|log| LogId::from_u128(log.into())).collect());
                    },
                    MembershipChange::Disconnect(a, b) => net.remove_link(address(a), address(b)).await,
                    MembershipChange::Reconnect(a, b) => net.add_link(address(a), address(b)).await,
                    MembershipChange::Wait(millis) => sleep(Duration::from_millis(millis.into())).await,
                    MembershipChange::Start(_) => {}
                }
            }
            for (a, b) in (0..4).flat_map(|a| (0..4).map(move |b| (a, b))) {
                net.add_link(address(a), address(b)).await;
            }
            for node in nodes.values() {
                sees(node, |members| {
                    let alive: Vec<_> = members.members.iter().filter(|member| member.alive).cloned().collect();
                    alive == nodes.values().map(|node| node.me()).collect::<Vec<_>>()
                }).await;
            }
        });
    }
}
