//! One tenant's manifest or folder does not take blocks. Other tenants go on, and the held lines
//! stay visible exactly once until they reach their manifest.

use std::path::{Path, PathBuf};

use tailwater_integration::cluster::{Cluster, Settings};
use tailwater_integration::lines::TestRng;
use tailwater_integration::push::Batch;
use tailwater_integration::read::{RangeQuery, metric};
use tailwater_integration::s3::{S3Server, files};
use tailwater_integration::server::command;
use tailwater_integration::{Client, ServerConfig, eventually, now_ns};

use crate::{LOAD, S3_SERVER, config, flush, total_size};

/// Settings with which the log is soon trimmed, in memory and on disk.
const TIGHT: [&str; 4] = [
    "max_block_age: 1h",
    "target_block_mb: 1",
    "log_memory_mb: 1",
    "wal: {sync: os, segment_mb: 1, keep_mb: 0, max_mb: 3}",
];

/// A push of 200 kB that hardly compresses.
fn large(rng: &mut TestRng) -> Batch {
    let mut line = || (0..3_125).map(|_| format!("{:016x}", rng.next())).collect::<String>();
    (0..4).fold(Batch::new(), |batch, n| batch.line(LOAD, now_ns() + n, &line()))
}

/// Returns the first bytes of each of a tenant's lines, and the warnings.
async fn read(client: &Client) -> (Vec<String>, String) {
    // Queries do not merge equal lines that were rewritten.
    let query = format!("{LOAD} | line_format `{{{{ __line__ | trunc 16 }}}}`");
    let answer = RangeQuery::all(&query).read(client).await.unwrap_or_else(|reply| panic!("{}", reply.text()));
    (answer.lines.iter().map(|line| line.line.clone()).collect(), answer.warnings.join(" "))
}

/// Flushes, and checks that the response names the held tenant and object.
async fn flush_with_held(client: &Client, object: &str) -> String {
    let reply = client.send("POST", "/flush", &[], "").await;
    let text = reply.text();
    assert!(reply.status == 503 && text.contains("tenant small, day 2") && text.contains(object), "{text}");
    text
}

/// Replaces the one manifest of tenant `small`. Returns its path and former content.
fn replace_manifest(manifests: Vec<PathBuf>, edit: impl Fn(&str) -> String) -> (PathBuf, String) {
    let of_small = |path: &PathBuf| path.ancestors().nth(2).is_some_and(|folder| folder.ends_with("small"));
    let path = manifests.into_iter().rfind(of_small).unwrap();
    let content = std::fs::read_to_string(&path).unwrap();
    write(&path, &edit(&content));
    (path, content)
}

/// Replaces a file atomically.
fn write(path: &Path, content: &str) {
    let new = path.with_extension("new");
    std::fs::write(&new, content).unwrap();
    std::fs::rename(new, path).unwrap();
}

/// Returns the standard output of the command.
async fn assert_names_held_line(args: &[&str]) -> String {
    let output = command(args).output().await.unwrap();
    let text = String::from_utf8(output.stderr).unwrap();
    assert!(text.contains("warning: tenant small, 2") && text.contains(": 1 line held"), "{args:?}: {text}");
    String::from_utf8(output.stdout).unwrap()
}

