# Limits for benchmarks: high enough for any load generator.
limits_config:
  ingestion_rate_mb: 4096
  ingestion_burst_size_mb: 4096
  per_stream_rate_limit: 4GB
  per_stream_rate_limit_burst: 4GB
  max_global_streams_per_user: 0
  max_concurrent_tail_requests: 0
