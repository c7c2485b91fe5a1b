global:
  scrape_interval: 15s
rule_files: [alerts.yaml]
scrape_configs:
  - job_name: tailwater
    static_configs:
      - targets:
          - ingester-0:3100
          - ingester-1:3100
          - ingester-2:3100
          - querier-0:3100
          - querier-1:3100
