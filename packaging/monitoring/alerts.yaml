# Alert rules for Prometheus. docs/operate/monitoring.md describes how to use them. The job that
# scrapes the members must have the name "etcd".
groups:
  - name: etcd
    rules:
      - alert: EtcdMemberDown
        expr: up{job="etcd"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not responding"
          action: Restart or replace the member. A three-member cluster stops accepting writes if it loses another one.
          runbook_url: docs/operate/troubleshooting.md#a-member-is-down
      - alert: EtcdNoLeader
        expr: etcd_server_has_leader{job="etcd"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no leader and cannot accept writes"
          action: Restart enough members to form a quorum, and check the network between them.
          runbook_url: docs/operate/troubleshooting.md#there-is-no-leader
      - alert: EtcdLeaderChanges
        expr: increase(etcd_server_leader_changes_seen_total{job="etcd"}[15m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} saw {{ $value | humanize }} leader changes in 15 minutes"
          action: Check for slow disks, CPU saturation and network problems.
          runbook_url: docs/operate/troubleshooting.md#the-leader-changes-often
      - alert: EtcdDiskSlow
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd"}[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the 99th percentile of WAL sync latency is {{ $value | humanizeDuration }}"
          action: Move the member to a faster or dedicated disk.
          runbook_url: docs/operate/troubleshooting.md#a-disk-is-slow
      - alert: EtcdNetworkSlow
        expr: histogram_quantile(0.99, rate(etcd_network_peer_round_trip_time_seconds_bucket{job="etcd"}[5m])) > 0.15
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} to {{ $labels.To }}: the 99th percentile of round-trip time is {{ $value | humanizeDuration }}"
          action: Check the network, or raise --heartbeat-interval and --election-timeout.
          runbook_url: docs/operate/troubleshooting.md#the-network-is-slow
      - alert: EtcdQuota
        expr: keelson_server_quota_warning_percent{job="etcd"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses more than {{ $value }}% of its space quota"
          action: Compact old history or raise --quota-backend-bytes. Writes are rejected once the quota is reached.
          runbook_url: docs/operate/troubleshooting.md#the-quota-is-filling-up
      - alert: EtcdHistory
        expr: sum by (job, instance) (keelson_keyspace_bytes{job="etcd", state="history"}) / on (job, instance) (etcd_server_quota_backend_bytes{job="etcd"} > 0) > 0.4
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value | humanizePercentage }} of the space quota is used by old revisions"
          action: Run etcdctl du to see which keys they belong to, then compact. Kubernetes compacts every 5 minutes; other clusters need --auto-compaction-retention.
          runbook_url: docs/operate/troubleshooting.md#the-quota-is-filling-up
      - alert: EtcdRecoveredPanic
        expr: increase(keelson_recovered_panics_total{job="etcd"}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} recovered from a panic; some metrics or status reports may be missing"
          action: The member keeps serving. Report the stack in the log line "recovered from a panic" as a bug.
          runbook_url: docs/operate/troubleshooting.md#a-member-recovered-from-a-panic
      - alert: EtcdAlarm
        expr: etcd_debugging_server_alarms{job="etcd"} > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the {{ $labels.alarm_type }} alarm is active"
          action: See docs/operate/maintenance.md for how to resolve each alarm.
          runbook_url: docs/operate/troubleshooting.md#an-alarm-is-raised
      - alert: EtcdDiskFull
        expr: keelson_server_disk_full{job="etcd"} > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the disk is full, so writes are rejected"
          action: Free up disk space. Writes resume automatically.
          runbook_url: docs/operate/troubleshooting.md#a-disk-is-full
      - alert: EtcdCertificateEnds
        expr: keelson_certificate_expiry_timestamp_seconds{job="etcd"} - time() < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the {{ $labels.endpoint }} certificate expires in {{ $value | humanizeDuration }}"
          action: Replace the certificate files. New connections use them without a restart.
          runbook_url: docs/operate/troubleshooting.md#a-certificate-expires-soon
      - alert: EtcdTLSReloadFailed
        expr: increase(keelson_tls_reload_failures_total{job="etcd"}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: a changed {{ $labels.endpoint }} TLS file could not be loaded"
          action: Run `etcdctl tls status --cluster` to find the file, and correct it before the member restarts.
          runbook_url: docs/operate/troubleshooting.md#a-tls-file-cannot-be-loaded
      - alert: EtcdEncryptionKeyDown
        expr: keelson_encryption_key_source_up{job="etcd"} == 0
        for: 1h
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot fetch its encryption key and would fail to restart"
          action: Do not restart the member. Restore access to the key file or KMS named by --encryption-key. The member's log shows the error.
          runbook_url: docs/operate/troubleshooting.md#the-encryption-key-is-unavailable
      - alert: EtcdDataKeyOld
        expr: >-
          keelson_encryption_data_key_age_seconds{job="etcd"} > (2 * keelson_encryption_data_key_rotation_seconds > 0)
          and keelson_encryption_enabled == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the newest data key is {{ $value | humanizeDuration }} old"
          action: The key should have been rotated after --encryption-rotation. Check the member's log for the cause.
          runbook_url: docs/operate/troubleshooting.md#encryption-is-not-making-progress
      - alert: EtcdPlaintextLeft
        expr: >-
          (keelson_encryption_plaintext_bytes{job="etcd"} >= keelson_encryption_plaintext_bytes offset 1h) > 0
          and keelson_encryption_enabled == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value | humanize1024 }}B is still unencrypted, with no progress in the last hour"
          action: If the member was migrated from etcd, delete etcd's files (see docs/operate/encryption.md). Otherwise, check the member's log for the cause.
          runbook_url: docs/operate/troubleshooting.md#encryption-is-not-making-progress
      - alert: EtcdVitalRequestsWait
        expr: histogram_quantile(0.99, rate(keelson_admission_wait_seconds_bucket{job="etcd", lane="vital"}[2m])) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: leader elections or lease revocations are queued for more than 100 ms"
          action: "Run `etcdctl top --waiting` to find the clients involved. See docs/operate/fairness.md."
          runbook_url: docs/operate/troubleshooting.md#requests-are-queued-or-rejected
      - alert: EtcdRequestsRefused
        expr: rate(keelson_admission_refused_total{job="etcd"}[2m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is rejecting requests"
          action: "Run `etcdctl top --waiting` to see which clients are affected and why."
          runbook_url: docs/operate/troubleshooting.md#requests-are-queued-or-rejected
      - alert: EtcdLimitsFileInvalid
        expr: keelson_admission_limits_invalid{job="etcd"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the limits file is invalid and was not loaded"
          action: "Run `etcdctl top --waiting` to find the invalid line. Fix it before the next restart, or the member will run without limits."
          runbook_url: docs/operate/troubleshooting.md#the-limits-file-is-invalid
      - alert: EtcdMemoryLow
        expr: keelson_server_memory_low{job="etcd"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the index has outgrown the memory limit"
          action: Raise the memory limit, or delete keys and compact the history. See docs/operate/memory.md.
          runbook_url: docs/operate/troubleshooting.md#the-memory-limit-is-too-low
      - alert: EtcdClientsResetForMemory
        expr: rate(keelson_memory_resets_total{job="etcd"}[5m]) + rate(keelson_memory_evictions_total{job="etcd"}[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps closing streams or connections to free memory"
          action: "Run `etcdctl top --sort memory` to find the client. See docs/operate/memory.md."
          runbook_url: docs/operate/troubleshooting.md#clients-are-disconnected-to-free-memory
      - alert: EtcdForwardedWritesDropped
        # The window is shorter than the waiting time, so that a single burst does not fire the alert.
        expr: rate(keelson_server_forwarded_dropped_total{job="etcd"}[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps dropping writes that other members forward, so their clients time out"
          action: Free up disk space on the member, raise its memory limit, or send fewer writes at once.
          runbook_url: docs/operate/troubleshooting.md#forwarded-writes-are-dropped
      - alert: EtcdDiskDamage
        expr: increase(keelson_scrub_damage_total{job="etcd"}[1d]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: found damaged files ({{ $labels.kind }})"
          action: Run `etcdctl scrub status` and see docs/operate/maintenance.md. A disk that has damaged files is likely to do so again.
          runbook_url: docs/operate/troubleshooting.md#files-are-damaged
      - alert: EtcdMembersDiffer
        expr: keelson_digest_mismatch{job="etcd"} > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has data that differs from {{ $value }} other members"
          action: Clients may read incorrect data unless the affected member has stopped serving. See "Members that differ" in docs/operate/maintenance.md.
          runbook_url: docs/operate/troubleshooting.md#members-have-different-data
      - alert: EtcdRepairFailed
        expr: increase(keelson_repairs_total{job="etcd", result="failure"}[1d]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: a damaged file ({{ $labels.kind }}) could not be repaired"
          action: Replace the member instead of restarting it. Run `etcdctl scrub status` to see which file is damaged.
          runbook_url: docs/operate/troubleshooting.md#files-are-damaged
      - alert: EtcdMemberWaiting
        expr: keelson_autopilot_state{job="etcd", state="waiting"} == 1
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has been waiting to start or join a cluster for ten minutes"
          action: Run `etcdctl cluster status` to see what it is waiting for.
          runbook_url: docs/operate/troubleshooting.md#a-member-is-waiting-to-join
      - alert: EtcdClusterRecovered
        # The second part covers a member that recovered before Prometheus first saw its counter.
        expr: >-
          increase(keelson_autopilot_actions_total{job="etcd", action=~"recover|restore"}[1h]) > 0
          or (keelson_autopilot_actions_total{job="etcd", action=~"recover|restore"} > 0
          unless last_over_time(keelson_autopilot_actions_total[1d] offset 1h))
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} rebuilt the cluster ({{ $labels.action }}), so recent writes may be lost"
          action: Check the member's log for how recent the data is, and find out why the disks were lost.
          runbook_url: docs/operate/troubleshooting.md#the-cluster-was-rebuilt
      - alert: EtcdBootstrapPermitted
        # Aggregating keeps a restart of one member from resetting the day.
        expr: max by (job) (keelson_autopilot_may_bootstrap{job="etcd"}) == 1
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: the members have been allowed to create an empty cluster for a day
          action: If all disks were lost, the cluster could come back empty. Set --bootstrap-until (bootstrapUntil in the Helm chart) to never, and restart the members.
          runbook_url: docs/operate/troubleshooting.md#an-empty-cluster-is-still-permitted
      - alert: EtcdNoFailureTolerance
        # A cluster of one never tolerates a failure, so it is left out.
        expr: >-
          max by (job) (keelson_autopilot_failure_tolerance{job="etcd"}) < 1
          and count by (job) (up{job="etcd"}) > 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: the cluster would stop if one more member failed
          action: Run `etcdctl cluster status` to see which members are unhealthy. Do not restart the others.
          runbook_url: docs/operate/troubleshooting.md#a-member-is-down
      - alert: EtcdAuthFileNotInForce
        expr: keelson_auth_file_in_force{job="etcd"} == 0
        for: 15m # members have different files during a rollout
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the users and roles in --auth-file have not been applied"
          action: Run `etcdctl auth status` to find the cause.
          runbook_url: docs/operate/troubleshooting.md#the-users-file-is-not-in-force
