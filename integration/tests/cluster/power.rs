//! A machine loses power and restarts with a log that lacks its last records. Acknowledged lines
//! are read from replicas, and the rest of the log is retired.

use std::fs::OpenOptions;
use std::path::{Path, PathBuf};

use tailwater_integration::cluster::Cluster;
use tailwater_integration::cluster_load::{ClusterLoad, ClusterLoadOptions};
use tailwater_integration::lines::TestRng;
use tailwater_integration::{Client, ResumingTail, eventually, now_ns, read, s3, seeds};

use crate::{
    LOAD, Probe, S3_SERVER, assert_exact, finish, note, shared, wait_for_acknowledged, wait_until_complete,
    with_two_replicas,
};

/// Id of the log in a folder, from its `meta` file.
fn log_id(wal: &Path) -> String {
    let meta = std::fs::read_to_string(wal.join("meta")).unwrap();
    meta.lines().find_map(|line| line.strip_prefix("log ")).unwrap().to_owned()
}

/// Simulates a power failure: removes the last records, and the mark that the log was open since
/// the machine started.
fn lose_power(wal: &Path) {
    let newest: PathBuf = s3::files(wal, ".wal").into_iter().max().unwrap();
    let file = OpenOptions::new().write(true).open(newest).unwrap();
    let len = file.metadata().unwrap().len();
    assert!(len > 4096, "{len} bytes are too few to lose any");
    file.set_len(len / 2).unwrap();
    std::fs::remove_file(wal.join("meta")).unwrap();
}

/// Logs that a node owns or replicates, its own first.
async fn logs_of_node(client: &Client, node: &str) -> Vec<String> {
    let ring = client.get("/ring?format=json").await.json();
    let members = ring["members"].as_array().unwrap();
    let member = members.iter().find(|member| member["name"] == node).unwrap();
    member["logs"].as_array().unwrap().iter().map(tailwater_integration::client::text).collect()
}

/// End of a node's replica of a log, and the position up to which that log is in blocks.
async fn copy(client: &Client, log: &str) -> Option<(f64, f64)> {
    let text = client.get("/metrics").await.text();
    let of = |name: &str| {
        let line =
            text.lines().find_map(|line| line.strip_prefix(&format!("{name}{{log=\"{log}\"}} ")).map(str::to_owned));
        line?.parse().ok()
    };
    Some((of("tailwater_copy_head")?, of("tailwater_copy_covered")?))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn power_failure_of_one_machine_loses_no_line() {
    for seed in seeds::for_test("cluster-power") {
        let settings = with_two_replicas().set("ingester", "orphan_after: 5s");
        let mut cluster = Cluster::start(S3_SERVER, settings, 3, 1).await;
        let ledger = shared(seed);
        let watch = ResumingTail::open(cluster.directory(), &["q0"], "a", LOAD).await;
        let shape =
            ClusterLoadOptions { tenants: vec!["a".to_owned()], routes: false, ..ClusterLoadOptions::default() };
        let pushers = ClusterLoad::start(cluster.directory(), &ledger, &shape, seed);
        wait_for_acknowledged(&ledger, 800).await;
        let data = cluster.server("i0").home().data().to_owned();
        let wal = data.join("wal");
        let old = log_id(&wal);
        cluster.kill("i0").await;
        lose_power(&wal);
        let probe = Probe::start(cluster.directory(), "q0", "a", &ledger);
        cluster.run("i0").await;
        cluster.converge().await;
        let new = log_id(&wal);
        assert_ne!(new, old);
        let copied = wal.join("retired").join(&old);
        assert!(!s3::files(&copied, ".wal").is_empty(), "{} has no log", copied.display());
        assert!(
            cluster.server("i0").log().contains("the WAL may lack its last records"),
            "{}",
            cluster.server("i0").log()
        );

        // The restarted node accepts pushes and reports its logs.
        let (batch, receipt) = ledger.lock().push("a", &[("after", now_ns())], 3, &mut TestRng::new(seed));
        cluster.tenant("i0", "a").push_ok(&batch).await;
        ledger.lock().acknowledge(&receipt);
        wait_for_acknowledged(&ledger, 300).await;
        let q0 = cluster.server("q0").client();
        eventually("i0 to name its new log and its old one", async || {
            let logs = logs_of_node(&q0, "i0").await;
            logs.first() == Some(&new) && logs.contains(&old)
        })
        .await;
        let outcome = pushers.stop().await;
        assert_exact("after a loss of power", &watch, "a", &ledger).await;
        for node in ["q0", "i0", "i1", "i2"] {
            wait_until_complete("after a loss of power", &cluster, node, &ledger).await;
        }

        // Its old log is flushed into blocks, and all nodes with a replica learn that.
        let mut lengths = Vec::new();
        eventually("the old log in blocks", async || {
            lengths.clear();
            for node in ["i0", "i1", "i2"] {
                lengths.extend(copy(&cluster.server(node).client(), &old).await);
            }
            // The flushed position is known on every node, also where the replica is shorter.
            let longest = lengths.iter().map(|(head, _)| *head).fold(1.0, f64::max);
            !lengths.is_empty() && lengths.iter().all(|(_, covered)| *covered >= longest)
        })
        .await;
        note(&format!("copies of the old log end at {lengths:?}"));
        let answers = probe.stop().await;
        note(&format!("{answers:?}"));
        for node in ["q0", "i0", "i1", "i2"] {
            wait_until_complete("in blocks", &cluster, node, &ledger).await;
        }
        assert!(!cluster.store().objects(".blk").is_empty());
        let adopted = "tailwater_copies_flushed_total";
        let mut flushed = 0.0;
        for node in ["i0", "i1", "i2"] {
            flushed += read::metric(&cluster.server(node).client(), adopted).await.unwrap_or(0.0);
        }
        assert!(flushed >= 1.0, "nobody has put it into blocks");
        cluster.kill_all().await;
        cluster.start_all().await;
        for node in ["q0", "i0", "i1", "i2"] {
            wait_until_complete("all started again", &cluster, node, &ledger).await;
        }
        assert_exact("after all", &watch, "a", &ledger).await;
        finish(&mut cluster, &ledger, &outcome).await;
    }
}
