//! Members of two builds in one cluster. `TAILWATER_TEST_OTHER_BIN` names the second, such as one
//! for another architecture. The load is so light that an emulator keeps up.

use std::path::PathBuf;

use tailwater_integration::cluster::{Cluster, Role, Settings};
use tailwater_integration::lines::TestRng;
use tailwater_integration::s3::S3Server;
use tailwater_integration::{ResumingTail, binary, now_ns};

use crate::{LOAD, S3_SERVER, assert_exact, flush, shared, wait_until_complete, with_two_replicas};

const MEMBERS: [&str; 2] = ["own", "other"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_build_tails_and_queries_the_lines_of_the_other() {
    let other = std::env::var_os("TAILWATER_TEST_OTHER_BIN").map_or_else(|| binary::path().to_owned(), PathBuf::from);
    let mut cluster = Cluster::new(S3Server::start(S3_SERVER).await, with_two_replicas());
    for member in MEMBERS {
        cluster.define(member, Role::All, &Settings::default());
    }
    cluster.set_binary("other", &other);
    cluster.start_all().await;

    let ledger = shared(1);
    let mut tails = Vec::new();
    for member in MEMBERS {
        tails.push((member, ResumingTail::open(cluster.directory(), &[member], "a", LOAD).await));
    }

    let mut random = TestRng::new(1);
    for member in MEMBERS.repeat(3) {
        let (batch, receipt) = ledger.lock().push("a", &[(member, now_ns())], 50, &mut random);
        cluster.tenant(member, "a").push_ok(&batch).await;
        ledger.lock().acknowledge(&receipt);
    }
    for (member, tail) in &tails {
        assert_exact(member, tail, "a", &ledger).await;
    }

    for member in MEMBERS {
        flush(&cluster.server(member).client()).await;
    }
    for member in MEMBERS {
        wait_until_complete("in blocks", &cluster, member, &ledger).await;
    }
    cluster.assert_healthy();
}
