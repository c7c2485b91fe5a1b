//! The configuration. Sources in increasing precedence: defaults, the file, `TAILWATER_*`
//! environment variables, flags.
//!
//! Settings that exist in Loki have Loki's key and position. Keys of Loki that have no meaning here
//! are accepted with a warning. Any other unknown key is an error that contains the key, its
//! position and the most similar known key.

mod check;
mod cluster;
mod formats;
mod ignored_keys;
mod keys;
mod origins;
mod print;
mod retention;
mod storage;
mod suggest;
mod yaml;

use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde_saphyr::Spanned;
use tailwater_model::{Limits, TenantId, TenantLimits};
use tailwater_wire::otlp::DEFAULT_INDEX_ATTRIBUTES;

pub use cluster::{
    ClientAuth, ClientTlsConfig, ClusterConfig, CommonConfig, MemberlistConfig, ServerTlsConfig, Target,
};
use keys::{CONFIG_KEYS, LIMIT_KEYS};
pub(crate) use print::PrintMode;
pub use storage::{CompactorConfig, S3Config, Secret, StorageConfig, WalConfig, WalSync};
use yaml::YamlNode;

/// Prefix of environment variables for settings: `server.http_listen_port` is
/// `TAILWATER_SERVER_HTTP_LISTEN_PORT`.
const ENVIRONMENT_PREFIX: &str = "TAILWATER_";

/// The largest configuration file, in bytes.
const MAX_FILE_BYTES: u64 = 16 << 20;

/// All settings. [`Config::default`] is a server on `127.0.0.1:3100` without authentication.
#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    /// Components that run in this process.
    pub target: Target,
    /// `Some(true)`: a tenant header is required. `Some(false)`: it is ignored. `None`: it is
    /// optional; requests without it belong to [`Config::no_auth_tenant`].
    pub auth_enabled: Option<bool>,
    /// Tenant of requests without a tenant header.
    pub no_auth_tenant: String,
    /// Folder for persistent data.
    pub data_dir: PathBuf,
    /// Listeners and connections.
    pub server: ServerConfig,
    /// Settings that all members of a cluster share.
    pub common: CommonConfig,
    /// Gossip and the other members.
    pub memberlist: MemberlistConfig,
    /// Authentication and addresses between members.
    pub cluster: ClusterConfig,
    /// Decoding of pushes.
    pub distributor: DistributorConfig,
    /// The arrival log and its flushing.
    pub ingester: IngesterConfig,
    /// The object store.
    pub storage: StorageConfig,
    /// Maintenance of blocks.
    pub compactor: CompactorConfig,
    /// Tails and queries.
    pub querier: QuerierConfig,
    /// Read endpoints.
    pub frontend: FrontendConfig,
    /// Limits of tenants without an entry in `overrides`.
    pub limits: Limits,
    /// Limits of individual tenants.
    pub overrides: BTreeMap<TenantId, Limits>,
}

/// `server.*`
#[derive(Clone, Debug, PartialEq)]
pub struct ServerConfig {
    /// Address of the HTTP listener. Empty means all interfaces.
    pub http_listen_address: String,
    /// Port of the HTTP listener. 0 means any free port.
    pub http_listen_port: u16,
    /// TLS of the HTTP listener.
    pub http_tls: ServerTlsConfig,
    /// Address of the gRPC listener. Empty means [`ServerConfig::http_listen_address`].
    pub grpc_listen_address: String,
    /// Port of the gRPC listener. 0 means any free port. Without it a single process has no such
    /// listener, and a member uses [`ServerConfig::DEFAULT_GRPC_PORT`].
    pub grpc_listen_port: Option<u16>,
    /// TLS of the gRPC listener.
    pub grpc_tls: ServerTlsConfig,
    /// Address of the listener for OTLP over gRPC, which uses [`ServerConfig::http_tls`]. Empty
    /// means [`ServerConfig::http_listen_address`].
    pub otlp_grpc_listen_address: String,
    /// Port of the listener for OTLP over gRPC. 0 means any free port, `None` no listener.
    pub otlp_grpc_listen_port: Option<u16>,
    /// Origins of web pages that may use the API: `*`, or `scheme://host[:port]` in lower case and
    /// without a default port.
    pub allowed_origins: Vec<String>,
    /// Largest number of open HTTP connections. 0 means no limit.
    pub http_listen_conn_limit: usize,
    /// Time limit for receiving a request.
    pub http_server_read_timeout: Duration,
    /// Longest time for which a client may accept no byte of a response.
    pub http_server_write_timeout: Duration,
    /// Longest time for which a connection may wait for the next request.
    pub http_server_idle_timeout: Duration,
    /// Time limit for the shutdown after SIGTERM.
    pub graceful_shutdown_timeout: Duration,
    /// `debug`, `info`, `warn` or `error`.
    pub log_level: String,
    /// `logfmt` or `json`.
    pub log_format: String,
}

