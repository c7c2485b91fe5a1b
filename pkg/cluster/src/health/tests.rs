//! Tests of the verdicts on calls, the choice of members, and the sentences for operators.

use std::time::Duration;

use tokio::time::Instant;

use super::calls::{Symptoms, judge, neighbours};
use super::*;
use crate::testing::member;
use crate::{Members, ReplicaCount, Role};

fn cluster(names: &str) -> Members {
    let healthy = names.split(' ').map(|name| Member {
        health: Some(Health::default()),
        replicas: Some(ReplicaCount { up_to_date: 1, wanted: 1 }),
        ..member(name, Role::All, None, &[])
    });
    Members::from(healthy.collect::<Vec<_>>())
}

fn announce(members: &mut Members, name: &str, health: &str) {
    members.members.iter_mut().find(|member| member.name == name).unwrap().health = Some(Health::parse(health));
}

/// Lets all members judge, where probes show `trouble` on the ways that `is_bad` selects.
fn settle(names: &str, trouble: Trouble, is_bad: impl Fn(&str, &str) -> bool) -> Members {
    let start = Instant::now();
    let mut bad = Symptoms::default();
    bad.record(&[trouble].into(), start, start);
    bad.record(&[trouble].into(), start, start + Duration::from_secs(10));
    let good = Symptoms::default();

    let mut members = cluster(names);
    for _ in 0..3 {
        let before = members.clone();
        for me in &mut members.members {
            let targets = neighbours(&me.name, &before).into_iter().map(|it| it.name.as_str());
            let probed = targets.map(|name| (name, if is_bad(&me.name, name) { &bad } else { &good })).collect();
            let CallVerdict { troubles, complaints } = judge(&me.name, &before, &probed);
            me.health = Some(Health { troubles, complaints, foreign_gossip: None });
        }
    }
    members
}

fn named(members: &Members) -> Vec<String> {
    findings(members).iter().map(|it| format!("{} {}", it.member.as_deref().unwrap_or("-"), it.kind)).collect()
}

fn fittest_names(work: Work, members: &Members) -> String {
    fittest(work, members.members.iter()).iter().map(|member| member.name.as_str()).collect()
}

#[test]
fn only_the_member_at_fault_is_named() {
    for names in ["b c d", "a b c d e", "a b c d e f g h"] {
        assert_eq!(named(&settle(names, Trouble::IncomingCalls, |_, to| to == "c")), ["c incoming_calls"]);
        assert_eq!(named(&settle(names, Trouble::IncomingCalls, |from, _| from == "c")), ["c outgoing_calls"]);
        assert_eq!(named(&settle(names, Trouble::Clock, |from, to| from == "c" || to == "c")), ["c clock"]);
        assert_eq!(named(&settle(names, Trouble::SlowLink, |_, to| to == "c")), ["c slow_link"]);
    }
}

#[test]
fn two_members_that_reach_nobody_take_no_third_out() {
    let members = settle("a b c d e", Trouble::IncomingCalls, |from, _| from < "c");
    assert_eq!(named(&members), ["a outgoing_calls", "b outgoing_calls"]);
}

#[test]
fn sick_neighbours_make_no_member_blame_itself() {
    let members = settle("a b c x y z", Trouble::IncomingCalls, |_, to| to >= "x");
    assert_eq!(named(&members), ["x incoming_calls", "y incoming_calls", "z incoming_calls"]);
    let members = settle("a x y", Trouble::IncomingCalls, |_, to| to >= "x");
    assert_eq!(named(&members), ["x incoming_calls", "y incoming_calls"]);
}

#[test]
fn one_broken_way_concerns_only_its_caller() {
    for names in ["a b", "a b c d"] {
        let members = settle(names, Trouble::IncomingCalls, |from, to| from == "a" && to == "b");
        assert_eq!(named(&members), ["- incoming_calls"]);

        let called = members.get("b").unwrap();
        assert_eq!(called.handicap_for(members.get("a"), Work::Pushes), Handicap::Unable);
        assert_eq!(called.handicap_for(members.get("c"), Work::Pushes), Handicap::None);
    }
}

#[test]
fn one_long_probe_or_a_short_failure_is_no_trouble() {
    let failed = Troubles::from([Trouble::IncomingCalls]);
    let start = Instant::now();
    let later = start + Duration::from_secs(60);
    let mut symptoms = Symptoms::default();

    symptoms.record(&failed, start, later);
    assert!(!symptoms.has_lasting(Trouble::IncomingCalls));
    symptoms.record(&Troubles::new(), later, later);
    symptoms.record(&failed, later, later);
    symptoms.record(&failed, later, later + Duration::from_secs(1));
    assert!(!symptoms.has_lasting(Trouble::IncomingCalls));
}

#[test]
fn slow_link_is_not_cured_by_a_failed_probe() {
    let start = Instant::now();
    let later = start + Duration::from_secs(10);
    let mut symptoms = Symptoms::default();
    symptoms.record(&[Trouble::SlowLink].into(), start, start);
    symptoms.record(&[Trouble::SlowLink].into(), start, later);

    symptoms.record(&[Trouble::IncomingCalls].into(), later, later);
    assert!(symptoms.has_lasting(Trouble::SlowLink));

    symptoms.record(&Troubles::new(), later, later);
    assert!(symptoms.is_empty());
}

#[test]
fn member_is_avoided_only_while_a_better_one_exists() {
    let mut members = cluster("a b");
    announce(&mut members, "a", "own=store,store_alone");
    assert_eq!(fittest_names(Work::Maintenance, &members), "b");
    assert_eq!(fittest_names(Work::Pushes, &members), "ab");

    announce(&mut members, "b", "own=slow_link");
    assert_eq!(fittest_names(Work::Maintenance, &members), "b");
    announce(&mut members, "b", "own=store,store_alone");
    assert_eq!(fittest_names(Work::Maintenance, &members), "ab");
    assert_eq!(named(&members), ["- store"]);

    members.members[1].health = None;
    assert_eq!(fittest_names(Work::Rules, &members), "ab");
}

#[test]
fn lack_of_replicas_is_named_by_its_cause() {
    let mut members = cluster("a b");
    announce(&mut members, "a", "own=replicas");
    assert_eq!(named(&members), ["a replicas"]);

    announce(&mut members, "b", "own=disk_stalled");
    assert_eq!(named(&members), ["b disk_stalled"]);
    members.members[1].alive = false;
    assert_eq!(named(&members), ["- too_few_ingesters"]);
}

#[test]
fn text_in_gossip_stays_and_allows_later_words() {
    let text = "own=disk_stalled,clock of=a=b:1:incoming_calls gossip=127.0.0.1:7946";
    let health = Health::parse(text);
    assert_eq!(health.complaints["a=b:1"], [Trouble::IncomingCalls].into());
    assert_eq!(health.to_string(), text);
    assert_eq!(Health::parse("own=heat,clock more=1 of=").to_string(), "own=clock");
}
