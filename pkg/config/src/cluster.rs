//! Settings for clusters: roles, gossip, addresses, replication, and TLS.
//!
//! Invariants: secrets are neither printed nor logged. A process is in a cluster only if a setting
//! requires it; see [`Config::is_clustered`].

use std::net::Ipv6Addr;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::Value;
use tailwater_yaml::Yaml;

use super::Config;
use super::formats::{Choice, NamedValues, TextList, ValueFormat};
use super::storage::Secret;

/// Default port of gossip, the same as in Loki.
pub(super) const GOSSIP_PORT: u16 = 7946;

/// The largest `common.replication_factor`.
const MAX_REPLICATION: usize = 9;

/// Components that run in a process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Target {
    /// All components.
    #[default]
    All,
    /// Accepts pushes and has a log. It also answers queries, but load balancers should not send it
    /// any.
    Ingester,
    /// Answers queries. Pushes are forwarded to an ingester.
    Querier,
}

impl Target {
    /// Returns true if the process has a log.
    #[must_use]
    pub const fn ingests(self) -> bool {
        matches!(self, Self::All | Self::Ingester)
    }
}

impl NamedValues for Target {
    const ALL: &[(&str, Self)] = &[("all", Self::All), ("ingester", Self::Ingester), ("querier", Self::Querier)];
}

/// Value format of `target`: a [`Target`], or a list of Loki's components that amounts to one.
pub(super) struct Targets;

impl ValueFormat for Targets {
    type Value = Target;

    fn parse(node: &Yaml) -> Result<Target, String> {
        let names = TextList::parse(node)?;
        let has = |wanted: &[&str]| names.iter().any(|name| wanted.contains(&name.to_ascii_lowercase().as_str()));
        match (has(&["all", "ingester", "write"]), has(&["all", "querier", "read", "backend"])) {
            (true, true) => Ok(Target::All),
            (true, false) => Ok(Target::Ingester),
            (false, true) => Ok(Target::Querier),
            (false, false) if has(&["ruler"]) => Ok(Target::Querier),
            (false, false) => {
                Choice::parse(node).map_err(|what| format!("{what}; these include Loki's other components"))
            }
        }
    }

    fn to_json(value: &Target) -> Value {
        Choice::to_json(value)
    }
}

/// Value format of `ingestion_rate_strategy`: true for `local`. It refuses nothing, because
/// releases up to 0.2.0 started with any value.
pub(super) struct RateStrategy;

impl ValueFormat for RateStrategy {
    type Value = bool;

    fn parse(node: &Yaml) -> Result<bool, String> {
        Ok(node.text().is_some_and(|text| text.eq_ignore_ascii_case("local")))
    }

    fn to_json(is_local: &bool) -> Value {
        Value::from(if *is_local { "local" } else { "global" })
    }
}

/// `common.*`. Some keys are also accepted under `common.ring.*`, as in Loki.
#[derive(Clone, Debug, PartialEq)]
pub struct CommonConfig {
    /// Number of members that store each log.
    pub replication_factor: usize,
    /// Address at which others reach this process, without a port. Empty means automatic.
    pub instance_addr: String,
    /// Availability zone. Processes of one zone may fail together. Empty means unknown.
    pub instance_availability_zone: String,
}

/// `memberlist.*`
#[derive(Clone, Debug, PartialEq)]
pub struct MemberlistConfig {
    /// Name of the cluster. Messages of other clusters are ignored.
    pub cluster_label: String,
    /// Address of gossip, at most one. If there is none, that of gRPC is used.
    pub bind_addr: Vec<String>,
    /// UDP port of gossip. 0 means any free port.
    pub bind_port: u16,
    /// Members to contact first, as `host:port`. Host names are resolved repeatedly.
    pub join_members: Vec<String>,
    /// Address at which others reach gossip. Empty means `common.instance_addr`, or automatic.
    pub advertise_addr: String,
    /// Port at which others reach gossip. 0 means the local port.
    pub advertise_port: u16,
    /// Node name, unique in the cluster and unchanged after a restart. Empty means a name derived
    /// from the host name.
    pub node_name: String,
}

