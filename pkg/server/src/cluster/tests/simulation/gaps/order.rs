//! The order of a catch-up that reads the logs of several members.

use std::collections::BTreeSet;

use tailwater_cluster::Role;

use super::Reader;
use super::stage::{Removal, Setup, Stage};
use super::tails::{Activity, Habit, Tail};

const STEPS: [&str; 6] = ["step1", "step2", "step3", "step4", "step5", "step6"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Logs,
    Blocks,
}

#[test]
fn catch_up_from_logs_keeps_order_of_acceptance() {
    assert_eq!(resume_after_pushes_in_turn(Place::Logs), STEPS);
}

#[test]
fn catch_up_from_blocks_keeps_order_of_acceptance() {
    assert_eq!(resume_after_pushes_in_turn(Place::Blocks), STEPS);
}

/// Returns the lines that a resumed tail gets of pushes to two members in turn.
fn resume_after_pushes_in_turn(place: Place) -> Vec<String> {
    let _log = super::super::show_log();
    let mut stage = Stage::start(Setup::Cluster, Removal::None);
    let members = [stage.ingester, stage.cluster.add_host(Role::Ingester)];
    stage.ingester = members[1];
    stage.start_ingester();
    stage.pause(10);

    stage.tails.push(Tail::new(Reader::ResumedTail, Habit::Leaves, stage.near));
    stage.pause(3);
    stage.tails[0].fall_behind();
    stage.pause(2);

    // Timestamps descend, so that they cannot stand in for the order of acceptance.
    let first_time = stage.now();
    for (index, name) in STEPS.into_iter().enumerate() {
        stage.ingester = members[index % members.len()];
        stage.push_at(name, first_time.saturating_sub(stage.now().since(first_time)));
    }
    let batches: BTreeSet<_> = stage.lines.iter().map(|line| (line.log, line.batch)).collect();
    assert_eq!(batches.len(), STEPS.len(), "a member has forwarded its pushes");

    if place == Place::Blocks {
        for member in members {
            stage.ingester = member;
            stage.flush_and_trim();
        }
    }
    stage.pause(2);
    stage.tails[0].set_activity(Activity::Reading);
    stage.pause(10);

    let seen = stage.tails[0].seen.lock();
    seen.lines.iter().map(|(name, _)| name.clone()).collect()
}
