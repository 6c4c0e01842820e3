{{/*
The member's flags and files. Nothing here may depend on the size of the cluster, on the permit or on generated secrets,
because a change to the pod template restarts every member.
*/}}

{{/* etcd.flags returns the flags that the chart sets, one per line. */}}
{{- define "etcd.flags" -}}
{{- $v := .Values }}
{{- $ports := $v.containerPorts }}
{{- $host := printf "$(POD_NAME).%s" (include "etcd.domain" .) }}
--name=$(POD_NAME)
--data-dir=/var/lib/etcd/data
--peers=file:/etc/etcd/cluster/peers
--initial-cluster-token={{ $v.initialClusterToken }}
--listen-client-urls={{ include "etcd.scheme" $v.auth.client }}://0.0.0.0:{{ int $ports.client }}
--advertise-client-urls={{ include "etcd.scheme" $v.auth.client }}://{{ $host }}:{{ int $ports.client }}
--listen-peer-urls={{ include "etcd.scheme" $v.auth.peer }}://0.0.0.0:{{ int $ports.peer }}
--initial-advertise-peer-urls={{ include "etcd.scheme" $v.auth.peer }}://{{ $host }}:{{ int $ports.peer }}
{{/* The probes use this port, because it needs neither a certificate nor a login. */}}
--listen-metrics-urls=http://0.0.0.0:{{ int $ports.metrics }}

{{- $optional := dict
  "auto-compaction-mode" $v.autoCompactionMode
  "auto-compaction-retention" $v.autoCompactionRetention
  "log-level" (ternary "" $v.logLevel (eq $v.logLevel "info"))
  "recover-after" (include "etcd.recoverAfter" .)
  "recover-max-age" $v.recoverMaxAge
  "backup-url" (include "etcd.backupURL" .)
  "backup-interval" $v.backup.interval
  "backup-schedule" $v.backup.schedule
  "backup-log-interval" $v.backup.logInterval
  "backup-retention" $v.backup.retention
  "backup-keep" $v.backup.keep }}
{{- range $flag, $value := $optional }}
{{- with include "etcd.scalar" $value }}
--{{ $flag }}={{ . }}
{{- end }}
{{- end }}

{{- if $v.backup.keySecret }}
--backup-key=/etc/etcd/backup-key/backup-member.key
{{- end }}
{{- if $v.backup.identitySecret }}
--backup-identity=/etc/etcd/backup-identity/backup-restore.key
{{- end }}
{{- if $v.backup.plaintext }}
--backup-plaintext=true
{{- end }}
{{- if $v.encryption.existingSecret }}
--encryption-key={{ if $v.encryption.strict }}strict,{{ end }}file:/etc/etcd/encryption/{{ $v.encryption.filename }}
{{- end }}
{{- if $v.console.enabled }}
--listen-console-urls=http://127.0.0.1:{{ int $ports.console }}
--console-write={{ $v.console.write }}
{{- end }}

{{- if include "etcd.rbac" . }}
--auth-file=/etc/etcd/cluster/users.yaml
{{- end }}
{{- if include "etcd.jwtSecret" . }}
{{- $token := $v.auth.token }}
--auth-token=jwt,priv-key=/etc/etcd/jwt/{{ $token.privateKey.filename }},sign-method={{ $token.signMethod }},ttl=
{{- $token.ttl }}
{{- end }}

{{- with include "etcd.tls" (list . "client") | fromYaml }}
--cert-file={{ .cert }}
--key-file={{ .key }}
{{- if or $v.auth.client.enableAuthentication $v.auth.client.caFilename }}
--trusted-ca-file={{ .ca }}
--client-cert-auth={{ $v.auth.client.enableAuthentication }}
{{- end }}
{{- else }}
{{- if $v.auth.client.secureTransport }}
--auto-tls=true
{{- end }}
{{- end }}

