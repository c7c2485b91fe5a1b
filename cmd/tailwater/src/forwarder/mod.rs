//! `tailwater agent` as the forwarder of a tap, which the variables `LOGTAP_*` configure: a sidecar
//! that reads its own pod, or a follower that reads the pods of workloads.
//!
//! Nobody watches its output, so it sends its notices of lost lines to the receiver too.

mod health;

use std::ffi::OsString;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use hyper::HeaderMap;
use serde_json::Value;
use tailwater_agent::{Agent, AgentOptions, BatchEncoder, Delivery, Enricher, Fanout, Processing, Server};
use tailwater_client::push::BodyFormat;
use tailwater_client::{Endpoint, HttpClient, TlsOptions};
use tailwater_kube::Target;
use tailwater_model::format::format_number;
use tailwater_model::{Labels, Timestamp};
use tailwater_net::prometheus::Page;
use tailwater_source::kubernetes::{Api, FORWARDER_PREFIX, path};
use tailwater_source::{
    Checkpoints, Chunk, Event, KubernetesOptions, NoticeKind, Options, Sink, Sources, Start, Stream, scrape,
};
use tailwater_terminal::signals::stop_on_signal;
use tailwater_terminal::{Screen, print_status};
use tokio::task::block_in_place;
use tokio::time::{sleep, timeout};

use self::health::{Monitor, RECEIVER};
use crate::collect::default_state;
use crate::collect::report::{Outcome, notice_line};
use crate::error::Error;

const DEFAULT_BUFFER_BYTES: usize = 1 << 20;
const MIN_BUFFER_BYTES: usize = 64 << 10;
const BATCH_WAIT: Duration = Duration::from_millis(200);
const MAINTENANCE_INTERVAL: Duration = Duration::from_millis(500);
const MAX_STREAMS: usize = 1000;
const DEFAULT_HEALTH_ADDRESS: &str = "0.0.0.0:9091";
const DEFAULT_GRACE_SECONDS: u64 = 30;
const TICK: Duration = Duration::from_millis(100);
/// Time for which the other containers are read after a signal that does not end the pod.
const LINGER: Duration = Duration::from_secs(5);
/// The end of the grace period is kept for the last pushes.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
/// Ticks without an open log, beyond those with one, after which the containers have ended.
const QUIET_TICKS: u32 = 15;
/// The memory of a pod that its containers share. It outlasts their restarts, and needs no volume.
const POD_MEMORY: &str = "/dev/shm";
const SERVICE_ACCOUNT_TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";

