//! All settings: the key in the file (Loki's, if Loki has the setting), the value format, and the
//! field.

use serde_json::Value;
use tailwater_model::Limits;

use super::Config;
use super::cluster::Targets;
use super::formats::{
    Choice, FilePath, Flag, GrpcPort, Integer, Keyword, LogLevel, Mebibytes, OptionalFlag, OptionalPort, Size, Text,
    TextList, TimeSpan, ValueFormat,
};
use super::hosts::Hosts;
use super::origins::Origins;
use super::retention::RetentionRules;
use super::storage::Secret;
use super::yaml::YamlNode;

/// A setting in `T`.
pub(super) struct Key<T> {
    /// Dotted key.
    pub(super) path: &'static str,
    /// Returns the value as in the file.
    pub(super) get: fn(&T) -> Value,
    /// Parses a value from the file.
    pub(super) set: fn(&mut T, &YamlNode) -> Result<(), String>,
}

macro_rules! keys {
    ($of:ty; $( $path:literal => $($field:ident).+ : $unit:ty ),* $(,)?) => {
        &[$( Key {
            path: $path,
            get: |c: &$of| <$unit as ValueFormat>::to_json(&c.$($field).+),
            set: |c: &mut $of, node: &YamlNode| <$unit as ValueFormat>::parse(node).map(|value| c.$($field).+ = value),
        } ),*]
    };
}

