//! `tailwater serve`: runs the server until a signal stops it.

use std::io;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use tailwater_config::{Config, LoadedConfig, environment};
use tailwater_net::{ListenAddr, parse_listen_addr};
use tailwater_server::{ErrorKind, Server, logging, raise_open_file_limit};
use tailwater_terminal::print_status;
use tailwater_terminal::signals::{Hangup, stop_on_signal};

use crate::error::Error;

const EXAMPLES: &str = "\
Examples:
  tailwater serve                                on 127.0.0.1:3100, data in ./data
  tailwater serve --data-dir /var/lib/tailwater  data in another directory
  tailwater serve --storage-url s3://logs/prod   blocks in a bucket; keys from AWS_*
  tailwater serve --http-listen 0.0.0.0:3100     reachable from other machines
  tailwater serve --http-listen 127.0.0.1:0      on a free port, printed to standard error
  tailwater serve --otlp-grpc-listen             also OTLP over gRPC, on port 4317
  tailwater serve --gossip-listen :7946 --http-listen :3100 --grpc-listen :9095 \\
    --storage-url s3://logs/prod --join other:7946    a member of a cluster
  tailwater serve --target querier --join a:7946,b:7946 --storage-url s3://logs/prod
  tailwater serve --config tailwater.yaml        with a Tailwater or Loki configuration file
  TAILWATER_LIMITS_CONFIG_INGESTION_RATE_MB=50 tailwater serve
  TAILWATER_INGESTER_WAL_ENABLED=false tailwater serve    lines in memory only

--join, --gossip-listen or a --target other than all make the server a member of a cluster. All
members must use the same store.

Precedence: defaults < file < TAILWATER_* environment < flags. At startup, the server prints
listening http=ADDRESS to standard error, followed by grpc=, gossip= and otlp-grpc= if enabled.

SIGHUP reloads certificates and tokens, and reopens the audit file. SIGTERM or Ctrl-C drains tails
and requests, then exits; a second signal exits immediately.

Exit codes: 0 success, 1 failure, 2 bad usage or configuration.";

/// The port to which OpenTelemetry's SDKs send by default.
const OTLP_GRPC_PORT: u16 = 4317;

