//! Addresses that members and strangers announce, and the credentials that must not reach them.

use std::path::Path;
use std::process::{Output, Stdio};
use std::sync::Arc;

use futures_util::FutureExt as _;
use parking_lot::Mutex;
use serde_json::json;
use tailwater_integration::cluster::{Role, Settings};
use tailwater_integration::read::{RangeQuery, metric};
use tailwater_integration::server::command;
use tailwater_integration::{Batch, Cluster, ServerConfig, eventually, skip, within};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;
use tokio::process::Command;

use crate::support::{ALL, Setup, admin, holder, next_frame, run, token};

const STREAM: &str = r#"{app="a"}"#;

/// Creates `ca.pem`, and `cert.pem` with `key.pem` for 127.0.0.1.
const CREATE_CERTIFICATES: &str = "
request='openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
$request -keyout ca.key -subj /CN=ca -out csr
echo basicConstraints=critical,CA:TRUE > extensions
openssl x509 -req -in csr -signkey ca.key -days 2 -extfile extensions -out ca.pem
$request -keyout key.pem -subj /CN=member -out csr
echo subjectAltName=IP:127.0.0.1 > extensions
openssl x509 -req -in csr -CA ca.pem -CAkey ca.key -set_serial 7 -days 2 -extfile extensions -out cert.pem
";

/// Returns the keys `cert_file` and `key_file` as YAML, or `None` without OpenSSL.
async fn create_certificates(setup: &Setup) -> Option<String> {
    Command::new("openssl").arg("version").output().await.ok()?;

    let created = Command::new("sh").args(["-ec", CREATE_CERTIFICATES]).current_dir(setup.path("")).output().await;
    assert!(created.as_ref().unwrap().status.success(), "{created:?}");
    Some(format!("cert_file: {}, key_file: {}", setup.path("cert.pem").display(), setup.path("key.pem").display()))
}

/// A port that no command may connect to.
struct Trap(TcpListener);

impl Trap {
    async fn new() -> Self {
        Self(TcpListener::bind("127.0.0.1:0").await.unwrap())
    }

    fn url(&self) -> String {
        format!("http://{}", self.0.local_addr().unwrap())
    }

    /// Runs `work`, and fails if a connection arrives before its end.
    async fn watch<T>(&self, work: impl Future<Output = T>) -> T {
        let result = tokio::select! {
            result = work => result,
            _ = self.0.accept() => panic!("a command connected to {}", self.url()),
        };

        assert!(self.0.accept().now_or_never().is_none(), "a command connected to {}", self.url());
        result
    }
}

async fn back_up(cluster: &mut Cluster, target: &Path, server: &[&str]) -> Output {
    let token = token("admin");
    let args = ["storage", "backup", target.to_str().unwrap(), "--storage-url", "s3://logs/here"];
    run(&[&args[..], &["--bearer-token", &token], server].concat(), &cluster.store().environment()).await
}

#[track_caller]
fn assert_whole_backup(output: &Output, lines: &str) {
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && said.contains(lines) && !said.contains("warning"), "{said}");
}

#[tokio::test]
async fn stranger_stays_outside_with_mutual_tls_alone() {
    let setup = Setup::new();
    let Some(files) = create_certificates(&setup).await else {
        return skip("stranger_stays_outside_with_mutual_tls_alone", "it needs openssl");
    };

    let ca = setup.path("ca.pem").display().to_string();
    let required = "client_auth_type: RequireAndVerifyClientCert";
    let setup = setup
        .set("server", &format!("grpc_tls_config: {{{files}, client_ca_file: {ca}, {required}}}"))
        .set("cluster", &format!("tls: {{{files}, ca_file: {ca}}}"));
    let mut cluster = setup.cluster_without_secret(2, 0).await;
    assert!(cluster.server("i0").log().contains("gossip has no secret"));

    let trap = Trap::new().await;
    let ring = async |cluster: &Cluster| holder(cluster.server("i0"), "admin").get("/ring?format=json").await.json();
    let label = ring(&cluster).await["cluster"]["name"].clone();
    let yaml = json!({
        "ingester": {"wal": {"enabled": false}},
        "memberlist": {"cluster_label": label, "node_name": "a-stranger"},
        "cluster": {"http_advertise_url": trap.url()},
    });
    let seed = cluster.seeds()[0].to_string();
    let flags = ["--grpc-listen", "127.0.0.1:0", "--gossip-listen", "127.0.0.1:0", "--join", &seed];
    let _stranger = flags.into_iter().fold(ServerConfig::new(&yaml.to_string()), ServerConfig::arg).launch().await;

    let first = holder(cluster.server("i0"), "admin");
    eventually("the stranger to be heard", async || {
        metric(&first, "tailwater_membership_members_unconfirmed").await == Some(1.0)
    })
    .await;
    assert_eq!(ring(&cluster).await["members"].as_array().unwrap().len(), 2);

    for node in ["i0", "i1"] {
        admin(cluster.server(node), "shop").push_ok(&Batch::one(STREAM, node)).await;
    }
    let reader = holder(cluster.server("i0"), "read");
    let answer = RangeQuery::all(ALL).read(&reader).await.unwrap();
    assert_eq!((answer.lines.len(), answer.warnings), (2, Vec::<String>::new()));

    let url = cluster.server("i0").url();
    let output = trap.watch(back_up(&mut cluster, &setup.path("backup"), &["--addr", &url])).await;
    assert_whole_backup(&output, "2 lines");

    let other = cluster.server("i1").url();
    let mut tail = reader.tail(&[("query", ALL), ("notices", "true")]).await;
    let draining = async {
        loop {
            let frame = next_frame(&mut tail).await;
            if frame["notices"][0]["type"] == "draining" {
                drop(tail);
                return frame["notices"][0]["nodes"].clone();
            }
        }
    };
    let (nodes, _) = tokio::join!(draining, cluster.terminate("i0"));
    assert_eq!(nodes, json!([other]));
}

