{{/* Each check returns one line for each problem that it finds. checks.yaml reports them all at once. */}}

{{- define "etcd.check.size" -}}
{{- $name := include "etcd.fullname" . }}
{{- $pods := int .Values.replicaCount }}
{{- $members := include "etcd.members" . | int }}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $running := ($set.spec).replicas | int }}
{{- $listed := include "etcd.installedMembers" . | int | default $running }}
{{- if not (has $members (list 1 3 5 7)) }}
  A cluster has 1, 3, 5 or 7 members, not {{ $members }}. Set replicaCount or members to one of these numbers.
{{- else if eq $pods 0 }}
  {{- if and $listed (ne $listed $members) }}
  The cluster cannot change from {{ $listed }} to {{ $members }} members while replicaCount is 0. Start its pods first.
  {{- end }}
{{- else if gt $members $pods }}
  members is {{ $members }}, but replicaCount is only {{ $pods }}. Each member needs a pod, so set members to "".
{{- else if le (mul 2 $pods) $listed }}
  Going from {{ $listed }} members to replicaCount={{ $pods }} in one step would lose the quorum. First upgrade with
  {{- "" }} replicaCount={{ $listed }} and members={{ $members }}. When `etcdctl member list` shows the new size,
  {{- "" }} lower replicaCount.
{{- else if and (le (mul 2 $pods) $running) (gt (($set.status).readyReplicas | int) $listed) }}
  The cluster is still shrinking: {{ $set.status.readyReplicas }} pods are ready, but members is {{ $listed }}. Lower
  {{- "" }} replicaCount when the removed members' pods are no longer ready.
{{- end }}
{{- end }}

{{/* etcd.check.identity finds changes that would cut the existing members off from each other or from clients. */}}
{{- define "etcd.check.identity" -}}
{{- $name := include "etcd.fullname" . }}
{{- if gt (len $name) 52 }}
  The name {{ $name }} is longer than the 52 characters that a StatefulSet allows. Set fullnameOverride.
{{- end }}
{{- $labels := ((lookup "v1" "Pod" .Release.Namespace (printf "%s-0" $name)).metadata).labels }}
{{- $selector := include "etcd.selector" . | fromYaml }}
{{- $fixed := (((lookup "apps/v1" "StatefulSet" .Release.Namespace $name).spec).selector).matchLabels }}
{{- if and $fixed (ne (toJson $fixed) (toJson $selector)) }}
  The selector of StatefulSet {{ $name }} cannot change. Set selectorLabels to {{ toJson $fixed }}.
{{- else if $labels }}
  {{- range $key, $value := $selector }}
    {{- if ne (get $labels $key) $value }}
  Pod {{ $name }}-0 exists without the label {{ $key }}={{ $value }}. To take it over, set selectorLabels to the
      {{- "" }} selector of its old StatefulSet.
    {{- end }}
  {{- end }}
{{- end }}
{{- $old := (include "etcd.installed" . | fromYaml).peers | default "" | splitList "," | first }}
{{- $new := include "etcd.peers" . | splitList "," | first }}
{{- if and $old $new (ne $old $new) }}
  The first peer URL would change from {{ $old }} to {{ $new }}, and restarted members could not reach the others.
  {{- "" }} Keep auth.peer.secureTransport, containerPorts.peer and clusterDomain, or restore a backup in a new release.
{{- end }}
{{- end }}

{{- define "etcd.check.permit" -}}
{{- $until := .Values.bootstrapUntil }}
{{- if not (has $until (list "" "never" "always")) }}
  {{- if (mustToDate "2006-01-02T15:04:05Z07:00" $until).After (now | dateModify "168h") }}
  bootstrapUntil is more than 7 days ahead, so members would ignore it. Choose an earlier time.
  {{- end }}
{{- end }}
{{- end }}

{{/* etcd.check.secrets keeps Argo CD and `helm template` from replacing passwords and keys at each rendering. */}}
{{- define "etcd.check.secrets" -}}
{{- $auth := .Values.auth }}
{{- $needed := list }}
{{- if and (include "etcd.rbac" .) (not $auth.rbac.existingSecret) (not $auth.rbac.rootPassword) }}
  {{- $needed = append $needed "auth.rbac.existingSecret" }}
{{- end }}
{{- if and (include "etcd.jwtSecret" .) (not $auth.token.privateKey.existingSecret) }}
  {{- $needed = append $needed "auth.token.privateKey.existingSecret (or auth.token.type=simple)" }}
{{- end }}
{{- range list "client" "peer" }}
  {{- if (include "etcd.tls" (list $ .) | fromYaml).generated }}
    {{- $needed = append $needed (printf "auth.%s.existingSecret" .) }}
  {{- end }}
{{- end }}
{{- if and $needed (not .Values.generateSecretsOffline) (not (include "etcd.online" .)) }}
  Helm has no access to the cluster, so every rendering would generate new passwords or keys. Set
  {{- "" }} {{ join " and " $needed }}. To preview the output, use --dry-run=server or generateSecretsOffline=true.
{{- end }}
{{- end }}

