//! `capture recv`: takes pushes, and writes them into a capture.
//!
//! Invariants:
//! * Nothing is written before the port is bound and all arguments are valid.
//! * A push is acknowledged after it is written. One that cannot be written is refused with a
//!   status that senders retry.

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
use tailwater_capture::text::parse_size;
use tailwater_capture::{AlertInput, AlertRules, Recorder, RecorderOptions, Redaction};

use self::listener::Listener;
use self::receiver::Receiver;
use self::webhooks::{EVENTS, Webhooks};
use super::LOGTAP;
use super::args::parse_bool;
use super::commands::{not_there_yet, warn};
use super::failure::Failure;
use super::settings::{Settings, read_rules};
use crate::signals::StopSignal;
use crate::terminal::print_status;
use crate::view;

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
    #[arg(long, hide = true)]
    in_cluster: bool,
    #[arg(long, hide = true)]
    image: Option<String>,
    #[arg(short, long, hide = true)]
    namespace: Option<String>,
    #[arg(long, hide = true)]
    ttl: Option<String>,
}

pub(super) async fn run(args: RecvArgs, program: &str) -> Result<(), Failure> {
    if args.in_cluster {
        return Err(not_there_yet("recv --in-cluster is"));
    }
    let settings = Settings::load()?;
    let dir = args.dir.or_else(|| settings.get("dir").map(PathBuf::from)).unwrap_or_else(|| "./capture".into());
    let max_disk = match (args.max_disk, settings.get("disk_cap")) {
        (None, Some(text)) => {
            parse_size(&text).map_err(|error| Failure::usage(format!("recv.disk_cap {text:?}: {error}")))?
        }
        (given, _) => given.unwrap_or(DEFAULT_MAX_DISK),
    };
    let patterns = args.redact_patterns.or_else(|| settings.get("redact_patterns").map(PathBuf::from));
    let patterns = read_rules(patterns)?;
    let redaction = Redaction::new(&args.redact.or_else(|| settings.get("redact")).unwrap_or_default(), patterns)?;
    let rules = read_rules(args.alert_rules)?;
    let urls =
        if args.webhook.is_empty() { settings.get("webhooks").unwrap_or_default() } else { args.webhook.join(",") };
    let events = args.webhook_events.or_else(|| settings.get("webhook_events")).unwrap_or_default();
    let webhooks = Webhooks::start(&urls, &events, args.webhook_auth.as_deref(), &dir)?;
    let listen = args.listen.or_else(|| settings.get("addr")).unwrap_or_else(|| "127.0.0.1:3100".to_owned());

    let (mut signal, (stop_sender, stop)) = (StopSignal::listen()?, StopSignal::manual());
    tailwater_server::raise_open_file_limit();
    let listener = Listener::bind(&listen, args.tls_cert.zip(args.tls_key)).await?;
    let names = redaction.as_ref().map(Redaction::names).unwrap_or_default();
    let options =
        RecorderOptions { max_file: args.max_file, max_disk, compress: args.compress, redaction: names, query: None };
    let receiver = Arc::new(Receiver::new(Recorder::open(&dir, options)?, redaction, args.buffer, webhooks));
    receiver.webhooks.send("start", None, None);
    if listener.is_exposed() {
        warn(format_args!("{} is open to other machines without TLS; anybody who reaches it can push", listener.shown));
    }
    print_status(&format!("{program} recv listening on {}, writing to {}", listener.shown, dir.display()));
    let shown = listener.shown.clone();
    let serving = async {
        tokio::select! {
            () = listener.serve(&receiver, stop) => {}
            () = tick(&receiver, rules) => {}
        }
    };
    let ending = async {
        let viewed = if args.headless || !view::is_available() {
            None
        } else {
            Some(panel::show(&receiver, &shown, &dir, program == LOGTAP).await)
        };
        // The receiver goes on if its viewer fails.
        if viewed.is_none_or(|viewed| viewed.inspect_err(|failure| warn(&failure.message)).is_err()) {
            signal.wait().await;
        }
        stop_sender.send_replace(true);
    };
    tokio::join!(Box::pin(serving), Box::pin(ending));
    let stats = tokio::task::block_in_place(|| receiver.stop());
    receiver.webhooks.send("stop", stats.as_ref().ok().copied(), None);
    receiver.webhooks.flush().await;
    let stats = stats?;
    print_status(&format!("done: {} lines, {} bytes written", stats.lines_written, stats.bytes_written));
    Ok(())
}

/// Syncs the capture and evaluates the alert rules, for ever.
async fn tick(receiver: &Arc<Receiver>, mut rules: AlertRules) {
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
