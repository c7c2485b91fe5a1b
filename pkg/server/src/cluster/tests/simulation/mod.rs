//! Hundreds of whole servers in one thread, with a simulated clock, network, store and gossip.
//!
//! Members are killed, restarted, lost, separated, removed and added under load. No acknowledged
//! line may be missing without a report that covers it, and none may come twice; see [`checker`].
//! The load per member is the same at every size, so the traffic per member shows how the cluster
//! scales. Small clusters and single servers also suffer the [`accidents`] of operators, the
//! [`sickness`] of a member, the [`absences`] of readers, and [`clock_steps`].
//!
//! | variable | effect |
//! |---|---|
//! | `TAILWATER_TEST_LONG=1` | runs 10, 30, 100 and 300 ingesters, and 200 seeds of other tests |
//! | `TAILWATER_TEST_INGESTERS=10,60` | runs with these sizes |
//! | `TAILWATER_TEST_SEED=7` | chooses other faults, load and IDs of logs |
//! | `TAILWATER_TEST_LOG=warn` | prints the log of all members, with this filter |
//!
//! A seed fixes the IDs of the logs, the faults and the plan of the load. Two runs still differ in
//! details: blocking work runs on real threads, `select!` and hash maps have seeds of their own,
//! blocks get random IDs, and the caches of manifests and read boundaries age in real time.

mod absences;
mod accidents;
mod checker;
mod clients;
mod clock_steps;
mod cluster;
mod first_roster;
mod freezes;
mod gaps;
mod gossip;
mod machine;
mod network;
mod positions;
mod process;
mod scenario;
mod sickness;
mod traffic;
mod trial;

use std::collections::BTreeSet;
use std::time::Duration;

use self::scenario::{Outcome, Period, Scenario, Size};

/// The step of time, which is also the latency of the network.
const TICK: Duration = Duration::from_millis(25);

const MAX_LOGS_OF_SMALL_TENANT: usize = 6;

/// Messages per member and second that each doubling of the members may cost: under steady load,
/// and during faults. The bounds are the same at every size.
const MAX_MESSAGES_PER_DOUBLING: [f64; 2] = [18.0, 25.0];

fn variable(name: &str) -> Option<String> {
    std::env::var(format!("TAILWATER_TEST_{name}")).ok()
}

fn sizes() -> Vec<Size> {
    match variable("INGESTERS") {
        Some(list) => list.split(',').map(|ingesters| Size::in_proportion(ingesters.parse().unwrap())).collect(),
        None if variable("LONG").is_some_and(|long| long == "1") => [10, 30, 100, 300].map(Size::in_proportion).into(),
        None => vec![Size { ingesters: 10, tenants: 80 }],
    }
}

fn show_log() -> tracing::subscriber::DefaultGuard {
    // Without a subscriber, every event would be offered to the crate `log`, which takes time.
    let filter = variable("LOG").unwrap_or_else(|| "off".to_owned());
    let subscriber = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).without_time();
    tracing::subscriber::set_default(subscriber.with_test_writer().finish())
}

#[test]
fn accidents_lose_no_line_silently() {
    run_seeds(accidents::ACCIDENTS.len(), accidents::run);
}

#[test]
fn absent_readers_lose_no_line_silently() {
    run_seeds(absences::ABSENCES.len(), absences::run);
}

#[test]
fn sick_member_harms_no_other() {
    run_seeds(sickness::SICKNESSES.len(), sickness::run);
}

#[test]
fn clock_steps_lose_no_line_and_stop_nothing() {
    run_seeds(clock_steps::SCOPES.len(), clock_steps::run);
}

fn run_seeds(usual_count: usize, run: fn(u64) -> bool) {
    crate::raise_open_file_limit();
    let failed = match variable("SEED").map(|seed| seed.parse().unwrap()) {
        Some(seed) => find_failing_seeds(seed..=seed, run),
        None if variable("LONG").is_some_and(|long| long == "1") => find_failing_seeds(0..200, run_in_own_process),
        // In a single thread, these tests would outlast all others and leave a core idle.
        None => std::thread::scope(|scope| {
            let odd = scope.spawn(|| find_failing_seeds((1..usual_count as u64).step_by(2), run));
            let even = find_failing_seeds((0..usual_count as u64).step_by(2), run);
            [even, odd.join().unwrap()].concat()
        }),
    };
    assert!(failed.is_empty(), "these seeds have violations: {failed:?}");
}

fn find_failing_seeds(seeds: impl Iterator<Item = u64>, run: fn(u64) -> bool) -> Vec<u64> {
    let _log = show_log();
    seeds.filter(|seed| !run(*seed)).collect()
}

