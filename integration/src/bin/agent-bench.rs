//! Measures `agent` and `stream` on Linux. The script `integration/agent-bench` lists the
//! scenarios.
//!
//! Invariants:
//! * Processor time and peak resident memory are those of the sender alone, since its start.
//! * Every sender pushes to a new server. Its figures are printed only if queries there count the
//!   lines and bytes that were written.

#![expect(clippy::print_stdout, reason = "the figures are the output")]

use std::io::{BufWriter, Write as _};
use std::time::{Duration, Instant};

use tailwater_integration::collector::{ALL, Process, Project, wait_for_entries};
use tailwater_integration::docker::Engine;
use tailwater_integration::{DEADLINE, Server, client, now_ns, read, within};

const MIB: f64 = 1_048_576.0;

/// Unit of processor time in `/proc`.
const TICKS_PER_SECOND: f64 = 100.0;

/// Pushes unparsed lines as one stream, in large batches. Flow control prevents drops.
const SYSLOG_NG_CONFIG: &str = r#"@version: 3.38
options { use-dns(no); dns-cache(no); };
log {
  source { wildcard-file(base-dir("logs") filename-pattern("*.log") max-files(`FILES`) flags(no-parse)
    log-fetch-limit(5000) log-iw-size(`WINDOW`)); };
  destination { http(url("`URL`/loki/api/v1/push") headers("Content-Type: application/json")
    batch-lines(5000) batch-timeout(200) delimiter(",")
    body-prefix('{"streams":[{"stream":{"service_name":"app"},"values":[') body-suffix(']}]}')
    body('["${R_UNIXTIME}${R_USEC}000",$(substr $(format-flat-json m=$MESSAGE) 5 -1)]')); };
  flags(flow-control);
};
"#;

