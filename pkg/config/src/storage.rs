//! Settings for persistent data: the write-ahead log, the object store, and the maintenance of
//! blocks.
//!
//! Invariant: secrets are neither printed nor logged.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::Value;
pub use tailwater_private::Secret;
use tailwater_private::url::{HIDDEN, hide_secrets};
use tailwater_store::block::BlockVersion;
use tailwater_store::objects::{self, BackendOption};
use tailwater_yaml::Yaml;

use super::Config;
use super::formats::{NamedValues, ValueFormat, scalar};

/// `ingester.wal.*`
#[derive(Clone, Debug, PartialEq)]
pub struct WalConfig {
    /// Write accepted lines to disk. Otherwise lines are in memory only, and there are no blocks.
    pub enabled: bool,
    /// Folder of the log. Empty means `wal` in [`Config::data_dir`]. See [`Config::wal_dir`].
    pub dir: PathBuf,
    /// When written data is synced to disk.
    pub sync: WalSync,
    /// See [`WalSync::Interval`].
    pub sync_interval: Duration,
    /// Size of a segment file in MiB.
    pub segment_mb: u32,
    /// Newest part of the log that is kept for slow readers although it is in blocks, in MiB.
    pub keep_mb: u32,
    /// Largest size of the log on disk in MiB. 0 means no limit.
    pub max_mb: u32,
    /// Flush all lines to blocks during shutdown. `None`: in a cluster with a shared store.
    pub flush_on_shutdown: Option<bool>,
}

/// When written data is synced to disk, so that it survives a power failure. It always survives a
/// crash of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WalSync {
    /// When the operating system decides.
    Os,
    /// Every [`WalConfig::sync_interval`].
    Interval,
    /// Before a push is acknowledged.
    Always,
}

/// The number of a block version, or no value.
pub(super) struct OptionalBlockVersion;

impl ValueFormat for OptionalBlockVersion {
    type Value = Option<BlockVersion>;

    fn parse(node: &Yaml) -> Result<Self::Value, String> {
        const ALLOWED: &str = "1 or 2";

        if *node == Yaml::Null {
            return Ok(None);
        }

        let text = scalar(node, ALLOWED)?;
        let version = text.parse().ok().and_then(BlockVersion::from_number);
        version.map(Some).ok_or_else(|| format!("{text:?} is not a block version; allowed: {ALLOWED}"))
    }

    fn to_json(value: &Self::Value) -> Value {
        value.map(BlockVersion::number).into()
    }
}

/// `storage.*`
#[derive(Clone, Debug, PartialEq)]
pub struct StorageConfig {
    /// Location of blocks: a folder, `file:///folder`, `s3://bucket/prefix`, `gs://bucket/prefix`
    /// or `az://container/prefix`. Empty means `store` in [`Config::data_dir`]. See
    /// [`Config::storage_url`].
    pub url: String,
    /// Largest size of all blocks together, in bytes. The oldest blocks are deleted first. 0 means
    /// no limit.
    pub max_bytes: u64,
    /// Version of new blocks. `None` means the one that the store remembers.
    pub block_version: Option<BlockVersion>,
    /// Builds and uses the data that speeds up queries over whole days.
    pub derived_data: bool,
    /// Cache of queries for blocks, in MiB.
    pub cache_mb: u32,
    /// Longest time for which a request to the object store may make no progress. The time for
    /// retries follows from it.
    pub request_timeout: Duration,
    /// Settings for `s3://`.
    pub s3: S3Config,
    /// Settings of the store that only Loki's keys express. They are not printed.
    pub backend_options: BTreeMap<BackendOption, Secret>,
}

/// `storage.s3.*`. Missing values are read from `AWS_*` environment variables.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct S3Config {
    /// URL of the service, such as `http://127.0.0.1:9000`.
    pub endpoint: String,
    /// The region of the bucket.
    pub region: String,
    /// Put the bucket into the path of URLs instead of the host name.
    pub force_path_style: Option<bool>,
    /// Allow an endpoint without TLS.
    pub allow_http: Option<bool>,
    /// File with further certificates to trust. Empty means none.
    pub ca_file: PathBuf,
    /// Access key id.
    pub access_key_id: String,
    /// Secret access key.
    pub secret_access_key: Secret,
}

/// `compactor.*`
#[derive(Clone, Debug, PartialEq)]
pub struct CompactorConfig {
    /// Delete lines after their retention period, and process delete requests.
    pub retention_enabled: bool,
    /// Count `retention_period` from the arrival of old lines. It has no key, and is set for the
    /// server of a project.
    pub retention_from_arrival: bool,
    /// Interval between runs of the compactor.
    pub compaction_interval: Duration,
    /// Time for which unused blocks are kept for queries that are still running.
    pub retention_delete_delay: Duration,
    /// Time during which a delete request can be cancelled before it is processed.
    pub delete_request_cancel_period: Duration,
}

impl Default for WalConfig {
    fn default() -> Self {
        Self {
            enabled: true,
            dir: PathBuf::new(),
            sync: WalSync::Interval,
            sync_interval: Duration::from_millis(100),
            segment_mb: 64,
            keep_mb: 512,
            max_mb: 0,
            flush_on_shutdown: None,
        }
    }
}

