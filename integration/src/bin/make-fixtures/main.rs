//! Writes data folders with a release: `make-fixtures FOLDER`, with the release in `TAILWATER_BIN`.
//! `integration/fixtures/make` calls it. The `README.md` of each release in `integration/fixtures`
//! describes the folders.

mod readers;
mod recovery;
mod rules;
mod senders;
mod stores;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use serde_json::Value;
use tailwater_integration::cluster::{Cluster, Role, Settings};
use tailwater_integration::fixtures::{
    ALL, DELETE_TENANT, END, EXECUTED_DELETE, PENDING_DELETE, START, StoredToken, TENANTS, batch, batch_lines,
    cluster_settings, line_id, pack, query, settings, settings_with_resume_secret,
};
use tailwater_integration::s3::S3Server;
use tailwater_integration::server::command;
use tailwater_integration::tail::lines;
use tailwater_integration::{Client, ServerConfig, Tail, client, eventually};

#[tokio::main]
async fn main() {
    let folder = PathBuf::from(std::env::args_os().nth(1).expect("usage: make-fixtures FOLDER"));
    assert!(std::env::var_os("TAILWATER_BIN").is_some(), "TAILWATER_BIN must name the release");

    for name in fixture_names().await {
        let fixture = folder.join(name);
        // Existing fixtures stand for the files of users, so a second run only adds missing ones.
        if !fixture.exists() && !fixture.with_extension("tar.zst").exists() {
            write(name, &fixture).await;
        }
    }
}

/// Returns the fixtures of the release, which is recognised by its commands.
async fn fixture_names() -> Vec<&'static str> {
    let mut names = vec!["killed", "stopped", "cluster"];
    if !has_command("agent").await {
        return names;
    }
    if !has_command("rules").await {
        names.extend(["access", "agent", "backup", "capture"]);
        return names;
    }

    names.extend(["rules", "marks", "access", "stream", "backup"]);
    if has_command("views").await {
        names.extend(["derived", "removals", "ties", "views"]);
    } else {
        // Later releases write these nearly alike, so another set would only cost test time.
        names.extend(["capture", "agent", "import", "loss", "large-day", "partitions"]);
    }
    names
}

async fn has_command(name: &str) -> bool {
    command([name, "--help"]).output().await.expect("the release can be run").status.success()
}

async fn write(name: &str, fixture: &Path) {
    match name {
        "killed" => write_killed(fixture).await,
        "stopped" => write_stopped(fixture).await,
        "cluster" => write_cluster(fixture).await,
        "rules" => rules::write_rules(fixture).await,
        "marks" => readers::write_marks(fixture).await,
        "access" => readers::write_access(fixture).await,
        "capture" => readers::write_capture(fixture).await,
        "views" => readers::write_views(fixture).await,
        "agent" => senders::write_agent(fixture).await,
        "stream" => senders::write_stream(fixture).await,
        "import" => senders::write_import(fixture).await,
        "backup" => stores::write_backup(fixture).await,
        "loss" => stores::write_loss(fixture).await,
        "large-day" => stores::write_large_day(fixture).await,
        "derived" => stores::write_derived(fixture).await,
        "partitions" => stores::write_partitions(fixture).await,
        "removals" => recovery::write_removals(fixture).await,
        "ties" => recovery::write_ties(fixture).await,
        _ => unreachable!("{name} has no writer"),
    }
}

/// Writes the folder of a killed server. Batch 0 is in blocks, the others are only in the
/// write-ahead log.
async fn write_killed(fixture: &Path) {
    let config = ServerConfig::new(&settings().yaml());
    let server = config.start().await;
    let nodes = [server.addr(); 2];
    push(&nodes, 0).await;
    flush(&server.client()).await;
    push(&nodes, 1).await;
    push(&nodes, 2).await;
    let tokens = tail_tokens(&nodes).await;
    server.kill().await;
    pack(config.data(), &fixture.join("data"));
    StoredToken::write_all(&tokens, fixture);
}

/// Writes the folder of a stopped server. All lines are in blocks. One delete request is executed,
/// one is pending.
async fn write_stopped(fixture: &Path) {
    let immediate = settings_with_resume_secret()
        .set("compactor", "delete_request_cancel_period: 0s")
        .set("compactor", "compaction_interval: 100ms");
    let config = ServerConfig::new(&immediate.yaml());
    let server = config.start().await;
    let client = server.tenant(DELETE_TENANT);
    client.push_ok(&batch(DELETE_TENANT, 0)).await;
    delete(&client, EXECUTED_DELETE).await;
    flush(&client).await;
    wait_for_deletion(&client).await;
    assert_eq!(server.terminate().await.0.code(), Some(0));

    let server = ServerConfig::new(&settings_with_resume_secret().yaml()).data_dir(config.data()).start().await;
    let client = server.tenant(DELETE_TENANT);
    client.push_ok(&batch(DELETE_TENANT, 2)).await;
    delete(&client, PENDING_DELETE).await;
    let (visible, pushed) = (query(&client, ALL).await.0.len(), batch_lines(DELETE_TENANT, [0, 2]).len());
    assert!(visible < pushed, "{visible} of {pushed} lines are visible");
    let nodes = [server.addr(); 2];
    for number in 0..3 {
        push(&nodes, number).await;
    }
    let tokens = tail_tokens(&nodes).await;
    flush(&server.client()).await;
    assert_eq!(server.terminate().await.0.code(), Some(0));
    pack(config.data(), &fixture.join("data"));
    StoredToken::write_all(&tokens, fixture);
}