/// Runs the current test with one seed. Unlike a real kill, a simulated one leaves the threads and
/// open files of the server, and those of 200 runs exceed the limits of a process.
fn run_in_own_process(seed: u64) -> bool {
    let test = std::thread::current();
    let mut command = std::process::Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", test.name().unwrap()]).env("TAILWATER_TEST_SEED", seed.to_string());
    let output = command.output().unwrap();

    let report = String::from_utf8_lossy(&output.stdout);
    let has_passed = output.status.success() && report.contains(" 1 passed");
    if !has_passed {
        println!("{report}{}", String::from_utf8_lossy(&output.stderr));
    }
    has_passed
}

#[test]
fn large_cluster_loses_nothing_and_scales() {
    crate::raise_open_file_limit();
    let _log = show_log();

    let seed = variable("SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut outcomes = Vec::new();
    for size in sizes() {
        println!("TAILWATER_TEST_SEED={seed} with {} ingesters and {} tenants", size.ingesters, size.tenants);
        outcomes.push(Scenario::run(size, seed));
    }

    print_tables(&outcomes);
    for outcome in &outcomes {
        check(outcome);
    }
}

/// Asserts the goals for one size.
fn check(outcome: &Outcome) {
    let Outcome { size, steady, faults, counts, violations, .. } = outcome;
    assert!(violations.is_empty(), "{} violations: {:#?}", violations.len(), &violations[..violations.len().min(20)]);
    assert_eq!(counts.incomplete_tails, 0);

    // The run has done what it claims.
    assert!(counts.acknowledged_lines > counts.pushed_lines / 2, "{counts:?}");
    assert!(counts.resumed_tails > 0, "{counts:?}");
    let [logs_at_start, logs_at_end] = outcome.logs_of_large_tenant;
    assert!(logs_at_end >= 2 * logs_at_start - 1, "the large tenant has {logs_at_end} logs after {logs_at_start}");

    // Every query asks a new ingester until gossip has brought its floor.
    let most_logs = [MAX_LOGS_OF_SMALL_TENANT, MAX_LOGS_OF_SMALL_TENANT + size.few()];
    let doublings = (size.members() as f64).log2();
    for (index, period) in [steady, faults].into_iter().enumerate() {
        assert!((1..=most_logs[index]).contains(&period.most_logs), "{} logs", period.most_logs);
        assert!(period.messages <= MAX_MESSAGES_PER_DOUBLING[index] * doublings, "{} messages", period.messages);
    }
}

fn print_tables(outcomes: &[Outcome]) {
    let print_row = |name: &str, cell: &dyn Fn(&Outcome) -> String| {
        let cells: Vec<_> = outcomes.iter().map(|outcome| format!("{:>7}", cell(outcome))).collect();
        println!("| {name:<44} | {} |", cells.join(" | "));
    };
    let print_head = |title: &str| {
        println!();
        print_row(title, &|outcome| outcome.size.members().to_string());
        print_row("---", &|_| "---:".to_owned());
    };

    print_head("members");
    print_row("ingesters", &|it| it.size.ingesters.to_string());
    print_row("queriers", &|it| it.size.queriers().to_string());
    print_row("tenants", &|it| it.size.tenants.to_string());
    print_row("tails", &|it| it.size.tails().to_string());
    print_row("pushed lines", &|it| it.counts.pushed_lines.to_string());
    print_row("acknowledged lines", &|it| it.counts.acknowledged_lines.to_string());
    print_row("lines in tails", &|it| it.counts.tailed_lines.to_string());
    print_row("tails that resumed", &|it| it.counts.resumed_tails.to_string());
    print_row("tails that lack lines, with a warning", &|it| it.counts.incomplete_tails.to_string());
    print_row("complete queries", &|it| it.counts.complete_queries.to_string());
    print_row("queries with a warning or an error", &|it| it.counts.warned_queries.to_string());
    print_row("violations", &|it| it.violations.len().to_string());
    print_row("logs of a large tenant, before and after", &|it| format!("{:?}", it.logs_of_large_tenant));

    let periods: [(&str, SelectPeriod); 3] =
        [("start", |it| &it.start), ("steady load", |it| &it.steady), ("faults", |it| &it.faults)];
    for (title, period) in periods {
        print_head(&format!("{title}, per member and second"));
        print_row("simulated seconds", &|it| format!("{:.1}", period(it).seconds));
        print_row("most logs of a small tenant's query", &|it| period(it).most_logs.to_string());
        print_row("all messages", &|it| format!("{:.2}", period(it).messages));
        print_row("messages from and to the busiest member", &|it| format!("{:.0}", period(it).messages_of_busiest));
        print_row("all operations on the store", &|it| format!("{:.2}", period(it).store_operations));

        let rates = outcomes.iter().flat_map(|it| &period(it).rates);
        let names: BTreeSet<_> = rates.filter(|(_, rate)| **rate > 0.0).map(|(name, _)| name).collect();
        for name in names {
            print_row(name, &|it| format!("{:.2}", period(it).rates.get(name).unwrap_or(&0.0)));
        }
    }
}

type SelectPeriod = fn(&Outcome) -> &Period;
