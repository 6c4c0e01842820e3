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
          summary: "changes from the last {{ $value | humanizeDuration }} have not been backed up"
          action: "Run `etcdctl backup status` to find the cause."
          runbook_url: docs/operate/troubleshooting.md#backups-are-late
      - alert: EtcdBaseBackupMissing
        expr: >-
          time() - max by (job) (keelson_backup_last_success_timestamp_seconds{job="etcd", kind="base"}) > 2 * 86400
          or absent(keelson_backup_last_success_timestamp_seconds{job="etcd", kind="base"})
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: no base backup has succeeded in the last two days
          action: "Run `etcdctl backup status` to find the cause. If it reports nothing, check that the members run with --backup-url."
          runbook_url: docs/operate/troubleshooting.md#backups-are-late
      - alert: EtcdBackupDamaged
        expr: max by (job) (keelson_backup_damaged_files{job="etcd"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: backup files are missing, damaged or foreign
          action: "Run `etcdctl backup check` to see which files are affected."
          runbook_url: docs/operate/troubleshooting.md#backups-are-damaged-or-have-a-gap
      - alert: EtcdBackupGap
        expr: max by (job) (delta(keelson_backup_gaps{job="etcd"}[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: some changes are missing from the backups
          action: "Run `etcdctl backup status` to see which time ranges cannot be restored."
          runbook_url: docs/operate/troubleshooting.md#backups-are-damaged-or-have-a-gap
      - alert: EtcdBackupLaterGeneration
        expr: max by (job) (keelson_backup_later_generations{job="etcd"}) > 0
        labels: {severity: critical}
        annotations:
          summary: the backup repository has a later generation, so another cluster may be running in place of this one
          action: "Run `etcdctl backup list`, and decide which cluster the clients should use. If the later generation is not needed, move its directory elsewhere."
          runbook_url: docs/operate/troubleshooting.md#another-cluster-writes-to-the-backups
