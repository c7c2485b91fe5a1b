//! `capture recv`: takes pushes, and writes them into a capture.
//!
//! Invariants:
//! * Nothing is written before the port is bound and all arguments are valid.
//! * A push is acknowledged after it is written. One that cannot be written is refused with a
//!   status that senders retry.

pub(super) mod handover;
mod listener;
mod metrics;
mod panel;
mod receiver;
mod routes;
mod webhooks;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::{ArgAction, Args};
use tailwater_capture::{AlertInput, AlertRules, Recorder, RecorderOptions, Redaction};
use tailwater_terminal::print_status;
use tailwater_terminal::signals::stop_on_signal;
use tokio_util::sync::CancellationToken;

use self::listener::Listener;
pub(super) use self::receiver::Receiver;
use self::webhooks::{EVENTS, Webhooks};
use super::LOGTAP;
use super::args::{parse_bool, parse_length, parse_size};
use super::commands::{Output, warn};
use super::failure::Failure;
use super::kube::args::ClusterArgs;
use super::settings::{Settings, read_rules};

const DEFAULT_MAX_DISK: u64 = 50 << 30;
const TICK_INTERVAL: Duration = Duration::from_secs(1);

const EXAMPLES: &str = "\
Senders push to /loki/api/v1/push, /otlp/v1/logs or /logtap/raw. Defaults for --listen, --dir,
--max-disk, --redact and the webhooks come from ~/.logtap/config.yaml, ./.logtap.yaml and the
variables LOGTAP_RECV_*. Ctrl-C finishes the capture.";

/// Take pushes as Loki does, and write them into a capture
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct RecvArgs {
    /// Address to listen on; :3100 for all interfaces [default: 127.0.0.1:3100]
    #[arg(long, value_name = "ADDR")]
    listen: Option<String>,
    /// The capture; an existing one is continued [default: ./capture]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Uncompressed size at which a file is rotated
    #[arg(long, value_name = "SIZE", default_value = "256MB", value_parser = parse_size)]
    max_file: u64,
    /// Size of the folder at which the oldest files are deleted; 0 for no cap [default: 50GB]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    max_disk: Option<u64>,
    /// --compress=false keeps finished files plain
    #[arg(long, value_name = "BOOL", action = ArgAction::Set, num_args = 0..=1, require_equals = true)]
    #[arg(default_value = "true", default_missing_value = "true", value_parser = parse_bool)]
    compress: bool,
    /// Redact card numbers, addresses and tokens before writing, or only the named patterns, such
    /// as email,jwt
    #[arg(long, value_name = "NAMES", num_args = 0..=1, default_missing_value = "true")]
    redact: Option<String>,
    /// YAML list of further patterns, each with name, pattern and replacement
    #[arg(long, value_name = "FILE")]
    redact_patterns: Option<PathBuf>,
    /// Lines that may wait for the disk; further pushes wait, and then get 429
    #[arg(long, value_name = "N", default_value_t = 65_536, value_parser = clap::value_parser!(u32).range(..=1 << 20))]
    buffer: u32,
    /// Show no viewer in the terminal
    #[arg(long)]
    headless: bool,
    /// Certificate chain for HTTPS (PEM)
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    tls_cert: Option<PathBuf>,
    /// Its key (PEM)
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// URL that gets events as JSON (repeatable)
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    webhook: Vec<String>,
    #[arg(long, value_name = "EVENTS", help = format!("The events to send, with commas [default: {}]", EVENTS.join(",")))]
    webhook_events: Option<String>,
    /// bearer:TOKEN or hmac-sha256:SECRET
    #[arg(long, value_name = "AUTH")]
    webhook_auth: Option<String>,
    /// YAML file of rules that send the event alert
    #[arg(long, value_name = "FILE")]
    alert_rules: Option<PathBuf>,
    /// Receive in a pod of a Kubernetes cluster, and copy the lines into --dir while it runs. A
    /// receiver that runs there already is adopted
    #[arg(long, conflicts_with_all = ["listen", "tls_cert"], help_heading = "Kubernetes")]
    in_cluster: bool,
    /// The image of the pod [default: LOGTAP_TAP_IMAGE]
    #[arg(long, value_name = "IMAGE", help_heading = "Kubernetes")]
    image: Option<String>,
    /// Its namespace, which is made if it is missing [default: logtap]
    #[arg(short, long, value_name = "NAME", help_heading = "Kubernetes")]
    namespace: Option<String>,
    /// The time after which the cluster ends the pod
    #[arg(long, value_name = "DURATION", default_value = "4h", value_parser = parse_length, help_heading = "Kubernetes")]
    ttl: i64,
    /// Context of the kubeconfig
    #[arg(long, value_name = "NAME", requires = "in_cluster", help_heading = "Kubernetes")]
    context: Option<String>,
    /// File with clusters and credentials [default: as for kubectl]
    #[arg(long, value_name = "FILE", requires = "in_cluster", help_heading = "Kubernetes")]
    kubeconfig: Option<PathBuf>,
    /// Hand the capture over to requests with this secret; for the pod of --in-cluster and deploy
    #[arg(long, value_name = "SECRET", hide = true)]
    fetch_token: Option<String>,
}

