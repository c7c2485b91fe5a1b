//! Logs outlast their members until they are flushed or given up.

use tailwater_model::SeqRange;
use tailwater_wire::log::ReadScope;

use super::*;
use crate::directory::updater::{FLUSHED_LOG_TIMEOUT, REPLACED_TIMEOUT};
use crate::directory::vanished::REGISTRATION_TIME;

const DAY: Duration = Duration::from_secs(24 * 3600);

impl FakeCluster {
    /// Starts another node, which has this roster.
    fn observer(&self, roster: &watch::Sender<Roster>) -> Arc<Directory> {
        let (local, transport) = (Arc::new(LocalNode(None)), Arc::new(FakeTransport(self.holders.clone())));
        let (members, metrics) = (self.published.subscribe(), DirectoryMetrics::default());
        Directory::new(members, config(false), local, transport, Some(roster.clone()), metrics)
    }

    /// Stops a member, and lets gossip forget it.
    async fn remove(&mut self, name: &str, state: MemberState) {
        self.up(name, false);
        self.change(name, |member| (member.state, member.alive) = (state, false));
        sleep(Duration::from_secs(1)).await;
        self.members.retain(|member| member.name != name);
        self.published.send_replace(members(&self.members));
    }
}

fn set_holders(roster: &watch::Sender<Roster>, names: &[&str]) {
    let holders = names.iter().map(|name| (*name).to_owned()).collect();
    roster.send_if_modified(|roster| roster.edit(LOG, |entry| entry.holders = holders));
}

async fn first_gap(tail: &mut FollowStream) -> SeqRange {
    loop {
        match tail.next().await.unwrap() {
            FollowEvent::Gap(gap) => return gap.range,
            FollowEvent::Idle { .. } => {}
            event => panic!("{event:?}"),
        }
    }
}

async fn warnings(directory: &Directory) -> Vec<String> {
    reader(directory).labels(labels_request()).await.unwrap().warnings
}

#[tokio::test(start_paused = true)]
async fn unflushed_log_is_named_until_it_is_given_up() {
    for state in [MemberState::Active, MemberState::Leaving] {
        let (mut cluster, _) = FakeCluster::new(&["owner"]);
        let roster = watch::Sender::default();
        let witness = cluster.observer(&roster);
        assert!(witness.forget("owner").is_empty(), "it runs");
        cluster.remove("owner", state).await;
        tokio::time::advance(DAY).await;
        sleep(Duration::from_secs(1)).await;
        let latecomer = cluster.observer(&roster);
        for directory in [&witness, &latecomer] {
            let error = answering_member(&reader(directory)).await.unwrap_err().to_string();
            assert!(error.contains("tailwater cluster forget owner"), "{error}");
            assert_eq!(directory.away_logs()[0].away, ["owner"]);
        }
        assert!(latecomer.forget("another").is_empty());
        assert_eq!(latecomer.forget("owner"), [LOG]);
        sleep(Duration::from_millis(1)).await;
        assert!(witness.logs().borrow().is_empty() && latecomer.logs().borrow().is_empty());

        // The log is back with its owner.
        cluster.up("owner", true);
        cluster.published.send_replace(members(&[Member { generation: 2, ..member("owner", Role::All, None, &[1]) }]));
        sleep(Duration::from_millis(1)).await;
        assert_eq!(answering_member(&reader(&witness)).await.unwrap(), "owner");
        assert_eq!(roster.borrow().get(LOG).unwrap().status, LogStatus::Open);
    }
}

