apiVersion: 1
datasources:
  - name: Tailwater
    # Grafana's data source for Loki. Tailwater has the same API.
    type: loki
    access: proxy
    url: http://balancer:3100
    isDefault: true
    jsonData:
      maxLines: 1000
  - name: Prometheus
    type: prometheus
    access: proxy
    url: http://prometheus:9090
