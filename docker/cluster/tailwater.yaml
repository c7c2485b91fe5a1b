# Configuration of all nodes. Settings shared with Loki have the same keys and units.
# docs/configuration.md lists them all. The target is on the command line; names, secrets and zones
# are in the environment (compose.yaml).
auth_enabled: false
data_dir: /var/lib/tailwater

server:
  # In a container the server must listen on all addresses. No port is published: the load balancer
  # forwards to 3100, and only other nodes use 9095 (gRPC) and 7946 (gossip, UDP).
  http_listen_address: 0.0.0.0
  http_listen_port: 3100
  grpc_listen_address: 0.0.0.0
  grpc_listen_port: 9095

memberlist:
  # Name of the cluster. Gossip of other clusters is ignored.
  cluster_label: example
  bind_addr: [0.0.0.0]
  bind_port: 7946
  # Seed members; one reachable seed is enough to find all others. The names are resolved
  # repeatedly.
  join_members: ["ingester-0:7946", "ingester-1:7946", "ingester-2:7946"]

common:
  # Number of ingesters that store a line before the push is acknowledged. With 2, the permanent
  # loss of one ingester loses no lines.
  replication_factor: 2

storage:
  # Object store of all nodes. The credentials are in the environment.
  url: s3://logs/example
  s3:
    endpoint: http://objects:9000
    allow_http: true
    force_path_style: true

ingester:
  # Memory for the newest lines. Queries and tails read older ones from the disk and from blocks.
  log_memory_mb: 512
  # Time after which the WAL of an unreachable ingester is flushed into blocks by a replica.
  orphan_after: 1m

querier:
  # If an ingester and all replicas of its WAL are unreachable, responses have a warning. With
  # false, such queries fail.
  allow_partial: true

limits_config:
  ingestion_rate_mb: 16
  ingestion_burst_size_mb: 32