/// `cluster.*`
#[derive(Clone, Debug, PartialEq)]
pub struct ClusterConfig {
    /// Secret that authenticates gossip. If empty, gossip from any sender is accepted.
    pub secret: Secret,
    /// File that contains the secret.
    pub secret_file: PathBuf,
    /// Interval between gossip messages.
    pub gossip_interval: Duration,
    /// True if the limits of tenants hold for the whole cluster. `None` follows the store.
    pub global_limits: Option<bool>,
    /// True if Loki's `ingestion_rate_strategy` is `local`.
    pub has_local_rate: bool,
    /// Number of ingesters of a small tenant. 0 lets every ingester take every tenant.
    pub subset_size: usize,
    /// Mebibytes per second and ingester above which a tenant gets twice as many ingesters.
    pub subset_rate_mb: f64,
    /// URL at which others reach the HTTP server. Empty means automatic.
    pub http_advertise_url: String,
    /// `host:port` at which others reach the gRPC server. Empty means automatic.
    pub grpc_advertise_addr: String,
    /// TLS of calls to other members.
    pub tls: ClientTlsConfig,
}

/// TLS of a listener: `server.http_tls_config.*` and `server.grpc_tls_config.*`. TLS is enabled if
/// there is a certificate.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ServerTlsConfig {
    /// Certificate chain (PEM).
    pub cert_file: PathBuf,
    /// Private key (PEM).
    pub key_file: PathBuf,
    /// Certificate authorities of the clients (PEM).
    pub client_ca_file: PathBuf,
    /// Requirement of client certificates.
    pub client_auth_type: ClientAuth,
}

/// Requirement of client certificates. The names are Go's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientAuth {
    /// No certificate is requested.
    #[default]
    NoClientCert,
    /// A certificate is optional, but must be valid.
    VerifyClientCertIfGiven,
    /// A valid certificate is required.
    RequireAndVerifyClientCert,
}

impl NamedValues for ClientAuth {
    const ALL: &[(&str, Self)] = &[
        ("NoClientCert", Self::NoClientCert),
        ("VerifyClientCertIfGiven", Self::VerifyClientCertIfGiven),
        ("RequireAndVerifyClientCert", Self::RequireAndVerifyClientCert),
    ];
}

/// `cluster.tls.*`. Calls to other members use TLS if there is a certificate authority.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClientTlsConfig {
    /// Certificate authorities of the members (PEM).
    pub ca_file: PathBuf,
    /// Client certificate (PEM).
    pub cert_file: PathBuf,
    /// Private key of the client certificate (PEM).
    pub key_file: PathBuf,
    /// Name in the certificates of the members. Empty means the address that is called.
    pub server_name: String,
}

impl Default for CommonConfig {
    fn default() -> Self {
        Self { replication_factor: 1, instance_addr: String::new(), instance_availability_zone: String::new() }
    }
}

impl Default for MemberlistConfig {
    fn default() -> Self {
        Self {
            cluster_label: "tailwater".to_owned(),
            bind_addr: Vec::new(),
            bind_port: GOSSIP_PORT,
            join_members: Vec::new(),
            advertise_addr: String::new(),
            advertise_port: 0,
            node_name: String::new(),
        }
    }
}

impl Default for ClusterConfig {
    fn default() -> Self {
        Self {
            secret: Secret::default(),
            secret_file: PathBuf::new(),
            gossip_interval: Duration::from_secs(1),
            global_limits: None,
            subset_size: 3,
            subset_rate_mb: 2.0,
            has_local_rate: false,
            http_advertise_url: String::new(),
            grpc_advertise_addr: String::new(),
            tls: ClientTlsConfig::default(),
        }
    }
}

impl ServerTlsConfig {
    /// Returns true if the listener uses TLS.
    #[must_use]
    pub fn is_on(&self) -> bool {
        !self.cert_file.as_os_str().is_empty()
    }
}

impl ClientTlsConfig {
    /// Returns true if calls use TLS.
    #[must_use]
    pub fn is_on(&self) -> bool {
        !self.ca_file.as_os_str().is_empty()
    }
}

impl Config {
    /// Returns true if this process is a member of a cluster: other members or a gossip address are
    /// configured, or it runs only some of the components.
    #[must_use]
    pub fn is_clustered(&self) -> bool {
        self.target != Target::All || !self.memberlist.join_members.is_empty() || !self.memberlist.bind_addr.is_empty()
    }
}

