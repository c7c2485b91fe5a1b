global:
  scrape_interval: 15s
rule_files: [alerts.yaml]
scrape_configs:
  - job_name: tailwater
    static_configs:
      - targets: ["tailwater:3100"]
