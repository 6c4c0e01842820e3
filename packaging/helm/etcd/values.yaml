# Values that Bitnami's etcd chart also has keep their names. Labels, annotations, names of Secrets, scheduling
# values and the extra* values may contain templates.

## The cluster

# Number of pods. Changing it adds or removes members without restarting the others.
replicaCount: 3
# Number of members: 1, 3, 5 or 7. The default is replicaCount. Set it only to shrink a cluster by half or more,
# which takes two upgrades: first lower members, then replicaCount.
members: ""
# The deadline for pods with empty volumes to create a cluster: an RFC 3339 time at most 7 days ahead, "never" or
# "always". The default is an hour after `helm install`, or "never" if volume claims exist. Upgrades keep that time.
# You must set this value with Argo CD and `helm template`, where every rendering looks like a first install.
bootstrapUntil: ""
# How long most volumes must be empty before the cluster recovers by itself, which can lose recent writes. At least
# 3m, or 0 to disable it. The default is 5m if the members can read their backups, and otherwise 0.
recoverAfter: ""
# The cluster does not recover by itself if the backups stopped longer ago than this. The default is 24h.
recoverMaxAge: ""
# Only members with the same token cooperate.
initialClusterToken: etcd-cluster-k8s
# "periodic" or "revision", and how much history to keep, such as 1h or 1000. By default, history is kept until a
# client compacts it.
autoCompactionMode: ""
autoCompactionRetention: ""
logLevel: info
# More settings, as flags ([--quota-backend-bytes=8589934592]) or as ETCD_* and KEELSON_* variables.
extraArgs: []
extraEnvVars: []
extraEnvVarsCM: ""
extraEnvVarsSecret: ""

image:
  registry: ""
  repository: keelson/etcd
  # The default is the chart's appVersion.
  tag: ""
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

## Authentication and TLS

# Without access to the cluster, as in `helm template`, the chart cannot read the passwords and keys that it generated
# earlier, so it fails rather than replace them. Set this to true only if you apply the output once.
generateSecretsOffline: false

auth:
  rbac:
    # Whether clients must log in. The default is true. Setting it to false later does not disable authentication in
    # an existing cluster; it only allows `etcdctl auth disable`.
    create:
    # The root password comes from existingSecret or rootPassword, or else is generated once. It can be changed at any
    # time without a restart.
    rootPassword: ""
    existingSecret: ""
    existingSecretPasswordKey: ""  # The default is etcd-root-password.
    # roles:
    #   app:
    #   - {permission: readwrite, prefix: /app/}
    roles: {}
    # A user without existingSecret has no password, and logs in with a client certificate.
    # users:
    #   app: {roles: [app], existingSecret: app-etcd, existingSecretPasswordKey: password}
    users: {}
    # Whether to delete users and roles that are not listed here.
    prune: false
  token:
    enabled: true
    # "jwt" or "simple".
    type: jwt
    privateKey:
      # Without existingSecret, an RSA key is generated once.
      existingSecret: ""
      filename: jwt-token.pem
    signMethod: RS256
    ttl: 10m
  client:
    # Whether clients connect with TLS. Without existingSecret or useAutoTLS, a CA and a certificate are generated once.
    secureTransport: false
    # A certificate for NAME.NAMESPACE.svc.cluster.local and *.NAME-headless.NAMESPACE.svc.cluster.local.
    existingSecret: ""
    # The keys in existingSecret. For cert-manager, set tls.crt and tls.key.
    certFilename: cert.pem
    certKeyFilename: key.pem
    # The default is ca.crt. As in etcd, naming a CA makes client certificates mandatory.
    caFilename: ""
    # Whether clients must present a certificate, whose common name is then their user name.
    enableAuthentication: false
    # Each member creates its own certificate, which clients cannot verify.
    useAutoTLS: false
    # More DNS names for the generated certificate.
    extraDNSNames: []
  peer:
    # Whether members connect to each other with TLS. They then also verify each other's certificates, except with
    # useAutoTLS. Choose this before the first install, because it is part of the members' addresses.
    secureTransport: false
    # A server and client certificate for *.NAME-headless.NAMESPACE.svc.cluster.local, and its common name.
    existingSecret: ""
    allowedCN: ""
    certFilename: cert.pem
    certKeyFilename: key.pem
    caFilename: ""
    useAutoTLS: false

## Backups, encryption at rest and the console

backup:
  # s3://BUCKET/PREFIX?region=NAME&endpoint=URL
  url: ""
  # Instead of url: a ReadWriteMany claim that user 1001 can write to, and optionally a directory in it.
  existingClaim: ""
  subPath: ""
  # A Secret with the key backup-member.key, from `etcdutl backup keygen`. It encrypts and signs the backups.
  keySecret: ""
  # A Secret with the key backup-restore.key. With it, members can read encrypted backups and recover by themselves.
  identitySecret: ""
  # A Secret with the keys AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Not needed if the service account has a role.
  credentialsSecret: ""
  # Allows unencrypted backups in S3, or of an encrypted cluster.
  plaintext: false
  # The flags --backup-interval, --backup-schedule and so on. Empty values select the flags' defaults.
  interval: ""
  schedule: ""
  logInterval: ""
  retention: ""
  keep: ""

