//! Membership requires the label and the secret of the cluster.

use std::collections::BTreeSet;

use tailwater_integration::cluster::{Cluster, Role, Settings, active_members};
use tailwater_integration::{Batch, ServerConfig, binary, eventually};

use crate::{S3_SERVER, pause};

/// Ten rounds of gossip, in milliseconds.
const GOSSIP_INTERVALS_MS: u64 = 2_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_need_label_and_secret() {
    let mut cluster = Cluster::start(S3_SERVER, Settings::new(), 1, 1).await;
    let members: BTreeSet<_> = ["i0".to_owned(), "q0".to_owned()].into();
    let strangers = [
        ("wrong", Settings::default().set("cluster", "secret: another-secret")),
        ("none", Settings::default().set("cluster", "secret: ''")),
        ("elsewhere", Settings::default().set("memberlist", "cluster_label: another-cluster")),
    ];
    for (name, settings) in strangers {
        cluster.define(name, Role::All, &settings);
        cluster.run(name).await;
    }
    pause(GOSSIP_INTERVALS_MS).await;
    for name in &members {
        assert_eq!(active_members(&cluster.server(name).client()).await, members, "at {name}");
    }
    let stream = r#"{app="stranger"}"#;
    for name in ["wrong", "none", "elsewhere"] {
        cluster.server(name).ready().await;
        assert_eq!(active_members(&cluster.server(name).client()).await, [name.to_owned()].into(), "at {name}");
        cluster.tenant(name, "a").push_ok(&Batch::one(stream, "not for everybody")).await;
    }
    assert!(cluster.tenant("q0", "a").lines(stream).await.is_empty(), "lines of strangers");
    cluster.assert_healthy();
}

/// Every key of the example configuration is known, and a node starts with it.
#[tokio::test]
async fn example_configuration_starts_a_node() {
    let path = binary::workspace().join("docker/cluster/tailwater.yaml");
    let yaml = std::fs::read_to_string(path).unwrap();
    let home = ServerConfig::new(&yaml);
    let home = home.arg("--target").arg("all");
    let server = home.arg("--grpc-listen").arg("127.0.0.1:0").arg("--gossip-listen").arg("127.0.0.1:0").launch().await;
    let log = server.log();
    for word in ["nearest known key", "no effect", "not supported"] {
        assert!(!log.contains(word), "{log}");
    }
    assert!(server.listening().gossip.is_some() && server.listening().grpc.is_some(), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn readiness_can_await_the_replicas_of_others() {
    const PROBE: &str = "/ready?replicated=true";
    let settings = Settings::new().set("common", "replication_factor: 2");
    let mut cluster = Cluster::start(S3_SERVER, settings, 1, 0).await;

    // This member gets a replica for its own log, but the first one cannot give it any.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("grpc_advertise_addr: '{}'", silent.local_addr().unwrap());
    cluster.define("unreachable", Role::All, &Settings::default().set("cluster", &address));
    cluster.run("unreachable").await;
    cluster.converge().await;
    pause(GOSSIP_INTERVALS_MS).await;

    let client = cluster.server("unreachable").client();
    let reply = client.get(PROBE).await;
    assert_eq!(reply.status, 503);
    assert_eq!(reply.text(), "Cluster not ready: WAL replicas are catching up\n");

    cluster.add("i1", Role::All).await;
    eventually("all replicas", async || client.get(PROBE).await.status == 200).await;
}
