//! The life of lines in each store: flush, restart, backup, delete, retention, restore, and members
//! that flush together.

use futures_util::future::join_all;
use tailwater_integration::client::target;
use tailwater_integration::cluster::{Settings, active_members};
use tailwater_integration::{Batch, Server, eventually, now_ns};

use crate::engines::{Azurite, Minio};
use crate::google::Google;
use crate::support::{DAY_NS, STREAM, User, assert_has, flush, lines, store_line};

const HOUSEKEEPING: &str = "\
compactor: {retention_enabled: true, compaction_interval: 200ms, retention_delete_delay: 0s, delete_request_cancel_period: 0s}
limits_config: {retention_period: 48h}
";

/// The names of the blocks below a prefix, in the store's own listing.
fn blocks(listing: &str, prefix: &str) -> Vec<String> {
    listing
        .split(['<', '>'])
        .filter(|name| name.starts_with(prefix) && name.ends_with(".blk"))
        .map(str::to_owned)
        .collect()
}

/// Runs one server after the other on `bucket`, each with an empty data folder.
async fn lines_live_and_expire(user: &User, bucket: &str, listing: impl AsyncFn() -> String) {
    let url = format!("{bucket}/store");
    let now = now_ns();

    let first = user.server(&url, "").start().await;
    first.client().push_ok(&Batch::new().line(STREAM, now - 4 * DAY_NS, "expired")).await;
    first.client().push_ok(&Batch::new().line(STREAM, now - 1, "deleted").line(STREAM, now, "kept")).await;
    flush(&first).await;
    first.kill().await;

    let flushed = blocks(&listing().await, "store/");
    assert_eq!(flushed.len(), 2, "{flushed:?}");

    let second = user.server(&url, "").start().await;
    assert_eq!(lines(&second).await, ["deleted", "expired", "kept"]);

    store_line(&second, "later").await;
    let backup = format!("storage backup {bucket}/backup --storage-url {url} --addr {}", second.url());
    assert_has(&user.run(&backup, 0).await, &["4 lines"]);
    second.kill().await;

    let third = user.server(&url, HOUSEKEEPING).start().await;
    let delete =
        target("/loki/api/v1/delete", &[("query", &format!("{STREAM} |= `deleted`")), ("start", "1000000000")]);
    assert_eq!(third.client().send("POST", &delete, &[], "").await.status, 204);
    eventually("the old blocks to leave the store", async || {
        blocks(&listing().await, "store/").iter().all(|block| !flushed.contains(block))
    })
    .await;
    eventually("the delete request to be processed", async || {
        third.client().get("/loki/api/v1/delete").await.json()[0]["status"] == "processed"
    })
    .await;
    assert_eq!(lines(&third).await, ["kept", "later"]);
    third.kill().await;
    user.run(&format!("storage check --storage-url {url}"), 0).await;

    let restore = format!("storage restore {bucket}/backup --storage-url {bucket}/restored");
    assert_has(&user.run(&restore, 0).await, &["all verified"]);
    let restored = user.server(&format!("{bucket}/restored"), "").start().await;
    assert_eq!(lines(&restored).await, ["deleted", "expired", "kept", "later"]);
}

async fn start_members(user: &User, url: &str, count: usize) -> Vec<Server> {
    let mut members: Vec<Server> = Vec::new();
    for number in 0..count {
        let settings = Settings::new().set("memberlist", &format!("node_name: m{number}"));
        let mut config = user.server(url, &settings.yaml()).arg("--target").arg("ingester");
        config = config.arg("--grpc-listen").arg("127.0.0.1:0").arg("--gossip-listen").arg("127.0.0.1:0");
        if let Some(seed) = members.first() {
            config = config.arg("--join").arg(seed.listening().gossip.unwrap().to_string());
        }
        members.push(config.start().await);
    }

    for member in &members {
        eventually("the members to meet", async || active_members(&member.client()).await.len() == count).await;
    }
    members
}

/// Lets all members flush a line into the same manifest at once, and returns these lines.
async fn flush_together(members: &[Server], round: usize) -> Vec<String> {
    let texts: Vec<_> = (0..members.len()).map(|member| format!("round {round} of member {member}")).collect();
    join_all(members.iter().zip(&texts).map(|(member, text)| store_line(member, text))).await;
    texts
}

async fn two_members_share(user: &User, bucket: &str) {
    let url = format!("{bucket}/cluster");
    let members = start_members(user, &url, 2).await;

    let mut pushed = Vec::new();
    for round in 0..3 {
        pushed.extend(flush_together(&members, round).await);
    }
    for member in &members {
        eventually("each line once", async || lines(member).await == pushed).await;
    }

    for member in members {
        member.kill().await;
    }
    assert_eq!(lines(&user.server(&url, "").start().await).await, pushed);
}

#[tokio::test]
async fn minio_keeps_lines_through_their_life() {
    let Some(minio) = Minio::start().await else { return };
    let user = minio.user().await;

    lines_live_and_expire(&user, "s3://logs", async || minio.listing().await).await;
    two_members_share(&user, "s3://logs").await;
    user.assert_capture_travels("s3://logs/capture").await;
}

#[tokio::test]
async fn azurite_keeps_lines_through_their_life() {
    let Some(azurite) = Azurite::start().await else { return };
    let user = azurite.user().await;

    lines_live_and_expire(&user, "az://logs", async || azurite.listing().await).await;
    two_members_share(&user, "az://logs").await;
}

#[tokio::test]
async fn google_stand_in_keeps_lines_through_their_life() {
    let google = Google::start().await;
    let user = google.user().await;

    lines_live_and_expire(&user, "gs://logs", async || google.listing()).await;
    two_members_share(&user, "gs://logs").await;
    user.assert_capture_travels("gs://logs/capture").await;
}

#[tokio::test]
async fn throttled_members_take_turns_without_holding_lines() {
    let google = Google::start().await;
    let members = start_members(&google.user().await, "gs://logs/cluster", 5).await;
    google.bucket.lock().limits_writes = true;

    let pushed = flush_together(&members, 0).await;

    eventually("each line once", async || lines(&members[0]).await == pushed).await;
    assert_eq!(blocks(&google.listing(), "cluster/.held/"), [""; 0]);
    assert!(members.iter().all(|member| !member.log().contains("lines are held back")));

    let throttled = google.bucket.lock().throttled;
    assert!((1..=30).contains(&throttled), "{throttled}");
}
