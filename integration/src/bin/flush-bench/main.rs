//! Measures whether flushes keep up with many tenants. The script `integration/flush-bench` lists
//! the scenarios.
//!
//! Invariants:
//! * The tenants push in turn, in pushes so small that a flush of 128 MiB has 10,000 tenants.
//! * The compactor rests, so all requests are those of flushes.
//! * A run keeps up if the rate was reached, and no line waited longer than [`MAX_BACKLOG`].

#![expect(clippy::print_stdout, reason = "the figures are the output")]

mod store;

use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper_util::rt::TokioIo;
use tailwater_integration::lines::TestRng;
use tailwater_integration::push::Batch;
use tailwater_integration::read::metric;
use tailwater_integration::{ServerConfig, now_ns};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until};

const MIB: f64 = 1_048_576.0;

const LINES_PER_PUSH: u32 = 64;

const LINE_BYTES: u32 = 200;

const CONNECTIONS: u32 = 4;

/// Number of pushes of a connection that share one body. Each is for another tenant.
const PUSHES_PER_BODY: u32 = 100;

const STORE_LATENCY: Duration = Duration::from_millis(30);

const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// Largest backlog of a flusher that keeps up, as time of pushing: two flushes of 30 seconds.
const MAX_BACKLOG: Duration = Duration::from_secs(60);

const CONFIG: &str = "\
server: {per_tenant_metrics: false}
compactor: {compaction_interval: 24h}
ingester: {wal: {sync: os}}
";

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let args: Vec<_> = std::env::args().skip(1).collect();
    let number = |index: usize, default: u32| {
        args.get(index).map_or(default, |text| text.parse::<std::num::NonZero<u32>>().expect("a positive number").get())
    };
    let (tenants, rate, seconds) = (number(1, 10_000), f64::from(number(2, 20)), number(3, 90));
    let endpoint = format!("http://{}", store::start(STORE_LATENCY).await);
    let with_store = |yaml: &str| {
        let config = ServerConfig::new(yaml).arg("--storage-url").arg("s3://logs/here");
        let config = config.env("AWS_ACCESS_KEY_ID", "any").env("AWS_SECRET_ACCESS_KEY", "any");
        config.env("AWS_REGION", "us-east-1").env("AWS_ENDPOINT_URL", &endpoint).env("AWS_ALLOW_HTTP", "true")
    };
    let home = match args.first().map(String::as_str) {
        Some("single") => with_store(CONFIG),
        Some("cluster") => {
            let home = with_store(&format!("{CONFIG}memberlist: {{bind_addr: [127.0.0.1]}}\n"));
            home.arg("--gossip-listen").arg("127.0.0.1:0").arg("--grpc-listen").arg("127.0.0.1:0")
        }
        Some("folder") => ServerConfig::new(CONFIG),
        _ => panic!("scenarios: single, cluster, folder"),
    };
    let server = home.start().await;
    let client = server.client();
    let value = async |name: &str| metric(&client, name).await.unwrap_or_default();

    let (start, duration) = (Instant::now(), Duration::from_secs(seconds.into()));
    let interval = Duration::from_secs_f64(f64::from(LINES_PER_PUSH * LINE_BYTES) / (rate * MIB));
    let pushers: Vec<_> = (0..CONNECTIONS)
        .map(|first| tokio::spawn(push(server.addr(), first, tenants, start..start + duration, interval)))
        .collect();
    println!("     s  pushed MiB  flushed MiB  backlog MiB  backlog s  flushes  requests  memory MiB");
    let mut longest = 0_f64;
    while start.elapsed() < duration {
        sleep_until((Instant::now() + REPORT_INTERVAL).min(start + duration)).await;
        let age = value("tailwater_pager_uncovered_age_seconds").await;
        longest = longest.max(age);
        println!(
            "{:6.0}  {:10.0}  {:11.0}  {:11.0}  {age:9.1}  {:7}  {:8}  {:10}",
            start.elapsed().as_secs_f64(),
            value("tailwater_ingester_bytes_total").await / MIB,
            value("tailwater_pager_line_bytes_total").await / MIB,
            value("tailwater_pager_uncovered_bytes").await / MIB,
            value("tailwater_pager_cuts_total").await,
            value("tailwater_objects_operations_total").await,
            server.resident_bytes() >> 20,
        );
    }
    for pusher in pushers {
        pusher.await.expect("all pushes are accepted");
    }
    let reached = value("tailwater_ingester_bytes_total").await / MIB / duration.as_secs_f64();
    let end = Instant::now();
    let reply = client.try_send("POST", "/flush", &[], Bytes::new()).await.expect("the server answers");
    assert_eq!(reply.status, 204, "{}", reply.text());
    assert_eq!(
        metric(&client, "tailwater_pager_lines_total").await,
        metric(&client, "tailwater_ingester_lines_total").await
    );
    let blocks = value("tailwater_pager_blocks_total").await;
    println!(
        "{tenants} tenants, {reached:.1} MiB/s: backlog at most {longest:.0} s, the rest flushed in {:.0} s; \
         {:.1} s per flush, {:.1} requests per block",
        end.elapsed().as_secs_f64(),
        value("tailwater_pager_cut_seconds_sum").await / value("tailwater_pager_cut_seconds_count").await,
        value("tailwater_objects_operations_total").await / blocks,
    );
    if reached >= rate * 0.97 && longest <= MAX_BACKLOG.as_secs_f64() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Sends every [`CONNECTIONS`]th push, from number `first`. Push `n` is due after `n` intervals.