/// Writes the folders of two members with replicas of each other's logs. `i1` is killed, `i0` is
/// stopped. Nothing is in blocks, so the store has only the roster and the like.
async fn write_cluster(fixture: &Path) {
    let program = std::env::current_exe().expect("a running program has a path").with_file_name("s3-server");
    let store = S3Server::start(program.to_str().expect("the path is UTF-8")).await;
    let settings = cluster_settings().set("ingester", "wal: {segment_mb: 1, keep_mb: 64, flush_on_shutdown: false}");
    let mut cluster = Cluster::new(store, settings);
    for name in ["i0", "i1"] {
        cluster.define(name, Role::All, &Settings::default());
    }
    cluster.start_all().await;
    let nodes = ["i0", "i1"].map(|name| cluster.server(name).addr());
    for number in 0..3 {
        push(&nodes, number).await;
    }
    let tokens = tail_tokens(&nodes).await;
    cluster.kill("i1").await;
    assert_eq!(cluster.terminate("i0").await.0.code(), Some(0));
    let blocks = cluster.store().objects(".blk");
    assert!(blocks.is_empty(), "all lines must be in the logs alone: {blocks:?}");
    pack(&cluster.store().store_folder(), &fixture.join("store"));
    for name in ["i0", "i1"] {
        pack(cluster.data(name), &fixture.join(name));
    }
    StoredToken::write_all(&tokens, fixture);
}

/// Pushes a batch of each tenant to the tenant's node.
async fn push(nodes: &[SocketAddr; 2], number: u32) {
    for (tenant, node) in TENANTS.into_iter().zip(nodes) {
        Client::new(*node).header("X-Scope-OrgID", tenant).push_ok(&batch(tenant, number)).await;
    }
}

async fn flush(client: &Client) {
    let reply = client.send("POST", "/flush", &[], "").await;
    assert_eq!(reply.status, 204, "{}", reply.text());
}

async fn delete(client: &Client, query: &str) {
    let (start, end) = ((START / 1_000_000_000).to_string(), (END / 1_000_000_000).to_string());
    let target = client::target("/loki/api/v1/delete", &[("query", query), ("start", &start), ("end", &end)]);
    let reply = client.send("POST", &target, &[], "").await;
    assert_eq!(reply.status, 204, "{}", reply.text());
}

async fn wait_for_deletion(client: &Client) {
    eventually("the delete request to be executed", async || {
        client.get("/loki/api/v1/delete").await.json()[0]["status"] == "processed"
    })
    .await;
}

/// Returns tokens of tails in every state, for one tenant and for both. Pushes batch 3, after the
/// batches 0 to 2.
async fn tail_tokens(nodes: &[SocketAddr; 2]) -> Vec<StoredToken> {
    let both = TENANTS.join("|");
    let mut tails = Vec::new();
    let mut tokens = Vec::new();
    for tenants in [TENANTS[0], &both] {
        let mut tail = RecordedTail::open(nodes[0], tenants, "true", Vec::new()).await;
        tokens.push(tail.next_token("history").await);
        let history: usize = tenants.split('|').map(|tenant| batch_lines(tenant, 0..3).len()).sum();
        while tail.received.len() < history {
            tail.next_token("history").await;
        }
        tails.push(tail);
    }
    push(nodes, 3).await;
    for mut tail in tails {
        let live = tail.next_token("live").await;
        let mut resumed = RecordedTail::open(nodes[0], &live.tenants, &live.token, live.received.clone()).await;
        tokens.extend([live, resumed.next_token("catch-up").await]);
    }
    tokens
}

/// A tail and the lines that it has received.
struct RecordedTail {
    tail: Tail,
    tenants: String,
    received: Vec<String>,
}

impl RecordedTail {
    async fn open(node: SocketAddr, tenants: &str, resume: &str, received: Vec<String>) -> Self {
        let client = Client::new(node).header("X-Scope-OrgID", tenants);
        let start = START.to_string();
        let tail = client.tail(&[("query", ALL), ("start", &start), ("limit", "5000"), ("resume", resume)]).await;
        Self { tail, tenants: tenants.to_owned(), received }
    }

    /// Reads the next frame with lines and returns its token.
    async fn next_token(&mut self, state: &str) -> StoredToken {
        let frame = self.tail.frame().await;
        assert!(frame.get("dropped_entries").is_none_or(Value::is_null), "{frame}");
        self.received.extend(lines(&frame).iter().map(|line| line_id(&line.line)));
        let token = client::text(&frame["resume"]);
        StoredToken { state: state.to_owned(), tenants: self.tenants.clone(), token, received: self.received.clone() }
    }
}