/// Run the server
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ServeArgs {
    /// Configuration file (YAML)
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Check the configuration, with its receivers' templates and files, and exit
    #[arg(long)]
    verify_config: bool,
    /// Components to run in this process
    #[arg(long, value_enum)]
    target: Option<Target>,
    /// Address for HTTP and WebSocket; port 0 picks a free port [default: 127.0.0.1:3100]
    #[arg(long, value_name = "ADDR", value_parser = parse_listen_addr)]
    http_listen: Option<ListenAddr>,
    /// Address for Loki gRPC pushes and calls from other members; port 0 picks a free port
    /// [default: in a cluster, the HTTP host, port 9095; otherwise none]
    #[arg(long, value_name = "ADDR", value_parser = parse_listen_addr)]
    grpc_listen: Option<ListenAddr>,
    /// Accept OTLP over gRPC on this address [without ADDR: the HTTP host, port 4317]
    #[arg(long, value_name = "ADDR", value_parser = parse_listen_addr)]
    otlp_grpc_listen: Option<Option<ListenAddr>>,
    /// UDP address for gossip with other members; port 0 picks a free port [default: the gRPC host,
    /// port 7946]
    #[arg(long, value_name = "ADDR", value_parser = parse_listen_addr)]
    gossip_listen: Option<ListenAddr>,
    /// Member to join by gossip, HOST or HOST:PORT; names are resolved repeatedly (repeatable)
    #[arg(long, value_name = "ADDR", value_delimiter = ',')]
    join: Vec<String>,
    /// In Kubernetes: read the member's zone from this label of the Kubernetes node named by
    /// NODE_NAME, unless a zone is configured
    #[arg(long, value_name = "KEY")]
    zone_label: Option<String>,
    /// Directory for persistent data [default: ./data]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
    /// Block storage location: a directory, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or
    /// az://CONTAINER/PREFIX [default: DIR/store]
    #[arg(long, value_name = "URL")]
    storage_url: Option<String>,
    /// Server log level [default: info]
    #[arg(long, value_enum, ignore_case = true)]
    log_level: Option<LogLevel>,
    /// Server log format [default: logfmt]
    #[arg(long, value_enum, ignore_case = true)]
    log_format: Option<LogFormat>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Target {
    /// All components
    All,
    /// Accepts pushes and writes them to its WAL
    #[value(alias = "write")]
    Ingester,
    /// Serves queries and tails; forwards pushes to an ingester
    #[value(alias = "read", alias = "backend")]
    Querier,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum LogLevel {
    Debug,
    Info,
    #[value(alias = "warning")]
    Warn,
    Error,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum LogFormat {
    /// One line of text per message
    #[value(alias = "text")]
    Logfmt,
    /// One JSON object per message
    Json,
}

/// Runs the server until it is stopped.
///
/// # Errors
/// The configuration is invalid, or the server cannot listen on an address.
pub(crate) async fn run(args: ServeArgs) -> Result<(), Error> {
    let loaded = Config::load(args.config.as_deref(), environment(), &args.overrides());
    let LoadedConfig { mut config, warnings, relocation } = loaded.map_err(|error| Error::Usage(error.to_string()))?;
    logging::init(&config);
    raise_open_file_limit();

    for warning in warnings {
        tracing::warn!("{warning}");
    }
    let faults = config.ruler.check_files();
    if args.verify_config {
        let faults = Vec::from_iter(config.ruler.refusal.into_iter().chain(faults));
        return if faults.is_empty() { Ok(()) } else { Err(Error::Usage(faults.join("\n"))) };
    }
    for fault in faults {
        tracing::warn!("{fault}; its alerts wait until that is repaired");
    }
    if let Some(relocation) = relocation {
        let notice = format!(
            "{relocation}. To move the data, stop the server and run this with its user, working directory and \
             environment: {}",
            args.move_command()
        );
        // No log level hides where the data is.
        if tracing::enabled!(tracing::Level::WARN) {
            tracing::warn!("{notice}");
        } else {
            tracing::error!("{notice}");
        }
    }

    if let Some(label) = &args.zone_label
        && config.common.instance_availability_zone.is_empty()
    {
        config.common.instance_availability_zone = Box::pin(find_zone(label)).await?;
    }

    // Signals must be handled before the server listens, because clients may stop it as soon as it
    // does.
    let stop = stop_on_signal()?;
    let mut hangup = Hangup::listen()?;

    let server = Server::start(config).await?;

    let certificates = server.certificates();
    let access_files = server.access_files();
    tokio::spawn(async move {
        while hangup.next().await {
            certificates.reload().await;
            access_files.reload().await;
        }
    });

    print_status(&format!("listening {}", server.addrs()));
    print_status(&format!("web UI: {}", server.page_url()));
    server.run_until(async move { stop.cancelled().await }).await;
    Ok(())
}

/// Returns the zone of this pod's node. It is empty if it is unknown: a zone only guides the choice
/// of replicas, so an outage of Kubernetes must not keep an ingester from starting.
#[cfg(feature = "kubernetes")]
async fn find_zone(label: &str) -> Result<String, Error> {
    const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

    let Some(node) = std::env::var("NODE_NAME").ok().filter(|name| !name.is_empty()) else {
        return Err(Error::Usage("--zone-label needs the variable NODE_NAME; set it from spec.nodeName".to_owned()));
    };

    let options = tailwater_source::KubernetesOptions::default();
    let asking = async {
        let cluster = tailwater_kube::Cluster::connect(&options, TIMEOUT, |_| ()).await?;
        tailwater_kube::zone_of(&cluster, &node, label).await
    };
    match asking.await {
        Ok(Some(zone)) => return Ok(zone),
        Ok(None) => tracing::info!("this member has no zone, because the node {node} has no label {label}"),
        Err(error) => tracing::warn!("this member has no zone until its next start: {error}"),
    }
    Ok(String::new())
}

#[cfg(not(feature = "kubernetes"))]
async fn find_zone(_: &str) -> Result<String, Error> {
    Err(Error::Usage("--zone-label: this build lacks the feature `kubernetes`".to_owned()))
}

/// Returns true if a server did not start because another program listens on its port.
pub(crate) fn is_port_taken(error: &tailwater_server::Error) -> bool {
    matches!(error, tailwater_server::Error::Bind { source, .. } if source.kind() == io::ErrorKind::AddrInUse)
}

impl From<tailwater_server::Error> for Error {
    fn from(error: tailwater_server::Error) -> Self {
        match error.kind() {
            ErrorKind::Usage => Self::Usage(error.to_string()),
            ErrorKind::Failed => Self::Failed(error.to_string()),
        }
    }
}

impl ServeArgs {
    /// The command that moves the data of this server, quoted for a shell.
    fn move_command(&self) -> String {
        let config = self.config.as_ref().map(|file| file.display().to_string());
        let flags = [("--config", &config), ("--data-dir", &self.data_dir), ("--storage-url", &self.storage_url)];

        let mut command = "tailwater storage move".to_owned();
        for (flag, value) in flags {
            let Some(value) = value else { continue };
            let is_plain = value.chars().all(|c| c.is_alphanumeric() || "/._-:".contains(c));
            let value = if is_plain { value.clone() } else { format!("'{}'", value.replace('\'', r"'\''")) };
            command = format!("{command} {flag} {value}");
        }
        command
    }

    /// Flags as configuration settings.
    fn overrides(&self) -> Vec<(String, String)> {
        let mut settings = Vec::new();
        let mut set = |key: &str, value: String| settings.push((key.to_owned(), value));

        if let Some(target) = self.target {
            set("target", value_name(&target));
        }

        if let Some(http) = &self.http_listen {
            set("server.http_listen_address", http.host.clone());
            set("server.http_listen_port", http.port.to_string());
        }
        if let Some(grpc) = &self.grpc_listen {
            set("server.grpc_listen_address", grpc.host.clone());
            set("server.grpc_listen_port", grpc.port.to_string());
        }
        if let Some(otlp) = &self.otlp_grpc_listen {
            let otlp = otlp.clone().unwrap_or(ListenAddr { host: String::new(), port: OTLP_GRPC_PORT });
            set("server.otlp_grpc_listen_address", otlp.host);
            set("server.otlp_grpc_listen_port", otlp.port.to_string());
        }

        if let Some(gossip) = &self.gossip_listen {
            set("memberlist.bind_addr", gossip.host.clone());
            set("memberlist.bind_port", gossip.port.to_string());
        }
        let members = self.join.join(",");
        if !members.is_empty() {
            set("memberlist.join_members", members);
        }

        if let Some(folder) = &self.data_dir {
            set("data_dir", folder.clone());
        }
        if let Some(url) = &self.storage_url {
            set("storage.url", url.clone());
        }

        if let Some(level) = self.log_level {
            set("server.log_level", value_name(&level));
        }
        if let Some(format) = self.log_format {
            set("server.log_format", value_name(&format));
        }

        settings
    }
}

/// The name of a flag's value, which the configuration uses too.
fn value_name(value: &impl ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}
