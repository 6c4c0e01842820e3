# promtool test rules alerts_test.yaml
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - name: memory
    interval: 1m
    input_series:
      - {series: 'keelson_server_memory_low{job="etcd", instance="m1"}', values: '0x30 1x30'}
      - {series: 'keelson_memory_resets_total{job="etcd", instance="m1"}', values: '0x5 1x25 2+1x30'}
      - {series: 'keelson_memory_evictions_total{job="etcd", instance="m1"}', values: '0x62'}
    alert_rule_test:
      - {eval_time: 33m, alertname: EtcdMemoryLow}
      - eval_time: 40m
        alertname: EtcdMemoryLow
        exp_alerts:
          - exp_labels: {severity: warning, job: etcd, instance: m1}
            exp_annotations:
              summary: "m1: the index has outgrown the memory limit"
              action: Raise the memory limit, or delete keys and compact the history. See docs/operate/memory.md.
              runbook_url: docs/operate/troubleshooting.md#the-memory-limit-is-too-low
      - {eval_time: 17m, alertname: EtcdClientsResetForMemory}
      - eval_time: 45m
        alertname: EtcdClientsResetForMemory
        exp_alerts:
          - exp_labels: {severity: warning, job: etcd, instance: m1}
            exp_annotations:
              summary: "m1 keeps closing streams or connections to free memory"
              action: "Run `etcdctl top --sort memory` to find the client. See docs/operate/memory.md."
              runbook_url: docs/operate/troubleshooting.md#clients-are-disconnected-to-free-memory
  - name: a TLS file that cannot be loaded
    interval: 1m
    input_series:
      - {series: 'keelson_tls_reload_failures_total{job="etcd", instance="m1", endpoint="peer"}', values: '0x5 1x70'}
    alert_rule_test:
      - {eval_time: 5m, alertname: EtcdTLSReloadFailed}
      - eval_time: 7m
        alertname: EtcdTLSReloadFailed
        exp_alerts:
          - exp_labels: {severity: warning, job: etcd, instance: m1, endpoint: peer}
            exp_annotations:
              summary: "m1: a changed peer TLS file could not be loaded"
              action: Run `etcdctl tls status --cluster` to find the file, and correct it before the member restarts.
              runbook_url: docs/operate/troubleshooting.md#a-tls-file-cannot-be-loaded
      - {eval_time: 70m, alertname: EtcdTLSReloadFailed}
  - name: dropped writes
    interval: 1m
    input_series:
      - {series: 'keelson_server_forwarded_dropped_total{job="etcd", instance="m1"}', values: '0x5 9x25 10+1x30'}
    alert_rule_test:
      - {eval_time: 8m, alertname: EtcdForwardedWritesDropped}
      - {eval_time: 17m, alertname: EtcdForwardedWritesDropped}
      - eval_time: 45m
        alertname: EtcdForwardedWritesDropped
        exp_alerts:
          - exp_labels: {severity: warning, job: etcd, instance: m1}
            exp_annotations:
              summary: "m1 keeps dropping writes that other members forward, so their clients time out"
              action: Free up disk space on the member, raise its memory limit, or send fewer writes at once.
              runbook_url: docs/operate/troubleshooting.md#forwarded-writes-are-dropped
  - name: a backlog and limits
    interval: 1m
    input_series:
      - {series: 'keelson_admission_wait_seconds_bucket{job="etcd", instance="m1", lane="vital", le="0.0512"}', values: '0+10x30 300x30'}
      - {series: 'keelson_admission_wait_seconds_bucket{job="etcd", instance="m1", lane="vital", le="0.2048"}', values: '0+10x60'}
      - {series: 'keelson_admission_wait_seconds_bucket{job="etcd", instance="m1", lane="vital", le="+Inf"}', values: '0+10x60'}
      - {series: 'keelson_admission_refused_total{job="etcd", instance="m1", lane="bulk", reason="limit"}', values: '0x30 1+1x30'}
      - {series: 'keelson_admission_limits_invalid{job="etcd", instance="m1"}', values: '0x30 1x30'}
    alert_rule_test:
      - {eval_time: 33m, alertname: EtcdVitalRequestsWait}
      - eval_time: 40m
        alertname: EtcdVitalRequestsWait
        exp_alerts:
          - exp_labels: {severity: warning, job: etcd, instance: m1, lane: vital}
            exp_annotations:
              summary: "m1: leader elections or lease revocations are queued for more than 100 ms"
              action: "Run `etcdctl top --waiting` to find the clients involved. See docs/operate/fairness.md."
              runbook_url: docs/operate/troubleshooting.md#requests-are-queued-or-rejected
      - {eval_time: 33m, alertname: EtcdRequestsRefused}
      - eval_time: 40m
        alertname: EtcdRequestsRefused
        exp_alerts:
          - exp_labels: {severity: warning, job: etcd, instance: m1, lane: bulk, reason: limit}
            exp_annotations:
              summary: "m1 is rejecting requests"
              action: "Run `etcdctl top --waiting` to see which clients are affected and why."
              runbook_url: docs/operate/troubleshooting.md#requests-are-queued-or-rejected
      - {eval_time: 33m, alertname: EtcdLimitsFileInvalid}
      - eval_time: 40m
        alertname: EtcdLimitsFileInvalid
        exp_alerts:
          - exp_labels: {severity: warning, job: etcd, instance: m1}
            exp_annotations:
              summary: "m1: the limits file is invalid and was not loaded"
              action: "Run `etcdctl top --waiting` to find the invalid line. Fix it before the next restart, or the member will run without limits."
              runbook_url: docs/operate/troubleshooting.md#the-limits-file-is-invalid
  - interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="m1"}', values: '0x20'}
      - {series: 'up{job="etcd", instance="m2"}', values: '1x20'}
      - {series: 'etcd_server_has_leader{job="etcd", instance="m2"}', values: '1x9 0x10'}
      - {series: 'etcd_server_leader_changes_seen_total{job="etcd", instance="m2"}', values: '1x20'}
      - {series: 'keelson_server_quota_warning_percent{job="etcd", instance="m2"}', values: '0x9 80x10'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", instance="m2", le="0.256"}', values: '0x20'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", instance="m2", le="0.512"}', values: '0+10x20'}
      - {series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd", instance="m2", le="+Inf"}', values: '0+10x20'}
      - {series: 'keelson_server_disk_full{job="etcd", instance="m2"}', values: '0x9 1x10'}
      - {series: 'keelson_keyspace_bytes{job="etcd", instance="m2", state="history"}', values: '50x80'}
      - {series: 'keelson_keyspace_bytes{job="etcd", instance="m2", state="live"}', values: '20x80'}
      - {series: 'keelson_recovered_panics_total{job="etcd", instance="m2"}', values: '0x9 1x10'}
      - {series: 'etcd_server_quota_backend_bytes{job="etcd", instance="m2"}', values: '100x80'}
    alert_rule_test:
      - {eval_time: 9m, alertname: EtcdRecoveredPanic}
      - eval_time: 10m
        alertname: EtcdRecoveredPanic
        exp_alerts:
          - exp_labels: {severity: warning, job: etcd, instance: m2}
            exp_annotations:
              summary: "m2 recovered from a panic; some metrics or status reports may be missing"
              action: The member keeps serving. Report the stack in the log line "recovered from a panic" as a bug.
              runbook_url: docs/operate/troubleshooting.md#a-member-recovered-from-a-panic
      - {eval_time: 59m, alertname: EtcdHistory}
      - eval_time: 61m
        alertname: EtcdHistory
        exp_alerts:
          - exp_labels: {severity: warning, job: etcd, instance: m2}
            exp_annotations:
              summary: "m2: 50% of the space quota is used by old revisions"
              action: Run etcdctl du to see which keys they belong to, then compact. Kubernetes compacts every 5 minutes; other clusters need --auto-compaction-retention.
              runbook_url: docs/operate/troubleshooting.md#the-quota-is-filling-up
      - {eval_time: 9m, alertname: EtcdDiskFull}
      - eval_time: 10m
        alertname: EtcdDiskFull
        exp_alerts:
          - exp_labels: {severity: critical, job: etcd, instance: m2}
            exp_annotations:
              summary: "m2: the disk is full, so writes are rejected"
              action: Free up disk space. Writes resume automatically.
              runbook_url: docs/operate/troubleshooting.md#a-disk-is-full
      - {eval_time: 4m, alertname: EtcdMemberDown}
      - eval_time: 6m
        alertname: EtcdMemberDown
        exp_alerts:
          - exp_labels: {severity: warning, job: etcd, instance: m1}
            exp_annotations:
              summary: m1 is not responding
              action: Restart or replace the member. A three-member cluster stops accepting writes if it loses another one.
              runbook_url: docs/operate/troubleshooting.md#a-member-is-down
      - {eval_time: 9m, alertname: EtcdNoLeader}
      - eval_time: 12m
        alertname: EtcdNoLeader
        exp_alerts:
          - exp_labels: {severity: critical, job: etcd, instance: m2}
            exp_annotations:
              summary: "m2 has no leader and cannot accept writes"
              action: Restart enough members to form a quorum, and check the network between them.
              runbook_url: docs/operate/troubleshooting.md#there-is-no-leader
      - {eval_time: 20m, alertname: EtcdLeaderChanges}
      - eval_time: 20m
        alertname: EtcdQuota
        exp_alerts:
          - exp_labels: {severity: warning, job: etcd, instance: m2}
            exp_annotations:
              summary: m2 uses more than 80% of its space quota
              action: Compact old history or raise --quota-backend-bytes. Writes are rejected once the quota is reached.
              runbook_url: docs/operate/troubleshooting.md#the-quota-is-filling-up
      - eval_time: 15m
        alertname: EtcdDiskSlow
        exp_alerts:
          - exp_labels: {severity: warning, job: etcd, instance: m2}
            exp_annotations:
              summary: "m2: the 99th percentile of WAL sync latency is 509.4ms"
              action: Move the member to a faster or dedicated disk.
              runbook_url: docs/operate/troubleshooting.md#a-disk-is-slow
  - interval: 1m
    input_series: # m1 is in trouble, m2 is not, m3 is being decrypted, m4 makes no new data keys
      - {series: 'keelson_encryption_enabled{job="etcd", instance="m1"}', values: '1x90'}
      - {series: 'keelson_encryption_enabled{job="etcd", instance="m2"}', values: '1x90'}
      - {series: 'keelson_encryption_enabled{job="etcd", instance="m3"}', values: '0x90'}
      - {series: 'keelson_encryption_enabled{job="etcd", instance="m4"}', values: '1x90'}
      - {series: 'keelson_encryption_key_source_up{job="etcd", instance="m1"}', values: '1x9 0x90'}
      - {series: 'keelson_encryption_key_source_up{job="etcd", instance="m2"}', values: '0x50 1x50'}
      - {series: 'keelson_encryption_data_key_age_seconds{job="etcd", instance="m1"}', values: '1209000+60x90'}
      - {series: 'keelson_encryption_data_key_age_seconds{job="etcd", instance="m2"}', values: '600000+60x90'}
      - {series: 'keelson_encryption_data_key_age_seconds{job="etcd", instance="m3"}', values: '9000000+60x90'}
      - {series: 'keelson_encryption_data_key_age_seconds{job="etcd", instance="m4"}', values: '9000000+60x90'}
      - {series: 'keelson_encryption_data_key_rotation_seconds{job="etcd", instance="m1"}', values: '604800x90'}
      - {series: 'keelson_encryption_data_key_rotation_seconds{job="etcd", instance="m2"}', values: '604800x90'}
      - {series: 'keelson_encryption_data_key_rotation_seconds{job="etcd", instance="m3"}', values: '604800x90'}
      - {series: 'keelson_encryption_data_key_rotation_seconds{job="etcd", instance="m4"}', values: '0x90'}
      - {series: 'keelson_encryption_plaintext_bytes{job="etcd", instance="m1"}', values: '9000000x9 3145728x90'}
      - {series: 'keelson_encryption_plaintext_bytes{job="etcd", instance="m2"}', values: '9000000-100000x89 0x9'}
      - {series: 'keelson_encryption_plaintext_bytes{job="etcd", instance="m3"}', values: '0+100000x90'}
    alert_rule_test:
      - {eval_time: 1h, alertname: EtcdEncryptionKeyDown}
      - eval_time: 1h10m
        alertname: EtcdEncryptionKeyDown
        exp_alerts:
          - exp_labels: {severity: critical, job: etcd, instance: m1}
            exp_annotations:
              summary: "m1 cannot fetch its encryption key and would fail to restart"
              action: Do not restart the member. Restore access to the key file or KMS named by --encryption-key. The member's log shows the error.
              runbook_url: docs/operate/troubleshooting.md#the-encryption-key-is-unavailable
      - {eval_time: 10m, alertname: EtcdDataKeyOld}
      - eval_time: 20m
        alertname: EtcdDataKeyOld
        exp_alerts:
          - exp_labels: {severity: warning, job: etcd, instance: m1}
            exp_annotations:
              summary: "m1: the newest data key is 14d 0h 10m 0s old"
              action: The key should have been rotated after --encryption-rotation. Check the member's log for the cause.
              runbook_url: docs/operate/troubleshooting.md#encryption-is-not-making-progress
      - {eval_time: 1h, alertname: EtcdPlaintextLeft}
      - eval_time: 1h10m
        alertname: EtcdPlaintextLeft
        exp_alerts:
          - exp_labels: {severity: warning, job: etcd, instance: m1}
            exp_annotations:
              summary: "m1: 3MiB is still unencrypted, with no progress in the last hour"
              action: If the member was migrated from etcd, delete etcd's files (see docs/operate/encryption.md). Otherwise, check the member's log for the cause.
              runbook_url: docs/operate/troubleshooting.md#encryption-is-not-making-progress
  - interval: 1m
    input_series: # m1 has a bad disk
      - {series: 'keelson_scrub_damage_total{job="etcd", instance="m1", kind="values"}', values: '0x30 1x30'}
      - {series: 'keelson_scrub_damage_total{job="etcd", instance="m2", kind="values"}', values: '1x60'}
      - {series: 'keelson_repairs_total{job="etcd", instance="m1", kind="values", result="failure"}', values: '0x30 1x30'}
      - {series: 'keelson_repairs_total{job="etcd", instance="m2", kind="values", result="success"}', values: '0x30 1x30'}
      - {series: 'keelson_digest_mismatch{job="etcd", instance="m1"}', values: '0x30 2x30'}
      - {series: 'keelson_digest_mismatch{job="etcd", instance="m2"}', values: '0x60'}
    alert_rule_test:
      - {eval_time: 30m, alertname: EtcdDiskDamage}
      - eval_time: 40m
        alertname: EtcdDiskDamage
        exp_alerts:
          - exp_labels: {severity: warning, job: etcd, instance: m1, kind: values}
            exp_annotations:
              summary: "m1: found damaged files (values)"
              action: Run `etcdctl scrub status` and see docs/operate/maintenance.md. A disk that has damaged files is likely to do so again.
              runbook_url: docs/operate/troubleshooting.md#files-are-damaged
      - eval_time: 40m
        alertname: EtcdRepairFailed
        exp_alerts:
          - exp_labels: {severity: critical, job: etcd, instance: m1, kind: values, result: failure}
            exp_annotations:
              summary: "m1: a damaged file (values) could not be repaired"
              action: Replace the member instead of restarting it. Run `etcdctl scrub status` to see which file is damaged.
              runbook_url: docs/operate/troubleshooting.md#files-are-damaged
      - eval_time: 40m
        alertname: EtcdMembersDiffer
        exp_alerts:
          - exp_labels: {severity: critical, job: etcd, instance: m1}
            exp_annotations:
              summary: "m1 has data that differs from 2 other members"
              action: Clients may read incorrect data unless the affected member has stopped serving. See "Members that differ" in docs/operate/maintenance.md.
              runbook_url: docs/operate/troubleshooting.md#members-have-different-data
  - name: a member waits, and another cannot apply its users file
    interval: 1m
    input_series:
      - {series: 'keelson_autopilot_state{job="etcd", instance="m1", state="waiting"}', values: '0x4 1x20'}
      - {series: 'keelson_autopilot_state{job="etcd", instance="m2", state="waiting"}', values: '1x4 0x20'}
      - {series: 'keelson_auth_file_in_force{job="etcd", instance="m2"}', values: '1x4 0x20'}
    alert_rule_test:
      - {eval_time: 14m, alertname: EtcdMemberWaiting}
      - eval_time: 15m
        alertname: EtcdMemberWaiting
        exp_alerts:
          - exp_labels: {severity: critical, job: etcd, instance: m1, state: waiting}
            exp_annotations:
              summary: "m1 has been waiting to start or join a cluster for ten minutes"
              action: Run `etcdctl cluster status` to see what it is waiting for.
              runbook_url: docs/operate/troubleshooting.md#a-member-is-waiting-to-join
      - {eval_time: 19m, alertname: EtcdAuthFileNotInForce}
      - eval_time: 20m
        alertname: EtcdAuthFileNotInForce
        exp_alerts:
          - exp_labels: {severity: warning, job: etcd, instance: m2}
            exp_annotations:
              summary: "m2: the users and roles in --auth-file have not been applied"
              action: Run `etcdctl auth status` to find the cause.
              runbook_url: docs/operate/troubleshooting.md#the-users-file-is-not-in-force
  - name: recoveries, one of which happens before the first scrape
    interval: 1m
    input_series:
      - {series: 'keelson_autopilot_actions_total{job="etcd", instance="m1", action="recover"}', values: '0x9 1x80'}
      - {series: 'keelson_autopilot_actions_total{job="etcd", instance="m2", action="restore"}', values: '_x10 1x80'}
      - {series: 'keelson_autopilot_actions_total{job="etcd", instance="m3", action="promote"}', values: '0+1x90'}
    alert_rule_test:
      - {eval_time: 9m, alertname: EtcdClusterRecovered}
      - eval_time: 11m
        alertname: EtcdClusterRecovered
        exp_alerts:
          - exp_labels: {severity: critical, job: etcd, instance: m1, action: recover}
            exp_annotations:
              summary: "m1 rebuilt the cluster (recover), so recent writes may be lost"
              action: Check the member's log for how recent the data is, and find out why the disks were lost.
              runbook_url: docs/operate/troubleshooting.md#the-cluster-was-rebuilt
          - exp_labels: {severity: critical, job: etcd, instance: m2, action: restore}
            exp_annotations:
              summary: "m2 rebuilt the cluster (restore), so recent writes may be lost"
              action: Check the member's log for how recent the data is, and find out why the disks were lost.
              runbook_url: docs/operate/troubleshooting.md#the-cluster-was-rebuilt
      - {eval_time: 75m, alertname: EtcdClusterRecovered}
  - name: a permit outlasts the restart of a member
    interval: 5m
    input_series:
      - {series: 'keelson_autopilot_may_bootstrap{job="etcd", instance="m1"}', values: '1x100 stale'}
      - {series: 'keelson_autopilot_may_bootstrap{job="etcd", instance="m2"}', values: '_x100 1x200'}
    alert_rule_test:
      - {eval_time: 23h, alertname: EtcdBootstrapPermitted}
      - eval_time: 24h
        alertname: EtcdBootstrapPermitted
        exp_alerts:
          - exp_labels: {severity: warning, job: etcd}
            exp_annotations:
              summary: "the members have been allowed to create an empty cluster for a day"
              action: If all disks were lost, the cluster could come back empty. Set --bootstrap-until (bootstrapUntil in the Helm chart) to never, and restart the members.
              runbook_url: docs/operate/troubleshooting.md#an-empty-cluster-is-still-permitted
  - name: one of three members is down
    interval: 1m
    input_series:
      - {series: 'keelson_autopilot_failure_tolerance{job="etcd", instance="m1"}', values: '1x4 0x20'}
      - {series: 'up{job="etcd", instance="m1"}', values: '1x25'}
      - {series: 'up{job="etcd", instance="m2"}', values: '1x25'}
      - {series: 'up{job="etcd", instance="m3"}', values: '1x4 0x20'}
    alert_rule_test:
      - {eval_time: 19m, alertname: EtcdNoFailureTolerance}
      - eval_time: 20m
        alertname: EtcdNoFailureTolerance
        exp_alerts:
          - exp_labels: {severity: warning, job: etcd}
            exp_annotations:
              summary: "the cluster would stop if one more member failed"
              action: Run `etcdctl cluster status` to see which members are unhealthy. Do not restart the others.
              runbook_url: docs/operate/troubleshooting.md#a-member-is-down
  - name: a cluster of one
    interval: 1m
    input_series:
      - {series: 'keelson_autopilot_failure_tolerance{job="etcd", instance="m1"}', values: '0x25'}
      - {series: 'up{job="etcd", instance="m1"}', values: '1x25'}
    alert_rule_test:
      - {eval_time: 20m, alertname: EtcdNoFailureTolerance}
