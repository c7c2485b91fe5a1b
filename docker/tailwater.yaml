# Settings shared with Loki have the same keys and units. docs/configuration.md lists them all.
auth_enabled: false

ingester:
  # Memory for the newest lines. Queries and tails read older ones from the disk and from blocks.
  log_memory_mb: 512

limits_config:
  ingestion_rate_mb: 16
  ingestion_burst_size_mb: 32