impl ServerConfig {
    /// Port of a member's gRPC listener unless one is set, the same as in Loki.
    pub const DEFAULT_GRPC_PORT: u16 = 9095;
}

/// `distributor.*`
#[derive(Clone, Debug, PartialEq)]
pub struct DistributorConfig {
    /// Largest push body as received, in bytes.
    pub max_recv_msg_size: usize,
    /// Largest push body after decompression, in bytes.
    pub max_decompressed_size: usize,
    /// OTLP resource attributes that become stream labels.
    pub otlp_resource_attributes_as_index_labels: Vec<String>,
}

/// `ingester.*`
#[derive(Clone, Debug, PartialEq)]
pub struct IngesterConfig {
    /// Memory for the arrival log in MiB.
    pub log_memory_mb: u32,
    /// Twice the window in which a stream accepts entries out of order.
    pub max_chunk_age: Duration,
    /// Longest time after which lines are flushed to a block.
    pub max_block_age: Duration,
    /// Size of the lines of a block in MiB.
    pub target_block_mb: u32,
    /// The arrival log on disk.
    pub wal: WalConfig,
    /// Longest time that a push waits for its replicas.
    pub replication_timeout: Duration,
    /// Disk space for replicas of other members' logs, in MiB. 0 means no limit.
    pub copies_max_mb: u32,
    /// Time without an owner after which the members with replicas of a log flush it to blocks.
    pub orphan_after: Duration,
}

/// `querier.*`
#[derive(Clone, Debug, PartialEq)]
pub struct QuerierConfig {
    /// Longest duration of a tail.
    pub tail_max_duration: Duration,
    /// Encoded frames that a feed keeps for slow tails, in MiB.
    pub feed_ring_mb: u32,
    /// Lines that a feed delays for `delay_for`, in MiB.
    pub feed_merge_mb: u32,
    /// Memory of a metric query in MiB. Applies first to the partial aggregates of each range
    /// aggregation, then to all series.
    pub query_memory_mb: u32,
    /// Allow `X-Scope-OrgID: a|b` for queries and tails.
    pub multi_tenant_queries_enabled: bool,
    /// Return partial results with a warning if a log cannot be reached. Otherwise such a query
    /// fails.
    pub allow_partial: bool,
    /// Secret that signs resume tokens. It must be the same on all members. If it is empty, it is
    /// derived or generated.
    pub resume_secret: Secret,
}