/// Brings the members to contact into the form `host:port`.
pub(super) fn complete_join_members(memberlist: &mut MemberlistConfig) {
    let port = if memberlist.bind_port == 0 { GOSSIP_PORT } else { memberlist.bind_port };
    for member in &mut memberlist.join_members {
        *member = seed(member, port);
    }
}

/// Removes Loki's prefix for the kind of lookup, and adds `port` if there is none.
fn seed(member: &str, port: u16) -> String {
    let mut host = member.trim();
    match host.split_once('+') {
        Some(("dns", name)) => host = name,
        // The SRV records `_port._tcp.NAME` of a headless service list the addresses of `NAME`.
        Some(("dnssrv" | "dnssrvnoa", name)) => {
            host = name.split_once("._tcp.").or(name.split_once("._udp.")).map_or(name, |(_, service)| service);
        }
        _ => {}
    }

    // `::1:7946` is a valid address too, but means an address with the usual port.
    if host.parse::<Ipv6Addr>().is_ok() && !host.ends_with(&format!(":{port}")) {
        format!("[{host}]:{port}")
    } else if host.contains(':') && !host.ends_with(']') {
        host.to_owned()
    } else {
        format!("{host}:{port}")
    }
}

/// Checks the value of a setting.
pub(super) fn check_value(config: &Config, path: &str) -> Result<(), String> {
    let common = &config.common;
    let memberlist = &config.memberlist;
    let cluster = &config.cluster;
    let host_port = |text: &str| {
        let is_valid = text
            .rsplit_once(':')
            .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok_and(|p| p > 0));
        if is_valid { Ok(()) } else { Err(format!("{text:?} is not an address; allowed: HOST:PORT")) }
    };

    match path {
        "common.replication_factor" if !(1..=MAX_REPLICATION).contains(&common.replication_factor) => {
            Err(format!("{} is out of range; allowed: 1 to {MAX_REPLICATION}", common.replication_factor))
        }
        "memberlist.cluster_label" if memberlist.cluster_label.is_empty() => {
            Err("it is empty; allowed: a name for the cluster".to_owned())
        }
        "memberlist.bind_addr" if memberlist.bind_addr.len() > 1 => {
            Err("there are several; allowed: one address, 0.0.0.0 for all".to_owned())
        }
        "memberlist.join_members" => {
            memberlist.join_members.iter().try_for_each(|member| host_port(&seed(member, GOSSIP_PORT)))
        }
        "cluster.gossip_interval" if !(10..=60_000).contains(&cluster.gossip_interval.as_millis()) => {
            Err("it is out of range; allowed: 10ms to 1m".to_owned())
        }
        "cluster.http_advertise_url" if !cluster.http_advertise_url.is_empty() => {
            let url = &cluster.http_advertise_url;
            let is_valid =
                ["http://", "https://"].iter().any(|s| url.strip_prefix(s).is_some_and(|rest| !rest.is_empty()));
            if is_valid {
                Ok(())
            } else {
                let url = tailwater_private::url::hide_secrets(url);
                Err(format!("{url:?} is not a URL; allowed: http://HOST:PORT or https://HOST:PORT"))
            }
        }
        "cluster.grpc_advertise_addr" if !cluster.grpc_advertise_addr.is_empty() => {
            host_port(&cluster.grpc_advertise_addr)
        }
        "ingester.replication_timeout" if config.ingester.replication_timeout.is_zero() => {
            Err("0 is too small; allowed: more than 0s".to_owned())
        }
        _ => Ok(()),
    }
}

