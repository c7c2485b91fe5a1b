name: shop
interval: 10s
rules:
  - alert: PaymentsRefused
    expr: sum(count_over_time({env="demo", app="checkout"} |= "payment refused" [1m])) > 3
    keep_firing_for: 1m
    labels:
      severity: page
    annotations:
      summary: '{{ $value }} payments were refused in a minute'
      line: '{{ $labels.__line__ }}'
  - alert: CheckoutOutOfMemory
    expr: '{env="demo", app="checkout"} |= "out of memory"'
    keep_firing_for: 2m
    labels:
      severity: page
    annotations:
      summary: '{{ $labels.pod }} has run out of memory'
      line: '{{ $labels.__line__ }}'
