//! Members that share a store and gossip, with logs that only note their tenants.

use std::collections::{BTreeMap, BTreeSet};

use tailwater_model::{LogId, Seq};
use tailwater_wire::log::{LogFuture, LogReader, LogState, StateRequest};
use tailwater_wire::testing;

use super::layouts::Plan;
use super::*;
use crate::member::{Member, MemberState, Role};
use crate::testing::{member, members};

const CONFIG: SubsetConfig = SubsetConfig { size: 3, rate: 1000 };

const TICK: Duration = Duration::from_millis(500);

/// A log whose position at an age is that age in seconds.
struct NamedLog(usize);

impl testing::FakeLog for NamedLog {
    fn log_id(&self) -> LogId {
        log_id(self.0)
    }

    fn owner(&self) -> Option<Arc<str>> {
        Some(name(self.0).into())
    }

    fn state(&self, request: StateRequest) -> LogFuture<LogState> {
        let none = Seq::BEGINNING;
        Box::pin(std::future::ready(Ok(LogState {
            head: none,
            complete_through: none,
            aged_through: Seq::new(request.age.unwrap_or_default().as_secs()),
            flushed_through: none,
            stored_through: none,
            is_unconfirmed: false,
            watermark: Timestamp::MIN,
        })))
    }
}

fn name(index: usize) -> String {
    format!("i{index:02}")
}

fn log_id(index: usize) -> LogId {
    LogId::from_u128(index as u128)
}

fn tenant(number: usize) -> TenantId {
    TenantId::parse(&format!("t{number}")).unwrap()
}

fn indexes(logs: &Logs) -> BTreeSet<usize> {
    logs.iter().map(|log| log.log_id().as_u128() as usize).collect()
}

struct Node {
    me: Member,
    subsets: Subsets,
    gossip: watch::Sender<Arc<Members>>,
    unflushed: BTreeSet<TenantId>,
    read_at: Option<Instant>,
    has_store: bool,
    /// Nodes hear each other if their sides are equal.
    side: u8,
    is_paused: bool,
}

struct World {
    nodes: Vec<Node>,
    logs: watch::Sender<Logs>,
    stored: Arc<Layouts>,
    rates: Vec<(TenantId, u64)>,
    began: Instant,
}

impl World {
    async fn with_ingesters(count: usize) -> Self {
        let logs = watch::Sender::default();
        let mut world =
            Self { nodes: Vec::new(), logs, stored: Arc::default(), rates: Vec::new(), began: Instant::now() };
        for _ in 0..count {
            world.add();
        }
        world.run(6).await;
        world
    }

    fn add(&mut self) {
        let index = self.nodes.len();
        let me = Member { floor: Some(0), ..member(&name(index), Role::All, None, &[index as u128]) };
        let gossip = watch::Sender::new(members(std::slice::from_ref(&me)));
        let subsets = Subsets::new(name(index), gossip.subscribe(), self.logs.subscribe());
        let unflushed = BTreeSet::new();
        self.nodes.push(Node {
            me,
            subsets,
            gossip,
            unflushed,
            read_at: None,
            has_store: true,
            side: 0,
            is_paused: false,
        });

        let log: Arc<dyn LogReader> = Arc::new(NamedLog(index));
        self.logs.send_modify(|logs| *logs = logs.iter().cloned().chain([log]).collect());
    }

    fn time(&self) -> Timestamp {
        Timestamp(0).saturating_add(self.began.elapsed())
    }

    async fn run(&mut self, seconds: u64) {
        for _ in 0..2 * seconds {
            self.tick().await;
        }
    }

    async fn tick(&mut self) {
        tokio::time::sleep(TICK).await;
        for index in 0..self.nodes.len() {
            if !self.nodes[index].is_paused {
                self.hear_gossip(index);
                self.sync(index);
            }
        }
    }