async fn push(addr: SocketAddr, first: u32, tenants: u32, time: std::ops::Range<Instant>, interval: Duration) {
    let stream = TcpStream::connect(addr).await.expect("the server listens");
    stream.set_nodelay(true).expect("the socket is open");
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.expect("HTTP");
    tokio::spawn(connection);
    let mut rng = TestRng::new(first.into());
    let lines: Vec<_> = (0..4096).map(|_| line(&mut rng)).collect();
    let (mut body, reuses) = (Bytes::new(), PUSHES_PER_BODY.min(tenants / CONNECTIONS / CONNECTIONS).max(1));
    for number in (first..).step_by(CONNECTIONS as usize) {
        sleep_until(time.start + interval * number).await;
        if Instant::now() >= time.end {
            return;
        }
        if (number / CONNECTIONS).is_multiple_of(reuses) {
            let now = now_ns();
            let batch = (0..LINES_PER_PUSH).fold(Batch::new(), |batch, n| {
                batch.line(r#"{app="load"}"#, now + i64::from(n), &lines[rng.below(4096) as usize])
            });
            body = batch.snappy().into();
        }
        let request = hyper::Request::post("/loki/api/v1/push")
            .header("Host", addr.to_string())
            .header("Content-Type", "application/x-protobuf")
            .header("X-Scope-OrgID", format!("tenant{}", number % tenants))
            .body(Full::new(body.clone()))
            .expect("the request is valid");
        sender.ready().await.expect("the connection is open");
        let response = sender.send_request(request).await.expect("the server answers");
        let status = response.status();
        let body = response.into_body().collect().await.expect("the answer is complete").to_bytes();
        assert_eq!(status, 204, "{}", String::from_utf8_lossy(&body));
    }
}

/// A line of an access log with [`LINE_BYTES`].
fn line(rng: &mut TestRng) -> String {
    let (trace, user, millis) = (rng.next(), rng.below(100_000), rng.below(900));
    let text = format!(
        "level=info msg=\"request completed\" method=GET path=/api/v1/users/{user}/orders status=200 \
         duration={millis}ms trace={trace:016x} agent=\"Mozilla/5.0 (X11; Linux x86_64)\""
    );
    format!("{text:.<width$}", width = LINE_BYTES as usize)
}