/// A local capture with its settings, before anything is written.
pub(super) struct Local {
    pub(super) dir: PathBuf,
    options: RecorderOptions,
    redaction: Option<Redaction>,
    buffer: u32,
    webhooks: Webhooks,
    rules: AlertRules,
    is_headless: bool,
    fetch_token: Option<String>,
}

/// A local capture that takes lines.
pub(super) struct Opened {
    pub(super) receiver: Arc<Receiver>,
    dir: PathBuf,
    /// True if the folder was made for it.
    #[cfg_attr(
        not(feature = "kubernetes"),
        expect(dead_code, reason = "only a receiver in a cluster can fail after it")
    )]
    is_new: bool,
    rules: AlertRules,
    is_headless: bool,
}

impl Local {
    pub(super) fn open(self) -> Result<Opened, Failure> {
        let Self { dir, options, redaction, buffer, webhooks, rules, is_headless, fetch_token } = self;
        let is_new = !dir.exists();
        let mut receiver = Receiver::new(Recorder::open(&dir, options)?, redaction, buffer, webhooks);
        receiver.fetch_token = fetch_token.filter(|token| !token.is_empty());
        Ok(Opened { receiver: Arc::new(receiver), dir, is_new, rules, is_headless })
    }
}

impl Opened {
    /// Ends a capture that has got no line, and removes the folder that was made for it.
    #[cfg(feature = "kubernetes")]
    pub(super) fn abandon(self) -> Result<(), Failure> {
        tokio::task::block_in_place(|| self.receiver.stop())?;
        let _remains = self.is_new.then(|| std::fs::remove_dir_all(&self.dir));
        Ok(())
    }

    /// Runs `work`, which brings the lines, beside the viewer. The user's end sets its signal.
    pub(super) async fn run<T>(
        self,
        address: &str,
        program: &str,
        signal: &CancellationToken,
        work: impl AsyncFnOnce(CancellationToken) -> T,
    ) -> Result<T, Failure> {
        let Self { receiver, dir, rules, is_headless, .. } = self;
        let stop_sender = CancellationToken::new();
        let stop = stop_sender.clone();
        receiver.webhooks.send("start", None, None);
        let ended_sender = CancellationToken::new();
        let ended = ended_sender.clone();
        let working = async {
            let result = tokio::select! {
                result = work(stop) => result,
                never = tick(&receiver, rules) => match never {},
            };
            ended_sender.cancel();
            result
        };
        let ending = async {
            let viewed = if is_headless || !tailwater_viewer::is_available() {
                None
            } else {
                Some(panel::show(&receiver, address, &dir, program == LOGTAP).await)
            };
            // The receiver goes on if its viewer fails.
            if viewed.is_none_or(|viewed| viewed.inspect_err(|failure| warn(&failure.message)).is_err()) {
                tokio::select! {
                    () = signal.cancelled() => {}
                    () = ended.cancelled() => {}
                }
            }
            stop_sender.cancel();
        };
        let (result, ()) = tokio::join!(Box::pin(working), Box::pin(ending));
        let stats = tokio::task::block_in_place(|| receiver.stop());
        receiver.webhooks.send("stop", stats.as_ref().ok().copied(), None);
        receiver.webhooks.flush().await;
        let stats = stats?;
        print_status(&format!("done: {} lines, {} bytes written", stats.lines_written, stats.bytes_written));
        Ok(result)
    }
}

