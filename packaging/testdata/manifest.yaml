# The values with which `make generate NAME=manifest` renders statefulset.yaml from the Helm chart.
bootstrapUntil: never
autoCompactionMode: periodic
autoCompactionRetention: 1h
auth:
  rbac:
    create: false
metrics:
  enabled: true
persistence:
  size: 10Gi
podAntiAffinityPreset: hard
