# One node, Prometheus with the alert rules, and Grafana. cluster/compose.yaml has several nodes.
#
#   docker compose -f docker/compose.yaml up --build
#
# Grafana: http://localhost:3000, Explore, data source "Tailwater", button "Live".
# The dashboard "Tailwater" shows the metrics of the server.
# Push to http://localhost:3100/loki/api/v1/push.
services:
  tailwater:
    build:
      context: ..
      dockerfile: docker/Dockerfile
    command: ["serve", "--config", "/etc/tailwater.yaml", "--http-listen", "0.0.0.0:3100", "--data-dir", "/var/lib/tailwater"]
    volumes:
      - ./tailwater.yaml:/etc/tailwater.yaml:ro
      - lines:/var/lib/tailwater
    ports:
      - "127.0.0.1:3100:3100"
    # Longer than server.graceful_shutdown_timeout, so that tails end before the process is killed.
    stop_grace_period: 40s
    restart: unless-stopped

  prometheus:
    image: prom/prometheus:v3.5.0
    volumes:
      - ./prometheus.yaml:/etc/prometheus/prometheus.yml:ro
      - ../packaging/prometheus/alerts.yaml:/etc/prometheus/alerts.yaml:ro
    restart: unless-stopped

  grafana:
    image: grafana/grafana:12.3.0
    depends_on: [tailwater, prometheus]
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: Admin
    volumes:
      - ./grafana/tailwater.yaml:/etc/grafana/provisioning/datasources/tailwater.yaml:ro
      - ./grafana/dashboards.yaml:/etc/grafana/provisioning/dashboards/tailwater.yaml:ro
      - ../packaging/grafana:/etc/grafana/dashboards:ro
    ports:
      - "127.0.0.1:3000:3000"
    restart: unless-stopped

volumes:
  lines: {}