pub(super) async fn run(args: RecvArgs, output: Output) -> Result<(), Failure> {
    let settings = Settings::load()?;
    let dir = args.dir.or_else(|| settings.get("dir").map(PathBuf::from)).unwrap_or_else(|| "./capture".into());
    let max_disk = match (args.max_disk, settings.get("disk_cap")) {
        (None, Some(text)) => {
            parse_size(&text).map_err(|error| Failure::usage(format!("recv.disk_cap {text:?}: {error}")))?
        }
        (given, _) => given.unwrap_or(DEFAULT_MAX_DISK),
    };
    let patterns = args.redact_patterns.or_else(|| settings.get("redact_patterns").map(PathBuf::from));
    let (has_patterns, redact) =
        (patterns.is_some(), args.redact.or_else(|| settings.get("redact")).unwrap_or_default());
    let redaction = Redaction::new(&redact, read_rules(patterns)?)?;
    let rules = read_rules(args.alert_rules)?;
    let urls =
        if args.webhook.is_empty() { settings.get("webhooks").unwrap_or_default() } else { args.webhook.join(",") };
    let events = args.webhook_events.or_else(|| settings.get("webhook_events")).unwrap_or_default();
    let webhooks = Webhooks::start(&urls, &events, args.webhook_auth.as_deref(), &dir)?;
    let names = redaction.as_ref().map(Redaction::names).unwrap_or_default();
    let options =
        RecorderOptions { max_file: args.max_file, max_disk, compress: args.compress, redaction: names, query: None };
    let (buffer, is_headless, fetch_token) = (args.buffer, args.headless, args.fetch_token);
    let local = Local { dir, options, redaction, buffer, webhooks, rules, is_headless, fetch_token };
    if args.in_cluster {
        let sizes = [("--max-file", args.max_file), ("--max-disk", max_disk)]
            .map(|(flag, size)| [flag.to_owned(), size_flag(size)]);
        let mut flags = sizes.concat();
        flags.extend((!args.compress).then(|| "--compress=false".to_owned()));
        if has_patterns {
            warn("--redact-patterns applies to the local capture only; the pod has the lines without it");
        }
        let built_in =
            if has_patterns && !redact.is_empty() && parse_bool(&redact) != Ok(false) { "true" } else { &redact };
        flags.extend((!built_in.is_empty()).then(|| format!("--redact={built_in}")));
        let cluster = ClusterArgs { namespace: args.namespace, context: args.context, kubeconfig: args.kubeconfig };
        let ttl = Duration::from_nanos(args.ttl.max(0) as u64);
        return in_cluster((cluster, args.image, ttl, flags), local, output).await;
    }
    let listen = args.listen.or_else(|| settings.get("addr")).unwrap_or_else(|| "127.0.0.1:3100".to_owned());
    let signal = stop_on_signal()?;
    tailwater_server::raise_open_file_limit();
    let listener = Listener::bind(&listen, args.tls_cert.zip(args.tls_key)).await?;
    let (opened, shown) = (local.open()?, listener.shown.clone());
    if listener.is_exposed() {
        warn(format_args!("{shown} is open to other machines without TLS; anybody who reaches it can push"));
    }
    print_status(&format!("{} recv listening on {shown}, writing to {}", output.program, opened.dir.display()));
    let receiver = Arc::clone(&opened.receiver);
    opened.run(&shown, output.program, &signal, async |stop| listener.serve(&receiver, stop).await).await
}

/// A size in the largest unit that divides it.
fn size_flag(bytes: u64) -> String {
    let units = [("TB", 40), ("GB", 30), ("MB", 20), ("KB", 10)];
    let unit = units.into_iter().find(|(_, shift)| bytes > 0 && bytes.trailing_zeros() >= *shift);
    unit.map_or_else(|| bytes.to_string(), |(unit, shift)| format!("{}{unit}", bytes >> shift))
}

/// The cluster, the image, the time to live and the flags of a receiver in a pod.
type Pod = (ClusterArgs, Option<String>, Duration, Vec<String>);

#[cfg(feature = "kubernetes")]
async fn in_cluster((cluster, image, ttl, flags): Pod, local: Local, output: Output) -> Result<(), Failure> {
    use super::kube::receiver::{InCluster, recv};
    Box::pin(recv(InCluster { cluster, image, ttl, flags }, local, output)).await
}

#[cfg(not(feature = "kubernetes"))]
async fn in_cluster(_: Pod, _: Local, _: Output) -> Result<(), Failure> {
    Err(Failure::failed("this build lacks the feature `kubernetes`"))
}

/// Syncs the capture and evaluates the alert rules, for ever.
async fn tick(receiver: &Arc<Receiver>, mut rules: AlertRules) -> std::convert::Infallible {
    let mut dropped_before = 0;
    loop {
        let ticking = Arc::clone(receiver);
        let synced = tokio::task::spawn_blocking(move || ticking.tick());
        tokio::time::sleep(TICK_INTERVAL).await;
        drop(synced.await);
        let metrics = receiver.metrics.lock().clone();
        let (stats, dropped) = (metrics.stats, metrics.dropped);
        let disk_percent =
            if stats.disk_cap == 0 { 0.0 } else { stats.disk_usage as f64 * 100.0 / stats.disk_cap as f64 };
        let drop_rate = dropped - std::mem::replace(&mut dropped_before, dropped);
        for rule in rules.evaluate(AlertInput { received: stats.lines_written, dropped, drop_rate, disk_percent }) {
            warn(format_args!("alert {}: {}", rule.name, rule.detail));
            receiver.webhooks.send_alert(&rule.name, &rule.detail);
        }
    }
}