/// `frontend.*`
#[derive(Clone, Debug, PartialEq)]
pub struct FrontendConfig {
    /// Largest body of a read request, in bytes.
    pub max_body_size: usize,
    /// Largest number of waiting queries per tenant. 0 means no limit.
    pub max_outstanding_per_tenant: usize,
    /// Compress responses for clients that accept gzip.
    pub compress_responses: bool,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            target: Target::All,
            auth_enabled: None,
            no_auth_tenant: "fake".to_owned(),
            data_dir: PathBuf::from("./data"),
            server: ServerConfig {
                http_listen_address: "127.0.0.1".to_owned(),
                http_listen_port: 3100,
                http_tls: ServerTlsConfig::default(),
                grpc_listen_address: String::new(),
                grpc_listen_port: None,
                grpc_tls: ServerTlsConfig::default(),
                otlp_grpc_listen_address: String::new(),
                otlp_grpc_listen_port: None,
                allowed_origins: Vec::new(),
                http_listen_conn_limit: 0,
                http_server_read_timeout: Duration::from_secs(30),
                http_server_write_timeout: Duration::from_secs(30),
                http_server_idle_timeout: Duration::from_secs(120),
                graceful_shutdown_timeout: Duration::from_secs(30),
                log_level: "info".to_owned(),
                log_format: "logfmt".to_owned(),
            },
            common: CommonConfig::default(),
            memberlist: MemberlistConfig::default(),
            cluster: ClusterConfig::default(),
            distributor: DistributorConfig {
                max_recv_msg_size: 100 << 20,
                // Loki's default is 5000 MiB, which a decompression bomb would use.
                max_decompressed_size: 256 << 20,
                otlp_resource_attributes_as_index_labels: DEFAULT_INDEX_ATTRIBUTES
                    .iter()
                    .map(|name| (*name).to_owned())
                    .collect(),
            },
            ingester: IngesterConfig {
                log_memory_mb: 256,
                max_chunk_age: Duration::from_secs(2 * 3600),
                max_block_age: Duration::from_secs(30 * 60),
                target_block_mb: 128,
                wal: WalConfig::default(),
                replication_timeout: Duration::from_secs(5),
                copies_max_mb: 0,
                orphan_after: Duration::from_secs(60),
            },
            storage: StorageConfig::default(),
            compactor: CompactorConfig::default(),
            querier: QuerierConfig {
                tail_max_duration: Duration::from_secs(3600),
                feed_ring_mb: 8,
                feed_merge_mb: 64,
                query_memory_mb: 256,
                multi_tenant_queries_enabled: false,
                allow_partial: true,
                resume_secret: Secret::default(),
            },
            frontend: FrontendConfig {
                max_body_size: 10 << 20,
                max_outstanding_per_tenant: 2048,
                compress_responses: true,
            },
            limits: Limits::default(),
            overrides: BTreeMap::new(),
        }
    }
}

/// An invalid configuration. The text contains the source, the position and the key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{at}: {what}")]
pub struct ConfigError {
    /// `file:line:column`, the environment variable, or the flag.
    pub at: String,
    /// The error and the allowed values.
    pub what: String,
}

/// A valid configuration with warnings for its author.
#[derive(Clone, Debug)]
pub struct LoadedConfig {
    /// The configuration.
    pub config: Config,
    /// Settings without effect, each with its position.
    pub warnings: Vec<String>,
}

impl Config {
    /// Loads the configuration from `file`, from the `TAILWATER_*` variables in `environment`, and
    /// from `overrides`. The latter are dotted keys with their values, from flags.
    ///
    /// # Errors
    /// The first unknown key or invalid value, or an unreadable file.
    pub fn load(
        file: Option<&Path>,
        environment: impl IntoIterator<Item = (String, String)>,
        overrides: &[(String, String)],
    ) -> Result<LoadedConfig, ConfigError> {
        let mut loader = Loader::default();
        if let Some(path) = file {
            let name = path.display().to_string();
            let text = read(path).map_err(|what| ConfigError { at: name.clone(), what })?;
            loader.file(&text, &name)?;
        }
        loader.environment(environment)?;
        for (path, value) in overrides {
            loader.set(path, &YamlNode::Scalar(value.clone()), &format!("flag for {path}"))?;
        }
        loader.finish()
    }

    /// Parses the text of a configuration file. `name` is its name in error texts.
    ///
    /// # Errors
    /// Like [`Config::load`].
    pub fn parse(text: &str, name: &str) -> Result<LoadedConfig, ConfigError> {
        let mut loader = Loader::default();
        loader.file(text, name)?;
        loader.finish()
    }

    /// The limits of all tenants.
    pub(crate) fn tenant_limits(&self) -> Arc<dyn TenantLimits> {
        Arc::new(ConfiguredLimits {
            common: Arc::new(self.limits.clone()),
            tenant_settings: self
                .overrides
                .iter()
                .map(|(tenant, limits)| (tenant.clone(), Arc::new(limits.clone())))
                .collect(),
        })
    }
}

struct ConfiguredLimits {
    common: Arc<Limits>,
    tenant_settings: BTreeMap<TenantId, Arc<Limits>>,
}

impl TenantLimits for ConfiguredLimits {
    fn limits(&self, tenant: &TenantId) -> Arc<Limits> {
        Arc::clone(self.tenant_settings.get(tenant).unwrap_or(&self.common))
    }
}

