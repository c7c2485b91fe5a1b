//! Validation of settings beyond their type: single values, and combinations.
//!
//! Invariants: an error states what is wrong and how to correct it. Combinations are checked after
//! all sources are read, so their order does not matter.

use std::time::Duration;

use tailwater_model::{Limits, TenantId};

use super::{Config, Target, cluster};

/// Largest `ingester.wal.segment_mb`.
const MAX_SEGMENT_MB: u32 = 1024;
/// Largest `ingester.target_block_mb`. Blocks are created in memory.
const MAX_BLOCK_MB: u32 = 4096;

/// Checks the value of a setting.
pub(super) fn check_value(config: &Config, path: &str) -> Result<(), String> {
    let one_of = |value: &str, allowed: &[&str]| {
        if allowed.contains(&value) {
            Ok(())
        } else {
            Err(format!("{value:?} is not known; allowed: {}", allowed.join(", ")))
        }
    };

    let not_zero = |zero: bool, what: &str| if zero { Err(format!("0 is too small; allowed: {what}")) } else { Ok(()) };
    let some_time = |time: Duration| not_zero(time.is_zero(), "more than 0s");
    let within = |value: u32, most: u32| {
        if (1..=most).contains(&value) { Ok(()) } else { Err(format!("{value} is out of range; allowed: 1 to {most}")) }
    };
    let server = &config.server;
    let ingester = &config.ingester;
    let storage = &config.storage;

    match path {
        "no_auth_tenant" => TenantId::parse(&config.no_auth_tenant).map(drop).map_err(|e| e.to_string()),
        "data_dir" if config.data_dir.as_os_str().is_empty() => Err("it is empty; allowed: a directory".to_owned()),
        "server.log_level" => one_of(&server.log_level, &["debug", "info", "warn", "error"]),
        "server.log_format" => one_of(&server.log_format, &["logfmt", "json"]),
        "server.http_server_read_timeout" => some_time(server.http_server_read_timeout),
        "server.http_server_write_timeout" => some_time(server.http_server_write_timeout),
        "server.http_server_idle_timeout" => some_time(server.http_server_idle_timeout),
        "ingester.log_memory_mb" => not_zero(ingester.log_memory_mb == 0, "1 and more"),
        "ingester.max_block_age" => some_time(ingester.max_block_age),
        "ingester.target_block_mb" => within(ingester.target_block_mb, MAX_BLOCK_MB),
        "ingester.min_block_mb" => within(ingester.min_block_mb, MAX_BLOCK_MB),
        "ingester.wal.sync_interval" if ingester.wal.sync_interval.is_zero() => {
            Err("0 is too small; allowed: more than 0s; to sync before every acknowledgement, set ingester.wal.sync: \
                 always"
                .to_owned())
        }
        "ingester.wal.segment_mb" => within(ingester.wal.segment_mb, MAX_SEGMENT_MB),
        "querier.feed_ring_mb" => not_zero(config.querier.feed_ring_mb == 0, "1 and more"),
        "querier.feed_merge_mb" => not_zero(config.querier.feed_merge_mb == 0, "1 and more"),
        "querier.query_memory_mb" => not_zero(config.querier.query_memory_mb == 0, "1 and more"),
        "querier.slice_lines" => not_zero(config.querier.slice_lines == 0, "1 and more"),
        "querier.tail_max_duration" => some_time(config.querier.tail_max_duration),
        "storage.url" => storage.check_url(),
        "storage.request_timeout" => some_time(storage.request_timeout),
        "storage.s3.endpoint" => {
            let endpoint = storage.s3.endpoint.as_str();
            if endpoint.is_empty() || endpoint.starts_with("https://") || endpoint.starts_with("http://") {
                Ok(())
            } else {
                let endpoint = tailwater_private::url::hide_secrets(endpoint);
                Err(format!("{endpoint:?} is not a service URL; allowed: https://HOST or http://HOST:PORT"))
            }
        }
        "compactor.compaction_interval" => some_time(config.compactor.compaction_interval),
        _ => match path.strip_prefix("limits_config.") {
            Some(name) => check_limit(&config.limits, name),
            None => cluster::check_value(config, path).and_then(|()| super::sessions::check_value(config, path)),
        },
    }
}

/// Checks the value of a limit.
pub(super) fn check_limit(limits: &Limits, name: &str) -> Result<(), String> {
    if name == "query_timeout" && limits.query_timeout.is_zero() {
        return Err("0 is too small; allowed: more than 0s".to_owned());
    }
    Ok(())
}

