# A cluster: three ingesters with a replication factor of 2, two queriers, a load balancer, one
# object store for all blocks, Prometheus with the alert rules, and Grafana with the dashboard.
#
#   docker compose -f docker/cluster/compose.yaml up --build
#
# The load balancer at http://localhost:3100 forwards pushes to an ingester and all other requests
# to a querier. Grafana: http://localhost:3000, Explore, data source "Tailwater", button "Live".
# http://localhost:3100/ring lists the members, and so does
#
#   docker compose -f docker/cluster/compose.yaml exec querier-0 tailwater cluster
#
# An open tail continues if one of these fails:
#
#   docker compose -f docker/cluster/compose.yaml kill ingester-1   another ingester has its lines
#   docker compose -f docker/cluster/compose.yaml kill querier-0    the other one resumes its tails
#   docker compose -f docker/cluster/compose.yaml stop objects      the WALs have the newest lines
#
# Pushes continue without the object store as well; see docs/storage.md.
#
# All nodes run the same binary with the same configuration (tailwater.yaml). They differ in target
# and name. Each ingester has a volume for its WAL, and must have the same volume and name after a
# restart.

x-node: &node
  build:
    context: ../..
    dockerfile: docker/Dockerfile
  image: tailwater
  depends_on: [objects]
  environment: &environment
    # Authenticates gossip. Replace it by your own secret.
    TAILWATER_CLUSTER_SECRET: change-me-cluster
    # Signs resume tokens. The same on all nodes, so that a tail can resume on any querier.
    TAILWATER_QUERIER_RESUME_SECRET: change-me-tokens
    AWS_ACCESS_KEY_ID: tailwater
    AWS_SECRET_ACCESS_KEY: change-me-objects
    AWS_REGION: us-east-1
  # Longer than server.graceful_shutdown_timeout. Before it exits, a node notifies the other
  # members and its tails, which resume on another node.
  stop_grace_period: 40s
  restart: unless-stopped

services:
  ingester-0:
    <<: *node
    command: ["serve", "--config", "/etc/tailwater.yaml", "--target", "ingester"]
    environment:
      <<: *environment
      TAILWATER_MEMBERLIST_NODE_NAME: ingester-0
      # Rack or availability zone. Nodes of one zone are expected to fail together, so the second
      # replica of a line is stored in another zone.
      TAILWATER_COMMON_INSTANCE_AVAILABILITY_ZONE: a
    volumes: ["./tailwater.yaml:/etc/tailwater.yaml:ro", "ingester-0:/var/lib/tailwater"]

  ingester-1:
    <<: *node
    command: ["serve", "--config", "/etc/tailwater.yaml", "--target", "ingester"]
    environment:
      <<: *environment
      TAILWATER_MEMBERLIST_NODE_NAME: ingester-1
      TAILWATER_COMMON_INSTANCE_AVAILABILITY_ZONE: b
    volumes: ["./tailwater.yaml:/etc/tailwater.yaml:ro", "ingester-1:/var/lib/tailwater"]

  ingester-2:
    <<: *node
    command: ["serve", "--config", "/etc/tailwater.yaml", "--target", "ingester"]
    environment:
      <<: *environment
      TAILWATER_MEMBERLIST_NODE_NAME: ingester-2
      TAILWATER_COMMON_INSTANCE_AVAILABILITY_ZONE: c
    volumes: ["./tailwater.yaml:/etc/tailwater.yaml:ro", "ingester-2:/var/lib/tailwater"]

  # Queriers store nothing. They can be added and removed at any time.
  querier-0:
    <<: *node
    command: ["serve", "--config", "/etc/tailwater.yaml", "--target", "querier"]
    environment:
      <<: *environment
      TAILWATER_MEMBERLIST_NODE_NAME: querier-0
    volumes: ["./tailwater.yaml:/etc/tailwater.yaml:ro"]

  querier-1:
    <<: *node
    command: ["serve", "--config", "/etc/tailwater.yaml", "--target", "querier"]
    environment:
      <<: *environment
      TAILWATER_MEMBERLIST_NODE_NAME: querier-1
    volumes: ["./tailwater.yaml:/etc/tailwater.yaml:ro"]

  # Caddy checks whether nodes are ready and forwards WebSockets by default. It retries a push only
  # if it could not connect to the first node.
  balancer:
    image: caddy:2.10-alpine
    volumes: ["./Caddyfile:/etc/caddy/Caddyfile:ro"]
    ports: ["127.0.0.1:3100:3100"]
    restart: unless-stopped

  # The catalog of blocks is updated by compare-and-swap, so the store must support `If-Match` on a
  # put. MinIO does. Garage does not, because its nodes work without consensus. This is the last
  # published image of MinIO, which is sufficient for trials. In production use the object store of
  # your cloud, or Ceph. docs/storage.md#object-stores lists the requirements.
  objects:
    image: quay.io/minio/minio:RELEASE.2025-09-07T16-13-09Z
    # MinIO treats a directory as a bucket.
    entrypoint: ["sh", "-c", "mkdir -p /data/logs && exec minio server /data"]
    environment:
      MINIO_ROOT_USER: tailwater
      MINIO_ROOT_PASSWORD: change-me-objects
    volumes: ["objects:/data"]
    restart: unless-stopped

  prometheus:
    image: prom/prometheus:v3.5.0
    volumes:
      - ./prometheus.yaml:/etc/prometheus/prometheus.yml:ro
      - ../../packaging/prometheus/alerts.yaml:/etc/prometheus/alerts.yaml:ro
    restart: unless-stopped

  grafana:
    image: grafana/grafana:12.3.0
    depends_on: [balancer, prometheus]
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: Admin
    volumes:
      - ./grafana/tailwater.yaml:/etc/grafana/provisioning/datasources/tailwater.yaml:ro
      - ../grafana/dashboards.yaml:/etc/grafana/provisioning/dashboards/tailwater.yaml:ro
      - ../../packaging/grafana:/etc/grafana/dashboards:ro
    ports: ["127.0.0.1:3000:3000"]
    restart: unless-stopped

volumes:
  ingester-0: {}
  ingester-1: {}
  ingester-2: {}
  objects: {}