fn read(path: &Path) -> Result<String, String> {
    let unreadable = |e: std::io::Error| format!("cannot be read: {e}");
    // The size in the metadata is not reliable: a device reports none and may never end.
    let mut text = String::new();
    let file = std::fs::File::open(path).map_err(unreadable)?;
    let size = file.take(MAX_FILE_BYTES + 1).read_to_string(&mut text).map_err(unreadable)? as u64;
    if size > MAX_FILE_BYTES {
        return Err(format!("is too long; a configuration has at most {MAX_FILE_BYTES} bytes"));
    }
    Ok(text)
}

#[derive(Default)]
struct Loader {
    config: Config,
    /// Settings in `overrides`. They are applied last, because they start from the final common
    /// limits.
    tenant_settings: Vec<(TenantId, &'static keys::Key<Limits>, YamlNode, String)>,
    /// Position of the last value of each setting.
    positions: BTreeMap<String, String>,
    warnings: Vec<String>,
}

impl Loader {
    fn file(&mut self, text: &str, name: &str) -> Result<(), ConfigError> {
        let document: Option<Spanned<YamlNode>> = serde_saphyr::from_str(text).map_err(|error| {
            let at = error.location().map_or_else(|| name.to_owned(), |l| position(name, l.line(), l.column()));
            ConfigError { at, what: format!("not YAML: {}", error.without_snippet()) }
        })?;
        match document {
            None => Ok(()),
            Some(document) => self.map("", &document.value, name, name),
        }
    }

    fn map(&mut self, above: &str, node: &YamlNode, name: &str, at: &str) -> Result<(), ConfigError> {
        let pairs = match node {
            YamlNode::Null => return Ok(()),
            YamlNode::Map(pairs) => pairs,
            other => {
                let whose = if above.is_empty() { String::new() } else { format!("{above}: ") };
                let what = format!("{whose}found {} where settings are expected", other.kind());
                return Err(ConfigError { at: at.to_owned(), what });
            }
        };
        for (key, value) in pairs {
            let at = position(name, key.referenced.line(), key.referenced.column());
            let key = key.value.text().unwrap_or("~");
            let path = if above.is_empty() { key.to_owned() } else { format!("{above}.{key}") };
            if above == "overrides" {
                self.tenant(key, &value.value, name, &at)?;
            } else if path == "overrides" || is_section(&path) {
                self.map(&path, &value.value, name, &at)?;
            } else {
                let known = paths().any(|known| known == path) && value.referenced.line() > 0;
                let at = if known { position(name, value.referenced.line(), value.referenced.column()) } else { at };
                self.set(&path, &value.value, &at)?;
            }
        }
        Ok(())
    }

    fn tenant(&mut self, tenant: &str, node: &YamlNode, name: &str, at: &str) -> Result<(), ConfigError> {
        let bad = |what: String| ConfigError { at: at.to_owned(), what };
        let id = TenantId::parse(tenant).map_err(|e| bad(format!("overrides: {e}")))?;
        let pairs = match node {
            YamlNode::Null => return Ok(()),
            YamlNode::Map(pairs) => pairs,
            other => return Err(bad(format!("overrides.{tenant}: found {} where limits are expected", other.kind()))),
        };
        for (key, value) in pairs {
            let at = position(name, key.referenced.line(), key.referenced.column());
            let key = key.value.text().unwrap_or("~");
            if let Some(known) = LIMIT_KEYS.iter().find(|known| known.path == key) {
                self.tenant_settings.push((id.clone(), known, value.value.clone(), at));
            } else if ignored_keys::is_ignored(&format!("limits_config.{key}")) {
                self.warn(&at, &format!("overrides.{tenant}.{key}"));
            } else {
                let nearest = suggest::nearest(key, LIMIT_KEYS.iter().map(|known| known.path));
                return Err(ConfigError { at, what: unknown(&format!("overrides.{tenant}.{key}"), nearest) });
            }
        }
        Ok(())
    }

    fn environment(&mut self, all: impl IntoIterator<Item = (String, String)>) -> Result<(), ConfigError> {
        let mut ours: Vec<_> = all.into_iter().filter(|(name, _)| name.starts_with(ENVIRONMENT_PREFIX)).collect();
        ours.sort();
        for (name, value) in ours {
            let wanted = &name[ENVIRONMENT_PREFIX.len()..];
            match paths().find(|path| path.replace('.', "_").eq_ignore_ascii_case(wanted)) {
                Some(path) => self.set(&path, &YamlNode::Scalar(value), &name)?,
                None => self.warnings.push(format!("{name}: names no setting and has no effect")),
            }
        }
        Ok(())
    }

