//! Opens the configured object store and the logs of the data folder.

use std::sync::Arc;
use std::time::Duration;

use tailwater_config::{Config, WalSync};
use tailwater_ingester::{OwnLogs, Redaction, Replication};
use tailwater_model::{Clock, TenantLimits};
use tailwater_store::deletes::Deletes;
use tailwater_store::identity::{Admission, Identity};
use tailwater_store::objects::{self, Objects};
use tailwater_store::ties::{Deployment, Ties};
use tailwater_store::wal::{self, FoundLog, SyncPolicy};
use tokio::time::timeout;

use crate::Error;
use crate::cluster::{machine_name, node_name};

/// Longest delay of the start for the identity of a store that has just answered.
const IDENTITY_TIMEOUT: Duration = Duration::from_secs(5);

/// Locks and scans the write-ahead log.
pub(super) async fn scan_log(config: &Config, disk: Arc<dyn wal::Disk>) -> Result<FoundLog, Error> {
    let settings = wal(config);
    blocking(move || OwnLogs::scan(settings, disk)).await
}

/// Reads the identity of the store, unless that is away.
pub(super) async fn identify(config: &Config, objects: &Objects) -> Arc<Identity> {
    let admission = if config.is_clustered() { Admission::Withheld } else { Admission::Any };
    let identity = Identity::new(objects.clone(), admission);
    if objects.is_checked() {
        // After a failure, it is read again in the background.
        drop(timeout(IDENTITY_TIMEOUT, identity.refresh()).await);
    }
    Arc::new(identity)
}

/// Continues or retires the log that was found, and opens all logs of the folder.
pub(super) async fn open_logs(
    config: &Config,
    found: FoundLog,
    identity: &Arc<Identity>,
    requests: &Arc<Deletes>,
    limits: &Arc<dyn TenantLimits>,
    clock: &Arc<dyn Clock>,
) -> Result<Arc<OwnLogs>, Error> {
    let deployment = match config.common.replication_factor {
        _ if !config.is_clustered() => Deployment::Single,
        0 | 1 => Deployment::Member,
        _ => Deployment::Replicated,
    };
    let ties = Arc::new(Ties::load(&found, Arc::clone(identity), Arc::clone(requests), deployment)?);
    let name = node_name(config, Some(ties.first_log()), 0);
    let found = Box::pin(ties.begin_run(found, machine_name(), name)).await?;

    let removes_lines = config.compactor.retention_enabled || config.storage.max_bytes > 0;
    let removals_interval = removes_lines.then_some(config.compactor.compaction_interval);
    let settings = log_config(config);
    let limits = Arc::clone(limits);
    let clock = Arc::clone(clock);
    blocking(move || OwnLogs::open(found, ties, settings, removals_interval, limits, clock)).await
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, tailwater_store::Error> + Send + 'static,
) -> Result<T, Error> {
    Ok(tokio::task::spawn_blocking(work).await.map_err(|error| Error::Storage(error.to_string()))??)
}

pub(super) fn log_config(config: &Config) -> tailwater_ingester::Config {
    let log_memory_bytes = usize::try_from(u64::from(config.ingester.log_memory_mb) << 20).unwrap_or(usize::MAX);
    let replication =
        Replication { quorum: config.common.replication_factor / 2, timeout: config.ingester.replication_timeout };
    let wal = config.ingester.wal.enabled.then(|| wal(config));

    let hidden: Vec<_> = config.auth.roles.values().flat_map(|role| role.redact.clone()).collect();
    let of_readers =
        if config.auth.is_on() { config.redaction_patterns.redactor(&hidden).ok().flatten() } else { None };

    tailwater_ingester::Config {
        log_memory_bytes,
        wal,
        replication,
        tenant_metrics: config.server.per_tenant_metrics,
        redaction: Redaction { patterns: config.redaction_patterns.clone(), of_readers },
    }
}

/// Opens the configured object store for writing.
///
/// # Errors
/// The URL is invalid, or the folder cannot be created or is in use.
pub fn open_storage(config: &Config) -> Result<Objects, Error> {
    Ok(Objects::open(&config.storage_url(), &config.storage_options())?)
}

/// Opens the configured object store read-only. This is possible while a server uses it.
///
/// # Errors
/// The URL is invalid, or the folder does not exist.
pub fn open_storage_read_only(config: &Config) -> Result<Objects, Error> {
    Ok(Objects::open_read_only(&config.storage_url(), &config.storage_options())?)
}

/// Opens the location of a backup. With `as_store`, a bucket of the store's kind is reached with
/// the store's settings. Otherwise they come from the environment.
///
/// # Errors
/// The URL is invalid, or the folder cannot be used.
pub fn open_backup(config: &Config, url: &str, writable: bool, as_store: bool) -> Result<Objects, Error> {
    let scheme = |url: &str| url.split_once("://").map(|(scheme, _)| scheme.to_owned());
    let own = config.storage_options();
    let base = if as_store && scheme(url) == scheme(&config.storage_url()) {
        own
    } else {
        objects::Options { timing: own.timing, ..objects::Options::default() }
    };
    let options = objects::Options { single_writer: true, ..base };
    Ok(if writable { Objects::open(url, &options) } else { Objects::open_read_only(url, &options) }?)
}

pub(crate) fn wal(config: &Config) -> wal::Config {
    let settings = &config.ingester.wal;
    let mebibytes = |n: u32| u64::from(n) << 20;
    wal::Config {
        dir: config.wal_dir(),
        sync: match settings.sync {
            WalSync::Os => SyncPolicy::Os,
            WalSync::Interval => SyncPolicy::Interval(settings.sync_interval),
            WalSync::Always => SyncPolicy::Always,
        },
        segment_bytes: mebibytes(settings.segment_mb),
        keep_bytes: mebibytes(settings.keep_mb),
        max_bytes: mebibytes(settings.max_mb),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backend_options_of_loki_open_a_store() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("loki.yaml");

        for store in [
            "azure: {connection_string: 'AccountName=a;AccountKey=hush;BlobEndpoint=http://127.0.0.1:9/a'}",
            "aws: {s3: 's3://me:hush@127.0.0.1:9/b', session_token: hush, sse: {type: SSE-KMS, kms_key_id: hush}}",
        ] {
            std::fs::write(&file, format!("storage_config: {{{store}}}")).unwrap();
            let loaded = Config::load(Some(&file), [], &[]).unwrap();
            open_storage(&loaded.config).unwrap();
        }
    }
}
