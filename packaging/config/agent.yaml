# The keys are the long flags of `tailwater agent --help`.
addr: http://127.0.0.1:3100
disk-buffer: 1GiB
metrics-listen: 127.0.0.1:9080
labels: {env: prod}
sources:
  - journal
  # - docker
  # - source: /var/log/nginx/*.log
  #   labels: {service_name: nginx}
  #   stages: '!= "GET /health"'