/// All settings except limits.
pub(super) const CONFIG_KEYS: &[Key<Config>] = keys! { Config;
    "target" => target: Targets,
    "auth_enabled" => auth_enabled: OptionalFlag,
    "no_auth_tenant" => no_auth_tenant: Text,
    "data_dir" => data_dir: FilePath,
    "server.http_listen_address" => server.http_listen_address: Text,
    "server.http_listen_port" => server.http_listen_port: Integer<u16>,
    "server.http_tls_config.cert_file" => server.http_tls.cert_file: FilePath,
    "server.http_tls_config.key_file" => server.http_tls.key_file: FilePath,
    "server.http_tls_config.client_ca_file" => server.http_tls.client_ca_file: FilePath,
    "server.http_tls_config.client_auth_type" => server.http_tls.client_auth_type: Choice<_>,
    "server.grpc_listen_address" => server.grpc_listen_address: Text,
    "server.grpc_listen_port" => server.grpc_listen_port: GrpcPort,
    "server.grpc_tls_config.cert_file" => server.grpc_tls.cert_file: FilePath,
    "server.grpc_tls_config.key_file" => server.grpc_tls.key_file: FilePath,
    "server.grpc_tls_config.client_ca_file" => server.grpc_tls.client_ca_file: FilePath,
    "server.grpc_tls_config.client_auth_type" => server.grpc_tls.client_auth_type: Choice<_>,
    "server.otlp_grpc_listen_address" => server.otlp_grpc_listen_address: Text,
    "server.otlp_grpc_listen_port" => server.otlp_grpc_listen_port: OptionalPort,
    "server.allowed_origins" => server.allowed_origins: Origins,
    "server.allowed_hosts" => server.allowed_hosts: Hosts,
    "server.http_listen_conn_limit" => server.http_listen_conn_limit: Integer<usize>,
    "server.http_server_read_timeout" => server.http_server_read_timeout: TimeSpan,
    "server.http_server_write_timeout" => server.http_server_write_timeout: TimeSpan,
    "server.http_server_idle_timeout" => server.http_server_idle_timeout: TimeSpan,
    "server.graceful_shutdown_timeout" => server.graceful_shutdown_timeout: TimeSpan,
    "server.log_level" => server.log_level: LogLevel,
    "server.log_format" => server.log_format: Keyword,
    "server.per_tenant_metrics" => server.per_tenant_metrics: Flag,
    "common.replication_factor" => common.replication_factor: Integer<usize>,
    "common.instance_addr" => common.instance_addr: Text,
    "common.instance_availability_zone" => common.instance_availability_zone: Text,
    "common.ring.instance_addr" => common.instance_addr: Text,
    "common.ring.instance_availability_zone" => common.instance_availability_zone: Text,
    "memberlist.cluster_label" => memberlist.cluster_label: Text,
    "memberlist.bind_addr" => memberlist.bind_addr: TextList,
    "memberlist.bind_port" => memberlist.bind_port: Integer<u16>,
    "memberlist.join_members" => memberlist.join_members: TextList,
    "memberlist.advertise_addr" => memberlist.advertise_addr: Text,
    "memberlist.advertise_port" => memberlist.advertise_port: Integer<u16>,
    "memberlist.node_name" => memberlist.node_name: Text,
    "cluster.secret" => cluster.secret: Secret,
    "cluster.secret_file" => cluster.secret_file: FilePath,
    "cluster.gossip_interval" => cluster.gossip_interval: TimeSpan,
    "cluster.http_advertise_url" => cluster.http_advertise_url: Text,
    "cluster.grpc_advertise_addr" => cluster.grpc_advertise_addr: Text,
    "cluster.tls.ca_file" => cluster.tls.ca_file: FilePath,
    "cluster.tls.cert_file" => cluster.tls.cert_file: FilePath,
    "cluster.tls.key_file" => cluster.tls.key_file: FilePath,
    "cluster.tls.server_name" => cluster.tls.server_name: Text,
    "distributor.max_recv_msg_size" => distributor.max_recv_msg_size: Size<usize>,
    "distributor.max_decompressed_size" => distributor.max_decompressed_size: Size<usize>,
    "distributor.otlp_config.default_resource_attributes_as_index_labels" =>
        distributor.otlp_resource_attributes_as_index_labels: TextList,
    "ingester.log_memory_mb" => ingester.log_memory_mb: Integer<u32>,
    "ingester.max_chunk_age" => ingester.max_chunk_age: TimeSpan,
    "ingester.max_block_age" => ingester.max_block_age: TimeSpan,
    "ingester.target_block_mb" => ingester.target_block_mb: Integer<u32>,
    "ingester.min_block_mb" => ingester.min_block_mb: Integer<u32>,
    "ingester.max_held_mb" => ingester.max_held_mb: Integer<u32>,
    "ingester.wal.enabled" => ingester.wal.enabled: Flag,
    "ingester.wal.dir" => ingester.wal.dir: FilePath,
    "ingester.wal.sync" => ingester.wal.sync: Choice<_>,
    "ingester.wal.sync_interval" => ingester.wal.sync_interval: TimeSpan,
    "ingester.wal.segment_mb" => ingester.wal.segment_mb: Integer<u32>,
    "ingester.wal.keep_mb" => ingester.wal.keep_mb: Integer<u32>,
    "ingester.wal.max_mb" => ingester.wal.max_mb: Integer<u32>,
    "ingester.wal.flush_on_shutdown" => ingester.wal.flush_on_shutdown: OptionalFlag,
    "ingester.replication_timeout" => ingester.replication_timeout: TimeSpan,
    "ingester.copies_max_mb" => ingester.copies_max_mb: Integer<u32>,
    "ingester.orphan_after" => ingester.orphan_after: TimeSpan,
    "storage.url" => storage.url: Text,
    "storage.max_bytes" => storage.max_bytes: Size<u64>,
    "storage.cache_mb" => storage.cache_mb: Integer<u32>,
    "storage.request_timeout" => storage.request_timeout: TimeSpan,
    "storage.s3.endpoint" => storage.s3.endpoint: Text,
    "storage.s3.region" => storage.s3.region: Text,
    "storage.s3.force_path_style" => storage.s3.force_path_style: OptionalFlag,
    "storage.s3.allow_http" => storage.s3.allow_http: OptionalFlag,
    "storage.s3.access_key_id" => storage.s3.access_key_id: Text,
    "storage.s3.secret_access_key" => storage.s3.secret_access_key: Secret,
    "compactor.retention_enabled" => compactor.retention_enabled: Flag,
    "compactor.compaction_interval" => compactor.compaction_interval: TimeSpan,
    "compactor.retention_delete_delay" => compactor.retention_delete_delay: TimeSpan,
    "compactor.delete_request_cancel_period" => compactor.delete_request_cancel_period: TimeSpan,
    "querier.tail_max_duration" => querier.tail_max_duration: TimeSpan,
    "querier.feed_ring_mb" => querier.feed_ring_mb: Integer<u32>,
    "querier.feed_merge_mb" => querier.feed_merge_mb: Integer<u32>,
    "querier.query_memory_mb" => querier.query_memory_mb: Integer<u32>,
    "querier.multi_tenant_queries_enabled" => querier.multi_tenant_queries_enabled: Flag,
    "querier.allow_partial" => querier.allow_partial: Flag,
    "querier.resume_secret" => querier.resume_secret: Secret,
    "frontend.max_body_size" => frontend.max_body_size: Size<usize>,
    "frontend.max_outstanding_per_tenant" => frontend.max_outstanding_per_tenant: Integer<usize>,
    "frontend.compress_responses" => frontend.compress_responses: Flag,
    "runtime_config.file" => runtime_config.files: TextList,
    "runtime_config.period" => runtime_config.period: TimeSpan,
};

