//! Access control between the members of a cluster.

use serde_json::json;
use tailwater_integration::s3::files;
use tailwater_integration::{Batch, Cluster, eventually, now_ns};

use crate::support::{
    ALL, LABELS, SECOND, Setup, admin, cookie, entry, grpc, holder, reload, sha256, texts, ticket, token, upgrade,
};

#[tokio::test]
async fn member_needs_a_secret_or_certificates() {
    let message = Setup::new().refusal(&["--grpc-listen", "127.0.0.1:0", "--gossip-listen", "127.0.0.1:0"]).await;
    assert!(message.contains("cluster.secret") && message.contains("grpc_tls_config.client_auth_type"), "{message}");
}

#[tokio::test]
async fn members_enforce_access_together() {
    let setup = Setup::new()
        .set("common", "replication_factor: 2")
        .set("overrides", "masked: {redact: [all]}")
        .role("checkout", json!({"rights": ["push"], "set_labels": {"team": "checkout"}}))
        .role("support", json!({"rights": ["read"], "select": [r#"{team="checkout"}"#], "redact": ["email"]}));
    let cluster = setup.cluster(2, 1).await;
    check_calls_without_proof(&cluster).await;
    check_forwarded_pushes(&cluster).await;
    check_replicas_are_redacted(&cluster).await;

    let (first, querier) = (cluster.server("i0"), cluster.server("q0"));
    let browser = querier.client().header("Cookie", &cookie(first, &token("read")).await);
    assert_eq!(browser.get(LABELS).await.status, 200);
    assert_eq!(upgrade(&querier.client(), &[("ticket", &ticket(&holder(first, "read")).await)]).await, 101);

    let file = setup.tokens_file();
    let wait_for_file = async || {
        let digits = json!(sha256(&std::fs::read_to_string(&file).unwrap())[..8]);
        eventually("all members to announce their tokens file", async || {
            let ring = holder(querier, "admin").get("/ring?format=json").await.json();
            ring["members"].as_array().unwrap().iter().all(|member| member["tokens"] == digits)
        })
        .await;
    };
    wait_for_file().await;
    let _setup = setup.tokens(&entry("new", "read", &["shop"]));
    for (_, server) in cluster.running_nodes() {
        reload(server).await;
    }
    wait_for_file().await;
}

/// Returns all methods of the services between members, such as `tailwater.v1.Node/Follow`.
fn member_methods() -> Vec<String> {
    let files = [
        include_str!("../../../proto/tailwater/v1/node.proto"),
        include_str!("../../../proto/tailwater/v1/host.proto"),
    ];
    let mut methods = Vec::new();
    let mut service = "";
    for line in files.into_iter().flat_map(str::lines) {
        let mut words = line.trim().split([' ', '(']);
        match words.next() {
            Some("service") => service = words.next().unwrap(),
            Some("rpc") => methods.push(format!("tailwater.v1.{service}/{}", words.next().unwrap())),
            _ => {}
        }
    }

    for known in ["tailwater.v1.Node/Follow", "tailwater.v1.Host/Commit"] {
        assert!(methods.iter().any(|method| method == known), "{methods:?}");
    }
    methods
}

/// Calls between members are refused without the proof of the secret, whatever token they have.
async fn check_calls_without_proof(cluster: &Cluster) {
    let server = cluster.server("i0");
    let ring = holder(server, "admin").get("/ring?format=json").await.json();
    let (port, label) = (server.listening().grpc.unwrap(), ring["cluster"]["name"].as_str().unwrap());
    let (forged, bearer) = (format!("{}.1.{}", now_ns() / SECOND, sha256("")), format!("Bearer {}", token("admin")));
    for method in &member_methods() {
        for proof in [("x-scope-orgid", "shop"), ("tailwater-member", &forged), ("authorization", &bearer)] {
            let status = grpc(port, method, &[("tailwater-cluster", label), proof], &[]).await;
            // PERMISSION_DENIED or UNAUTHENTICATED.
            assert!([7, 16].contains(&status), "{method} with {}: status {status}", proof.0);
        }
    }
    let push = Batch::one(r#"{app="grpc"}"#, "line").protobuf();
    assert_eq!(grpc(port, "logproto.Pusher/Push", &[("x-scope-orgid", "other")], &push).await, 16);
    let metadata = [("x-scope-orgid", "other"), ("authorization", &bearer)];
    assert_eq!(grpc(port, "logproto.Pusher/Push", &metadata, &push).await, 0);
}

/// A querier applies `set_labels` to what it forwards, and the view to what it reads.
async fn check_forwarded_pushes(cluster: &Cluster) {
    let querier = cluster.server("q0");
    let mut tail = holder(querier, "support").tail(&[("query", ALL)]).await;
    let stream = r#"{app="a", team="shop"}"#;
    holder(querier, "push").push_ok(&Batch::one(stream, "hidden")).await;
    holder(querier, "checkout").push_ok(&Batch::one(stream, "of ann@example.com")).await;
    assert_eq!(texts(&admin(querier, "shop"), r#"{team="checkout"}"#).await, ["of ann@example.com"]);
    assert_eq!(texts(&holder(querier, "support"), ALL).await, ["of [REDACTED:email]"]);
    assert_eq!(tail.lines(1).await[0].line, "of [REDACTED:email]");
}

/// Redaction on ingest leaves the secret in no log and no replica.
async fn check_replicas_are_redacted(cluster: &Cluster) {
    // Compression leaves a short text without repetitions as it is. The second tenant shows that.
    let (masked, plain) = ("qwz.jxk@vbn.fgh", "ytr.plm@cdu.sio");
    for (tenant, line) in [("masked", masked), ("plain", plain)] {
        admin(cluster.server("q0"), tenant).push_ok(&Batch::one(r#"{app="a"}"#, line)).await;
    }
    assert_eq!(texts(&admin(cluster.server("q0"), "masked"), ALL).await, ["[REDACTED:email]"]);
    for node in ["i0", "i1"] {
        let read = |file| String::from_utf8_lossy(&std::fs::read(file).unwrap()).into_owned();
        let stored: String = files(cluster.data(node), ".wal").into_iter().map(read).collect();
        assert_eq!((stored.contains(masked), stored.contains(plain)), (false, true), "{node}");
    }
}
