//! Measures the cost of a cluster beside that of one process, on Linux. See
//! `integration/cluster-bench`.
//!
//! Invariants:
//! * Both have default settings but for wide limits, and an object store whose time is not counted.
//! * `tailwater bench` makes the load, and fails if a line is lost, repeated or out of order.

#![expect(clippy::print_stdout, reason = "the figures are the output")]

use std::time::Duration;

use serde_json::Value;
use tailwater_integration::cluster::{Cluster, Settings};
use tailwater_integration::s3::S3Server;
use tailwater_integration::{Server, server};

/// Unit of processor time in `/proc`.
const TICKS_PER_SECOND: f64 = 100.0;

/// Time after the start in which members are busier than at rest.
const SETTLE_TIME: Duration = Duration::from_secs(15);

const IDLE_TIME: Duration = Duration::from_secs(30);

const TAILS: [(&str, &str); 2] = [
    ("one tail, 20,000 lines/s", "--rate 20000 --connections 3 --streams 99"),
    ("100 tails, 500 lines/s", "--rate 500 --batch 5 --tails 100 --connections 3 --streams 9"),
];

const PUSHES: [(&str, &str); 2] = [
    ("1,000 pushes/s of 5 lines", "--rate 5000 --batch 5 --tails 0 --connections 4"),
    ("pushes of 20 lines, flat out", "--rate max --batch 20 --tails 0 --connections 8 --streams 64"),
];

#[tokio::main]
async fn main() {
    let runs =
        std::env::args().nth(1).map_or(3, |text| text.parse::<std::num::NonZero<usize>>().expect("a number").get());
    let program = std::env::current_exe().expect("a running program has a path").with_file_name("s3-server");
    let program = program.to_str().expect("the path is UTF-8");
    let settings = Settings::with_wide_limits();
    let store = S3Server::start(program).await;
    let single = store.server_config(&settings.yaml()).start().await;
    let cluster = Cluster::start(program, settings, 3, 1).await;
    let members: Vec<_> = cluster.running_nodes().map(|(_, server)| server).collect();

    tokio::time::sleep(SETTLE_TIME).await;
    let before = processor_seconds(&members);
    tokio::time::sleep(IDLE_TIME).await;
    let share = (processor_seconds(&members) - before) / IDLE_TIME.as_secs_f64() / members.len() as f64;
    println!("an idle member: {:.2} % of a core", share * 100.0);

    for (name, load) in TAILS {
        let (mut alone, mut together) = (Vec::new(), Vec::new());
        for _ in 0..runs {
            for (servers, costs) in [(&[&single][..], &mut alone), (&members[..], &mut together)] {
                costs.push(number(&run(servers, load).await["server"]["cpu_us_per_delivered_line"]));
            }
        }
        let (alone, together) = (median(alone), median(together));
        println!("{name}: {together:.2} against {alone:.2} µs per delivered line, {:.2} times", together / alone);
    }
    for (name, load) in PUSHES {
        let mut costs = Vec::new();
        for _ in 0..runs {
            let report = run(&[&single], load).await;
            costs.push(number(&report["server"]["cpu_us_per_pushed_line"]) * number(&report["load"]["batch"]));
        }
        println!("one process, {name}: {:.0} µs per push", median(costs));
    }
}

/// Pushes to the first three servers and tails the last. Returns the report.
async fn run(servers: &[&Server], load: &str) -> Value {
    let tailed = servers.last().expect("there is a server").url();
    let mut command = server::command(["bench", "--json", "--warmup", "200ms", "--duration", "8s", "--addr", &tailed]);
    command.args(load.split(' '));
    for server in servers.iter().take(3) {
        command.args(["--push-addr", &server.url()]);
    }
    for server in servers {
        command.args(["--pid", &server.pid().to_string()]);
    }
    let output = command.output().await.expect("the binary runs");
    assert!(output.status.success(), "{load}: {}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).expect("the report is JSON")
}

/// User and system time of the servers since their start.
fn processor_seconds(servers: &[&Server]) -> f64 {
    let ticks = |server: &&Server| {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", server.pid())).expect("the server runs");
        let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
        fields.skip(11).take(2).map(|ticks| ticks.parse::<f64>().expect("a number")).sum::<f64>()
    };
    servers.iter().map(ticks).sum::<f64>() / TICKS_PER_SECOND
}

fn number(value: &Value) -> f64 {
    value.as_f64().expect("the report has this number")
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