/// The limits in `limits_config`. `overrides` can set them per tenant.
pub(super) const LIMIT_KEYS: &[Key<Limits>] = keys! { Limits;
    "ingestion_rate_mb" => ingestion_rate_mb: Mebibytes,
    "ingestion_burst_size_mb" => ingestion_burst_size_mb: Mebibytes,
    "max_line_size" => max_line_size: Size<usize>,
    "max_line_size_truncate" => max_line_size_truncate: Flag,
    "max_label_name_length" => max_label_name_length: Integer<usize>,
    "max_label_value_length" => max_label_value_length: Integer<usize>,
    "max_label_names_per_series" => max_label_names_per_series: Integer<usize>,
    "max_global_streams_per_user" => max_global_streams_per_user: Integer<usize>,
    "per_stream_rate_limit" => per_stream_rate_limit: Size<u64>,
    "per_stream_rate_limit_burst" => per_stream_rate_limit_burst: Size<u64>,
    "reject_old_samples" => reject_old_samples: Flag,
    "reject_old_samples_max_age" => reject_old_samples_max_age: TimeSpan,
    "creation_grace_period" => creation_grace_period: TimeSpan,
    "allow_structured_metadata" => allow_structured_metadata: Flag,
    "max_structured_metadata_size" => max_structured_metadata_size: Size<usize>,
    "max_structured_metadata_entries_count" => max_structured_metadata_entries_count: Integer<usize>,
    "discover_service_name" => discover_service_name: TextList,
    "discover_log_levels" => discover_log_levels: Flag,
    "increment_duplicate_timestamp" => increment_duplicate_timestamp: Flag,
    "max_entries_limit_per_query" => max_entries_limit_per_query: Integer<u32>,
    "max_query_series" => max_query_series: Integer<usize>,
    "max_query_length" => max_query_length: TimeSpan,
    "max_query_lookback" => max_query_lookback: TimeSpan,
    "max_query_range" => max_query_range: TimeSpan,
    "max_query_bytes_read" => max_query_bytes_read: Size<u64>,
    "max_query_parallelism" => max_query_parallelism: Integer<usize>,
    "query_timeout" => query_timeout: TimeSpan,
    "max_streams_matchers_per_query" => max_streams_matchers_per_query: Integer<usize>,
    "max_concurrent_tail_requests" => max_concurrent_tail_requests: Integer<u32>,
    "volume_enabled" => volume_enabled: Flag,
    "volume_max_series" => volume_max_series: Integer<usize>,
    "retention_period" => retention_period: TimeSpan,
    "retention_stream" => retention_stream: RetentionRules,
    "deletion_mode" => deletion_mode: Choice<_>,
};