    fn hear_gossip(&self, index: usize) {
        let node = &self.nodes[index];
        let known = Arc::clone(&node.gossip.borrow());
        let heard = |other: &Node| match other.side == node.side && !other.is_paused {
            true => Some(other.me.clone()),
            false => known.get(&other.me.name).map(|last| Member { alive: false, ..last.clone() }),
        };
        let heard = members(&self.nodes.iter().filter_map(heard).collect::<Vec<_>>());
        if heard != known {
            node.gossip.send_replace(heard);
        }
    }

    fn sync(&mut self, index: usize) {
        let time = self.time();
        let node = &mut self.nodes[index];
        if node.me.floor.is_none() {
            return;
        }

        let is_due = node.read_at.is_none_or(|at| at.elapsed() >= node.subsets.read_interval(CONFIG));
        if is_due {
            node.read_at = Some(Instant::now());
            match node.has_store {
                true => node.subsets.on_read(Arc::clone(&self.stored), Instant::now()),
                false => node.subsets.on_failure("the store is away".to_owned()),
            }
        }
        node.subsets.refresh();

        if let Some(proposal) = node.subsets.propose(CONFIG, &self.rates, time) {
            let is_current = node.subsets.reads.borrow().layouts.as_ref() == Some(&self.stored);
            if is_current && node.has_store {
                self.stored = Arc::new(proposal);
                node.subsets.on_read(Arc::clone(&self.stored), Instant::now());
            }
        }
        node.me.floor = node.subsets.floor(|| node.unflushed.iter().cloned().collect()).or(node.me.floor);
    }

    /// Returns true if the node has taken the push.
    fn push(&mut self, index: usize, tenant: &TenantId) -> bool {
        let node = &mut self.nodes[index];
        let is_admitted = match node.subsets.gate().admitted(tenant) {
            Admitted::All => true,
            Admitted::Subset(subset) => subset.names().contains(&node.me.name),
            Admitted::Unknown => false,
        };
        if is_admitted {
            node.unflushed.insert(tenant.clone());
        }
        is_admitted
    }

    /// Pushes to all nodes, and returns those that have taken it.
    fn push_to_all(&mut self, tenant: &TenantId) -> BTreeSet<usize> {
        (0..self.nodes.len()).filter(|index| !self.nodes[*index].is_paused && self.push(*index, tenant)).collect()
    }

    fn flush_all(&mut self) {
        for node in &mut self.nodes {
            node.unflushed.clear();
        }
    }

    fn asked(&self, reader: usize, tenant: &TenantId) -> BTreeSet<usize> {
        indexes(&self.nodes[reader].subsets.logs_of(tenant).logs)
    }
}

#[test]
fn subsets_are_even_and_span_zones() {
    let ingesters: BTreeMap<_, _> = (0..12).map(|index| (name(index), Some(format!("z{}", index % 3)))).collect();
    let mut layouts = Layouts::default();
    layouts.push(&Plan { subset_size: 3, ingesters: ingesters.clone(), sizes: BTreeMap::new() }, Timestamp(0));
    layouts.push(&Plan { sizes: [("t0".to_owned(), 6)].into(), ..layouts.plan() }, Timestamp(0));

    let mut tenants_by_ingester = BTreeMap::<_, usize>::new();
    for tenant in (0..1200).map(tenant) {
        let subset = layouts.ranking(&tenant).subset(1).unwrap();
        assert_eq!(subset.iter().map(|name| &ingesters[*name]).collect::<BTreeSet<_>>().len(), 3);
        for name in subset {
            *tenants_by_ingester.entry(name.to_owned()).or_default() += 1;
        }
    }
    assert!(tenants_by_ingester.values().all(|count| (240..360).contains(count)), "{tenants_by_ingester:?}");

    // All releases must compute the same subsets.
    let large = tenant(0);
    assert_eq!(layouts.ranking(&large).subset(1).unwrap(), ["i08", "i00", "i04"]);
    let grown = layouts.ranking(&large).subset(2).unwrap();
    assert_eq!((grown.len(), &grown[..3]), (6, &["i08", "i00", "i04"][..]));
}

