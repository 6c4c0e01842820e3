# promtool test rules backup-alerts_test.yaml
rule_files: [backup-alerts.yaml]
tests:
  - name: the bucket is away from the first minute on, and a leader changes
    interval: 1m
    input_series:
      - {series: 'keelson_backup_last_success_timestamp_seconds{job="etcd", instance="m1", kind="log"}', values: '0+60x3 stale'}
      - {series: 'keelson_backup_last_success_timestamp_seconds{job="etcd", instance="m2", kind="log"}', values: '_x3 180x20'}
      - {series: 'keelson_backup_last_success_timestamp_seconds{job="etcd", instance="m2", kind="base"}', values: '0x4000'}
      - {series: 'keelson_backup_gaps{job="etcd", instance="m2"}', values: '0x10 1x10'}
    alert_rule_test:
      - {eval_time: 9m, alertname: EtcdBackupLate}
      - eval_time: 10m
        alertname: EtcdBackupLate
        exp_alerts:
          - exp_labels: {severity: warning, job: etcd}
            exp_annotations:
              summary: changes from the last 7m 0s have not been backed up
              action: "Run `etcdctl backup status` to find the cause."
              runbook_url: docs/operate/troubleshooting.md#backups-are-late
      - {eval_time: 10m, alertname: EtcdBackupGap}
      - eval_time: 12m
        alertname: EtcdBackupGap
        exp_alerts:
          - exp_labels: {severity: warning, job: etcd}
            exp_annotations:
              summary: some changes are missing from the backups
              action: "Run `etcdctl backup status` to see which time ranges cannot be restored."
              runbook_url: docs/operate/troubleshooting.md#backups-are-damaged-or-have-a-gap
      - {eval_time: 48h, alertname: EtcdBaseBackupMissing}
      - eval_time: 49h
        alertname: EtcdBaseBackupMissing
        exp_alerts:
          - exp_labels: {severity: critical, job: etcd}
            exp_annotations:
              summary: no base backup has succeeded in the last two days
              action: "Run `etcdctl backup status` to find the cause. If it reports nothing, check that the members run with --backup-url."
              runbook_url: docs/operate/troubleshooting.md#backups-are-late
  - name: a file is damaged after two minutes
    interval: 1m
    input_series:
      - {series: 'keelson_backup_damaged_files{job="etcd", instance="m1"}', values: '0 0 1x10'}
    alert_rule_test:
      - {eval_time: 6m, alertname: EtcdBackupDamaged}
      - eval_time: 7m
        alertname: EtcdBackupDamaged
        exp_alerts:
          - exp_labels: {severity: critical, job: etcd}
            exp_annotations:
              summary: backup files are missing, damaged or foreign
              action: "Run `etcdctl backup check` to see which files are affected."
              runbook_url: docs/operate/troubleshooting.md#backups-are-damaged-or-have-a-gap
  - name: another cluster is restored from the backups after two minutes
    interval: 1m
    input_series:
      - {series: 'keelson_backup_later_generations{job="etcd", instance="m1"}', values: '0 0 1x10'}
    alert_rule_test:
      - {eval_time: 1m, alertname: EtcdBackupLaterGeneration}
      - eval_time: 2m
        alertname: EtcdBackupLaterGeneration
        exp_alerts:
          - exp_labels: {severity: critical, job: etcd}
            exp_annotations:
              summary: the backup repository has a later generation, so another cluster may be running in place of this one
              action: "Run `etcdctl backup list`, and decide which cluster the clients should use. If the later generation is not needed, move its directory elsewhere."
              runbook_url: docs/operate/troubleshooting.md#another-cluster-writes-to-the-backups
  - name: no member makes backups
    interval: 1m
    input_series:
      - {series: 'up{job="etcd", instance="m1"}', values: '1x20'}
    alert_rule_test:
      - {eval_time: 14m, alertname: EtcdBaseBackupMissing}
      - eval_time: 15m
        alertname: EtcdBaseBackupMissing
        exp_alerts:
          - exp_labels: {severity: critical, job: etcd, kind: base}
            exp_annotations:
              summary: no base backup has succeeded in the last two days
              action: "Run `etcdctl backup status` to find the cause. If it reports nothing, check that the members run with --backup-url."
              runbook_url: docs/operate/troubleshooting.md#backups-are-late