{{- with include "etcd.tls" (list . "peer") | fromYaml }}
--peer-cert-file={{ .cert }}
--peer-key-file={{ .key }}
--peer-trusted-ca-file={{ .ca }}
--peer-client-cert-auth=true
{{/* Checking a peer's address needs DNS, which lags behind new pods, so members check the common name instead. */}}
--peer-skip-client-san-verification=true
--peer-cert-allowed-cn={{ if .generated }}etcd-peer{{ else }}{{ tpl $v.auth.peer.allowedCN $ }}{{ end }}
{{- else }}
{{- if $v.auth.peer.secureTransport }}
--peer-auto-tls=true
{{- end }}
{{- end }}
{{- end }}

{{/* etcd.secretMounts maps directories under /etc/etcd to the Secrets that are mounted there, as YAML. */}}
{{- define "etcd.secretMounts" -}}
{{- $all := dict
  "client-tls" (include "etcd.tls" (list . "client") | fromYaml).secret
  "peer-tls" (include "etcd.tls" (list . "peer") | fromYaml).secret
  "jwt" (include "etcd.jwtSecret" .)
  "backup-key" .Values.backup.keySecret
  "backup-identity" .Values.backup.identitySecret
  "encryption" .Values.encryption.existingSecret }}
{{- include "etcd.optional" (concat (list . $all) (keys $all)) }}
{{- end }}

{{/* etcd.etcdctlEnv lets `kubectl exec POD -- etcdctl` work without flags. The image has no shell to look them up. */}}
{{- define "etcd.etcdctlEnv" -}}
{{- $client := .Values.auth.client }}
{{- $port := int .Values.containerPorts.client }}
{{- if $client.secureTransport }}
- name: ETCDCTL_ENDPOINTS
  value: https://$(POD_NAME).{{ include "etcd.domain" . }}:{{ $port }}
{{- else if ne $port 2379 }}
- name: ETCDCTL_ENDPOINTS
  value: http://127.0.0.1:{{ $port }}
{{- end }}
{{- with include "etcd.tls" (list . "client") | fromYaml }}
{{- $mutual := or $client.enableAuthentication $client.caFilename }}
{{- /* An existing Secret need not contain a CA, but all members share the certificate, so etcdctl can trust that. */}}
- name: ETCDCTL_CACERT
  value: {{ if or .generated $mutual }}{{ .ca }}{{ else }}{{ .cert }}{{ end }}
{{- if $mutual }}
- name: ETCDCTL_CERT
  value: {{ .cert }}
- name: ETCDCTL_KEY
  value: {{ .key }}
{{- end }}
{{- else }}
{{- if $client.secureTransport }}
- name: ETCDCTL_INSECURE_SKIP_TLS_VERIFY
  value: "true"
{{- end }}
{{- end }}
{{- if include "etcd.rbac" . }}
- name: ETCDCTL_USER
  value: root
- name: ETCDCTL_PASSWORD
  valueFrom:
    secretKeyRef:
      {{- (include "etcd.passwords" . | fromYaml).root | toYaml | nindent 6 }}
{{- end }}
{{- end }}

{{- define "etcd.affinity" -}}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" }}
{{- $_ := set $term "labelSelector" (dict "matchLabels" (include "etcd.selector" . | fromYaml)) }}
{{- if eq .Values.podAntiAffinityPreset "hard" }}
podAntiAffinity:
  requiredDuringSchedulingIgnoredDuringExecution: [{{ toJson $term }}]
{{- else if eq .Values.podAntiAffinityPreset "soft" }}
podAntiAffinity:
  preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, podAffinityTerm: {{ toJson $term }}}]
{{- end }}
{{- $preset := .Values.nodeAffinityPreset }}
{{- $nodes := dict "matchExpressions" (list (dict "key" $preset.key "operator" "In" "values" $preset.values)) }}
{{- if eq $preset.type "hard" }}
nodeAffinity:
  requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{{ toJson $nodes }}]}
{{- else if eq $preset.type "soft" }}
nodeAffinity:
  preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, preference: {{ toJson $nodes }}}]
{{- end }}
{{- end }}
