# Alert rules for clusters with --backup-url. docs/operate/monitoring.md describes how to use them. Only the
# member that makes the backups has these metrics.
groups:
  - name: etcd backups
    rules:
      - alert: EtcdBackupLate
        expr: time() - max by (job) (keelson_backup_last_success_timestamp_seconds{job="etcd", kind="log"}) > 300
        for: 1m # a new leader first reads the repository
        labels: {severity: warning}
        annotations:
          summary: "changes of the last {{ $value | humanizeDuration }} are in no backup"
          action: "`etcdctl backup status` says why."
      - alert: EtcdBaseBackupMissing
        expr: >-
          time() - max by (job) (keelson_backup_last_success_timestamp_seconds{job="etcd", kind="base"}) > 2 * 86400
          or absent(keelson_backup_last_success_timestamp_seconds{job="etcd", kind="base"})
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: there is no backup of the whole state in the last two days
          action: "`etcdctl backup status` says why. Without an answer, check that the members run with --backup-url."
      - alert: EtcdBackupGap
        expr: max by (job) (delta(keelson_backup_gaps{job="etcd"}[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: some changes were compacted before they could be saved
          action: "`etcdctl backup status` shows the times that cannot be restored."
