# Values that switch on each of the chart's features.
autoCompactionMode: revision
autoCompactionRetention: 1000000
recoverMaxAge: 48h
logLevel: warn
extraArgs: [--max-txn-ops=256]
auth:
  rbac:
    roles:
      app: [{permission: readwrite, prefix: /app/}]
    users:
      app: {roles: [app], existingSecret: "{{ .Release.Name }}-app"}
      apiserver: {roles: [root]}
  client: {secureTransport: true, enableAuthentication: true}
  peer: {secureTransport: true}
backup:
  url: s3://bucket/etcd?region=eu-west-1
  keySecret: backup-key
  identitySecret: backup-identity
  credentialsSecret: s3
  schedule: "0 2 * * *"
  keep: 0
encryption: {existingSecret: encryption, strict: true}
console: {enabled: true}
metrics:
  enabled: true
  serviceMonitor: {enabled: true}
  prometheusRule: {enabled: true}
  dashboard: {enabled: true}
networkPolicy: {allowExternal: false, allowExternalEgress: false, ingressNSMatchLabels: {team: a}}
serviceAccount: {create: true}
nodeAffinityPreset: {type: hard, key: disk, values: [ssd]}
tolerations: [{operator: Exists}]