#[tokio::test(start_paused = true)]
async fn small_cluster_has_no_subsets() {
    let mut world = World::with_ingesters(3).await;
    assert_eq!(*world.stored, Layouts::default());
    assert_eq!(world.push_to_all(&tenant(0)).len(), 3);
    assert_eq!(world.nodes[0].subsets.read_interval(CONFIG), IDLE_INTERVAL);
}

#[tokio::test(start_paused = true)]
async fn subset_follows_the_rate() {
    let mut world = World::with_ingesters(14).await;
    let large = tenant(0);
    let first = world.push_to_all(&large);
    assert_eq!((first.len(), &first), (3, &world.asked(5, &large)));

    world.rates = vec![(large.clone(), 7000)];
    world.run(12).await;
    let grown = world.push_to_all(&large);
    assert_eq!((grown.len(), &grown), (12, &world.asked(5, &large)));
    assert!(grown.is_superset(&first));
    assert_eq!(world.asked(5, &tenant(1)).len(), 3);

    world.rates = vec![(large.clone(), 3100)];
    world.run(400).await;
    assert_eq!(world.push_to_all(&large), grown, "half the rate keeps the size");

    world.rates.clear();
    world.run(620).await;
    assert_eq!(world.push_to_all(&large), first);
    assert_eq!(world.asked(5, &large), grown, "their lines are not flushed");
    world.flush_all();
    world.run(1).await;
    assert_eq!(world.asked(5, &large), first);
}

#[tokio::test(start_paused = true)]
async fn dead_ingester_concerns_only_its_tenants() {
    let mut world = World::with_ingesters(8).await;
    let tenants: Vec<_> = (0..20).map(tenant).collect();
    let before: Vec<_> = tenants.iter().map(|tenant| world.push_to_all(tenant)).collect();

    world.nodes[4].is_paused = true;
    world.run(50).await;
    assert_eq!(world.stored.newest(), 1, "it may be restarting");
    world.run(25).await;

    // This member has never heard of the dead one.
    world.add();
    world.nodes[8].me.role = Role::Querier;
    world.logs.send_modify(|logs| *logs = logs[..8].into());
    world.run(12).await;
    for (tenant, before) in tenants.iter().zip(before) {
        let now = world.push_to_all(tenant);
        assert_eq!(now.len(), 3);
        assert_eq!(world.asked(8, tenant), &now | &before);
    }
}

#[tokio::test(start_paused = true)]
async fn joining_ingester_is_asked_until_it_has_a_floor() {
    let mut world = World::with_ingesters(6).await;
    world.add();
    world.nodes[6].me.state = MemberState::Joining;
    world.hear_gossip(0);
    assert!(world.asked(0, &tenant(0)).contains(&6));

    world.run(1).await;
    assert_eq!(world.asked(0, &tenant(0)).len(), 3);
}

#[tokio::test(start_paused = true)]
async fn member_of_an_earlier_release_turns_subsets_off() {
    let mut world = World::with_ingesters(6).await;
    world.add();
    world.nodes[6].me.floor = None;
    world.run(1).await;
    assert!(world.asked(0, &tenant(0)).contains(&6));

    world.run(12).await;
    assert_eq!(world.push_to_all(&tenant(0)).len(), 7);
    assert_eq!(world.asked(0, &tenant(0)).len(), 7);
}

#[tokio::test(start_paused = true)]
async fn only_the_larger_side_of_a_split_changes_the_layout() {
    let mut world = World::with_ingesters(8).await;
    for node in &mut world.nodes[..3] {
        node.side = 1;
    }
    world.run(200).await;
    assert_eq!(world.stored.newest(), 2);
    assert_eq!(world.stored.current_ingesters().collect::<Vec<_>>(), ["i03", "i04", "i05", "i06", "i07"]);
}

