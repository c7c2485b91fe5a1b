apiVersion: 1
providers:
  - name: Tailwater
    type: file
    options:
      path: /etc/grafana/dashboards