encryption:
  # A Secret with the output of `etcdutl encryption keygen`. The chart never generates this key, because the data would
  # be lost with the release.
  existingSecret: ""
  filename: keys
  # Whether members refuse to start on data that is not fully encrypted.
  strict: false

console:
  # The console listens on each pod's loopback address. Open it with `kubectl port-forward`.
  enabled: false
  write: false

## Monitoring

metrics:
  # Members always serve metrics on containerPorts.metrics. This value only adds the prometheus.io/* annotations.
  enabled: false
  podAnnotations: {}
  # Enable one of the two monitors for the Prometheus Operator.
  podMonitor:
    enabled: false
    namespace: ""
    interval: 30s
    scrapeTimeout: ""
    additionalLabels: {}
    relabelings: []
    metricRelabelings: []
  serviceMonitor:
    enabled: false
    namespace: ""
    interval: 30s
    scrapeTimeout: ""
    additionalLabels: {}
    relabelings: []
    metricRelabelings: []
  # Keelson's alert rules, followed by your own.
  prometheusRule:
    enabled: false
    namespace: ""
    additionalLabels: {}
    rules: []
    # The URL at which your copy of Keelson's repository can be browsed. It is prepended to each alert's runbook_url,
    # which is otherwise the relative path docs/operate/troubleshooting.md#SECTION.
    runbookBaseURL: ""
  # A ConfigMap that Grafana's sidecar loads.
  dashboard:
    enabled: false
    namespace: ""
    labels: {grafana_dashboard: "1"}
  # The job label that the monitors set, and that the rules and the dashboard select. The default is NAMESPACE/NAME.
  job: ""

## Storage

persistence:
  # Without persistence, deleting a pod deletes its member's data, and deleting all pods deletes the cluster.
  enabled: true
  # "-" selects volumes without a class.
  storageClass: ""
  accessModes: [ReadWriteOnce]
  size: 8Gi
  selector: {}
  labels: {}
  annotations: {}
persistentVolumeClaimRetentionPolicy:
  # Unless this is enabled, claims are always retained.
  enabled: false
  whenDeleted: Retain
  whenScaled: Retain

## Network

clusterDomain: cluster.local
containerPorts:
  client: 2379
  peer: 2380
  metrics: 2381
  console: 2382
service:
  enabled: true
  type: ClusterIP
  ports:
    client: 2379
  nodePorts:
    client: ""
  clientPortNameOverride: ""
  peerPortNameOverride: ""
  metricsPortNameOverride: ""
  clusterIP: ""
  externalIPs: []
  externalTrafficPolicy: ""
  loadBalancerClass: ""
  loadBalancerIP: ""
  loadBalancerSourceRanges: []
  sessionAffinity: ""
  sessionAffinityConfig: {}
  extraPorts: []
  annotations: {}
  headless:
    annotations: {}
networkPolicy:
  # Only members can reach the peer port.
  enabled: true
  # If false, only pods in this namespace with the label NAME-client=true can reach the client port, and those that
  # the next three values select.
  allowExternal: true
  ingressNSMatchLabels: {}
  ingressNSPodMatchLabels: {}
  extraIngress: []
  # If false, members can reach only DNS, each other and extraEgress, which must then include the backup bucket.
  allowExternalEgress: true
  extraEgress: []

## Pods

nameOverride: ""
fullnameOverride: ""
# Replaces the labels that select the pods. Set it only to take over pods with other labels.
selectorLabels: {}
commonLabels: {}
commonAnnotations: {}
podLabels: {}
podAnnotations: {}

# The default requests 200m of CPU and 256Mi of memory. Members detect a memory limit and stay within it.
resources: {}

podSecurityContext:
  enabled: true
  runAsNonRoot: true
  runAsUser: 1001
  runAsGroup: 1001
  fsGroup: 1001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
# The user is in both contexts, because the image runs as root and some parent charts disable one of them.
containerSecurityContext:
  enabled: true
  runAsNonRoot: true
  runAsUser: 1001
  runAsGroup: 1001
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
serviceAccount:
  # Members do not use the Kubernetes API. An account is useful only to give them a cloud role for backups.
  create: false
  name: ""
  annotations: {}

# Allows ten minutes to open or convert a large data directory. A member that is waiting for others passes this probe.
startupProbe: {enabled: true, periodSeconds: 2, timeoutSeconds: 10, failureThreshold: 300}
livenessProbe: {enabled: true, periodSeconds: 10, timeoutSeconds: 15, failureThreshold: 8}
readinessProbe: {enabled: true, periodSeconds: 5, timeoutSeconds: 10, failureThreshold: 3}
# Leaves a leader enough time to hand off leadership.
terminationGracePeriodSeconds: 60
minReadySeconds: 10
updateStrategy:
  type: RollingUpdate
pdb:
  create: true
  # The default is maxUnavailable: 1.
  minAvailable: ""
  maxUnavailable: ""

# "soft" prefers different nodes for the members, "hard" requires them, and "" does neither. Use "hard" in production.
podAntiAffinityPreset: soft
nodeAffinityPreset:
  type: ""
  key: ""
  values: []
# Replaces the two presets.
affinity: {}
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ""
runtimeClassName: ""
schedulerName: ""
hostAliases: []

extraVolumes: []
extraVolumeMounts: []
extraVolumeClaimTemplates: []
initContainers: []
sidecars: []
extraDeploy: []