#[tokio::test(start_paused = true)]
async fn reader_without_a_lease_doubts_unless_gossip_agrees() {
    let mut world = World::with_ingesters(6).await;
    let doubt = |world: &World| world.nodes[5].subsets.logs_of(&tenant(0)).doubt;

    world.nodes[5].has_store = false;
    world.run(20).await;
    assert_eq!(doubt(&world), None);

    world.add();
    world.run(12).await;
    assert_eq!(doubt(&world).unwrap(), "the tenant may have moved to other ingesters: the store is away");
    assert_eq!(*world.nodes[5].subsets.doubts().borrow(), doubt(&world));

    world.nodes[5].has_store = true;
    world.run(2).await;
    assert_eq!(doubt(&world), None);

    world.nodes[5].is_paused = true;
    world.run(7).await;
    assert!(doubt(&world).is_some());
}

#[tokio::test(start_paused = true)]
async fn deleted_layouts_hold_until_their_leases_end() {
    let mut world = World::with_ingesters(6).await;
    let subset = world.push_to_all(&tenant(0));

    world.stored = Arc::default();
    world.run(4).await;
    assert_eq!(world.push_to_all(&tenant(0)), subset);
    assert_eq!(world.asked(3, &tenant(0)).len(), 6);

    world.run(10).await;
    assert_eq!((world.stored.active, world.asked(3, &tenant(0))), (2, subset));
}

#[tokio::test(start_paused = true)]
async fn floor_waits_for_a_push_under_way() {
    let mut world = World::with_ingesters(5).await;
    let gate = world.nodes[1].subsets.gate();
    world.add();
    world.run(12).await;
    assert_eq!((world.nodes[0].me.floor, world.nodes[1].me.floor), (Some(2), Some(1)));

    drop(gate);
    world.run(1).await;
    assert_eq!(world.nodes[1].me.floor, Some(2));
}

#[tokio::test(start_paused = true)]
async fn tails_get_the_logs_of_layouts_that_they_have_missed() {
    let mut world = World::with_ingesters(8).await;
    let large = tenant(0);
    world.run(1000).await;
    let began = world.time();
    let tail = world.nodes[7].subsets.follow(std::slice::from_ref(&large));
    let first = indexes(&tail.borrow());
    assert_eq!(indexes(&world.nodes[0].subsets.logs_since(&large, began)), first);

    world.run(100).await;
    world.nodes[7].has_store = false;
    world.rates = vec![(large.clone(), 4000)];
    world.run(12).await;
    let grown = world.push_to_all(&large);
    world.rates.clear();
    world.run(320).await;
    world.flush_all();
    world.nodes[7].has_store = true;
    world.run(4).await;

    assert_eq!(world.asked(7, &large), first);
    assert!(grown.len() > first.len() && indexes(&tail.borrow()).is_superset(&grown));
    assert!(indexes(&world.nodes[0].subsets.logs_since(&large, began)).is_superset(&grown));

    // The tail begins in a new log where its member has last ruled the tenant out.
    let newcomer = tail.borrow().iter().find(|log| !first.contains(&(log.log_id().as_u128() as usize))).cloned();
    let state = newcomer.unwrap().state(StateRequest { age: Some(Duration::from_secs(436)) }).await.unwrap();
    assert!((336..340).contains(&state.aged_through.get()), "{state:?}");
}

#[tokio::test(start_paused = true)]
async fn tails_from_before_unrecorded_pushes_get_all_logs() {
    let mut world = World::with_ingesters(8).await;
    let small = tenant(0);
    world.run(1000).await;
    let before = world.time();
    let subset = world.push_to_all(&small);
    let hosts_since = |world: &World, time| -> BTreeSet<usize> {
        (0..8).filter(|index| world.nodes[7].subsets.had_tenant(&name(*index), &small, time)).collect()
    };
    assert_eq!(hosts_since(&world, before), subset);

    world.run(30).await;
    world.nodes[5].subsets.note_unrecorded_pushes(world.time());
    world.run(4).await;
    assert_eq!(hosts_since(&world, before).len(), 8);
    assert_eq!(world.nodes[7].subsets.logs_since(&small, before).len(), 8);
    assert_eq!(world.push_to_all(&small), subset);

    let stored = Arc::clone(&world.stored);
    world.run(200).await;
    assert!(Arc::ptr_eq(&stored, &world.stored));
    assert_eq!(hosts_since(&world, world.time()), subset);
}