#[tokio::test(start_paused = true)]
async fn flushed_log_sends_readers_to_blocks() {
    let (mut cluster, _) = FakeCluster::new(&["owner", "stale"]);
    let directory = cluster.observer(&watch::Sender::default());
    let log = reader(&directory);
    let mut tail = follow(&log, Seq::BEGINNING);
    cluster.push(&["owner", "stale"], Seq::new(2));
    lines(&mut tail, Seq::new(2)).await;
    cluster.change("owner", |member| (member.state, member.flushed) = (MemberState::Leaving, Some(Seq::new(5))));
    sleep(Duration::from_millis(1)).await;
    cluster.remove("owner", MemberState::Leaving).await;
    let rest = SeqRange::new(Seq::new(2), Seq::new(5));
    assert_eq!(first_gap(&mut tail).await, rest);
    let after =
        |seq| log.labels(LabelsRequest { scope: ReadScope::LogOnly { after: Seq::new(seq) }, ..labels_request() });
    assert!(matches!(after(2).await, Err(LogError::Trimmed { through, .. }) if through == Seq::new(5)));
    assert_eq!(after(5).await.unwrap(), Partial::default());
    assert!(directory.away_logs().is_empty());
    sleep(FLUSHED_LOG_TIMEOUT).await;
    assert!(directory.logs().borrow().is_empty());

    // A restarted owner answers before gossip reports it as ready.
    cluster.up("owner", true);
    cluster.members.push(Member {
        generation: 2,
        state: MemberState::Joining,
        ..member("owner", Role::All, None, &[1])
    });
    cluster.change("owner", |_| {});
    sleep(Duration::from_millis(1)).await;
    assert_eq!(answering_member(&reader(&directory)).await.unwrap(), "owner");
}

#[tokio::test(start_paused = true)]
async fn replica_that_left_is_waited_for() {
    let (mut cluster, _) = FakeCluster::new(&["owner", "stale", "fresh"]);
    let roster = watch::Sender::default();
    let directory = cluster.observer(&roster);
    cluster.push(&["stale"], Seq::new(2));
    cluster.holders["stale"].flushed_through.send_replace(2);
    set_holders(&roster, &["fresh"]);
    cluster.remove("owner", MemberState::Active).await;
    cluster.remove("fresh", MemberState::Leaving).await;
    sleep(Duration::from_secs(5)).await;
    directory.end_flushed_orphans().await;
    assert!(warnings(&directory).await[0].contains("fresh did not respond"));
    let watermark = async || reader(&directory).state(StateRequest::default()).await.unwrap().watermark;
    assert_eq!(watermark().await, Timestamp::MIN, "rules must not take the log for read");
    assert_eq!(directory.forget("fresh"), [LOG]);
    sleep(Duration::from_millis(1)).await;
    assert!(warnings(&directory).await.is_empty() && watermark().await > Timestamp::MIN);
    directory.end_flushed_orphans().await;
    assert_eq!(roster.borrow().get(LOG).unwrap().status, LogStatus::Flushed(Seq::new(2)));
}

