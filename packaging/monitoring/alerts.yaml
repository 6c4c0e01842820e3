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
          summary: "{{ $labels.instance }} does not answer"
          action: Start it, or replace it. With three members, losing one more stops writes.
      - alert: EtcdNoLeader
        expr: etcd_server_has_leader{job="etcd"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no leader: it takes no writes"
          action: Bring back enough members for a majority, and check the network between them.
      - alert: EtcdLeaderChanges
        expr: increase(etcd_server_leader_changes_seen_total{job="etcd"}[15m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} saw {{ $value | humanize }} changes of the leader in 15 minutes"
          action: Look for a slow disk, a busy processor or a bad network.
      - alert: EtcdDiskSlow
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job="etcd"}[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: a sync of the raft log takes {{ $value | humanizeDuration }}"
          action: Give the member a faster disk, or one of its own.
      - alert: EtcdNetworkSlow
        expr: histogram_quantile(0.99, rate(etcd_network_peer_round_trip_time_seconds_bucket{job="etcd"}[5m])) > 0.15
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} to {{ $labels.To }}: a round trip takes {{ $value | humanizeDuration }}"
          action: Check the network, or raise --heartbeat-interval and --election-timeout.
      - alert: EtcdQuota
        expr: keelson_server_quota_warning_percent{job="etcd"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses more than {{ $value }} % of its quota"
          action: Compact old history or raise --quota-backend-bytes. At 100 % writes are refused.
      - alert: EtcdHistory
        expr: sum by (job, instance) (keelson_keyspace_bytes{job="etcd", state="history"}) / on (job, instance) (etcd_server_quota_backend_bytes{job="etcd"} > 0) > 0.4
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value | humanizePercentage }} of the space quota is history"
          action: See with etcdctl du whose it is, and compact. Kubernetes does so every 5 minutes; others need --auto-compaction-retention.
      - alert: EtcdRecoveredPanic
        expr: increase(keelson_recovered_panics_total{job="etcd"}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} recovered from a panic; some metrics or status reports may be missing"
          action: The member keeps serving. Report the stack in the log line "recovered from a panic" as a bug.
      - alert: EtcdAlarm
        expr: etcd_debugging_server_alarms{job="etcd"} > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the alarm {{ $labels.alarm_type }} is raised"
          action: docs/operate/maintenance.md describes what to do.
      - alert: EtcdDiskFull
        expr: keelson_server_disk_full{job="etcd"} > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the disk is full, writes are refused"
          action: Make room on the disk. Writes go on by themselves.
      - alert: EtcdCertificateEnds
        expr: keelson_certificate_expiry_timestamp_seconds{job="etcd"} - time() < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the {{ $labels.endpoint }} certificate ends in {{ $value | humanizeDuration }}"
          action: Replace the files. New ones are used from the next connection on.
      - alert: EtcdEncryptionKeyDown
        expr: keelson_encryption_key_source_up{job="etcd"} == 0
        for: 1h
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot get the key of its data directory: it would not start again"
          action: Do not restart it. Bring back the key file or the KMS that --encryption-key names; the log has the reason.
      - alert: EtcdDataKeyOld
        expr: >-
          keelson_encryption_data_key_age_seconds{job="etcd"} > (2 * keelson_encryption_data_key_rotation_seconds > 0)
          and keelson_encryption_enabled == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the newest data key is {{ $value | humanizeDuration }} old"
          action: It should have been replaced at --encryption-rotation. The log has the reason.
      - alert: EtcdPlaintextLeft
        expr: >-
          (keelson_encryption_plaintext_bytes{job="etcd"} >= keelson_encryption_plaintext_bytes offset 1h) > 0
          and keelson_encryption_enabled == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value | humanize1024 }}B are still plaintext, as many as an hour ago"
          action: Delete etcd's files if the member was adopted (docs/operate/encryption.md). Otherwise the log has the reason.
      - alert: EtcdVitalRequestsWait
        expr: histogram_quantile(0.99, rate(keelson_admission_wait_seconds_bucket{job="etcd", lane="vital"}[2m])) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: leader elections or lease revocations wait for more than 100 ms"
          action: "`etcdctl top --waiting` names the clients. See docs/operate/fairness.md."
      - alert: EtcdRequestsRefused
        expr: rate(keelson_admission_refused_total{job="etcd"}[2m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: requests are refused"
          action: "`etcdctl top --waiting` names the clients and the reason."
      - alert: EtcdLimitsFileInvalid
        expr: keelson_admission_limits_invalid{job="etcd"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the limits file is not used"
          action: "`etcdctl top --waiting` names the line. After a restart no limits would hold."
      - alert: EtcdDiskDamage
        expr: increase(keelson_scrub_damage_total{job="etcd"}[1d]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: damage in files of the kind {{ $labels.kind }}"
          action: See `etcdctl scrub status`, and docs/operate/maintenance.md. A disk that damages files once does it again.
      - alert: EtcdMembersDiffer
        expr: keelson_digest_mismatch{job="etcd"} > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has other data than {{ $value }} other members"
          action: Unless a member has withdrawn, clients may read wrong data. See "Members that differ" in docs/operate/maintenance.md.
      - alert: EtcdRepairFailed
        expr: increase(keelson_repairs_total{job="etcd", result="failure"}[1d]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: a damaged file of the kind {{ $labels.kind }} could not be repaired"
          action: Replace the member before it is started again. `etcdctl scrub status` names the file.
