//! `tailwater agent` as the forwarder of a tap, which the variables `LOGTAP_*` configure: a sidecar
//! that reads its own pod, or a follower that reads the pods of workloads.
//!
//! Nobody watches its output, so it sends its notices of lost lines to the receiver too.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use hyper::HeaderMap;
use serde_json::{Value, json};
use tailwater_agent::{BatchEncoder, Body, Delivery, Destination, Enricher, Processing, Response, Shipper};
use tailwater_client::{Endpoint, HttpClient, TlsOptions};
use tailwater_kube::Target;
use tailwater_model::format::format_number;
use tailwater_model::{Labels, Timestamp};
use tailwater_net::prometheus::Page;
use tailwater_source::kubernetes::{Api, path};
use tailwater_source::{
    Checkpoints, Chunk, Event, KubernetesOptions, Notice, NoticeKind, Options, Sink, Sources, Start, scrape,
};
use tailwater_terminal::signals::stop_on_signal;
use tailwater_terminal::{Screen, print_status};
use tailwater_wire::compress::BodyLimits;
use tailwater_wire::push::decode_snappy;
use tokio::task::block_in_place;
use tokio::time::{sleep, timeout};

use crate::collect::default_state;
use crate::collect::report::{Outcome, notice_line};
use crate::error::Error;

const DEFAULT_BUFFER_BYTES: usize = 1 << 20;
const MIN_BUFFER_BYTES: usize = 64 << 10;
const BATCH_WAIT: Duration = Duration::from_millis(200);
const TICK: Duration = Duration::from_millis(100);
/// Time for which the other containers are read after a signal that does not end the pod.
const LINGER: Duration = Duration::from_secs(5);
/// The end of the grace period is kept for the last pushes.
const PATIENCE: Duration = Duration::from_secs(3);
/// Ticks without an open log, beyond those with one, after which the containers have ended.
const QUIET_TICKS: u32 = 15;
/// The memory of a pod that its containers share. It outlasts their restarts, and needs no volume.
const POD_MEMORY: &str = "/dev/shm";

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

fn parsed<T: std::str::FromStr<Err: std::fmt::Display>>(name: &str) -> Result<Option<T>, Error> {
    variable(name)
        .map(|text| text.parse().map_err(|error| Error::Usage(format!("LOGTAP_{name} {text:?}: {error}"))))
        .transpose()
}

fn required<T: std::str::FromStr<Err: std::fmt::Display>>(name: &str) -> Result<T, Error> {
    parsed(name)?.ok_or_else(|| {
        Error::Usage(format!("LOGTAP_{name} is not set; a forwarder needs the variables that `tap` gives it"))
    })
}

/// Pushes JSON, which is all that logtap's own receiver reads.
struct JsonPushes(HttpClient);

impl Destination for JsonPushes {
    fn name(&self) -> &str {
        "receiver"
    }

    async fn push(&mut self, body: &Body) -> Response {
        match to_json(body) {
            Some(json) => tailwater_agent::push_once(&mut self.0, "application/json", json.into()).await,
            None => Response::Refused("a batch cannot be decoded".to_owned(), Some(body.lines)),
        }
    }
}

