# Alerting rules for Prometheus. Give each cluster or single node a job of its own, whose name begins with `varve`.
# The delays outlast the restart of a node. See docs/operating/observing.md.
groups:
  - name: varve-nodes
    rules:
      - alert: VarveNodeDown
        expr: up{job=~"varve.*"} == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} cannot be scraped'
          runbook: docs/operating/runbooks.md#varvenodedown

      - alert: VarveTargetsMissing
        expr: absent(up{job=~"varve.*"})
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: 'Prometheus knows no node of Varve'
          runbook: docs/operating/runbooks.md#varvetargetsmissing

      - alert: VarveNotLive
        expr: varve_live == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'A component of {{ $labels.instance }} has failed'
          runbook: docs/operating/runbooks.md#varvenotlive

      - alert: VarveNotReady
        expr: varve_ready == 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} is not ready'
          runbook: docs/operating/runbooks.md#varvenotready

      - alert: VarveDegraded
        expr: varve_component_degraded == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'The component {{ $labels.component }} of {{ $labels.instance }} is degraded'
          runbook: docs/operating/runbooks.md#varvedegraded

      - alert: VarveDescriptorsLow
        expr: process_open_fds{job=~"varve.*"} / process_max_fds > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors'
          runbook: docs/operating/runbooks.md#varvedescriptorslow

      - alert: VarveLogLinesDropped
        expr: increase(varve_log_lines_dropped_total[15m]) > 0 or increase(varve_log_lines_lost_total[15m]) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} has dropped {{ $value | humanize }} log lines'
          runbook: docs/operating/runbooks.md#varveloglinesdropped

      - alert: VarveCertificateExpiresSoon
        expr: varve_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The certificate of {{ $labels.server }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}'
          runbook: docs/operating/runbooks.md#varvecertificateexpiressoon

      - alert: VarveCertificateExpiring
        expr: varve_tls_certificate_expiry_timestamp_seconds - time() < 3 * 86400
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: 'The certificate of {{ $labels.server }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}'
          runbook: docs/operating/runbooks.md#varvecertificateexpiring

      - alert: VarveReloadFailed
        expr: varve_tls_reload_failed == 1 or varve_secrets_reload_failed == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} could not reload its certificates or secrets'
          runbook: docs/operating/runbooks.md#varvereloadfailed

  - name: varve-cluster
    rules:
      - alert: VarveNoLeader
        expr: varve_cluster_has_leader == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} has no leader'
          runbook: docs/operating/runbooks.md#varvenoleader

      - alert: VarveReplicaOutOfSync
        expr: |
          # Witnesses have no varve_cluster_has_leader, and the set has at most five members.
          max by (job) (varve_cluster_in_sync_replicas and varve_cluster_is_leader == 1)
          < clamp_max(count by (job) (varve_cluster_has_leader), 5)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Only {{ $value | humanize }} nodes of {{ $labels.job }} are in sync'
          runbook: docs/operating/runbooks.md#varvereplicaoutofsync

      - alert: VarveNodeSlow
        expr: max by (job, node) (varve_cluster_node_slow) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.node }} is much slower than the other nodes of {{ $labels.job }}'
          runbook: docs/operating/runbooks.md#varvenodeslow

      - alert: VarveClockWrong
        expr: max by (job, node) (abs(varve_cluster_clock_offset_seconds)) > 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The clock of {{ $labels.node }} in {{ $labels.job }} is off by {{ $value | humanizeDuration }}'
          runbook: docs/operating/runbooks.md#varveclockwrong

  - name: varve-log
    rules:
      - alert: VarvePartitionStopped
        expr: varve_log_partition_stopped == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.topic }}-{{ $labels.partition }} on {{ $labels.instance }} refuses appends'
          runbook: docs/operating/runbooks.md#varvepartitionstopped

      - alert: VarvePartitionDamaged
        expr: varve_log_partition_damaged == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.topic }}-{{ $labels.partition }} on {{ $labels.instance }} is damaged'
          runbook: docs/operating/runbooks.md#varvepartitiondamaged

      - alert: VarveSlowDisk
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(varve_log_sync_seconds_bucket[5m]))) > 0.1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'One in a hundred disk syncs on {{ $labels.instance }} takes over {{ $value | humanizeDuration }}'
          runbook: docs/operating/runbooks.md#varveslowdisk

      - alert: VarveProjectionStopped
        expr: varve_projection_stopped == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: 'The projection {{ $labels.projection }} on {{ $labels.instance }} has stopped'
          runbook: docs/operating/runbooks.md#varveprojectionstopped

      - alert: VarveProjectionBehind
        expr: varve_projection_lag_seconds > 300
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'The projection {{ $labels.projection }} on {{ $labels.instance }} is {{ $value | humanizeDuration }} behind'
          runbook: docs/operating/runbooks.md#varveprojectionbehind

      - alert: VarveConsumerFallingBehind
        expr: |
          # A consumer that works in batches has peaks, so the lowest values are compared. Groups move with the leader.
          min by (job, kind, consumer, topic, partition) (min_over_time(varve_log_consumer_lag{kind!="snapshot"}[15m]))
          > min by (job, kind, consumer, topic, partition) (min_over_time(varve_log_consumer_lag[15m] offset 15m))
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: 'The consumer {{ $labels.consumer }} is {{ $value | humanize }} records behind in {{ $labels.topic }}'
          runbook: docs/operating/runbooks.md#varveconsumerfallingbehind

      - alert: VarveHistoryHeldBack
        expr: varve_history_held_back == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} keeps more history of {{ $labels.topic }} than its limit'
          runbook: docs/operating/runbooks.md#varvehistoryheldback

      - alert: VarveCopyFailed
        expr: varve_bridge_failed_partitions > 0 or varve_canal_failed_tables > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} cannot copy {{ $value | humanize }} partitions of a bridge or captured tables'
          runbook: docs/operating/runbooks.md#varvecopyfailed

  - name: varve-storage
    rules:
      - alert: VarveSpaceLow
        expr: |
          (varve_data_free_bytes / varve_data_size_bytes
            or varve_files_disk_free_bytes / varve_files_disk_size_bytes and varve_files_disk_online == 1)
          < 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'On {{ $labels.instance }}, {{ or $labels.disk "the data directory" }} has {{ $value | humanizePercentage }} free'
          runbook: docs/operating/runbooks.md#varvespacelow

      - alert: VarveFullInDays
        expr: |
          (varve_data_free_bytes / (-deriv(varve_data_free_bytes[6h]) > 0)
            or varve_files_disk_free_bytes / (-deriv(varve_files_disk_free_bytes[6h]) > 0) and varve_files_disk_online == 1)
          < 3 * 86400
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: 'On {{ $labels.instance }}, {{ or $labels.disk "the data directory" }} will be full in {{ $value | humanizeDuration }}'
          runbook: docs/operating/runbooks.md#varvefullindays

      - alert: VarveFullInHours
        expr: |
          (varve_data_free_bytes / (-deriv(varve_data_free_bytes[30m]) > 0)
            or varve_files_disk_free_bytes / (-deriv(varve_files_disk_free_bytes[30m]) > 0) and varve_files_disk_online == 1)
          < 4 * 3600
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: 'On {{ $labels.instance }}, {{ or $labels.disk "the data directory" }} will be full in {{ $value | humanizeDuration }}'
          runbook: docs/operating/runbooks.md#varvefullinhours

      - alert: VarveDiskOffline
        expr: min by (job, disk) (varve_files_disk_online) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: 'The disk {{ $labels.disk }} of {{ $labels.job }} is not online'
          runbook: docs/operating/runbooks.md#varvediskoffline

      - alert: VarveNoRedundancy
        expr: max by (job) (varve_files_stripes{spare_disks="0"} or varve_files_node_dependent_stripes) > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: '{{ $value | humanize }} stripes of {{ $labels.job }} could be lost with the next disk or node that fails'
          runbook: docs/operating/runbooks.md#varvenoredundancy

      - alert: VarveStripesLost
        expr: max by (job) (varve_files_lost_stripes) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: '{{ $value | humanize }} stripes of {{ $labels.job }} cannot be read'
          runbook: docs/operating/runbooks.md#varvestripeslost

      - alert: VarveVolumesQuarantined
        expr: SeaweedFS_volumeServer_io_quarantine > 0 or SeaweedFS_volumeServer_disk_error_status > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: 'The volume server {{ $labels.instance }} has a failing disk or quarantined volumes'
          runbook: docs/operating/runbooks.md#varvevolumesquarantined

      - alert: VarveBackupBehind
        expr: varve_backup_lag_seconds{kind="records"} > 60 or varve_backup_lag_seconds{kind="content"} > 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The backup of {{ $labels.job }} lacks the {{ $labels.kind }} of the last {{ $value | humanizeDuration }}'
          runbook: docs/operating/runbooks.md#varvebackupbehind

      - alert: VarveBackupOverdue
        expr: time() - max by (job) (varve_backup_last_success_timestamp_seconds) > 26 * 3600
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: 'The last backup of {{ $labels.job }} is {{ $value | humanizeDuration }} old'
          runbook: docs/operating/runbooks.md#varvebackupoverdue

      - alert: VarveScrubOverdue
        expr: |
          # Until the process knows of a pass, the time counts from its start.
          time() - (varve_scrub_last_success_timestamp_seconds
            or 0 * varve_scrub_interval_seconds + ignoring (kind) group_left process_start_time_seconds)
          > 2 * varve_scrub_interval_seconds
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} has not scrubbed its {{ $labels.kind }} for {{ $value | humanizeDuration }}'
          runbook: docs/operating/runbooks.md#varvescruboverdue