{{- define "etcd.check.auth" -}}
{{- $auth := .Values.auth }}
{{- range $side := list "client" "peer" }}
  {{- if and (get $auth $side).enableAuthentication (not (include "etcd.tls" (list $ $side))) }}
  auth.{{ $side }}.enableAuthentication needs a CA. Set auth.{{ $side }}.secureTransport, without useAutoTLS.
  {{- end }}
{{- end }}
{{- if and (include "etcd.tls" (list . "peer")) $auth.peer.existingSecret (not $auth.peer.allowedCN) }}
  Set auth.peer.allowedCN to the common name of the certificate in auth.peer.existingSecret. Otherwise, any
  {{- "" }} certificate from the same CA could act as a member.
{{- end }}
{{- if and (or $auth.rbac.users $auth.rbac.roles) (not (include "etcd.rbac" .)) }}
  auth.rbac.users and auth.rbac.roles need auth.rbac.create=true.
{{- end }}
{{- range $name, $user := $auth.rbac.users }}
  {{- if eq $name "root" }}
  auth.rbac.users must not contain root. Set its password with auth.rbac.existingSecret.
  {{- else if not (or $user.existingSecret $auth.client.enableAuthentication) }}
  User {{ $name }} could not log in. Set its existingSecret, or auth.client.enableAuthentication for certificates.
  {{- end }}
  {{- range $user.roles }}
    {{- if not (or (eq . "root") (hasKey $auth.rbac.roles .)) }}
  User {{ $name }} has the role {{ . }}, which is not in auth.rbac.roles.
    {{- end }}
  {{- end }}
{{- end }}
{{- if and .Values.serviceAccount.annotations (not .Values.serviceAccount.create) }}
  serviceAccount.annotations needs serviceAccount.create=true.
{{- end }}
{{- end }}

{{- define "etcd.check.backup" -}}
{{- $backup := .Values.backup }}
{{- $url := include "etcd.backupURL" . }}
{{- if and $backup.url $backup.existingClaim }}
  Set either backup.url or backup.existingClaim, not both.
{{- else if hasPrefix "file:" $backup.url }}
  {{- $mounted := false }}
  {{- range include "etcd.render" (list . .Values.extraVolumeMounts) | fromYamlArray }}
    {{- if hasPrefix (printf "file://%s/" (clean .mountPath)) (printf "%s/" $url) }}{{ $mounted = true }}{{ end }}
  {{- end }}
  {{- if not $mounted }}
  backup.url is a directory that the members do not share. Use backup.existingClaim instead.
  {{- end }}
{{- end }}
{{- if not $url }}
  {{- range list "keySecret" "identitySecret" "credentialsSecret" "interval" "schedule" }}
    {{- if get $backup . }}
  backup.{{ . }} is set, but there would be no backups. Set backup.url or backup.existingClaim.
    {{- end }}
  {{- end }}
{{- else if not (or $backup.keySecret $backup.plaintext) }}
  {{- if or (hasPrefix "s3:" $url) .Values.encryption.existingSecret }}
  The backups would not be encrypted. Set backup.keySecret, or backup.plaintext=true to allow that.
  {{- end }}
{{- end }}
{{- if and $backup.identitySecret (not $backup.keySecret) }}
  backup.identitySecret decrypts backups, so it needs backup.keySecret.
{{- end }}
{{- with include "etcd.recoverAfter" . }}
  {{- if (now | dateModify .).Before (now | dateModify "179s") }}
  recoverAfter is {{ . }}, but must be at least 3m, or 0 to disable automatic recovery.
  {{- end }}
{{- end }}
{{- if regexMatch "^([0.]+[a-z]*)+$" (include "etcd.scalar" .Values.recoverMaxAge) }}
  recoverMaxAge must be positive. To recover from old backups too, set a long duration such as 8760h.
{{- end }}
{{- if and .Values.encryption.strict (not .Values.encryption.existingSecret) }}
  encryption.strict needs encryption.existingSecret.
{{- end }}
{{- if and .Values.metrics.podMonitor.enabled .Values.metrics.serviceMonitor.enabled }}
  Enable either metrics.podMonitor or metrics.serviceMonitor, because both would scrape every member.
{{- end }}
{{- end }}