/// Checks combinations of settings. Each error contains the setting to change.
pub(super) fn check_combinations(config: &Config) -> Vec<(&'static str, String)> {
    let mut errors = Vec::new();
    let ingester = &config.ingester;
    let wal = &config.ingester.wal;
    let s3 = &config.storage.s3;
    if !wal.enabled && wal.flush_on_shutdown == Some(true) {
        let what = "without ingester.wal.enabled there are no blocks, so lines would be lost anyway; remove one of \
             the two settings";
        errors.push(("ingester.wal.flush_on_shutdown", what.to_owned()));
    }

    let least = u64::from(wal.keep_mb.max(ingester.target_block_mb)) + 2 * u64::from(wal.segment_mb);
    if wal.max_mb > 0 && u64::from(wal.max_mb) < least {
        let what = format!(
            "{} is too small: the WAL would fill up before a flush; it must hold ingester.wal.keep_mb ({}) or \
             ingester.target_block_mb ({}), whichever is larger, and two segments ({} each); allowed: 0 (as much as \
             the disk holds), {least} and more",
            wal.max_mb, wal.keep_mb, ingester.target_block_mb, wal.segment_mb
        );
        errors.push(("ingester.wal.max_mb", what));
    }

    let storage = config.storage_url();
    if storage.strip_prefix("file://").unwrap_or(&storage) == config.wal_dir().to_string_lossy() {
        errors
            .push(("ingester.wal.dir", "it is the same directory as storage.url; use separate directories".to_owned()));
    }

    let s3_keys = [
        ("storage.s3.endpoint", !s3.endpoint.is_empty()),
        ("storage.s3.region", !s3.region.is_empty()),
        ("storage.s3.force_path_style", s3.force_path_style.is_some()),
        ("storage.s3.allow_http", s3.allow_http.is_some()),
        ("storage.s3.access_key_id", !s3.access_key_id.is_empty()),
        ("storage.s3.secret_access_key", !s3.secret_access_key.is_empty()),
    ];

    if !config.storage.url.starts_with("s3://")
        && let Some((path, _)) = s3_keys.into_iter().find(|(_, set)| *set)
    {
        let what = "storage.url is not an S3 bucket; set storage.url: s3://BUCKET/PREFIX, or leave this out";
        errors.push((path, what.to_owned()));
    }

    match (s3.access_key_id.is_empty(), s3.secret_access_key.is_empty()) {
        (false, true) => {
            let what = "it has no storage.s3.secret_access_key; set both, or neither and AWS_* in the environment";
            errors.push(("storage.s3.access_key_id", what.to_owned()));
        }
        (true, false) => {
            let what = "it has no storage.s3.access_key_id; set both, or neither and AWS_* in the environment";
            errors.push(("storage.s3.secret_access_key", what.to_owned()));
        }
        _ => {}
    }

    if s3.endpoint.starts_with("http://") && s3.allow_http == Some(false) {
        let what = "it does not use TLS; if this is intended, set storage.s3.allow_http: true, otherwise use https://";
        errors.push(("storage.s3.endpoint", what.to_owned()));
    }
    errors
}

/// The reason why a setting has no effect, if it has none.
pub(super) fn reason_without_effect(config: &Config, path: &str) -> Option<&'static str> {
    let needs_disk = (path == "data_dir" && !config.auth.is_on())
        || path.starts_with("storage.")
        || path.starts_with("compactor.")
        || (path.starts_with("ingester.wal.") && path != "ingester.wal.enabled")
        || matches!(
            path,
            "ingester.max_block_age" | "ingester.target_block_mb" | "ingester.min_block_mb" | "ingester.max_held_mb"
        );

    let is_for_rules = path == "auth.roles" && !config.ruler.role.is_empty();
    if path.starts_with("auth.") && !config.auth.is_on() && !is_for_rules {
        return Some("none of auth.tokens_file, auth.jwt and auth.oidc is set: anybody can read and write everything");
    }

    if cluster::applies_only_in_cluster(path) && !config.is_clustered() {
        return Some(
            "this process is alone: a cluster is on with memberlist.join_members, memberlist.bind_addr or a target",
        );
    }

    if path.starts_with("server.grpc_") && !config.is_clustered() && config.server.grpc_listen_port.is_none() {
        return Some("server.grpc_listen_port is not set and this process is alone");
    }
    if path == "server.otlp_grpc_listen_address" && config.server.otlp_grpc_listen_port.is_none() {
        return Some("server.otlp_grpc_listen_port is not set");
    }
    if !config.ingester.wal.enabled && needs_disk {
        return Some("ingester.wal.enabled is false: lines are in memory only");
    }

    let needs_log = path.starts_with("ingester.wal.") || path.starts_with("ingester.log_");
    if needs_log && config.target == Target::Querier {
        return Some("target is querier: it has no WAL");
    }

    let is_retention = matches!(path, "limits_config.retention_period" | "limits_config.retention_stream");
    (is_retention && !config.compactor.retention_enabled).then_some("compactor.retention_enabled is false")
}
