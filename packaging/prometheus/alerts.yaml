# Alert rules of Tailwater. Each alert has a row in docs/monitoring.md, which the packages install
# below /usr/share/doc/tailwater. The thresholds fit the default configuration.
groups:
  - name: tailwater-server
    rules:
      - alert: TailwaterDown
        expr: up{job=~".*tailwater.*"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer."
          runbook: docs/monitoring.md, row TailwaterDown
      - alert: TailwaterRequestsFailing
        expr: |
          sum by (job, instance) (
            rate(tailwater_request_duration_seconds_count{route!="/ready", status_code=~"5.."}[5m])
          ) / sum by (job, instance) (
            rate(tailwater_request_duration_seconds_count{route!="/ready"}[5m])
          ) > 0.05
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} answers more than 5% of requests with status 5xx."
          runbook: docs/monitoring.md, row TailwaterRequestsFailing
      - alert: TailwaterLinesRefused
        expr: sum by (job, reason) (increase(tailwater_discarded_lines_all_tenants_total[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Lines are refused: {{ $labels.reason }}."
          runbook: docs/monitoring.md, row TailwaterLinesRefused
      - alert: TailwaterOpenFilesLow
        expr: |
          (process_open_fds / process_max_fds > 0.7 and on (job, instance) tailwater_build_info)
          or increase(tailwater_connections_refused_total[10m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is near its limit of open files."
          runbook: docs/monitoring.md, row TailwaterOpenFilesLow
      - alert: TailwaterAuthFileUnusable
        expr: increase(tailwater_auth_file_failures_total[5m]) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot use its file of tokens or keys."
          runbook: docs/monitoring.md, row TailwaterAuthFileUnusable
      - alert: TailwaterAuditFailing
        expr: increase(tailwater_audit_failures_total[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not write audit records."
          runbook: docs/monitoring.md, row TailwaterAuditFailing
  - name: tailwater-storage
    rules:
      - alert: TailwaterDiskLow
        expr: tailwater_disk_free_bytes / tailwater_disk_size_bytes < 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Less than 10% of the disk of {{ $labels.instance }} is free."
          runbook: docs/monitoring.md, row TailwaterDiskLow
      - alert: TailwaterWalFailing
        expr: |
          increase(tailwater_wal_append_failures_total[10m]) > 0
          or increase(tailwater_wal_sync_failures_total[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot write its write-ahead log."
          runbook: docs/monitoring.md, row TailwaterWalFailing
      - alert: TailwaterDataDamaged
        expr: |
          tailwater_wal_lost_records_total > 0
          or tailwater_housekeeping_damaged_blocks_total > 0
          or tailwater_housekeeping_failed_audits_total > 0
          or sum without (reason) (increase(tailwater_history_damaged_parts_total[1h])) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has found damaged data."
          runbook: docs/monitoring.md, row TailwaterDataDamaged
      - alert: TailwaterFlushLate
        expr: tailwater_pager_uncovered_age_seconds > 3600
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has lines that are in no block after an hour."
          runbook: docs/monitoring.md, row TailwaterFlushLate
      - alert: TailwaterLinesHeld
        expr: max by (job) (tailwater_pager_held_days) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A manifest or a prefix of the store does not take blocks."
          runbook: docs/monitoring.md, row TailwaterLinesHeld
      - alert: TailwaterLossNotAccepted
        expr: max by (job) (tailwater_wal_unaccepted_losses) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "A write-ahead log has lost lines, and queries warn of them."
          runbook: docs/monitoring.md, row TailwaterLossNotAccepted
      - alert: TailwaterStoreUnsupported
        expr: tailwater_objects_conditional_writes{state="unsupported"} == 1
        labels: {severity: critical}
        annotations:
          summary: "The store of {{ $labels.instance }} has no conditional writes."
          runbook: docs/monitoring.md, row TailwaterStoreUnsupported
      - alert: TailwaterHousekeepingFailing
        expr: increase(tailwater_housekeeping_failures_total[30m]) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The compactor of {{ $labels.instance }} has failed for an hour."
          runbook: docs/monitoring.md, row TailwaterHousekeepingFailing
      - alert: TailwaterHousekeepingSlow
        expr: tailwater_housekeeping_last_round_seconds > 600
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Rounds of the compactor of {{ $labels.instance }} take more than 10 minutes."
          runbook: docs/monitoring.md, row TailwaterHousekeepingSlow
      - alert: TailwaterNewerFormat
        expr: increase(tailwater_history_unknown_format_parts_total{part="footer"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot read blocks of a newer version."
          runbook: docs/monitoring.md, row TailwaterNewerFormat
  - name: tailwater-tails
    rules:
      - alert: TailwaterTailsLosingLines
        expr: increase(tailwater_querier_tail_lines_trimmed_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Tails of {{ $labels.instance }} lose lines that have left the log."
          runbook: docs/monitoring.md, row TailwaterTailsLosingLines
      - alert: TailwaterTailsRefused
        expr: increase(tailwater_querier_tail_refused_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no room for further distinct tails."
          runbook: docs/monitoring.md, row TailwaterTailsRefused
      - alert: TailwaterTailLedgerWrong
        expr: tailwater_querier_tail_invariant_violations_total > 0
        labels: {severity: warning}
        annotations:
          summary: "The ledger of a tail of {{ $labels.instance }} did not balance."
          runbook: docs/monitoring.md, row TailwaterTailLedgerWrong
  - name: tailwater-cluster
    rules:
      - alert: TailwaterReplicasMissing
        expr: tailwater_replication_copies_missing > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The log of {{ $labels.instance }} has too few replicas."
          runbook: docs/monitoring.md, row TailwaterReplicasMissing
      - alert: TailwaterLogsUnreachable
        expr: max by (job) (tailwater_directory_logs_unreachable) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Some lines are on no reachable member."
          runbook: docs/monitoring.md, row TailwaterLogsUnreachable
      - alert: TailwaterNameConflict
        expr: max by (job) (tailwater_membership_name_conflicts) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Two running members have the same name."
          runbook: docs/monitoring.md, row TailwaterNameConflict
      - alert: TailwaterMemberSick
        expr: tailwater_member_trouble > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has the trouble {{ $labels.kind }}."
          runbook: docs/monitoring.md, row TailwaterMemberSick
      - alert: TailwaterClusterTrouble
        expr: max by (job, kind) (tailwater_cluster_trouble{kind!="same_name"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The cluster has the trouble {{ $labels.kind }}."
          runbook: docs/monitoring.md, row TailwaterClusterTrouble
  - name: tailwater-agent
    rules:
      - alert: TailwaterAgentPushesFailing
        expr: |
          (increase(tailwater_agent_retries_total[5m]) > 0 or increase(tailwater_agent_refused_lines_total[5m]) > 0)
          unless increase(tailwater_agent_sent_lines_total[5m]) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The agent {{ $labels.instance }} delivers no lines, because its pushes fail."
          runbook: docs/monitoring.md, row TailwaterAgentPushesFailing