fn to_json(body: &Body) -> Option<Vec<u8>> {
    let push = decode_snappy(&body.bytes, &BodyLimits::default()).ok()?;
    let mut out = br#"{"streams":["#.to_vec();
    for (index, stream) in push.streams().iter().enumerate() {
        // Names of pods and containers have no character that needs an escape.
        let pairs = str::from_utf8(push.labels(stream))
            .ok()?
            .trim_matches(['{', '}'])
            .split(", ")
            .filter_map(|pair| pair.split_once('='));
        let labels: serde_json::Map<_, _> =
            pairs.map(|(name, value)| (name.to_owned(), value.trim_matches('"').into())).collect();
        out.extend_from_slice(
            format!(r#"{}{{"stream":{},"values":["#, if index > 0 { "," } else { "" }, json!(labels)).as_bytes(),
        );
        for (index, entry) in push.entries(stream).iter().enumerate() {
            std::io::Write::write_fmt(
                &mut out,
                format_args!(r#"{}["{}","#, if index > 0 { "," } else { "" }, entry.timestamp),
            )
            .ok()?;
            serde_json::to_writer(&mut out, &String::from_utf8_lossy(push.line(entry))).ok()?;
            out.push(b']');
        }
        out.extend_from_slice(b"]}");
    }
    out.extend_from_slice(b"]}");
    Some(out)
}

fn own_metrics(page: &mut Page, sink: &Sink, delivery: &Delivery) {
    let drops = delivery.refused + sink.ledger().sum(|counts| counts.dropped);
    for (name, help, value) in [
        ("retries_total", "Pushes that were repeated.", delivery.retries),
        ("buffer_usage_bytes", "Lines that wait for the receiver.", sink.to_server.bytes() as u64),
        ("drops_total", "Lines known to be lost.", drops),
    ] {
        page.counter_or_gauge(&format!("logtap_forwarder_{name}"), help).sample(&[], value as f64);
    }
}

/// The positions of an earlier run of this container, and a warning if none can be saved.
fn open_state(identity: [String; 4]) -> (Checkpoints, Option<String>) {
    let is_in_pod = Path::new("/var/run/secrets/kubernetes.io/serviceaccount/token").exists();
    let folder = if is_in_pod { Some(PathBuf::from(POD_MEMORY)) } else { crate::project::state_folder().ok() };
    let opened = folder.ok_or_else(|| "there is no folder for positions".to_owned()).and_then(|folder| {
        Checkpoints::open(&default_state(&folder.join("tailwater-tap"), identity)).map_err(|error| error.to_string())
    });
    opened.unwrap_or_else(|reason| {
        let reason = reason.lines().next().unwrap_or_default();
        (Checkpoints::default(), Some(format!("{reason}; a restart of this container repeats lines")))
    })
}

/// Forwards until a signal, and then until the other containers have ended.
///
/// # Errors
/// A variable is invalid.
pub(crate) async fn run() -> Result<(), Error> {
    let (target, session): (Target, String) = (required("TARGET")?, required("SESSION")?);
    let (pod, namespace): (String, String) = (required("POD_NAME")?, required("NAMESPACE")?);
    // No push is given up, so the number of attempts is only checked.
    let (buffer_bytes, _) = (parsed("BUFFER_SIZE")?.unwrap_or(DEFAULT_BUFFER_BYTES), parsed::<u32>("RETRY_MAX")?);
    let since = parsed::<jiff::Timestamp>("SINCE")?.map(|time| Timestamp(time.as_nanosecond() as i64));
    let skips_verification =
        variable("TLS_SKIP_VERIFY").is_some_and(|text| crate::capture::parse_bool(&text) == Ok(true));
    let endpoint =
        Endpoint::parse(&target.url(), HeaderMap::new(), &TlsOptions { skips_verification, ..TlsOptions::default() })?;
    let signal = stop_on_signal()?;
    let screen = Screen::detect(false);
    let started = Instant::now();

    let kubernetes =
        KubernetesOptions { namespace: Some(namespace.clone()), session: Some(session.clone()), ..Default::default() };
    let options =
        Arc::new(Options { start: Start { tail: None, since }, kubernetes, max_streams: 1000, ..Options::default() });
    let (mut sources, selectors) = (Sources::default(), variable("SELECTORS"));
    match &selectors {
        Some(selectors) => selectors.lines().for_each(|selector| sources.add_pods(selector, &options)),
        None => sources.add_pod(&pod, &options),
    }
    let (checkpoints, warning) = open_state([target.to_string(), session.clone(), namespace.clone(), pod.clone()]);
    let sink = Sink::new(checkpoints, buffer_bytes.max(MIN_BUFFER_BYTES), false);
    warning.into_iter().for_each(|text| sink.notify(NoticeKind::Warning, "state", text));
    let shipper = Shipper {
        sink: Arc::clone(&sink),
        encoder: BatchEncoder::new(vec![Processing { enricher: Enricher::none(), stages: None }]),
        disk: None,
        on_demand: None,
        batch_wait: BATCH_WAIT,
        patience: PATIENCE,
        follows: true,
        delivery: Arc::default(),
    };
    let delivery = Arc::clone(&shipper.delivery);
    if let Some(address) =
        Some(variable("HEALTH_ADDR").unwrap_or("0.0.0.0:9091".to_owned())).filter(|address| address != "off")
    {
        let address = tailwater_net::parse_listen_addr(&address)
            .map_err(|error| Error::Usage(format!("LOGTAP_HEALTH_ADDR: {error}")))?;
        // The sidecar of another session may have the port, and answers the probes of both.
        match crate::agent::metrics::serve(&address, &shipper, own_metrics).await {
            Ok(address) => print_status(&format!("metrics: http://{address}/metrics")),
            Err(_) => {
                sink.notify(NoticeKind::Info, "health", format!("another container has the port {}", address.port))
            }
        }
    }
    print_status(&format!("forwarding to {target} (session {session})"));
    let labels = [("namespace", &*namespace), ("pod", &pod), ("container", "logtap-forwarder"), ("session", &session)];
    let own = scrape::stream(
        "forwarder",
        Some(Labels::from_pairs(labels.map(|(name, value)| (name.into(), value.into())).into())),
    );
    let report = || {
        for event in sink.to_terminal.take(usize::MAX) {
            let Event::Notice(time, notice @ Notice { kind, source, text }) = &event else { continue };
            let clock = jiff::Timestamp::from_second(time.0 / 1_000_000_000).unwrap_or_default().to_string();
            notice_line(&clock, notice, false, screen.err).into_iter().for_each(|line| print_status(&line));
            if matches!(kind, NoticeKind::Gap | NoticeKind::Error)
                && sink.to_server.bytes() < 2 * buffer_bytes.max(MIN_BUFFER_BYTES)
            {
                let mut chunk = Chunk::default();
                chunk.push(&own, *time, format!("warning: {source}: {text}").as_bytes());
                sink.send(chunk);
            }
        }
    };
    let shipping =
        tokio::spawn(shipper.run(JsonPushes(HttpClient::new(Arc::new(endpoint))), std::future::pending::<()>()));
    let reading = tokio::spawn(sources.run(Arc::clone(&sink), Vec::new()));
    let maintenance = async {
        loop {
            let _notice_or_due = timeout(TICK * 5, sink.to_terminal.ready(1)).await;
            block_in_place(|| sink.maintain(false));
            report();
        }
    };
    let ending = async {
        signal.cancelled().await;
        if selectors.is_none() && !Box::pin(await_containers(&options.kubernetes, &pod)).await {
            sink.notify(
                NoticeKind::Gap,
                &pod,
                "later lines may be missing: the forwarder had to end before the other containers",
            );
        }
    };
    tokio::select! {
        () = maintenance => {}
        () = ending => {}
    }
    sink.stop();
    let read = reading.await;
    block_in_place(|| sink.maintain(false));
    report();
    sink.to_server.close();
    read.and(shipping.await).map_err(|error| Error::Failed(format!("forwarding has ended early: {error}")))?;
    block_in_place(|| sink.maintain(true));
    report();
    let outcome =
        Outcome { ledger: sink.ledger(), delivery: *delivery.lock(), duration: started.elapsed(), exit_code: 0 };
    print_status(&outcome.ledger_text(&[format!("{} sent", format_number(outcome.delivery.sent))], screen.err));
    Ok(())
}

/// Waits until the logs of the other containers have ended. Returns false if the pod ends first.
///
/// The status of a pod does not change while its containers are stopped, so it cannot tell.
async fn await_containers(options: &KubernetesOptions, pod: &str) -> bool {
    let signalled = tokio::time::Instant::now();
    let metadata = timeout(PATIENCE, async {
        let api = Api::connect(options).await.ok()?;
        api.call("GET", &format!("{}/{pod}", path("", &api.namespace, "pods")), None, "get pods").await.ok()
    });
    let metadata = metadata.await.ok().flatten().map_or(Value::Null, |mut pod| pod["metadata"].take());
    // `untap` takes the right to look at the pod before that ends.
    let is_ending = metadata.is_null() || !metadata["deletionTimestamp"].is_null();
    let grace = Duration::from_secs(metadata["deletionGracePeriodSeconds"].as_u64().unwrap_or(30));
    let (end, mut quiet) = (signalled + if is_ending { grace.saturating_sub(PATIENCE) } else { LINGER }, 0);
    while quiet < QUIET_TICKS && tokio::time::Instant::now() < end {
        sleep(TICK).await;
        quiet = if options.open_logs.load(Ordering::Relaxed) == 0 { quiet + 1 } else { quiet.saturating_sub(3) };
    }
    // After a mere restart, the next run goes on at the saved positions.
    quiet >= QUIET_TICKS || !is_ending
}