{{/* etcd.check.settings finds extra settings that clash with the chart's, and would keep members from starting. */}}
{{- define "etcd.check.settings" -}}
{{- $flags := append (regexFindAll "(?m)^--[a-z-]+" (include "etcd.flags" .) -1) "--bootstrap-until" }}
{{- $instead := dict
  "ETCD_ROOT_PASSWORD" "auth.rbac.existingSecret"
  "ETCD_ROOT_PASSWORD_FILE" "auth.rbac.existingSecret"
  "ETCD_DISASTER_RECOVERY" "backup.url"
  "ETCD_START_FROM_SNAPSHOT" "`etcdctl cluster init --from-snapshot`"
  "ETCD_FORCE_NEW_CLUSTER" "`etcdctl cluster recover`"
  "ETCD_WAL_DIR" "a faster persistence.storageClass"
  "ETCD_CONFIG_FILE" "extraArgs" }}
{{- range include "etcd.render" (list . .Values.extraEnvVars) | fromYamlArray }}
  {{- $flag := regexReplaceAll "^(ETCD|KEELSON)_" .name "--" | lower | replace "_" "-" }}
  {{- if hasKey $instead .name }}
  {{ .name }} in extraEnvVars is not supported. Use {{ get $instead .name }} instead.
  {{- else if has $flag $flags }}
  {{ .name }} in extraEnvVars conflicts with {{ $flag }}, which the chart sets. Use the chart's value instead.
  {{- end }}
{{- end }}
{{- range .Values.extraArgs }}
  {{- if has (splitList "=" . | first) $flags }}
  {{ splitList "=" . | first }} in extraArgs is a flag that the chart sets. Use the chart's value instead.
  {{- else if eq (splitList "=" . | first) "--wal-dir" }}
  --wal-dir in extraArgs is not supported. Use a faster persistence.storageClass instead.
  {{- end }}
{{- end }}
{{- end }}

{{/* etcd.check.bitnami finds values of Bitnami's chart whose function would otherwise be lost without notice. */}}
{{- define "etcd.check.bitnami" -}}
{{- $v := .Values }}
{{- if regexMatch "bitnami[a-z]*/etcd[:@]|milvusdb/etcd[:@]|:.*-debian-[0-9]+-r[0-9]+$" (include "etcd.image" .) }}
  {{ include "etcd.image" . }} is Bitnami's image or is built from it, but this chart needs Keelson's. Set
  {{- "" }} image.repository to your copy of keelson/etcd, and image.tag to {{ .Chart.AppVersion }}.
{{- end }}
{{- range list
  (list ($v.disasterRecovery).enabled "disasterRecovery" "backup.url or backup.existingClaim")
  (list ($v.startFromSnapshot).enabled "startFromSnapshot" "`etcdctl cluster init --from-snapshot`")
  (list ($v.diagnosticMode).enabled "diagnosticMode" "`kubectl debug`")
  (list $v.configuration "configuration" "extraArgs or extraEnvVars")
  (list $v.existingConfigmap "existingConfigmap" "extraEnvVarsCM")
  (list $v.command "command" "extraArgs")
  (list $v.args "args" "extraArgs")
  (list $v.maxProcs "maxProcs" "resources.limits.cpu")
  (list $v.lifecycleHooks "lifecycleHooks" "sidecars")
  (list $v.customStartupProbe "customStartupProbe" "startupProbe")
  (list $v.customLivenessProbe "customLivenessProbe" "livenessProbe")
  (list $v.customReadinessProbe "customReadinessProbe" "readinessProbe")
  (list $v.podAffinityPreset "podAffinityPreset" "affinity")
  (list $v.namespaceOverride "namespaceOverride" "`helm --namespace`")
  (list (and (not $v.resources) (ne ($v.resourcesPreset | default "none") "none")) "resourcesPreset" "resources") }}
  {{- if first . }}
  {{ index . 1 }} is not supported. Use {{ last . }} instead.
  {{- end }}
{{- end }}
{{- if ne ($v.podManagementPolicy | default "Parallel") "Parallel" }}
  podManagementPolicy must be Parallel, because no member is ready until the others have started.
{{- end }}
{{- end }}
