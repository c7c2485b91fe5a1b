//! `capture recv`: takes pushes, and writes them into a capture.
//!
//! Invariant: nothing is written before the port is bound and all arguments are valid.

#[cfg(feature = "kubernetes")]
mod in_cluster;
mod local;
mod panel;
mod tls;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::{ArgAction, Args};
use tailwater_capture::{RecorderOptions, Redaction};
use tailwater_recorder::{Listener, ReceiverOptions, WEBHOOK_EVENTS, WebhookOptions, Webhooks};
use tailwater_terminal::print_status;
use tailwater_terminal::signals::stop_on_signal;

use self::local::Local;
use super::error::CommandError;
use super::flags::{ReceiverResourceArgs, parse_bool, parse_duration, parse_size};
use super::output::{Output, REPORTER, warn};
use super::settings::{Settings, read_rules};

const DEFAULT_MAX_DISK: u64 = 50 << 30;

const EXAMPLES: &str = "\
Senders push to /loki/api/v1/push, /otlp/v1/logs or /logtap/raw. Defaults for --listen, --dir,
--max-disk, --redact and the webhooks come from ~/.logtap/config.yaml, ./.logtap.yaml and the
LOGTAP_RECV_* variables. Ctrl-C finishes the capture.";

/// Accept Loki pushes and write them to a capture
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(super) struct RecvArgs {
    /// Address to listen on; :3100 for all interfaces [default: 127.0.0.1:3100]
    #[arg(long, value_name = "ADDR")]
    listen: Option<String>,
    /// Capture directory; an existing capture is appended to [default: ./capture]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Uncompressed size at which a file is rotated
    #[arg(long, value_name = "SIZE", default_value = "256MB", value_parser = parse_size)]
    max_file: u64,
    /// Capture size at which the oldest files are deleted; 0 for no limit [default: 50GB]
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    max_disk: Option<u64>,
    /// Compress rotated files; disable with --compress=false
    #[arg(long, value_name = "BOOL", action = ArgAction::Set, num_args = 0..=1, require_equals = true)]
    #[arg(default_value = "true", default_missing_value = "true", value_parser = parse_bool)]
    compress: bool,
    /// Redact card numbers, addresses and tokens before writing, or only the named patterns, such
    /// as email,jwt
    #[arg(long, value_name = "NAMES", num_args = 0..=1, default_missing_value = "true")]
    redact: Option<String>,
    /// YAML list of additional redaction patterns, each with name, pattern and replacement
    #[arg(long, value_name = "FILE")]
    redact_patterns: Option<PathBuf>,
    /// Maximum lines queued for writing; further pushes block, and then get 429
    #[arg(long, value_name = "N", default_value_t = 65_536, value_parser = clap::value_parser!(u32).range(..=1 << 20))]
    buffer: u32,
    /// Do not show the terminal viewer
    #[arg(long)]
    headless: bool,
    /// Certificate chain for HTTPS (PEM)
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    tls_cert: Option<PathBuf>,
    /// Private key for --tls-cert (PEM)
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// URL to send events to as JSON (repeatable)
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    webhook: Vec<String>,
    #[arg(long, value_name = "EVENTS", help = format!("Comma-separated events [default: {}]", WEBHOOK_EVENTS.join(",")))]
    webhook_events: Option<String>,
    /// bearer:TOKEN or hmac-sha256:SECRET. Flags are visible to other users, so prefer
    /// LOGTAP_RECV_WEBHOOK_AUTH
    #[arg(long, value_name = "AUTH")]
    webhook_auth: Option<String>,
    /// YAML file with rules that trigger the `alert` event
    #[arg(long, value_name = "FILE")]
    alert_rules: Option<PathBuf>,
    /// Run the receiver in a Kubernetes pod, and continuously copy its lines into --dir. An
    /// existing receiver is reused
    #[arg(long, conflicts_with_all = ["listen", "tls_cert"], help_heading = "Kubernetes")]
    in_cluster: bool,
    /// Receiver image [default: LOGTAP_TAP_IMAGE]
    #[arg(long, value_name = "IMAGE", help_heading = "Kubernetes")]
    image: Option<String>,
    /// Receiver namespace, created if missing [default: logtap]
    #[arg(short, long, value_name = "NAME", help_heading = "Kubernetes")]
    namespace: Option<String>,
    /// Time after which Kubernetes terminates the pod
    #[arg(long, value_name = "DURATION", default_value = "4h", value_parser = parse_duration, help_heading = "Kubernetes")]
    ttl: Duration,
    /// Kubeconfig context
    #[arg(long, value_name = "NAME", requires = "in_cluster", help_heading = "Kubernetes")]
    context: Option<String>,
    /// Kubeconfig file [default: same as kubectl]
    #[arg(long, value_name = "FILE", requires = "in_cluster", help_heading = "Kubernetes")]
    kubeconfig: Option<PathBuf>,
    /// Secret that authorizes fetching the capture; used by the pods of --in-cluster and deploy
    #[arg(long, value_name = "SECRET", hide = true)]
    fetch_token: Option<String>,
    #[command(flatten, next_help_heading = "Kubernetes")]
    resources: ReceiverResourceArgs,
}