impl Default for StorageConfig {
    fn default() -> Self {
        Self {
            url: String::new(),
            max_bytes: 0,
            block_version: None,
            derived_data: true,
            cache_mb: default_cache_mb(tailwater_memory::process_limit()),
            request_timeout: Duration::from_secs(30),
            s3: S3Config::default(),
            backend_options: BTreeMap::new(),
        }
    }
}

impl Default for CompactorConfig {
    fn default() -> Self {
        Self {
            retention_enabled: false,
            retention_from_arrival: false,
            compaction_interval: Duration::from_secs(10 * 60),
            retention_delete_delay: Duration::from_secs(2 * 3600),
            delete_request_cancel_period: Duration::from_secs(24 * 3600),
        }
    }
}

impl Config {
    /// The folder of the log.
    #[must_use]
    pub fn wal_dir(&self) -> PathBuf {
        let dir = &self.ingester.wal.dir;
        if dir.as_os_str().is_empty() { self.data_dir.join("wal") } else { dir.clone() }
    }

    /// The location of blocks: a URL or a path.
    #[must_use]
    pub fn storage_url(&self) -> String {
        if self.storage.url.is_empty() {
            // The path was parsed from text, so this conversion is lossless.
            self.data_dir.join("store").to_string_lossy().into_owned()
        } else {
            self.storage.url.clone()
        }
    }

    /// The folder of blocks. `None` if they are in another kind of store.
    #[must_use]
    pub fn storage_folder(&self) -> Option<PathBuf> {
        objects::folder_of(&self.storage_url())
    }

    /// [`Config::storage_url`] in a form that does not depend on the working folder.
    #[must_use]
    pub fn resolved_storage_url(&self) -> String {
        let folder = self.storage_folder().and_then(|folder| folder.canonicalize().ok());
        folder
            .map_or_else(|| self.storage_url().trim_end_matches('/').to_owned(), |folder| folder.display().to_string())
    }

    /// Access to the store of blocks.
    #[must_use]
    pub fn storage_options(&self) -> objects::Options {
        self.options_of(&self.storage)
    }

    /// Access to a store with the address and the credentials of `storage`.
    pub(super) fn options_of(&self, storage: &StorageConfig) -> objects::Options {
        let s3 = &storage.s3;
        let set = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        let backend = storage.backend_options.iter();
        let bucket = objects::BucketOptions {
            backend: backend.map(|(option, value)| (*option, objects::Secret(value.reveal().to_owned()))).collect(),
            endpoint: set(&s3.endpoint),
            region: set(&s3.region),
            access_key_id: set(&s3.access_key_id),
            secret_access_key: set(s3.secret_access_key.reveal()).map(objects::Secret),
            allow_http: s3.allow_http,
            path_style: s3.force_path_style,
            ca_file: (!s3.ca_file.as_os_str().is_empty()).then(|| s3.ca_file.clone()),
            takes_endpoint_as_given: false,
        };

        objects::Options {
            bucket,
            timing: objects::Timing::from_request_timeout(self.storage.request_timeout),
            single_writer: !self.is_clustered(),
            ..objects::Options::default()
        }
    }

    /// Returns true if blocks are in a local folder.
    pub fn is_storage_local(&self) -> bool {
        let url = self.storage_url();
        url.starts_with("file://") || !url.contains("://")
    }
}

impl StorageConfig {
    /// Checks the syntax of the URL.
    pub(super) fn check_url(&self) -> Result<(), String> {
        const ALLOWED: &str =
            "a directory, file:///DIRECTORY, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX";

        let no_place = || format!("{:?} is not a storage location; allowed: {ALLOWED}", hide_secrets(&self.url));

        let Some((scheme, rest)) = self.url.split_once("://") else {
            let forgotten = ["file:", "s3:", "gs:", "az:"].iter().any(|scheme| self.url.starts_with(scheme));
            return if forgotten { Err(no_place()) } else { Ok(()) };
        };

        // The text before an `@` may contain a secret, so it is not repeated in the error.
        let root = rest.split('/').next().unwrap_or_default();
        if root.contains('@') && scheme != "az" {
            let what = "it holds credentials, and would be printed; set storage.s3.access_key_id and secret_access_key, or AWS_* \
                        in the environment";
            return Err(what.to_owned());
        }

        match scheme {
            "file" if rest.starts_with('/') => Ok(()),
            "s3" | "gs" | "az" if !root.is_empty() => Ok(()),
            _ => Err(no_place()),
        }
    }
}

impl NamedValues for WalSync {
    const ALL: &[(&str, Self)] = &[("os", Self::Os), ("interval", Self::Interval), ("always", Self::Always)];
}

impl ValueFormat for Secret {
    type Value = Self;

    fn parse(node: &Yaml) -> Result<Self, String> {
        if *node == Yaml::Null {
            return Ok(Self::default());
        }
        match scalar(node, "a text")? {
            HIDDEN => Err(format!("{HIDDEN} is what /config shows instead of it; put the secret itself here")),
            text => Ok(Self::new(text.to_owned())),
        }
    }

    fn to_json(value: &Self) -> Value {
        Value::from(if value.is_empty() { "" } else { HIDDEN })
    }
}

/// Returns the size of the cache for a process with this many bytes of memory. The smallest has
/// room for the headers of about 6 GB of lines, and queries over more would decode them each time.
fn default_cache_mb(memory: usize) -> u32 {
    ((memory >> 20) / 32).clamp(64, 512) as u32
}
