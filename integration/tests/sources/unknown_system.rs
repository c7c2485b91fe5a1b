//! An agent on a system that tells neither times of creation, paths of open files, changes nor
//! dropped datagrams.

use tailwater_integration::collector::Process;
use tailwater_integration::server::UNKNOWN_SYSTEM;

use crate::files::change;
use crate::support::{Setup, numbered};

async fn set_up() -> Setup {
    let mut setup = Setup::new().await;
    setup.project = setup.project.env(UNKNOWN_SYSTEM, "1");
    setup
}

async fn follow() -> (Setup, Process) {
    let setup = set_up().await;
    setup.project.write("app.log", numbered(0..5));
    let agent = setup.agent(&["app.log"]);
    setup.wait_for(5).await;
    (setup, agent)
}

#[tokio::test]
async fn file_that_moves_far_away_is_read_to_its_end() {
    let (setup, agent) = follow().await;
    change(&setup, "mkdir -p ../home/a/b; mv app.log ../home/a/b/old; lines 5 9 >app.log").await;
    setup.wait_for(10).await;

    change(&setup, "lines 10 14 >>../home/a/b/old").await;
    setup.finish(agent, 0..15).await;
}

#[tokio::test]
async fn rotations_between_two_runs_lose_nothing() {
    let (setup, mut agent) = follow().await;
    assert_eq!(agent.stop("TERM").await, 0);

    let rotate = "lines 5 9 >>app.log; mv app.log app.log.2; lines 10 19 >app.log.1; lines 20 29 >app.log";
    change(&setup, rotate).await;
    setup.finish(setup.agent(&["app.log"]), 0..30).await;
}

#[tokio::test]
async fn new_content_in_a_known_inode_is_read_from_its_start() {
    let (setup, mut agent) = follow().await;
    assert_eq!(agent.stop("TERM").await, 0);

    change(&setup, "lines 5 29 >app.log").await;
    let _agent = setup.agent(&["app.log"]);
    assert_eq!(setup.wait_for(30).await[5].line, "line 5");
}

#[tokio::test]
async fn udp_source_says_that_it_cannot_count_drops() {
    let setup = set_up().await;
    let agent = setup.agent(&["syslog:udp://127.0.0.1:0"]);
    agent.wait_for_stderr("lines may be lost unnoticed").await;
}
