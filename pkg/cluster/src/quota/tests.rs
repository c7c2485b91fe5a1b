//! A seeded simulation of many members in virtual time, which counts their messages.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use prost::Message as _;
use tailwater_model::TenantId;

use super::overlay::{Overlay, place_of};
use super::state::QuotaState;
use super::{QuotaLimits, round_interval};

const STEP: Duration = Duration::from_millis(100);
const STEPS_PER_SECOND: u64 = 10;
const RATE: u64 = 1_000_000;
const BURST: u64 = 1_500_000;
const MAX_STREAMS: usize = 200;
const LIMITS: QuotaLimits = QuotaLimits { rate: RATE, burst: BURST, max_streams: MAX_STREAMS as u64 };

fn tenant() -> TenantId {
    TenantId::parse("shop").unwrap()
}

struct Node {
    state: QuotaState,
    overlay: Overlay,
    /// The step within a round at which it sends.
    phase: u64,
    is_running: bool,
    /// Members hear each other only on the same side.
    side: u8,
    /// The member's own bucket and streams, as its ingester has them.
    tokens: u64,
    streams: BTreeSet<u32>,
    messages: u64,
    bytes: usize,
}

struct World {
    nodes: Vec<Node>,
    indexes: BTreeMap<u64, usize>,
    random: fastrand::Rng,
    steps: u64,
    now: Duration,
    offered: u64,
    accepted: u64,
}

impl World {
    fn new(size: usize, seed: u64) -> Self {
        let mut random = fastrand::Rng::with_seed(seed);
        let places: Vec<_> = (0..size).map(|index| place_of(&format!("member-{seed}-{index}"))).collect();
        let node = |place: &u64| Node {
            state: QuotaState::new(random.u64(..)),
            overlay: Overlay::new(*place, places.iter().copied()),
            phase: random.u64(..10),
            is_running: true,
            side: 0,
            tokens: BURST,
            streams: BTreeSet::new(),
            messages: 0,
            bytes: 0,
        };

        let nodes = places.iter().map(node).collect();
        let indexes = places.iter().copied().zip(0..).collect();
        Self { nodes, indexes, random, steps: 0, now: Duration::ZERO, offered: 0, accepted: 0 }
    }

    fn home(&self) -> usize {
        self.indexes[&self.nodes[0].overlay.home(place_of("shop"))]
    }

    /// Lets some members learn who runs on their side, as gossip would.
    fn gossip(&mut self, learners: Range<usize>) {
        for index in learners {
            let side = self.nodes[index].side;
            let alive = self.nodes.iter().filter(|node| node.is_running && node.side == side);
            let overlay = Overlay::new(self.nodes[index].overlay.me, alive.map(|node| node.overlay.me));
            self.nodes[index].overlay = overlay;
        }
    }

    fn step(&mut self) {
        self.steps += 1;
        self.now += STEP;
        let period = (round_interval(self.nodes.len()).as_millis() / STEP.as_millis()) as u64;

        for index in 0..self.nodes.len() {
            let node = &mut self.nodes[index];
            node.tokens = (node.tokens + RATE / STEPS_PER_SECOND).min(BURST);
            if node.is_running && (self.steps + node.phase).is_multiple_of(period) {
                self.round(index);
            }
        }
    }

    fn round(&mut self, from: usize) {
        let node = &mut self.nodes[from];
        let round = node.state.round(self.now, &node.overlay, |_| Some(LIMITS));
        for (tenant, admitted) in &round.surplus {
            for stream in node.streams.extract_if(.., |stream| !admitted.contains(*stream)) {
                node.state.meter(self.now, tenant).lock().remove_stream(stream);
            }
        }

        for (hop, message) in round.messages {
            let to = self.indexes[&hop];
            for end in [from, to] {
                self.nodes[end].messages += 1;
                self.nodes[end].bytes += message.encoded_len();
            }

            let is_lost = self.random.u32(..100) == 0;
            if self.nodes[to].is_running && self.nodes[to].side == self.nodes[from].side && !is_lost {
                let answer = self.nodes[to].state.answer(self.now, message);
                self.nodes[from].state.apply(self.now, answer);
            }
        }
    }

    fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds * STEPS_PER_SECOND {
            self.step();
        }
    }

    fn push(&mut self, index: usize, bytes: u64) {
        self.offered += bytes;
        let node = &mut self.nodes[index];
        let meter = node.state.meter(self.now, &tenant());
        let mut meter = meter.lock();

        if bytes <= node.tokens && meter.admits_bytes(self.now, bytes, None) {
            meter.add_accepted(bytes);
            node.tokens -= bytes;
            self.accepted += bytes;
        }
    }

    /// Offers a percentage of the rate, and counts anew.
    fn load(&mut self, seconds: u64, percent: u64, spread: Spread) {
        self.offered = 0;
        self.accepted = 0;
        let size = if spread == Spread::FewLargePushes { BURST } else { RATE / 20 };
        let running: Vec<_> = (0..self.nodes.len()).filter(|index| self.nodes[*index].is_running).collect();

        let mut due = 0;
        for _ in 0..seconds * STEPS_PER_SECOND {
            self.step();
            due += RATE * percent / 100 / STEPS_PER_SECOND;
            while due >= size {
                due -= size;
                let turn = match spread {
                    Spread::OneMember => 0,
                    Spread::Shifting => self.now.as_secs() as usize / 2,
                    Spread::Even | Spread::FewLargePushes => self.random.usize(..),
                };
                self.push(running[turn % running.len()], size);
            }
        }
    }

    fn assert_accepts_the_rate(&self, seconds: u64, case: &str) {
        let percent = self.accepted * 100 / (RATE * seconds);
        assert!((80..=120).contains(&percent), "{case}: {percent} % of the rate");
    }

    /// Pushes to streams, and returns the number of those that were taken.
    fn push_streams(&mut self, index: usize, streams: Range<u32>) -> usize {
        let node = &mut self.nodes[index];
        let meter = node.state.meter(self.now, &tenant());
        let mut meter = meter.lock();

        let mut taken = 0;
        for stream in streams {
            let has_room = node.streams.len() < MAX_STREAMS && meter.admits_stream(self.now, stream, MAX_STREAMS);
            if node.streams.contains(&stream) || has_room {
                node.streams.insert(stream);
                meter.add_stream(stream);
                taken += 1;
            }
        }
        taken
    }

    fn active_streams(&self) -> usize {
        self.nodes.iter().flat_map(|node| &node.streams).collect::<BTreeSet<_>>().len()
    }

    fn open_tail(&mut self, index: usize, limit: u32) -> bool {
        self.now += Duration::from_micros(1);
        let node = &self.nodes[index];
        let meter = node.state.meter(self.now, &tenant());
        meter.lock().tails += 1;

        let claim = node.state.tail_claim(self.now, node.overlay.me, &tenant(), limit);
        let is_admitted = self.nodes[self.home()].state.answer(self.now, claim).verdicts[0].tails <= limit;
        meter.lock().tails -= u32::from(!is_admitted);
        is_admitted
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Spread {
    OneMember,
    Even,
    Shifting,
    FewLargePushes,
}

const SPREADS: [Spread; 4] = [Spread::OneMember, Spread::Even, Spread::Shifting, Spread::FewLargePushes];

#[test]
fn rate_holds_however_pushes_are_spread() {
    for (seed, size) in (1..).zip([3, 10, 20]) {
        for spread in SPREADS {
            for percent in [150, 2000] {
                let mut world = World::new(size, seed);
                let case = format!("{size} members, {spread:?}, {percent} %");

                world.load(10, percent, spread);
                // Large pushes swing between a full bucket and a full debt, which takes long.
                let seconds = if spread == Spread::FewLargePushes { 120 } else { 40 };
                world.load(seconds, percent, spread);
                world.assert_accepts_the_rate(seconds, &case);
            }
        }
    }
}

#[test]
fn rate_holds_from_the_first_push() {
    let mut world = World::new(3, 1);
    world.load(10, 500, Spread::Even);

    let percent = world.accepted * 100 / (RATE * 10 + BURST);
    assert!((80..=120).contains(&percent), "{percent} %");
}

#[test]
fn rate_holds_on_500_members() {
    let mut world = World::new(500, 1);
    world.load(12, 2000, Spread::Even);
    world.load(15, 2000, Spread::Even);
    world.assert_accepts_the_rate(15, "500 members");
}

#[test]
fn pushes_within_the_rate_are_never_refused() {
    for (seed, size) in (1..).zip([3, 20]) {
        for spread in SPREADS {
            let mut world = World::new(size, seed);
            world.load(30, 99, spread);
            assert_eq!(world.accepted, world.offered, "{size} members, {spread:?}");

            world.load(10, 2000, Spread::Even);
            world.wait(12);
            world.load(10, 99, spread);
            assert_eq!(world.accepted, world.offered, "after a flood: {size} members, {spread:?}");
        }
    }
}

#[test]
fn faults_refuse_nothing_within_the_rate() {
    for seed in 0..4 {
        let mut world = World::new(20, seed);
        let assert_all_taken = |world: &mut World, case: &str| {
            world.load(6, 95, Spread::Even);
            assert_eq!(world.accepted, world.offered, "seed {seed}: {case}");
        };
        assert_all_taken(&mut world, "healthy");

        let paused = if seed % 2 == 0 { world.home() } else { world.random.usize(..20) };
        world.nodes[paused].is_running = false;
        assert_all_taken(&mut world, "paused");
        world.gossip(0..10);
        assert_all_taken(&mut world, "half of the members know");
        world.nodes[paused].is_running = true;
        assert_all_taken(&mut world, "resumed");

        for node in &mut world.nodes[..8] {
            node.side = 1;
        }
        assert_all_taken(&mut world, "split");
        world.gossip(0..20);
        assert_all_taken(&mut world, "two clusters");
        for node in &mut world.nodes {
            node.side = 0;
        }
        world.gossip(0..20);
        assert_all_taken(&mut world, "healed");
    }
}

#[test]
fn decision_of_a_dead_home_expires_and_another_takes_over() {
    let mut world = World::new(10, 7);
    world.load(10, 1000, Spread::Even);

    let home = world.home();
    world.nodes[home].is_running = false;
    world.wait(4);
    world.load(3, 90, Spread::Even);
    assert_eq!(world.accepted, world.offered);

    world.gossip(0..10);
    world.load(10, 1000, Spread::Even);
    world.load(20, 1000, Spread::Even);
    world.assert_accepts_the_rate(20, "new home");
}

#[test]
fn stream_counts_once_on_all_members() {
    let mut world = World::new(40, 1);
    assert_eq!(world.push_streams(0, 0..200), 200);
    for index in 1..40 {
        assert_eq!(world.push_streams(index, 0..1), 1);
    }
    world.wait(5);

    for index in 1..40 {
        assert_eq!(world.push_streams(index, 1000..1010), 0, "the tenant is full");
        assert_eq!(world.push_streams(index, 0..200), 200, "its streams move on");
        world.step();
    }
    world.wait(5);
    assert!(world.nodes.iter().all(|node| node.streams.len() == 200));
}

#[test]
fn disjoint_streams_end_at_the_limit() {
    let mut gradual = World::new(5, 2);
    for stream in 0..600 {
        gradual.push_streams(stream as usize % 5, stream..stream + 1);
        gradual.step();
    }
    assert!((200..=220).contains(&gradual.active_streams()), "{}", gradual.active_streams());

    let mut sudden = World::new(40, 3);
    let push_all = |world: &mut World| -> usize {
        (0..40).map(|index| world.push_streams(index as usize, index * 100..index * 100 + 100)).sum()
    };
    assert_eq!(push_all(&mut sudden), 4000);
    sudden.wait(5);
    assert_eq!(push_all(&mut sudden), 220);
    assert_eq!(sudden.active_streams(), 220);
}

#[test]
fn burst_of_new_streams_ends_no_established_one() {
    let mut world = World::new(20, 6);
    let established = 9000..9080;
    assert_eq!(world.push_streams(0, established.clone()), 80);
    world.wait(5);

    for index in 1..20 {
        world.push_streams(index as usize, index * 100..index * 100 + 100);
    }
    world.wait(5);

    assert_eq!(world.active_streams(), 220);
    assert_eq!(world.push_streams(0, established), 80);
}

#[test]
fn streams_and_tails_of_a_dead_member_make_room() {
    let mut world = World::new(12, 4);
    let dead = (world.home() + 1) % 12;
    let other = (world.home() + 2) % 12;
    world.push_streams(dead, 0..200);
    assert_eq!((0..20).filter(|_| world.open_tail(dead, 10)).count(), 10);
    assert!(!world.open_tail(other, 10));
    world.wait(4);
    assert_eq!(world.push_streams(other, 200..400), 0);

    world.nodes[dead].is_running = false;
    world.gossip(0..12);
    world.wait(8);
    assert_eq!(world.push_streams(other, 200..400), 200);
    assert_eq!((0..20).filter(|_| world.open_tail(other, 10)).count(), 10);
}

#[test]
fn tails_that_open_at_once_end_at_the_limit() {
    let mut world = World::new(40, 5);
    assert_eq!((0..200).filter(|tail| world.open_tail(tail % 40, 25)).count(), 25);

    world.wait(10);
    assert!(!world.open_tail(39, 25));
}

#[test]
fn messages_grow_with_the_logarithm_of_the_size() {
    for size in [20, 500] {
        let mut world = World::new(size, 6);
        for number in 0..size * 20 {
            let tenant = TenantId::parse(&format!("tenant-{number}")).unwrap();
            for _ in 0..2 {
                let node = &world.nodes[world.random.usize(..size)];
                node.state.meter(world.now, &tenant).lock().add_stream(1);
            }
        }
        world.wait(1);
        for node in &mut world.nodes {
            node.messages = 0;
            node.bytes = 0;
        }
        world.wait(1);

        // Calls that a member makes or answers in a second.
        let mean = world.nodes.iter().map(|node| node.messages).sum::<u64>() / size as u64;
        let most = world.nodes.iter().map(|node| node.messages).max().unwrap();
        let bytes = world.nodes.iter().map(|node| node.bytes).max().unwrap();
        let digits = u64::from(size.ilog2() + 1);
        assert!(mean <= 10 * digits && most <= 40 * digits, "{size} members: {mean} on average, {most} at most");
        assert!(bytes < 300_000, "{size} members: {bytes} bytes");
    }
}
