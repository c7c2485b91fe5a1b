//! Replaces the binary of a running cluster: `rolling-upgrade OLD NEW`. Three members with two
//! replicas of every line are restarted one after another with NEW, then with OLD again.
//!
//! The program fails if a line is lost, repeated or out of order, in a tail or in a query, and if
//! warnings do not end after a restart. During the restarts:
//! * Pushers send to all members.
//! * One tail may use every member. It moves when its member leaves.
//! * Each member has a tail of its own, which resumes there after the restart. The token is from
//!   the other binary.
//! * All lines are queried at the other members.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use tailwater_integration::cluster::{Cluster, Role, Settings};
use tailwater_integration::cluster_checks::{
    LOAD, assert_exact, assert_no_violations, shared, wait_for_acknowledged, wait_until_complete,
};
use tailwater_integration::cluster_load::{ClusterLoad, ClusterLoadOptions};
use tailwater_integration::probe::Probe;
use tailwater_integration::s3::S3Server;
use tailwater_integration::{DEADLINE, ResumingTail, now_ns};

const MEMBERS: [&str; 3] = ["m0", "m1", "m2"];

const TENANT: &str = "a";

/// Lines that are pushed before and after each restart, and while the member is down.
const LINES_PER_STEP: usize = 300;

/// Warnings have ended when the logs have no new ones after this time.
const LOG_CHECK_INTERVAL: Duration = Duration::from_secs(2);

#[tokio::main]
async fn main() {
    let binaries: Vec<_> = std::env::args_os().skip(1).map(PathBuf::from).collect();
    let [old, new] = &binaries[..] else { panic!("usage: rolling-upgrade OLD NEW") };
    let program = std::env::current_exe().expect("a running program has a path").with_file_name("s3-server");
    let store = S3Server::start(program.to_str().expect("the path is UTF-8")).await;
    // Some lines are in blocks, some in the logs.
    let settings = Settings::new().set("common", "replication_factor: 2").set("ingester", "max_block_age: 5s");
    let mut cluster = Cluster::new(store, settings);
    for member in MEMBERS {
        cluster.define(member, Role::All, &Settings::default());
        cluster.set_binary(member, old);
    }
    cluster.start_all().await;

    let seed = now_ns().cast_unsigned() % 1_000_000;
    let ledger = shared(seed);
    let mut tails = vec![("every member", ResumingTail::open(cluster.directory(), &MEMBERS, TENANT, LOAD).await)];
    for member in MEMBERS {
        tails.push((member, ResumingTail::open(cluster.directory(), &[member], TENANT, LOAD).await));
    }
    let options = ClusterLoadOptions {
        tenants: vec![TENANT.to_owned()],
        pushers: 2,
        lines: 10,
        pause: Duration::from_millis(50),
        routes: false,
        ..ClusterLoadOptions::default()
    };
    let pushers = ClusterLoad::start(cluster.directory(), &ledger, &options, seed);
    for (_, tail) in &tails {
        tail.until("a first token", |record| record.token.is_some()).await;
    }

    for (version, binary) in [("NEW", new), ("OLD", old)] {
        for member in MEMBERS {
            wait_for_acknowledged(&ledger, LINES_PER_STEP).await;
            let others = MEMBERS.into_iter().filter(|other| *other != member);
            let probes: Vec<_> =
                others.map(|other| Probe::start(cluster.directory(), other, TENANT, &ledger)).collect();
            let begun = Instant::now();
            replace(&mut cluster, member, binary, async || wait_for_acknowledged(&ledger, LINES_PER_STEP).await).await;
            let replaced = begun.elapsed();
            let when = format!("{member} runs {version}");
            for node in MEMBERS {
                wait_until_complete(&when, &cluster, node, &ledger).await;
            }
            for probe in probes {
                print(&format!("queries at another member: {:?}", probe.stop().await));
            }
            let warnings = wait_for_quiet_logs(&when, &cluster).await;
            print(&format!("{when} after {replaced:.1?}, without warnings after {:.1?}", begun.elapsed()));
            print(&format!("warnings in the logs of all members: {warnings:#?}"));
        }
    }

    wait_for_acknowledged(&ledger, LINES_PER_STEP).await;
    let report = pushers.stop().await;
    for (name, tail) in &tails {
        assert_exact(&format!("tail of {name}"), tail, TENANT, &ledger).await;
        let (lines, connections) = tail.inspect(|record| (record.lines.len(), record.served_by.len()));
        print(&format!("tail of {name}: {lines} lines over {connections} connections"));
    }
    for member in MEMBERS {
        wait_until_complete("at the end", &cluster, member, &ledger).await;
    }
    assert_no_violations(&cluster).await;
    cluster.assert_healthy();
    let (sent, acknowledged) = ledger.lock().counts();
    print(&format!("{sent} lines sent, {acknowledged} acknowledged; {report:?}"));
}

/// Restarts a member with another binary. Calls `while_down` in between.
async fn replace(cluster: &mut Cluster, member: &str, binary: &Path, while_down: impl AsyncFnOnce()) {
    let (status, log) = cluster.terminate(member).await;
    assert_eq!(status.code(), Some(0), "{member}: {log}");
    while_down().await;
    cluster.set_binary(member, binary);
    cluster.run(member).await;
    cluster.converge().await;
}

/// Waits until the warnings of all members end. Returns the number of warnings by their text.
async fn wait_for_quiet_logs(when: &str, cluster: &Cluster) -> BTreeMap<String, usize> {
    let begun = Instant::now();
    let mut warnings = count_warnings(cluster);
    loop {
        tokio::time::sleep(LOG_CHECK_INTERVAL).await;
        let before = std::mem::replace(&mut warnings, count_warnings(cluster));
        if warnings == before {
            return warnings;
        }
        assert!(begun.elapsed() < DEADLINE, "{when}: warnings do not end: {before:#?}, then {warnings:#?}");
    }
}

/// Counts the warnings and errors in the logs of all members by their text without fields.
fn count_warnings(cluster: &Cluster) -> BTreeMap<String, usize> {
    // Earlier releases do not write logfmt.
    const LEVELS: [&str; 4] = [" level=warn msg=", " level=error msg=", " WARN ", " ERROR "];
    let mut counts = BTreeMap::new();
    for log in cluster.running_nodes().map(|(_, server)| server.log()) {
        for line in log.lines() {
            if let Some((_, text)) = LEVELS.iter().find_map(|level| line.split_once(level)) {
                let words: Vec<_> = text.split(' ').take_while(|word| !word.contains('=')).collect();
                *counts.entry(words.join(" ")).or_default() += 1;
            }
        }
    }
    counts
}

#[expect(clippy::print_stdout, reason = "the results of this program")]
fn print(text: &str) {
    println!("{text}");
}