async fn wait_for_release(client: &Client) {
    eventually("the release", async || metric(client, "tailwater_pager_held_days").await == Some(0.0)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn newer_manifest_holds_back_only_its_tenant() {
    let home = ServerConfig::new(&config(&[&TIGHT[..], &["max_held_mb: 1"]].concat()));
    let server = home.start().await;
    server.tenant("small").push_ok(&Batch::one(LOAD, "before")).await;
    flush(&server.client()).await;
    let manifests = files(&home.data().join("store"), "manifest.json");
    let (path, content) = replace_manifest(manifests, |text| text.replace(r#""version":1"#, r#""version":3"#));
    server.tenant("small").push_ok(&Batch::one(LOAD, "held")).await;
    // More than the log can take.
    let mut rng = TestRng::new(1);
    for _ in 0..4 {
        for _ in 0..4 {
            server.tenant("big").push_ok(&large(&mut rng)).await;
        }
        let text = flush_with_held(&server.client(), "manifest.json").await;
        assert!(text.contains("newer version") && !text.contains("damaged"), "{text}");
    }
    assert!(total_size(&home.data().join("wal"), ".wal") < 2 << 20);
    assert_eq!(metric(&server.client(), "tailwater_pager_held_days").await, Some(1.0));
    eventually("a warning", async || server.log().contains("lines are held back")).await;
    let data = home.data().to_str().unwrap();
    assert_names_held_line(&["storage", "check", "--data-dir", data]).await;
    let blocks = assert_names_held_line(&["storage", "ls", "--blocks", "small", "--data-dir", data]).await;
    assert!(blocks.starts_with(".held/"), "{blocks}");

    server.kill().await;
    let server = home.start().await;
    let (small, big) = (server.tenant("small"), server.tenant("big"));
    let (lines, warnings) = read(&small).await;
    assert!(lines == ["held"] && warnings.contains("newer version"), "{lines:?} {warnings}");
    let (lines, warnings) = read(&big).await;
    assert_eq!((lines.len(), warnings.as_str()), (64, ""));

    // At the limit only this tenant is refused.
    let mut accepted = 3;
    while metric(&server.client(), "tailwater_pager_held_bytes").await < Some(1_048_576.0) {
        for _ in 0..3 {
            small.push_ok(&large(&mut rng)).await;
            accepted += 4;
        }
        flush_with_held(&server.client(), "manifest.json").await;
    }
    let refused = small.push(&Batch::one(LOAD, "refused")).await;
    let text = refused.text();
    assert!(refused.status == 429 && text.contains("ingester.max_held_mb") && text.contains("manifest.json"), "{text}");
    big.push_ok(&Batch::one(LOAD, "accepted")).await;

    write(&path, &content);
    wait_for_release(&server.client()).await;
    small.push_ok(&Batch::one(LOAD, "after")).await;
    flush(&server.client()).await;
    server.kill().await;
    std::fs::remove_dir_all(home.data().join("store/.held")).unwrap();
    let (lines, warnings) = read(&home.start().await.tenant("small")).await;
    assert_eq!(
        (lines.len(), &lines[..2], warnings.as_str()),
        (accepted, &["before", "held"].map(String::from)[..], "")
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hanging_prefix_delays_no_other_tenant() {
    let mut store = S3Server::start(S3_SERVER).await;
    let server = store.server_config(&config(&["max_block_age: 1s"])).start().await;
    let client = server.client();
    store.set_fault("slow 600000 PUT /small/").await;
    for round in 0..2 {
        for tenant in ["small", "other"] {
            server.tenant(tenant).push_ok(&Batch::one(LOAD, &round.to_string())).await;
        }
        let head = metric(&client, "tailwater_log_head").await;
        eventually("a flush", async || metric(&client, "tailwater_log_covered").await == head).await;
    }
    assert_eq!(metric(&client, "tailwater_pager_lines_total").await, Some(2.0));
    assert_eq!(metric(&client, "tailwater_pager_failures_total").await, Some(0.0));
    assert_eq!(metric(&client, "tailwater_pager_held_days").await, Some(1.0));
    // A restart ends the requests that hang.
    let home = server.home().clone();
    server.kill().await;
    store.set_fault("ok").await;
    let server = home.start().await;
    flush(&server.client()).await;
    for tenant in ["small", "other"] {
        assert_eq!(read(&server.tenant(tenant)).await, (vec!["0".to_owned(), "1".to_owned()], String::new()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_and_metrics_follow_hold_and_release() {
    const WARNING: &str = "msg=\"lines are held back";
    const ALL_CLEAR: &str = "no lines are held any more";
    let mut cluster = Cluster::start(S3_SERVER, Settings::new().set("storage", "request_timeout: 10m"), 2, 0).await;
    let (owner, other) = (cluster.server("i0").client(), cluster.server("i1").client());
    // The first attempt at a release lasts as long as the errors.
    cluster.store().set_fault("errors 100 PUT /small/").await;
    cluster.tenant("i0", "small").push_ok(&Batch::one(LOAD, "held")).await;
    let flushing = tokio::spawn(async move { flush_with_held(&owner, "500").await });
    eventually("the warning", async || cluster.server("i0").log().contains(WARNING)).await;
    let log = cluster.server("i0").log();
    let warning = log.lines().find(|line| line.contains(WARNING)).unwrap();
    assert_eq!(warning.matches("s3://").count(), 1, "{warning}");
    other.get("/ring?format=json").await;
    assert_eq!(metric(&other, "tailwater_pager_held_days").await, Some(1.0));
    let mut ls = command(["storage", "ls", "--storage-url", "s3://logs/here"]);
    let tenants = ls.envs(cluster.store().environment()).output().await.unwrap();
    assert!(tenants.stdout.starts_with(b"small\t1\t1\t1\t"), "{tenants:?}");
    let blocks = ls.args(["--blocks", "small"]).output().await.unwrap();
    assert!(!String::from_utf8_lossy(&blocks.stderr).contains("storage ls"), "{blocks:?}");
    flushing.await.unwrap();
    let has_reason = |line: &str| line.contains("request failed") && line.contains("tenant small");
    eventually("the failed request", async || cluster.server("i0").log().lines().any(has_reason)).await;

    cluster.store().set_fault("ok").await;
    for node in ["i0", "i1"] {
        let server = cluster.server(node);
        eventually("the all-clear", async || server.log().contains(ALL_CLEAR)).await;
        assert!(server.log().rfind(WARNING) < server.log().find(ALL_CLEAR));
        assert_eq!(metric(&server.client(), "tailwater_pager_held_days").await, Some(0.0));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn held_lines_outlive_their_ingester() {
    let mut settings = Settings::new().set("common", "replication_factor: 2").set("ingester", "copies_max_mb: 3");
    for setting in TIGHT {
        settings = settings.set("ingester", setting);
    }
    let mut cluster = Cluster::start(S3_SERVER, settings, 2, 1).await;
    let (owner, small) = (cluster.server("i0").client(), cluster.tenant("i0", "small"));
    // A repeated push is stored once.
    let first = Batch::one(LOAD, "before");
    eventually("a replica", async || small.push(&first).await.status == 204).await;
    flush(&owner).await;
    let (path, content) = replace_manifest(cluster.store().objects("manifest.json"), |_| "{".to_owned());
    small.push_ok(&Batch::one(LOAD, "held")).await;
    // More than the log or its replica can take.
    let mut rng = TestRng::new(2);
    for _ in 0..4 {
        for _ in 0..4 {
            cluster.tenant("i0", "big").push_ok(&large(&mut rng)).await;
        }
        flush_with_held(&owner, "manifest.json").await;
    }
    let check = async |cluster: &Cluster| {
        let (lines, warnings) = read(&cluster.tenant("q0", "small")).await;
        assert!(lines == ["held"] && warnings.contains("manifest.json is damaged"), "{lines:?} {warnings}");
        assert_eq!(read(&cluster.tenant("q0", "big")).await.0.len(), 64);
    };
    check(&cluster).await;
    assert_names_held_line(&["cluster", "--addr", &cluster.server("q0").url()]).await;
    cluster.kill("i0").await;
    check(&cluster).await;

    // Another ingester releases them; it looks for such lines at its start.
    write(&path, &content);
    cluster.kill("i1").await;
    cluster.run("i1").await;
    eventually("the release", async || cluster.server("i1").log().contains("held lines have reached")).await;
    eventually("each line once", async || {
        let (lines, warnings) = read(&cluster.tenant("q0", "small")).await;
        lines == ["before", "held"] && !warnings.contains("damaged")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flush_needs_few_requests_per_tenant() {
    const TENANTS: usize = 20;
    for (yaml, gossip, most) in [("", None, 2), ("memberlist: {bind_addr: [127.0.0.1]}\n", Some("127.0.0.1:0"), 3)] {
        let mut store = S3Server::start(S3_SERVER).await;
        let mut home = store.server_config(&format!("{yaml}server: {{per_tenant_metrics: false}}\n"));
        if let Some(addr) = gossip {
            home = home.arg("--gossip-listen").arg(addr).arg("--grpc-listen").arg(addr);
        }
        let server = home.start().await;
        let client = server.client();
        // The compactor's first round would read the new blocks, and its requests would be counted.
        let rounds = async || metric(&client, "tailwater_housekeeping_rounds_total").await.unwrap_or_default();
        eventually("a round of the compactor", async || rounds().await >= 1.0).await;

        let mut fewest_of_tenants = usize::MAX;
        let mut fewest_shared = usize::MAX;
        // The first flush creates the manifests.
        for round in 0..4 {
            for tenant in 0..TENANTS {
                server.tenant(&format!("t{tenant}")).push_ok(&Batch::one(LOAD, &round.to_string())).await;
            }
            // This fault delays nothing, but makes the store list its requests.
            store.set_fault("slow 0").await;
            flush(&client).await;
            let requests = store.end_fault().await;
            let of_tenants = requests.iter().filter(|request| request.contains("/here/t")).count();
            fewest_of_tenants = fewest_of_tenants.min(of_tenants);
            fewest_shared = fewest_shared.min(requests.len() - of_tenants);
        }
        assert!((2 * TENANTS..=most * TENANTS).contains(&fewest_of_tenants), "{yaml}: {fewest_of_tenants}");
        // Background tasks use the shared objects too, so this number depends on timing.
        assert!(fewest_shared < TENANTS, "{yaml}: {fewest_shared} requests are one or more per tenant");
        let text = client.get("/metrics").await.text();
        assert!(text.contains("tailwater_ingester_lines_total{tenant=\"\"} 80\n") && !text.contains("t17"), "{text}");
    }
}