/// Checks combinations of settings. Each error contains the setting to change.
pub(super) fn check_combinations(config: &Config) -> Vec<(&'static str, String)> {
    let mut errors = Vec::new();
    let wrong = |path, what: &str| (path, what.to_owned());
    let has_replicas = config.common.replication_factor > 1;

    if has_replicas && !config.ingester.wal.enabled {
        errors.push(wrong(
            "common.replication_factor",
            "replication needs the write-ahead log, but ingester.wal.enabled is false; remove one of the two settings",
        ));
    }

    if has_replicas && !config.is_clustered() {
        errors.push(wrong(
            "common.replication_factor",
            "there are no other members to hold replicas; list them in memberlist.join_members (--join), or remove \
             this setting",
        ));
    }

    if config.target == Target::Querier && !config.ingester.wal.enabled {
        errors.push(wrong(
            "target",
            "a querier reads lines from blocks, and with ingester.wal.enabled: false there are none; leave one of them out",
        ));
    }

    if !config.cluster.secret.is_empty() && !config.cluster.secret_file.as_os_str().is_empty() {
        errors.push(wrong("cluster.secret_file", "cluster.secret is also set; use only one of the two"));
    }

    for (tls, cert, key, ca, auth) in [
        (
            &config.server.http_tls,
            "server.http_tls_config.cert_file",
            "server.http_tls_config.key_file",
            "server.http_tls_config.client_ca_file",
            "server.http_tls_config.client_auth_type",
        ),
        (
            &config.server.grpc_tls,
            "server.grpc_tls_config.cert_file",
            "server.grpc_tls_config.key_file",
            "server.grpc_tls_config.client_ca_file",
            "server.grpc_tls_config.client_auth_type",
        ),
    ] {
        let given = |file: &PathBuf| !file.as_os_str().is_empty();
        match (given(&tls.cert_file), given(&tls.key_file)) {
            (true, false) => errors.push((cert, format!("it has no {key}; set both"))),
            (false, true) => errors.push((key, format!("it has no {cert}; set both"))),
            _ => {}
        }

        let verifies_clients = tls.client_auth_type != ClientAuth::NoClientCert;
        if verifies_clients && !given(&tls.client_ca_file) {
            errors.push((auth, format!("there is no CA to verify client certificates; set {ca}")));
        }

        if given(&tls.client_ca_file) && !verifies_clients {
            let what = format!(
                "clients are not asked for a certificate; set {auth}: RequireAndVerifyClientCert, or leave it out"
            );
            errors.push((ca, what));
        }

        if verifies_clients && !tls.is_on() {
            errors.push((auth, format!("there is no TLS without a certificate; set {cert} and {key}")));
        }
    }

    let tls = &config.cluster.tls;
    let given = |file: &PathBuf| !file.as_os_str().is_empty();
    match (given(&tls.cert_file), given(&tls.key_file)) {
        (true, false) => errors.push(wrong("cluster.tls.cert_file", "it has no cluster.tls.key_file; set both")),
        (false, true) => errors.push(wrong("cluster.tls.key_file", "it has no cluster.tls.cert_file; set both")),
        _ => {}
    }

    if !tls.is_on() && (given(&tls.cert_file) || !tls.server_name.is_empty()) {
        let path = if given(&tls.cert_file) { "cluster.tls.cert_file" } else { "cluster.tls.server_name" };
        errors.push(wrong(path, "calls use TLS only with cluster.tls.ca_file; set that, too"));
    }

    if config.is_clustered() && tls.is_on() != config.server.grpc_tls.is_on() {
        let (path, what) = if tls.is_on() {
            (
                "cluster.tls.ca_file",
                "members call each other with TLS, but this member listens without TLS; set \
                 server.grpc_tls_config.cert_file",
            )
        } else {
            (
                "server.grpc_tls_config.cert_file",
                "members listen with TLS, but this member calls them without TLS; set cluster.tls.ca_file",
            )
        };
        errors.push(wrong(path, what));
    }
    errors
}

/// A valid combination that is probably a mistake: the setting and the reason.
pub(super) fn find_warning(config: &Config) -> Option<(&'static str, &'static str)> {
    if !config.is_clustered() {
        return None;
    }
    (config.is_storage_local() && config.ingester.wal.enabled).then_some((
        "storage.url",
        "blocks are stored in a directory, which only one process may write to, and a node with a different directory \
         cannot join; use s3://, gs:// or az://",
    ))
}

/// Returns true if a setting has an effect only in a cluster.
pub(super) fn applies_only_in_cluster(path: &str) -> bool {
    ["common.", "memberlist.", "cluster."].iter().any(|section| path.starts_with(section))
        || matches!(path, "ingester.replication_timeout" | "ingester.copies_max_mb" | "ingester.orphan_after")
}