#[tokio::test(start_paused = true)]
async fn clock_far_ahead_at_unrecorded_pushes_changes_no_later_layout() {
    let mut world = World::with_ingesters(8).await;
    world.run(30).await;
    let ahead = world.time().saturating_add(Duration::from_hours(24));
    world.nodes[5].subsets.note_unrecorded_pushes(ahead);
    world.run(4).await;

    assert!(world.stored.redate(ahead).is_none());
    assert_eq!(*world.nodes[5].subsets.unrecorded_until.lock(), None);
}

#[test]
fn forgotten_layouts_have_all_tenants() {
    let mut layouts = Layouts::default();
    for number in 0..300 {
        let ingesters = (number..number + 5).map(|index| (name(index), None)).collect();
        let sizes = [(format!("t{number}"), 6)].into();
        layouts.push(&Plan { subset_size: 3, ingesters, sizes }, Timestamp(0));
    }

    assert_eq!((layouts.newest(), layouts.ingesters.len(), layouts.sizes.len()), (300, 260, 256));
    assert_eq!(layouts.ranking(&tenant(0)).residence(0, 300).last_layout("any"), Some(44));
    assert_eq!(serde_json::from_value::<Layouts>(serde_json::to_value(&layouts).unwrap()).unwrap(), layouts);
}

#[tokio::test(start_paused = true)]
async fn readers_miss_no_log_under_random_faults() {
    let mut layouts = 0;
    for seed in 0..6 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut world = World::with_ingesters(7).await;
        let tenants: Vec<_> = (0..4).map(tenant).collect();
        let follow = |tenant| world.nodes[3].subsets.follow(std::slice::from_ref(tenant));
        let tails: Vec<_> = tenants.iter().map(follow).collect();
        let mut ever = vec![BTreeSet::new(); tenants.len()];

        for _ in 0..600 {
            world.act(&mut random);
            world.tick().await;

            let number = random.usize(..tenants.len());
            ever[number].extend(world.push_to_all(&tenants[number]));
            for node in &world.nodes {
                let SubsetLogs { logs, doubt: None, .. } = node.subsets.logs_of(&tenants[number]) else { continue };
                let has_lines = |index: &usize| world.nodes[*index].unflushed.contains(&tenants[number]);
                let needed: BTreeSet<_> = (0..world.nodes.len()).filter(has_lines).collect();
                assert!(indexes(&logs).is_superset(&needed), "seed {seed}: {} lacks one of {needed:?}", node.me.name);
            }
        }

        for node in &mut world.nodes {
            (node.side, node.has_store, node.is_paused, node.me.state) = (0, true, false, MemberState::Active);
        }
        world.run(20).await;
        for (tail, ever) in tails.iter().zip(&ever) {
            assert!(indexes(&tail.borrow()).is_superset(ever), "seed {seed}");
        }
        layouts += world.stored.newest();
    }
    assert!(layouts > 30, "{layouts}");
}

impl World {
    fn act(&mut self, random: &mut fastrand::Rng) {
        let count = self.nodes.len();
        let node = &mut self.nodes[random.usize(..count)];
        match random.u8(..100) {
            0..3 => node.has_store = false,
            3..5 => node.side = 1,
            5..7 => node.is_paused = true,
            7..9 => node.me.state = MemberState::Leaving,
            9..28 => (node.side, node.has_store, node.is_paused, node.me.state) = (0, true, false, MemberState::Active),
            28..60 if node.has_store => node.unflushed.clear(),
            60..62 => self.rates = vec![(tenant(random.usize(..2)), random.u64(..8000))],
            62 if count < 11 => self.add(),
            _ => {}
        }
    }
}
