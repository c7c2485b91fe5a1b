//! Gossip is compatible with the release 6cd5e8d: this version sends the same values and
//! understands recorded datagrams.

use std::path::Path;

use async_trait::async_trait;
use chitchat::ChitchatEnvelope;
use chitchat::transport::{RecvOutcome, SendOutcome};
use tokio::net::UdpSocket;

use super::auth::MessageAuth;
use super::*;

/// Cluster ID and secret with which the recorded datagrams are signed.
const CLUSTER: &str = "shop-logs";
const SECRET: &str = "correct horse battery";

const LOGS: [&str; 2] = ["01K5ZJ3N8Q7C4W2V0R9T6YBXHM", "01K5ZJ3N8Q0000000000000001"];

/// A member with all values set.
fn ingester() -> Member {
    Member {
        name: "ingester-0".to_owned(),
        generation: 1_700_000_000_000_000_000,
        role: Role::Ingester,
        state: MemberState::Leaving,
        zone: Some("zone-a".to_owned()),
        version: "0.1.0".to_owned(),
        protocol: 1,
        max_block_version: 1,
        http: "http://10.0.0.7:3100".to_owned(),
        grpc: ([10, 0, 0, 7], 9095).into(),
        gossip: ([127, 0, 0, 1], 7946).into(),
        logs: LOGS.iter().map(|log| log.parse().unwrap()).collect(),
        flushed: None,
        store: None,
        lacks_store: false,
        health: None,
        tokens: None,
        replicas: None,
        floor: None,
        has_ruler: false,
        alive: false,
    }
}

#[test]
fn gossip_keys_match_the_release() {
    let released = [
        ("role", "ingester"),
        ("zone", "zone-a"),
        ("version", "0.1.0"),
        ("http", "http://10.0.0.7:3100"),
        ("grpc", "10.0.0.7:9095"),
        ("logs", "01K5ZJ3N8Q7C4W2V0R9T6YBXHM,01K5ZJ3N8Q0000000000000001"),
        ("state", "leaving"),
    ];
    let member = ingester();
    let mut sent = keys::encode(&member);
    // The release ignores keys that it does not know.
    sent.retain(|(key, value)| {
        !matches!((key.as_str(), value.as_str()), ("protocol" | "max_block_version", "1") | ("ruler", "false"))
    });
    assert_eq!(sent, released.map(|(key, value)| (key.to_owned(), value.to_owned())));
    let get = |key: &str| released.iter().find(|(name, _)| *name == key).map(|(_, value)| *value);
    assert_eq!(keys::parse((&member.name, member.generation, member.gossip), get), Some(member));
    let roles = [(Role::All, "all"), (Role::Ingester, "ingester"), (Role::Querier, "querier")];
    roles.iter().for_each(|(role, text)| assert_eq!(role.to_string(), *text));
    let states =
        [(MemberState::Joining, "joining"), (MemberState::Active, "active"), (MemberState::Leaving, "leaving")];
    states.iter().for_each(|(state, text)| assert_eq!(state.to_string(), *text));
}

#[test]
fn signed_datagrams_match_the_release() {
    let auth = MessageAuth::new(&Secret::new(SECRET).unwrap(), CLUSTER);
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let released = "54574731000807060504030201\
                    54977569bd15fce61e821dd391f9a754e4bd4283a4689b0ba34d99530831a2c461206d657373616765";
    assert_eq!(hex(&auth.sign(b"a message", 0x0102_0304_0506_0708).concat()), released);
    // Second datagram of a long message.
    let released = "5457473102090000000000000056cfd47b66cf592af45276182ea36f00d583d3742b177ff833aca1fba725eeeb\
                    0707070707070707070707070707070707070707070707070707070707070707070707070707";
    assert_eq!(hex(&auth.sign(&[7; 65_500], 9)[1]), released);
}

/// Gossip socket that receives but never sends. Addresses in recorded datagrams may belong to other
/// hosts today.
struct ReceiveOnlySocket(Box<dyn Socket>);

struct ReceiveOnlyTransport(udp::AuthenticatedUdp);

#[async_trait]
impl Transport for ReceiveOnlyTransport {
    async fn open(&self, listen: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        Ok(Box::new(ReceiveOnlySocket(self.0.open(listen).await?)))
    }
}

#[async_trait]
impl Socket for ReceiveOnlySocket {
    fn local_addr(&self) -> anyhow::Result<SocketAddr> {
        self.0.local_addr()
    }

    async fn send(&mut self, _: SocketAddr, _: ChitchatEnvelope) -> anyhow::Result<SendOutcome> {
        Ok(SendOutcome { num_bytes_sent: 0 })
    }

    async fn recv(&mut self) -> anyhow::Result<RecvOutcome> {
        self.0.recv().await
    }
}

fn local(name: &str, seeds: Vec<String>) -> MembershipConfig {
    let ingester = ingester();
    MembershipConfig {
        cluster_id: CLUSTER.to_owned(),
        name: name.to_owned(),
        generation: ingester.generation,
        role: ingester.role,
        zone: ingester.zone,
        version: ingester.version,
        max_block_version: ingester.max_block_version,
        has_ruler: ingester.has_ruler,
        http: ingester.http,
        grpc: ingester.grpc,
        gossip_listen: ([127, 0, 0, 1], 0).into(),
        gossip_advertise: None,
        seeds,
        secret: Secret::new(SECRET),
        confirmer: None,
        store: None,
        gossip_interval: Duration::from_millis(50),
    }
}

/// Returns a member's answer to a node that knows no other member: a datagram with all values of
/// the member.
async fn recorded_answer() -> Vec<u8> {
    let ingester = Membership::start(local("ingester-0", Vec::new()), MembershipMetrics::default()).await.unwrap();
    ingester.set_logs(self::ingester().logs);
    ingester.set_state(MemberState::Leaving);
    sleep(Duration::from_millis(200)).await;
    let between = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let seeds = vec![between.local_addr().unwrap().to_string()];
    let _newcomer = Membership::start(local("newcomer", seeds), MembershipMetrics::default()).await.unwrap();
    let mut buffer = vec![0; 65_507];
    loop {
        let (len, from) = between.recv_from(&mut buffer).await.unwrap();
        if from == ingester.gossip_addr() {
            buffer.truncate(len);
            return buffer;
        }
        between.send_to(&buffer[..len], ingester.gossip_addr()).await.unwrap();
    }
}

#[tokio::test]
async fn recorded_gossip_is_understood() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/6cd5e8d/gossip.bin");
    if std::env::var_os("TAILWATER_WRITE_GOLDEN").is_some() {
        return std::fs::write(file, recorded_answer().await).unwrap();
    }
    let metrics = MembershipMetrics::default();
    let udp = udp::AuthenticatedUdp {
        secret: Secret::new(SECRET).unwrap(),
        cluster: CLUSTER.to_owned(),
        metrics: metrics.clone(),
    };
    let transport = Arc::new(ReceiveOnlyTransport(udp));
    let listener = Membership::start_with_transport(local("querier-0", Vec::new()), transport, metrics).await.unwrap();
    let sender = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    sender.send_to(&std::fs::read(file).unwrap(), listener.gossip_addr()).await.unwrap();
    sees(&listener, |members| members.get("ingester-0").is_some()).await;
    let seen = listener.members().borrow().get("ingester-0").cloned().unwrap();
    // The recorded member listened on a random port.
    assert_eq!(seen.gossip.ip(), ingester().gossip.ip());
    assert_eq!(Member { gossip: ingester().gossip, alive: false, ..seen }, ingester());
}
