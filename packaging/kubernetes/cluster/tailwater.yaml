# Configuration of all members. Names, addresses, the store and secrets are in the environment.
data_dir: /var/lib/tailwater

server:
  http_listen_address: '::'
  http_listen_port: 3100
  grpc_listen_port: 9095
  # Time in which an ingester flushes its WAL. With the pause of preStop, it must stay below
  # terminationGracePeriodSeconds.
  graceful_shutdown_timeout: 100s

memberlist:
  bind_port: 7946
  # The headless service, which resolves to all members.
  join_members: ["tailwater-members:7946"]

common:
  replication_factor: 2

# The two limits fit into the volume of 20 GiB. The WAL reaches its limit only while the object
# store is unavailable.
ingester:
  wal:
    max_mb: 6144
  copies_max_mb: 12288

# All pods of a cluster share one tenant, so the default limits would be too low.
limits_config:
  ingestion_rate_mb: 64
  ingestion_burst_size_mb: 128
  per_stream_rate_limit: 16MB
  per_stream_rate_limit_burst: 64MB
  max_global_streams_per_user: 100000