/// Returns true for `tailwater agent` without arguments in a tap, and for logtap's forwarder.
pub(crate) fn is_called(arguments: impl Iterator<Item = OsString>) -> bool {
    match &Vec::from_iter(arguments)[..] {
        [program, ..] if Path::new(program).file_name().is_some_and(|name| name == "logtap-forwarder") => true,
        [_, command] => command == "agent" && ["TARGET", "SESSION"].iter().any(|name| variable(name).is_some()),
        _ => false,
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(format!("LOGTAP_{name}")).ok().filter(|value| !value.is_empty())
}

fn parsed<T: FromStr<Err: Display>>(name: &str) -> Result<Option<T>, Error> {
    let Some(text) = variable(name) else { return Ok(None) };

    let value = text.parse().map_err(|error| Error::Usage(format!("LOGTAP_{name} {text:?}: {error}")))?;
    Ok(Some(value))
}

fn required<T: FromStr<Err: Display>>(name: &str) -> Result<T, Error> {
    parsed(name)?.ok_or_else(|| {
        Error::Usage(format!("LOGTAP_{name} is not set; a forwarder needs the variables that `tap` gives it"))
    })
}

/// The variables that `tap` has set.
struct Settings {
    target: Target,
    session: String,
    pod: String,
    namespace: String,
    buffer_bytes: usize,
    since: Option<Timestamp>,
    skips_verification: bool,
    /// One per line. `None` for a sidecar.
    selectors: Option<String>,
}

impl Settings {
    fn from_environment() -> Result<Self, Error> {
        let target = required("TARGET")?;
        let session = required("SESSION")?;
        let pod = required("POD_NAME")?;
        let namespace = required("NAMESPACE")?;
        let buffer_bytes = parsed("BUFFER_SIZE")?.unwrap_or(DEFAULT_BUFFER_BYTES).max(MIN_BUFFER_BYTES);
        // No push is given up, so the number of attempts is only checked.
        parsed::<u32>("RETRY_MAX")?;
        let since = parsed::<jiff::Timestamp>("SINCE")?.map(|time| Timestamp(time.as_nanosecond() as i64));

        let skips_verification =
            variable("TLS_SKIP_VERIFY").is_some_and(|text| crate::capture::parse_bool(&text) == Ok(true));
        let selectors = variable("SELECTORS");
        Ok(Self { target, session, pod, namespace, buffer_bytes, since, skips_verification, selectors })
    }

    fn endpoint(&self) -> Result<Endpoint, Error> {
        let tls = TlsOptions { skips_verification: self.skips_verification, ..TlsOptions::default() };
        Ok(Endpoint::parse(&self.target.url(), HeaderMap::new(), &tls)?)
    }

    fn options(&self) -> Options {
        let kubernetes = KubernetesOptions {
            namespace: Some(self.namespace.clone()),
            session: Some(self.session.clone()),
            ..KubernetesOptions::default()
        };
        let start = Start { tail: None, since: self.since };
        Options { start, kubernetes, max_streams: MAX_STREAMS, ..Options::default() }
    }

    fn sources(&self, options: &Arc<Options>) -> Sources {
        let mut sources = Sources::default();
        match &self.selectors {
            Some(selectors) => {
                for selector in selectors.lines() {
                    sources.add_pods(selector, options);
                }
            }
            None => sources.add_pod(&self.pod, options),
        }
        sources
    }

    /// Creates the sink, with the positions of an earlier run of this container.
    fn open_sink(&self) -> Arc<Sink> {
        let (checkpoints, warning) = self.open_state().unwrap_or_else(|reason| {
            let reason = reason.lines().next().unwrap_or_default();
            (Checkpoints::default(), Some(format!("{reason}; a restart of this container repeats lines")))
        });

        let sink = Sink::new(checkpoints, self.buffer_bytes, false);
        if let Some(text) = warning {
            sink.notify(NoticeKind::Warning, "state", text);
        }
        sink
    }

    fn open_state(&self) -> Result<(Checkpoints, Option<String>), String> {
        let folder = if Path::new(SERVICE_ACCOUNT_TOKEN).exists() {
            PathBuf::from(POD_MEMORY)
        } else {
            crate::project::state_folder().map_err(|_| "there is no directory for the positions file")?
        };

        let identity = [self.target.to_string(), self.session.clone(), self.namespace.clone(), self.pod.clone()];
        Checkpoints::open(&default_state(&folder.join("tailwater-tap"), identity)).map_err(|error| error.to_string())
    }
}

/// Prints notices, and sends those of losses to the receiver.
struct Reporter {
    sink: Arc<Sink>,
    /// The stream of the forwarder's own lines.
    stream: Arc<Stream>,
    /// Size of the queue from which no notice is added to it.
    max_queue_bytes: usize,
    screen: Screen,
    monitor: Monitor,
}

impl Reporter {
    fn new(settings: &Settings, sink: Arc<Sink>) -> Self {
        let labels = Labels::from_pairs(vec![
            ("namespace".into(), settings.namespace.as_str().into()),
            ("pod".into(), settings.pod.as_str().into()),
            ("container".into(), "logtap-forwarder".into()),
            ("session".into(), settings.session.as_str().into()),
        ]);
        Self {
            sink,
            stream: scrape::stream("forwarder", Some(labels)),
            max_queue_bytes: 2 * settings.buffer_bytes,
            screen: Screen::detect(false),
            monitor: Monitor::start(),
        }
    }

    async fn keep_reporting(&self) {
        while self.sink.to_terminal.ready(1).await {
            self.report();
        }
    }

    fn report(&self) {
        for event in self.sink.to_terminal.take(usize::MAX) {
            let Event::Notice(time, notice) = event else { continue };

            let clock = jiff::Timestamp::from_second(time.0 / 1_000_000_000).unwrap_or_default().to_string();
            if let Some(line) = notice_line(&clock, &notice, false, self.screen.err) {
                print_status(&line);
            }
            self.monitor.observe(&notice);

            let is_loss = matches!(notice.kind, NoticeKind::Gap | NoticeKind::Error);
            if is_loss && self.sink.to_server.bytes() < self.max_queue_bytes {
                let mut chunk = Chunk::default();
                chunk.push(&self.stream, time, format!("warning: {}: {}", notice.source, notice.text).as_bytes());
                self.sink.send(chunk);
            }
        }
    }
}

fn own_metrics(page: &mut Page, sink: &Sink, delivery: &Delivery) {
    let drops = delivery.refused + sink.ledger().sum(|counts| counts.dropped);
    for (name, help, value) in [
        ("retries_total", "Retried pushes.", delivery.retries),
        ("buffer_usage_bytes", "Bytes buffered for the receiver.", sink.to_server.bytes() as u64),
        ("drops_total", "Lines known to be lost.", drops),
    ] {
        page.counter_or_gauge(&format!("logtap_forwarder_{name}"), help).sample(&[], value as f64);
    }
}

async fn serve_metrics(fanout: &Arc<Fanout>) -> Result<(), Error> {
    let address = variable("HEALTH_ADDR").unwrap_or_else(|| DEFAULT_HEALTH_ADDRESS.to_owned());
    if address == "off" {
        return Ok(());
    }
    let address = tailwater_net::parse_listen_addr(&address)
        .map_err(|error| Error::Usage(format!("LOGTAP_HEALTH_ADDR: {error}")))?;

    match crate::agent::metrics::serve(&address, Arc::clone(fanout), own_metrics).await {
        Ok(bound) => print_status(&format!("metrics: http://{bound}/metrics")),
        // The sidecar of another session may have the port, and answers the probes of both.
        Err(_) => {
            let text = format!("another container has the port {}", address.port);
            fanout.sink().notify(NoticeKind::Info, "health", text);
        }
    }
    Ok(())
}

fn start_agent(fanout: Arc<Fanout>, endpoint: Arc<Endpoint>) -> Agent {
    let processing = Processing { enricher: Enricher::none(), stages: None };
    let options = AgentOptions {
        // JSON is all that logtap's own receiver reads.
        encoder: BatchEncoder::new(vec![processing]).with_format(BodyFormat::Json),
        on_demand: None,
        batch_wait: BATCH_WAIT,
        drain_timeout: DRAIN_TIMEOUT,
        follows: true,
    };

    let server = Server::new(RECEIVER, HttpClient::with_dedicated_connection(endpoint));
    Agent::with_one_server(fanout, options, server).with_maintenance_interval(MAINTENANCE_INTERVAL)
}

/// Forwards until a signal, and then until the other containers have ended.
///
/// # Errors
/// A variable is invalid.
pub(crate) async fn run() -> Result<(), Error> {
    let settings = Settings::from_environment()?;
    let endpoint = Arc::new(settings.endpoint()?);
    let signal = stop_on_signal()?;
    let started = Instant::now();

    let options = Arc::new(settings.options());
    let sources = settings.sources(&options);
    let sink = settings.open_sink();
    let fanout = Arc::new(Fanout::with_one_server(Arc::clone(&sink), None));
    let reporter = Reporter::new(&settings, Arc::clone(&sink));

    serve_metrics(&fanout).await?;
    print_status(&format!("forwarding to {} (session {})", settings.target, settings.session));

    let ending = async {
        signal.cancelled().await;
        let is_sidecar = settings.selectors.is_none();
        if is_sidecar && !Box::pin(await_containers(&options.kubernetes, &settings.pod)).await {
            let text = "later lines may be missing: the forwarder had to end before the other containers";
            sink.notify(NoticeKind::Gap, &settings.pod, text);
        }
    };
    let container = format!("{FORWARDER_PREFIX}{}", settings.session);
    let monitoring =
        reporter.monitor.run(&fanout, Arc::clone(&endpoint), &options.kubernetes, &settings.pod, &container);
    let reading = async {
        let task = tokio::spawn(sources.run(Arc::clone(&sink), Vec::new()));
        tokio::select! {
            () = reporter.keep_reporting() => {}
            () = ending => {}
            never = Box::pin(monitoring) => match never {},
        }
        sink.stop();
        let read = task.await;

        // The last notices must be in the queue before it is closed.
        block_in_place(|| sink.maintain(false));
        reporter.report();
        read
    };
    let result = Box::pin(start_agent(Arc::clone(&fanout), endpoint).run(reading, std::future::pending(), || ())).await;
    result.and_then(|read| Ok(read?)).map_err(|error| Error::Failed(format!("forwarding has ended early: {error}")))?;
    reporter.report();

    let delivery = fanout.delivery();
    let outcome = Outcome { ledger: sink.ledger(), delivery, duration: started.elapsed(), exit_code: 0 };
    print_status(&outcome.ledger_text(&[format!("{} sent", format_number(delivery.sent))], reporter.screen.err));
    Ok(())
}

/// Waits until the logs of the other containers have ended. Returns false if the pod ends first.
///
/// The status of a pod does not change while its containers are stopped, so it cannot tell.
async fn await_containers(options: &KubernetesOptions, pod: &str) -> bool {
    let signalled = tokio::time::Instant::now();
    let metadata = timeout(DRAIN_TIMEOUT, pod_metadata(options, pod)).await.ok().flatten().unwrap_or_default();

    // The `untap` of 0.2.0 takes the right to look at the pod before that ends.
    let is_ending = metadata.is_null() || !metadata["deletionTimestamp"].is_null();
    let grace = Duration::from_secs(metadata["deletionGracePeriodSeconds"].as_u64().unwrap_or(DEFAULT_GRACE_SECONDS));
    let deadline = signalled + if is_ending { grace.saturating_sub(DRAIN_TIMEOUT) } else { LINGER };

    let mut quiet_ticks = 0;
    while quiet_ticks < QUIET_TICKS && tokio::time::Instant::now() < deadline {
        sleep(TICK).await;
        let is_quiet = options.open_logs.load(Ordering::Relaxed) == 0;
        quiet_ticks = if is_quiet { quiet_ticks + 1 } else { quiet_ticks.saturating_sub(3) };
    }

    // After a mere restart, the next run goes on at the saved positions.
    quiet_ticks >= QUIET_TICKS || !is_ending
}

async fn pod_metadata(options: &KubernetesOptions, pod: &str) -> Option<Value> {
    let api = Api::connect(options).await.ok()?;
    let path = format!("{}/{pod}", path("", &api.namespace, "pods"));

    let mut object = api.call("GET", &path, None, "get pods").await.ok()?;
    Some(object["metadata"].take())
}