pub(super) async fn run(mut args: RecvArgs, output: Output) -> Result<(), CommandError> {
    args.fill_from(&Settings::load()?)?;
    let local = args.local_capture()?;

    if args.in_cluster {
        #[cfg(feature = "kubernetes")]
        return Box::pin(in_cluster::run(args, local, output)).await;
        #[cfg(not(feature = "kubernetes"))]
        return Err(CommandError::failed("this build lacks the feature `kubernetes`"));
    }

    let signal = stop_on_signal()?;
    tailwater_server::raise_open_file_limit();
    let tls = args.tls_cert.zip(args.tls_key).map(|(chain, key)| tls::acceptor(&chain, &key)).transpose()?;
    let listener = Listener::bind(args.listen.as_deref().unwrap_or("127.0.0.1:3100"), tls).await?;
    let opened = local.open()?;

    let address = listener.address();
    if listener.is_exposed() {
        warn(format_args!("{address} is open to other machines without TLS; anybody who reaches it can push"));
    }
    print_status(&format!("{} recv listening on {address}, writing to {}", output.program, opened.dir.display()));

    let receiver = Arc::clone(&opened.receiver);
    opened.run(&address, output.program, &signal, async |stop| listener.serve(receiver, stop).await).await
}

impl RecvArgs {
    /// Takes the values that no flag gives from the settings.
    fn fill_from(&mut self, settings: &Settings) -> Result<(), CommandError> {
        self.listen = self.listen.take().or_else(|| settings.get("addr"));
        self.dir = self.dir.take().or_else(|| settings.get("dir").map(PathBuf::from));
        self.redact = self.redact.take().or_else(|| settings.get("redact"));
        self.redact_patterns =
            self.redact_patterns.take().or_else(|| settings.get("redact_patterns").map(PathBuf::from));
        self.webhook_events = self.webhook_events.take().or_else(|| settings.get("webhook_events"));
        self.webhook_auth = self.webhook_auth.take().or_else(|| settings.get("webhook_auth"));
        self.fetch_token = self.fetch_token.take().or_else(|| settings.get("fetch_token"));
        if self.webhook.is_empty() {
            self.webhook.extend(settings.get("webhooks"));
        }

        if self.max_disk.is_none()
            && let Some(text) = settings.get("disk_cap")
        {
            let size =
                parse_size(&text).map_err(|error| CommandError::usage(format!("recv.disk_cap {text:?}: {error}")))?;
            self.max_disk = Some(size);
        }
        Ok(())
    }

    /// Reads the files that the flags name, and checks their values.
    fn local_capture(&self) -> Result<Local, CommandError> {
        let dir = self.dir.clone().unwrap_or_else(|| "./capture".into());
        let own_patterns = read_rules(self.redact_patterns.clone())?;
        let redaction = Redaction::new(self.redact.as_deref().unwrap_or_default(), own_patterns)?;
        let rules = read_rules(self.alert_rules.clone())?;

        let webhooks = WebhookOptions {
            urls: self.webhook.join(","),
            events: self.webhook_events.clone().unwrap_or_default(),
            auth: self.webhook_auth.clone().unwrap_or_default(),
            dir: dir.display().to_string(),
        };
        let files = RecorderOptions {
            max_file: self.max_file,
            max_disk: self.max_disk.unwrap_or(DEFAULT_MAX_DISK),
            compress: self.compress,
            redaction: redaction.as_ref().map(Redaction::names).unwrap_or_default(),
            query: None,
        };
        let options = ReceiverOptions {
            redaction,
            queue_lines: self.buffer,
            webhooks: Webhooks::start(webhooks, REPORTER)?,
            fetch_token: self.fetch_token.clone(),
            reporter: REPORTER,
        };

        Ok(Local { dir, files, options, rules, is_headless: self.headless })
    }
}