    fn set(&mut self, path: &str, value: &YamlNode, at: &str) -> Result<(), ConfigError> {
        let result = if let Some(limit) = path.strip_prefix("limits_config.")
            && let Some(key) = LIMIT_KEYS.iter().find(|key| key.path == limit)
        {
            (key.set)(&mut self.config.limits, value)
        } else if let Some(key) = CONFIG_KEYS.iter().find(|key| key.path == path) {
            (key.set)(&mut self.config, value)
        } else if ignored_keys::is_ignored(path) {
            self.warn(at, path);
            return Ok(());
        } else {
            let known: Vec<_> = paths().collect();
            let nearest = suggest::nearest(path, known.iter().map(String::as_str));
            return Err(ConfigError { at: at.to_owned(), what: unknown(path, nearest) });
        };
        self.positions.insert(path.to_owned(), at.to_owned());
        result
            .and_then(|()| check::check_value(&self.config, path))
            .map_err(|what| ConfigError { at: at.to_owned(), what: format!("{path}: {what}") })
    }

    fn warn(&mut self, at: &str, path: &str) {
        self.warnings.push(format!("{at}: {path}: a setting of Loki without a meaning here; it has no effect"));
    }

    fn finish(mut self) -> Result<LoadedConfig, ConfigError> {
        self.config.limits.out_of_order_window = self.config.ingester.max_chunk_age / 2;
        for (tenant, key, value, at) in self.tenant_settings {
            let limits = self.config.overrides.entry(tenant).or_insert_with(|| self.config.limits.clone());
            if let Err(what) = (key.set)(limits, &value).and_then(|()| check::check_limit(limits, key.path)) {
                return Err(ConfigError { at, what: format!("{}: {what}", key.path) });
            }
            if let Some(why) = check::reason_without_effect(&self.config, &format!("limits_config.{}", key.path)) {
                self.warnings.push(format!("{at}: {}: has no effect while {why}", key.path));
            }
        }
        check::check_combinations(&self.config).map_err(|(path, what)| {
            let at = self.positions.get(path).map_or("defaults", String::as_str);
            ConfigError { at: at.to_owned(), what: format!("{path}: {what}") }
        })?;
        for (path, at) in &self.positions {
            if is_changed(&self.config, path)
                && let Some(why) = check::reason_without_effect(&self.config, path)
            {
                self.warnings.push(format!("{at}: {path}: has no effect while {why}"));
            }
        }
        if let Some((path, why)) = cluster::find_warning(&self.config) {
            let at = self.positions.get(path).map_or("defaults", String::as_str);
            self.warnings.push(format!("{at}: {path}: {why}"));
        }
        Ok(LoadedConfig { config: self.config, warnings: self.warnings })
    }
}

/// Returns true if a setting differs from its default.
fn is_changed(config: &Config, path: &str) -> bool {
    let default = Config::default();
    let limit = path.strip_prefix("limits_config.").and_then(|limit| LIMIT_KEYS.iter().find(|key| key.path == limit));
    let key = CONFIG_KEYS.iter().find(|key| key.path == path);
    key.is_some_and(|key| (key.get)(config) != (key.get)(&default))
        || limit.is_some_and(|key| (key.get)(&config.limits) != (key.get)(&default.limits))
}

fn position(name: &str, line: u64, column: u64) -> String {
    format!("{name}:{line}:{column}")
}

fn unknown(path: &str, nearest: Option<&str>) -> String {
    let hint = nearest.map_or(String::new(), |nearest| format!("; the nearest known key is {nearest:?}"));
    format!("unknown key {path:?}{hint}")
}

/// The full paths of all settings.
fn paths() -> impl Iterator<Item = String> {
    let limits = LIMIT_KEYS.iter().map(|key| format!("limits_config.{}", key.path));
    CONFIG_KEYS.iter().map(|key| key.path.to_owned()).chain(limits)
}

fn is_section(path: &str) -> bool {
    paths().any(|known| known.strip_prefix(path).is_some_and(|below| below.starts_with('.')))
}

#[cfg(test)]
mod tests;
