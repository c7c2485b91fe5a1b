//! A cluster over a simulated network: ingesters with write-ahead logs, calls between members, and
//! a querier with its log registry and feeds. Networks are partitioned (in one or both directions),
//! messages are delayed, members crash and restart, clocks are off by minutes, and membership
//! flaps. At the end, every acknowledged line must have been delivered once, the lines of each
//! pusher in order, and the ledger must balance.
//!
//! Each scenario runs with one fixed seed, or with as many new ones as `TAILWATER_TEST_SEEDS` says.
//! A failing seed is printed and can be repeated with `TAILWATER_TEST_SEED`.

mod hosts;

use std::time::Duration;

use hosts::{INGESTERS, QUERIER, Simulation};

/// The seed of an ordinary run.
const SEED: u64 = 1;

fn ingester(random: &mut fastrand::Rng) -> &'static str {
    INGESTERS[random.usize(..INGESTERS.len())]
}

fn seconds(n: u64) -> Duration {
    Duration::from_secs(n)
}

#[expect(clippy::print_stdout, reason = "the seed of a test that failed")]
fn print(text: &str) {
    println!("{text}");
}

/// Runs a scenario with its seeds, with quiet periods before and after it, then checks the result.
fn scenario(name: &str, skews: [i64; 3], act: impl Fn(&mut Simulation<'_>, &mut fastrand::Rng)) {
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let seeds = if let Some(seed) = number("TAILWATER_TEST_SEED") {
        seed..seed + 1
    } else if let Some(count) = number("TAILWATER_TEST_SEEDS") {
        let first = fastrand::u64(..1 << 32);
        first..first + count
    } else {
        SEED..SEED + 1
    };

    for seed in seeds {
        print(&format!("{name}: TAILWATER_TEST_SEED={seed}"));
        let mut random = fastrand::Rng::with_seed(seed);
        let mut simulation = Simulation::new(seed, skews);
        simulation.run(seconds(2));
        act(&mut simulation, &mut random);
        simulation.heal();
        simulation.run(seconds(8));
        simulation.stop_pushing();
        simulation.run(seconds(8));
        simulation.check();
    }
}

#[test]
fn partitions() {
    scenario("partitions", [0; 3], |simulation, random| {
        for _ in 0..4 {
            let cut = ingester(random);
            simulation.sim.partition(QUERIER, cut);
            simulation.run(Duration::from_millis(random.u64(100..6000)));
            simulation.sim.repair(QUERIER, cut);
            simulation.run(Duration::from_millis(random.u64(0..2000)));
        }
    });
}

#[test]
fn one_way_partitions() {
    scenario("one_way_partitions", [0; 3], |simulation, random| {
        for _ in 0..4 {
            let (from, to) = if random.bool() { (QUERIER, ingester(random)) } else { (ingester(random), QUERIER) };
            simulation.sim.partition_oneway(from, to);
            simulation.run(Duration::from_millis(random.u64(100..6000)));
            simulation.sim.repair_oneway(from, to);
            simulation.run(Duration::from_millis(random.u64(0..2000)));
        }
    });
}

#[test]
fn slow_ingester() {
    scenario("slow_ingester", [0; 3], |simulation, random| {
        let slow = ingester(random);
        simulation.sim.set_link_latency(QUERIER, slow, Duration::from_millis(700));
        simulation.run(seconds(5));
        // Messages are delayed, not lost.
        simulation.sim.hold(QUERIER, slow);
        simulation.run(Duration::from_millis(random.u64(500..2500)));
        simulation.sim.release(QUERIER, slow);
        simulation.run(seconds(2));
        simulation.sim.set_link_latency(QUERIER, slow, Duration::from_millis(1));
    });
}

#[test]
fn flapping_membership() {
    scenario("flapping_membership", [0; 3], |simulation, random| {
        for _ in 0..20 {
            let name = ingester(random);
            let alive = random.bool();
            simulation.gossip(name, |member| member.alive = alive);
            simulation.run(Duration::from_millis(random.u64(50..800)));
        }
    });
}

#[test]
fn wrong_clocks() {
    let minutes = 60_000_000_000;
    scenario("wrong_clocks", [10 * minutes, -10 * minutes, 0], |simulation, random| {
        let crashed = ingester(random);
        simulation.crash(crashed);
        simulation.run(seconds(2));
        simulation.bounce(crashed);
        simulation.run(seconds(3));
    });
}

#[test]
fn rolling_restart() {
    scenario("rolling_restart", [0; 3], |simulation, random| {
        for name in INGESTERS {
            simulation.crash(name);
            simulation.run(Duration::from_millis(random.u64(200..4000)));
            simulation.bounce(name);
            simulation.run(Duration::from_millis(random.u64(500..2500)));
        }
    });
}

#[test]
fn everything_at_once() {
    scenario("everything_at_once", [1_000_000_000, 0, -3_000_000_000], |simulation, random| {
        for _ in 0..12 {
            let name = ingester(random);
            match random.u8(..6) {
                0 => simulation.crash(name),
                1 => simulation.bounce(name),
                2 => simulation.sim.partition(QUERIER, name),
                3 => simulation.sim.repair(QUERIER, name),
                4 => simulation.gossip(name, |member| member.alive = !member.alive),
                _ => simulation.sim.partition_oneway(name, QUERIER),
            }
            simulation.run(Duration::from_millis(random.u64(50..3000)));
        }
    });
}