const PROMTAIL_CONFIG: &str = r"
server: {http_listen_address: 127.0.0.1, http_listen_port: 0}
positions: {filename: positions.yaml}
clients: [url: 'URL/loki/api/v1/push']
scrape_configs:
  - job_name: pods
    static_configs: [labels: {job: pods, __path__: logs/*.log}]
    pipeline_stages:
      - cri: {}
      - regex: {expression: 'level=(?P<level>\w+) .*method=(?P<method>\w+)'}
      - labels: {level: , method: }
";

#[tokio::main]
async fn main() {
    let args: Vec<_> = std::env::args().skip(1).collect();
    let number = |index: usize, default: usize| {
        args.get(index)
            .map_or(default, |text| text.parse::<std::num::NonZero<usize>>().expect("a positive number").get())
    };
    match args.first().map(String::as_str) {
        Some("file") => file(number(1, 1_024)).await,
        Some("files") => files(number(1, 1_000), number(2, 60)).await,
        Some("promtail") => promtail(number(1, 1_000_000)).await,
        Some("containers") => containers(number(1, 100), number(2, 60)).await,
        Some("first-line") => first_line(number(1, 30)).await,
        _ => panic!("usage: agent-bench file|files|promtail|containers|first-line [SIZE [SECONDS]]"),
    }
}

/// The lines that were generated so far.
#[derive(Default)]
struct Lines {
    count: usize,
    /// Size without line ends.
    bytes: usize,
}

impl Lines {
    /// Returns a line of JSON, logfmt, an access log or plain text, with its end. Every other line
    /// has a correlation ID. The varying values are pseudo-random, so they do not compress.
    fn next(&mut self) -> String {
        let n = self.count;
        let id = (n as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let pick = |shift: u32, limit: u64| ((id >> shift) % limit) as usize;
        let time = format!(
            "2026-01-02T{:02}:{:02}:{:02}.{:03}Z",
            n / 3_600_000 % 24,
            n / 60_000 % 60,
            n / 1_000 % 60,
            n % 1_000
        );
        let level = ["info", "info", "info", "info", "debug", "warn", "error"][pick(3, 7)];
        let table = ["orders", "users", "carts", "payments", "products"][pick(7, 5)];
        let (key, millis, size, host) = (pick(11, 999_983), pick(17, 997), pick(23, 65_521), pick(31, 251));
        let line = match n % 4 {
            0 => format!(
                r#"{{"time":"{time}","level":"{level}","msg":"request completed","method":"GET","path":"/api/v1/{table}/{key}","status":200,"duration_ms":{millis},"bytes":{size},"request_id":"req-{id:016x}"}}"#
            ),
            1 => format!(
                r#"10.0.3.{host} - - [{time}] "GET /api/v1/{table}/{key} HTTP/1.1" 200 {size} "-" "Mozilla/5.0 (X11; Linux x86_64; rv:128.0) Gecko/20100101 Firefox/128.0""#
            ),
            2 => format!(
                r#"ts={time} level={level} caller=store.go:{host} msg="query finished" table={table} key={key} rows={size} duration={millis}ms trace_id={id:016x}{:016x}"#,
                id.reverse_bits()
            ),
            _ => format!(
                "{time} {level} [pool-2-thread-{host}] com.example.shop.CacheLoader - refreshed {size} {table} of account {key} in {millis} ms"
            ),
        };
        self.count += 1;
        self.bytes += line.len();
        line + "\n"
    }
}

enum Sender {
    Tailwater,
    /// A program with Promtail's command line, or else our agent, with [`PROMTAIL_CONFIG`].
    Promtail(Option<String>),
    SyslogNg {
        folder: String,
        files: usize,
    },
}

/// Senders for a number of files in the folder `logs`.
fn senders(files: usize) -> impl Iterator<Item = Sender> {
    let rival = std::env::var("SYSLOG_NG").ok().map(|folder| Sender::SyslogNg { folder, files });
    [Sender::Tailwater].into_iter().chain(rival)
}

/// A sender and its server.
struct Run {
    name: &'static str,
    process: Process,
    server: Server,
    began: Instant,
}

impl Run {
    async fn start(sender: Sender, project: &Project, source: &str) -> Self {
        let server = Server::start_with_wide_limits().await;
        let (name, mut command) = match sender {
            Sender::Tailwater => {
                ("tailwater", project.command(&["agent", source, "--from-start", "--addr", &server.url()]))
            }
            Sender::Promtail(program) => {
                let _first_run = std::fs::remove_file(project.path("positions.yaml"));
                project.write("promtail.yaml", PROMTAIL_CONFIG.replace("URL", &server.url()));
                let (name, mut command) = match program {
                    Some(program) => ("promtail", project.program(program)),
                    None => ("tailwater", project.command(&["agent"])),
                };
                command.arg("-config.file=promtail.yaml");
                (name, command)
            }
            Sender::SyslogNg { folder, files } => {
                project.write("syslog-ng.conf", SYSLOG_NG_CONFIG);
                let native = format!("lib/{}-linux-gnu", std::env::consts::ARCH);
                let mut command = project.program(format!("{folder}/usr/sbin/syslog-ng"));
                command
                    .env(
                        "LD_LIBRARY_PATH",
                        format!("{folder}/usr/lib/syslog-ng:{folder}/usr/{native}:{folder}/{native}"),
                    )
                    .envs([
                        ("URL", server.url()),
                        ("FILES", files.to_string()),
                        ("WINDOW", (files.max(200) * 100).to_string()),
                    ])
                    .args(["--foreground", "--stderr", "--no-caps"])
                    .arg(format!("--module-path={folder}/usr/lib/syslog-ng/3.38"));
                for (flag, file) in [("-f", "syslog-ng.conf"), ("-R", "persist"), ("-p", "pid"), ("-c", "control")] {
                    command.arg(flag).arg(project.path(file));
                }
                ("syslog-ng", command)
            }
        };
        Self { name, began: Instant::now(), process: Process::spawn(&mut command), server }
    }

    /// Waits for the server to have all lines, verifies them, and prints the figures.
    async fn report(self, lines: &Lines) {
        let client = self.server.client();
        let (mut received, mut progress) = (0.0, Instant::now());
        while received < lines.count as f64 {
            tokio::time::sleep(Duration::from_millis(50)).await;
            match read::metric(&client, "tailwater_ingester_lines_total").await {
                Some(count) if count > received => (received, progress) = (count, Instant::now()),
                _ => assert!(progress.elapsed() < DEADLINE, "only {received} of {} lines arrived", lines.count),
            }
        }
        let elapsed = self.began.elapsed().as_secs_f64();
        let processor = (self.proc_number("stat", ") ", 11) + self.proc_number("stat", ") ", 12)) / TICKS_PER_SECOND;
        let peak = self.proc_number("status", "VmHWM:", 0) / 1_024.0;
        for (function, expected) in [("count_over_time", lines.count), ("bytes_over_time", lines.bytes)] {
            let query = format!("sum({function}({ALL}[1d]))");
            let answer = client.get_with("/loki/api/v1/query", &[("query", &query)]).await.json();
            assert_eq!(client::text(&answer["data"]["result"][0]["value"][1]).parse(), Ok(expected as f64), "{query}");
        }
        let (name, count, size) = (self.name, lines.count, (lines.bytes + lines.count) as f64 / MIB);
        println!(
            "{name}: {count} lines verified, {size:.1} MiB in {elapsed:.1} s; processor {processor:.2} s, \
             {:.2} µs per line, {:.1} % of a core, {:.1} MiB per processor second; peak memory {peak:.1} MiB",
            1e6 * processor / count as f64,
            100.0 * processor / elapsed,
            size / processor,
        );
    }

    /// Reads the word with this index after `marker` in a file of the sender in `/proc`.
    fn proc_number(&self, file: &str, marker: &str, index: usize) -> f64 {
        let text = std::fs::read_to_string(format!("/proc/{}/{file}", self.process.pid())).expect("the sender runs");
        let number = text.split_once(marker).and_then(|(_, rest)| rest.split_whitespace().nth(index)?.parse().ok());
        number.expect("the file has this number")
    }
}

async fn file(mebibytes: usize) {
    let (project, mut lines) = (Project::new(), Lines::default());
    let mut file = BufWriter::new(std::fs::File::create(project.path("logs/app.log")).expect("the folder is writable"));
    while lines.bytes + lines.count < mebibytes << 20 {
        file.write_all(lines.next().as_bytes()).expect("the disk has room");
    }
    // The file stays in the page cache, and no write-back disturbs the measurement.
    file.flush().and_then(|()| file.get_ref().sync_all()).expect("the disk has room");
    for sender in senders(1) {
        Run::start(sender, &project, "logs/").await.report(&lines).await;
    }
}

/// One file in the form of a container's log, with about 150 bytes per line.
async fn promtail(count: usize) {
    let (project, mut lines, start) = (Project::new(), Lines { count, bytes: 0 }, now_ns() - 3_600_000_000_000);
    let mut file = BufWriter::new(std::fs::File::create(project.path("logs/0.log")).expect("the folder is writable"));
    for n in 0..count {
        let id = (n as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let level = ["info", "info", "info", "debug", "warn", "error"][(id >> 8) as usize % 6];
        let method = ["GET", "GET", "POST", "PUT"][(id >> 16) as usize % 4];
        let text = format!(
            r#"level={level} msg="request completed" method={method} path=/api/v1/orders/{} duration={}ms id={id:016x}"#,
            (id >> 20) % 999_983,
            (id >> 40) % 997,
        );
        lines.bytes += text.len();
        let time = jiff::Timestamp::from_nanosecond(i128::from(start) + n as i128 * 1_009).expect("a present time");
        writeln!(file, "{time:.9} stdout F {text}").expect("the disk has room");
    }
    file.flush().and_then(|()| file.get_ref().sync_all()).expect("the disk has room");
    for program in [None].into_iter().chain(std::env::var("PROMTAIL").ok().map(Some)) {
        Run::start(Sender::Promtail(program), &project, "").await.report(&lines).await;
    }
}

async fn files(count: usize, seconds: usize) {
    for sender in senders(count) {
        let (project, mut lines) = (Project::new(), Lines::default());
        let names: Vec<_> = (0..count).map(|number| format!("logs/app{number}.log")).collect();
        names.iter().for_each(|name| project.write(name, ""));
        let run = Run::start(sender, &project, "logs/").await;
        let mut ticks = tokio::time::interval(Duration::from_secs(1) / count as u32);
        for name in names.iter().cycle().take(count * seconds) {
            ticks.tick().await;
            project.append(name, lines.next());
        }
        run.report(&lines).await;
    }
}

async fn containers(count: usize, seconds: usize) {
    let (engine, mut lines) = (Engine::start().await.expect("an engine"), Lines::default());
    // Each container copies a named pipe, so that it costs nothing between two lines.
    engine.sh(&format!("mkfifo $(seq {count})")).await;
    let mut pipes = Vec::new();
    for number in 1..=count {
        engine.run("", &format!("busybox cat /project/{number}")).await;
        pipes.push(std::fs::File::create(engine.project.path(&number.to_string())).expect("the pipe exists"));
    }
    let run = Run::start(Sender::Tailwater, &engine.project, "docker").await;
    let mut ticks = tokio::time::interval(Duration::from_millis(100) / count as u32);
    for mut pipe in pipes.iter().cycle().take(count * seconds * 10) {
        ticks.tick().await;
        pipe.write_all(lines.next().as_bytes()).expect("the container reads");
    }
    run.report(&lines).await;
}

/// Compares the engine's timestamp of each first line with the time at which `stream` prints it.
async fn first_line(count: usize) {
    let engine = Engine::start().await.expect("an engine");
    let stream = engine.project.spawn(&["stream", "docker"]);
    engine.run("", "echo ready; sleep 999").await;
    stream.wait_for_stdout("ready").await;
    let mut delays = Vec::new();
    for number in 0..count {
        let (line, script) = (format!("line {number}."), format!("echo line {number}.; sleep 999"));
        let printed = within("the line", async {
            while !stream.stdout().contains(&line) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            now_ns()
        });
        let (_, printed) = tokio::join!(engine.run("", &script), printed);
        let stored = wait_for_entries(&stream.server().await, &format!("{ALL} |= {line:?}"), 1).await;
        delays.push((printed - stored[0].timestamp) / 1_000_000);
    }
    delays.sort_unstable();
    println!("first line of {count} containers: median {} ms, maximum {} ms", delays[count / 2], delays[count - 1]);
}
