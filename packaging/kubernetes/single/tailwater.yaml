data_dir: /var/lib/tailwater

server:
  http_listen_address: '::'
  http_listen_port: 3100
  # A time below terminationGracePeriodSeconds.
  graceful_shutdown_timeout: 30s

# The two limits fit into the volume of 50 GiB, with space for merges. Scale them with the volume.
ingester:
  wal:
    max_mb: 4096
storage:
  # The oldest blocks are deleted at this size.
  max_bytes: 35840MB

# All pods of a cluster share one tenant, so the default limits would be too low.
limits_config:
  ingestion_rate_mb: 64
  ingestion_burst_size_mb: 128
  per_stream_rate_limit: 16MB
  per_stream_rate_limit_burst: 64MB
  max_global_streams_per_user: 100000