#[tokio::test(start_paused = true)]
async fn owner_that_left_is_named_when_its_replica_fails() {
    let (mut cluster, _) = FakeCluster::new(&["owner", "copy"]);
    let roster = watch::Sender::default();
    let directory = cluster.observer(&roster);
    set_holders(&roster, &["copy"]);
    cluster.remove("owner", MemberState::Leaving).await;
    sleep(Duration::from_secs(600)).await;
    assert!(warnings(&directory).await.is_empty());
    // Gossip still reports the replica as alive.
    cluster.up("copy", false);
    let error = answering_member(&reader(&directory)).await.unwrap_err().to_string();
    assert!(error.contains("ingester copy has a replica, but did not respond; ingester owner is down"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn orphan_ends_once_its_replicas_have_flushed() {
    let (mut cluster, _) = FakeCluster::new(&["owner", "a", "b"]);
    let roster = watch::Sender::default();
    let directory = cluster.observer(&roster);
    cluster.push(&["a"], Seq::new(2));
    cluster.push(&["b"], Seq::new(7));
    cluster.remove("owner", MemberState::Active).await;
    for (name, through, status) in [("a", 2, LogStatus::Open), ("b", 7, LogStatus::Flushed(Seq::new(7)))] {
        cluster.holders[name].flushed_through.send_replace(through);
        directory.end_flushed_orphans().await;
        assert_eq!(roster.borrow().get(LOG).unwrap().status, status);
    }
}

#[tokio::test(start_paused = true)]
async fn state_of_a_replica_has_the_flush_that_only_another_has_heard_of() {
    let (cluster, _) = FakeCluster::new(&["owner", "ahead", "informed"]);
    let directory = cluster.observer(&watch::Sender::default());
    cluster.push(&["ahead"], Seq::new(7));
    cluster.push(&["informed"], Seq::new(5));
    cluster.holders["ahead"].flushed_through.send_replace(2);
    cluster.holders["informed"].flushed_through.send_replace(5);
    cluster.up("owner", false);

    let state = reader(&directory).state(StateRequest::default()).await.unwrap();
    assert_eq!((state.head, state.stored_through), (Seq::new(7), Seq::new(5)));
}

#[tokio::test(start_paused = true)]
async fn leftover_replica_of_an_unreplicated_log_is_partial() {
    let (mut cluster, _) = FakeCluster::new(&["owner", "leftover"]);
    let roster = watch::Sender::default();
    let directory = cluster.observer(&roster);
    set_holders(&roster, &["owner"]);
    cluster.remove("owner", MemberState::Leaving).await;
    for wait in [Duration::ZERO, Duration::from_secs(5)] {
        sleep(wait).await;
        directory.end_flushed_orphans().await;
        assert!(warnings(&directory).await[0].contains("owner did not respond"));
    }
}

#[tokio::test(start_paused = true)]
async fn replica_is_found_before_gossip_announces_it() {
    let (mut cluster, _) = FakeCluster::new(&["owner", "old", "new"]);
    cluster.change("new", |member| (member.role, member.logs) = (Role::All, Vec::new()));
    let directory = cluster.observer(&watch::Sender::default());
    cluster.push(&["old"], Seq::new(2));
    cluster.up("owner", false);
    assert_eq!(reader(&directory).labels(labels_request()).await.unwrap(), Partial::complete(vec!["old".to_owned()]));
    cluster.push(&["new"], Seq::new(5));
    assert_eq!(answering_member(&reader(&directory)).await.unwrap(), "new");
    cluster.up("new", false);
    assert!(warnings(&directory).await[0].contains("new did not respond"));
}

#[tokio::test(start_paused = true)]
async fn replica_may_be_behind_one_that_was_cut_off_with_its_owner() {
    for (state, is_registered) in
        [(MemberState::Active, true), (MemberState::Active, false), (MemberState::Leaving, false)]
    {
        let (mut cluster, _) = FakeCluster::new(&["owner", "old", "new"]);
        cluster.change("new", |member| (member.role, member.logs) = (Role::All, Vec::new()));
        let roster = watch::Sender::default();
        let directory = cluster.observer(&roster);
        cluster.push(&["old"], Seq::new(2));

        for name in ["owner", "new"] {
            cluster.up(name, false);
            cluster.change(name, |member| member.alive = false);
        }
        cluster.change("new", |member| member.state = state);
        sleep(Duration::from_secs(1)).await;
        let has_warning = warnings(&directory).await.concat().contains("because new did not respond");
        assert_eq!(has_warning, state == MemberState::Active);
        let watermark = reader(&directory).state(StateRequest::default()).await.unwrap().watermark;
        assert_eq!(watermark == Timestamp::MIN, has_warning);

        set_holders(&roster, if is_registered { &["new"] } else { &["old"] });
        sleep(REGISTRATION_TIME).await;
        assert_eq!(warnings(&directory).await.len(), usize::from(is_registered));
    }
}

#[tokio::test(start_paused = true)]
async fn orphan_is_left_to_its_holders_and_the_first_members() {
    let (mut cluster, _) = FakeCluster::new(&["owner", "a", "b", "c"]);
    let roster = watch::Sender::default();
    let directory = cluster.observer(&roster);
    cluster.remove("owner", MemberState::Active).await;
    assert!(!directory.end_flushed_orphans().await);

    // This node is now the third by name.
    cluster.change("c", |member| member.alive = false);
    sleep(Duration::from_millis(1)).await;
    assert!(directory.end_flushed_orphans().await);
    assert_eq!(roster.borrow().get(LOG).unwrap().status, LogStatus::Flushed(Seq::BEGINNING));
}

#[tokio::test(start_paused = true)]
async fn replaced_replica_is_not_waited_for() {
    let long = 2 * REPLACED_TIMEOUT;
    for (owner_survives, up_to_date, is_replaced) in [(long, 1, true), (long, 0, false), (Duration::ZERO, 1, false)] {
        let (mut cluster, _) = FakeCluster::new(&["owner", "lost", "new"]);
        let roster = watch::Sender::default();
        let directory = cluster.observer(&roster);
        set_holders(&roster, &["new"]);
        cluster.change("owner", |owner| owner.replicas = Some(crate::ReplicaCount { up_to_date, wanted: 1 }));
        cluster.remove("lost", MemberState::Active).await;
        sleep(owner_survives).await;
        cluster.remove("owner", MemberState::Active).await;
        sleep(2 * REPLACED_TIMEOUT).await;

        assert_eq!(warnings(&directory).await.is_empty(), is_replaced);
        directory.end_flushed_orphans().await;
        assert_eq!(roster.borrow().get(LOG).unwrap().status != LogStatus::Open, is_replaced);
    }
}

#[tokio::test(start_paused = true)]
async fn log_that_ran_unseen_is_listed_once() {
    let (mut cluster, _) = FakeCluster::new(&["owner"]);
    cluster.members.clear();
    cluster.published.send_replace(members(&cluster.members));
    let roster = watch::Sender::<Roster>::default();
    let directory = cluster.observer(&roster);

    let log = LogId::generate();
    let flushed = |generation| Member { generation, flushed: Some(Seq::new(3)), ..member("x", Role::All, None, &[]) };
    for (log, generation) in [(LOG, 6), (log, 4)] {
        roster.send_if_modified(|roster| roster.register(log, &flushed(generation)));
        directory.on_roster_read();
    }

    let listed = directory.logs().borrow().to_vec();
    assert_eq!(listed.iter().map(|reader| reader.log_id()).collect::<Vec<_>>(), [log]);
    let state = listed[0].state(StateRequest { age: Some(DAY) }).await.unwrap();
    assert_eq!((state.aged_through, state.head), (Seq::BEGINNING, Seq::new(3)));

    sleep(FLUSHED_LOG_TIMEOUT + Duration::from_secs(1)).await;
    roster.send_if_modified(|roster| roster.edit(log, |entry| entry.holders = ["x".to_owned()].into()));
    sleep(Duration::from_millis(1)).await;
    assert!(directory.logs().borrow().is_empty());
}

#[tokio::test(start_paused = true)]
async fn first_roster_ends_an_announced_flushed_log_unless_it_was_read() {
    for was_read in [false, true] {
        let (mut cluster, _) = FakeCluster::new(&["owner", "copy"]);
        let owner = Member { flushed: Some(Seq::new(3)), ..cluster.members.remove(0) };
        cluster.published.send_replace(members(&cluster.members));
        let roster = watch::Sender::<Roster>::default();
        let directory = cluster.observer(&roster);
        assert_eq!(directory.logs().borrow().len(), 1);
        if was_read {
            reader(&directory).state(StateRequest::default()).await.unwrap();
        }

        roster.send_if_modified(|roster| roster.register(LOG, &owner));
        directory.on_roster_read();
        assert_eq!(directory.logs().borrow().len(), usize::from(was_read));
    }
}