#[tokio::test]
async fn commands_with_tls_avoid_members_without_it() {
    let setup = Setup::new();
    let Some(files) = create_certificates(&setup).await else {
        return skip("commands_with_tls_avoid_members_without_it", "it needs openssl");
    };

    let trap = Trap::new().await;
    let setup = setup.set("cluster", &format!("http_advertise_url: {}", trap.url()));
    let mut cluster = setup.cluster(2, 0).await;
    for node in ["i0", "i1"] {
        admin(cluster.server(node), "shop").push_ok(&Batch::one(STREAM, node)).await;
    }

    let with_tls = Settings::default().set("server", &format!("http_tls_config: {{{files}}}"));
    cluster.define("front", Role::Querier, &with_tls);
    cluster.run("front").await;
    let url = format!("https://{}", cluster.server("front").addr());
    let ca = setup.path("ca.pem");
    let server = ["--addr", &url, "--tls-ca", ca.to_str().unwrap()];
    eventually("the front to know all members", async || {
        let listed = run(&[&["cluster"], &server[..]].concat(), &[("LOKI_BEARER_TOKEN", &token("admin"))]).await;
        String::from_utf8_lossy(&listed.stdout).matches("\tactive\t").count() == 3
    })
    .await;

    let output = trap.watch(back_up(&mut cluster, &setup.path("backup"), &server)).await;
    assert_whole_backup(&output, "2 lines");

    let mut tail = command(["tail", ALL]);
    tail.args(server).env("LOKI_BEARER_TOKEN", token("read")).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut tail = tail.spawn().unwrap();
    let mut lines = BufReader::new(tail.stdout.take().unwrap()).lines();
    let mut messages = BufReader::new(tail.stderr.take().unwrap()).lines();
    within("a line", lines.next_line()).await.unwrap().unwrap();

    let reconnecting = async {
        cluster.terminate("front").await;
        while !messages.next_line().await.unwrap().unwrap().contains("reconnecting") {}
    };
    trap.watch(within("the tail to return to its address", reconnecting)).await;
}

/// Starts a server like 0.2.0, which ignores `member`. A flush needs credentials. Returns its URL,
/// and the heads of its requests.
async fn earlier_release(ring: String) -> (String, Arc<Mutex<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let heads = Arc::new(Mutex::new(String::new()));

    let recorded = Arc::clone(&heads);
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let mut socket = BufReader::new(socket);
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") && socket.read_line(&mut head).await.unwrap() > 0 {}
            recorded.lock().push_str(&head);

            let status = if head.contains("Bearer") { "200 OK" } else { "401 Unauthorized" };
            let response = format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n", ring.len());
            socket.write_all((response + &ring).as_bytes()).await.unwrap();
        }
    });
    (url, heads)
}

#[tokio::test]
async fn members_of_earlier_releases_get_credentials_only_with_a_secret() {
    let (other, heads) = earlier_release(String::new()).await;
    let member = |name: &str| json!({"name": name, "role": "all", "http": other, "alive": true});
    let (asked, _) =
        earlier_release(json!({"cluster": {"me": "a"}, "members": [member("a"), member("b")]}).to_string()).await;

    let setup = Setup::new();
    let store = setup.path("store");
    let target = setup.path("backup");
    std::fs::create_dir(&store).unwrap();
    let paths = ["storage", "backup", target.to_str().unwrap(), "--storage-url", store.to_str().unwrap()];
    let args = [&paths[..], &["--addr", &asked, "--bearer-token", "sesame"]].concat();

    let output = run(&args, &[]).await;
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(said.contains("b has not flushed") && said.contains("gets no credentials"), "{said}");
    assert_eq!(output.status.code(), Some(1));
    assert!(!heads.lock().contains("sesame"));

    let output = run(&args, &[("TAILWATER_CLUSTER_SECRET", "tailwater-test-secret")]).await;
    assert!(output.status.success(), "{output:?}");
    assert!(heads.lock().contains("Bearer sesame"));
}
