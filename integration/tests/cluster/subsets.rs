//! Tenants that live on some of the ingesters, while their rates and the ingesters change.

use std::collections::BTreeSet;

use tailwater_integration::cluster::{Cluster, Role, Settings};
use tailwater_integration::s3::S3Server;
use tailwater_integration::tail::{self, Tail};
use tailwater_integration::{Batch, Client, client, eventually, now_ns, read};

use crate::marks::mark;
use crate::{S3_SERVER, assert_no_violations, flush, pause, with_two_replicas};

const QUERY: &str = r#"{app="t"}"#;
const STREAMS: usize = 30;

/// Pushes numbered lines, one per stream and push.
#[derive(Default)]
struct Pusher {
    sent: Vec<String>,
}

impl Pusher {
    async fn push(&mut self, client: &Client, padding: usize) {
        let mut batch = Batch::new();
        for stream in 0..STREAMS {
            let line = format!("{:06}{}", self.sent.len(), " ".repeat(padding));
            batch = batch.line(&format!(r#"{{app="t", pod="{stream}"}}"#), now_ns(), &line);
            self.sent.push(line);
        }
        client.push_ok(&batch).await;
    }

    async fn assert_found(&self, client: &Client) {
        let answer = read::RangeQuery::all(QUERY).read(client).await.unwrap();
        let mut found: Vec<_> = answer.lines.into_iter().map(|line| line.line).collect();
        found.sort();
        assert!(answer.warnings.is_empty() && found == self.sent, "{} lines, {:?}", found.len(), answer.warnings);
    }

    /// Checks that the lines after a mark are those from the number `first` on.
    async fn assert_arrived(&self, client: &Client, mark: &str, first: usize) {
        let mut after = mark.to_owned();
        let mut arrived = Vec::new();
        eventually("a complete answer", async || {
            let params = [("query", QUERY), ("after", &after), ("limit", "200")];
            let page = client.get_with("/api/v1/arrivals", &params).await.json();
            arrived.extend(client::lines(&page).into_iter().map(|it| it.line));
            after = client::text(&page["data"]["mark"]);
            page["data"]["more"] == false && read::warnings(&page).is_empty()
        })
        .await;

        arrived.sort();
        assert!(arrived == self.sent[first..], "{} lines from {:?} on", arrived.len(), arrived.first());
    }

    /// Checks that the next lines of a tail are those from the number `first` on.
    async fn assert_delivered(&self, tail: &mut Tail, first: usize) {
        let mut delivered: Vec<_> = tail.lines(self.sent.len() - first).await.into_iter().map(|it| it.line).collect();
        delivered.sort();
        assert!(delivered == self.sent[first..], "{} lines from {:?} on", delivered.len(), delivered.first());
    }
}

fn stored_layouts(cluster: &mut Cluster) -> serde_json::Value {
    let stored = cluster.store().objects(".subsets");
    let text = stored.first().and_then(|path| std::fs::read(path).ok()).unwrap_or_default();
    serde_json::from_slice(&text).unwrap_or_default()
}

async fn start(settings: Settings) -> Cluster {
    let mut cluster = Cluster::start(S3_SERVER, settings, 5, 1).await;
    eventually("subsets over all ingesters", async || {
        let layouts = stored_layouts(&mut cluster);
        let floors = layouts["floors"].as_object().into_iter().flatten();
        let newest = layouts["layouts"].as_array().map_or(0, Vec::len);
        let has_all = layouts["ingesters"].as_array().is_some_and(|all| all.len() == 5);
        let known = read::metric(&cluster.server("q0").client(), "tailwater_subsets_layout").await;
        has_all && floors.filter(|(_, floor)| **floor == newest).count() == 5 && known == Some(newest as f64)
    })
    .await;
    cluster
}

/// Returns the members that have accepted lines of a tenant.
async fn ingesters_of(cluster: &Cluster, tenant: &str) -> BTreeSet<String> {
    let series = format!(r#"tailwater_tenant_received_bytes_total{{tenant="{tenant}"}}"#);
    let mut names = BTreeSet::new();
    for (name, server) in cluster.running_nodes() {
        let metrics = server.client().get("/metrics").await.text();
        if metrics.lines().any(|line| line.strip_prefix(&series).is_some_and(|bytes| bytes != " 0")) {
            names.insert(name.to_owned());
        }
    }
    names
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_tenant_involves_three_ingesters() {
    let mut cluster = start(Settings::new()).await;
    let querier = cluster.tenant("q0", "small");
    let mut tail = querier.tail(&[("query", QUERY), ("limit", "5000")]).await;

    let mut pusher = Pusher::default();
    for name in ["i0", "i1", "i2", "i3", "i4", "q0"] {
        pusher.push(&cluster.tenant(name, "small"), 0).await;
        pusher.assert_found(&querier).await;
    }
    pusher.assert_delivered(&mut tail, 0).await;

    let subset = ingesters_of(&cluster, "small").await;
    assert_eq!(subset.len(), 3);
    let listed = querier.get("/usage").await.json()["tenants"][0]["ingesters"].take();
    assert_eq!(serde_json::from_value::<BTreeSet<String>>(listed).unwrap(), subset);
    assert_eq!(read::metric(&querier, "tailwater_rpc_follows_active").await, Some(3.0));

    let mut streams = 0.0;
    for name in &subset {
        streams += read::metric(&cluster.server(name).client(), "loki_ingester_memory_streams").await.unwrap();
    }
    assert_eq!(streams, STREAMS as f64, "each stream is on one ingester");

    let outsider = ["i0", "i1", "i2", "i3", "i4"].into_iter().find(|name| !subset.contains(*name)).unwrap();
    cluster.kill(outsider).await;
    let mark = mark(&cluster, "q0", "small").await;
    pusher.push(&querier, 0).await;
    pusher.assert_found(&querier).await;
    pusher.assert_arrived(&querier, &mark, 6 * STREAMS).await;

    // A push waits for a layout that has running ingesters.
    cluster.run(outsider).await;
    for name in &subset {
        cluster.terminate(name).await;
    }
    let late = Batch::one(r#"{app="t", pod="late"}"#, "late");
    eventually("another ingester", async || querier.push(&late).await.status == 204).await;
    pusher.sent.push("late".to_owned());
    pusher.assert_found(&querier).await;
    pusher.assert_delivered(&mut tail, 6 * STREAMS).await;
    pusher.assert_arrived(&querier, &mark, 6 * STREAMS).await;
    cluster.assert_healthy();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn subset_grows_under_load_without_loss() {
    let mut cluster = start(with_two_replicas().set("cluster", "subset_rate_mb: 0.0005")).await;
    let querier = cluster.tenant("q0", "large");
    let mut pusher = Pusher::default();
    let mut open = querier.tail(&[("query", QUERY), ("limit", "5000")]).await;

    let mut interrupted = querier.tail(&[("query", QUERY), ("limit", "5000"), ("resume", "true")]).await;
    pusher.push(&querier, 0).await;
    let mut token = String::new();
    let mut received = 0;
    while received < STREAMS {
        let frame = interrupted.frame().await;
        received += tail::lines(&frame).len();
        token = frame["resume"].as_str().map_or(token, str::to_owned);
    }
    drop(interrupted);
    let mark = mark(&cluster, "i2", "large").await;

    cluster.add("i5", Role::Ingester).await;
    let mut turns = ["i0", "i3", "q0", "i5"].into_iter().cycle();
    eventually("a larger subset", async || {
        pusher.push(&cluster.tenant(turns.next().unwrap(), "large"), 200).await;
        pusher.assert_found(&querier).await;
        pause(400).await;
        ingesters_of(&cluster, "large").await.len() == 6
    })
    .await;

    pusher.assert_delivered(&mut open, 0).await;
    let mut resumed = cluster.tenant("i1", "large").tail(&[("query", QUERY), ("resume", &token)]).await;
    pusher.assert_delivered(&mut resumed, STREAMS).await;
    pusher.assert_arrived(&querier, &mark, STREAMS).await;

    // A repeated line would come before these.
    let before = pusher.sent.len();
    pusher.push(&querier, 0).await;
    pusher.assert_delivered(&mut open, before).await;
    pusher.assert_delivered(&mut resumed, before).await;
    assert_no_violations(&cluster).await;
    cluster.assert_healthy();
}

async fn restart_on(cluster: &mut Cluster, store: Option<&S3Server>) {
    cluster.kill_all().await;
    for name in ["i0", "i1", "i2", "i3", "i4", "q0"] {
        cluster.set_store(name, store);
    }
    cluster.start_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn layouts_rule_out_no_ingester_for_the_time_on_a_wrong_store() {
    let mut cluster = start(Settings::new()).await;
    let mut pusher = Pusher::default();
    let mark = mark(&cluster, "q0", "small").await;

    let other = S3Server::start(S3_SERVER).await;
    restart_on(&mut cluster, Some(&other)).await;
    pusher.push(&cluster.tenant("q0", "small"), 0).await;
    for name in ["i0", "i1", "i2", "i3", "i4"] {
        flush(&cluster.server(name).client()).await;
    }

    let returned_at = now_ns();
    restart_on(&mut cluster, None).await;
    eventually("layouts that begin with the return", async || {
        stored_layouts(&mut cluster)["layouts"][0]["created_at"].as_i64() > Some(returned_at)
    })
    .await;
    pusher.assert_arrived(&cluster.tenant("q0", "small"), &mark, 0).await;
}
