{{/* Decisions that follow from the values and from the objects that already exist. Conditions return "true" or "". */}}

{{/* etcd.online reports whether lookup works. Even an empty list is an object, unless Helm has no cluster to ask. */}}
{{- define "etcd.online" -}}
{{ if lookup "v1" "Service" .Release.Namespace "" }}true{{ end }}
{{- end }}

{{/* etcd.installed returns the data of the installed ConfigMap as YAML. */}}
{{- define "etcd.installed" -}}
{{- $name := printf "%s-cluster" (include "etcd.fullname" .) }}
{{- (lookup "v1" "ConfigMap" .Release.Namespace $name).data | default dict | toYaml }}
{{- end }}

{{/* etcd.installedMembers returns the length of the installed peer list, or 0. */}}
{{- define "etcd.installedMembers" -}}
{{ (include "etcd.installed" . | fromYaml).peers | default "" | splitList "," | compact | len }}
{{- end }}

{{/* etcd.members returns the length of the peer list. Scaling to zero pods leaves the list as it is. */}}
{{- define "etcd.members" -}}
{{ .Values.members | default .Values.replicaCount | default (include "etcd.installedMembers" .) | int }}
{{- end }}

{{- define "etcd.peers" -}}
{{- $scheme := include "etcd.scheme" .Values.auth.peer }}
{{- range $i := until (include "etcd.members" . | int) }}
  {{- if $i }},{{ end }}
  {{- $scheme }}://{{ include "etcd.fullname" $ }}-{{ $i }}.{{ include "etcd.domain" $ }}:
  {{- int $.Values.containerPorts.peer }}
{{- end }}
{{- end }}

{{/*
etcd.permit returns the value of --bootstrap-until. Only a first install without volume claims gets a new permit. An
upgrade keeps a time, but not "always", because removing that from the values must revoke it.
*/}}
{{- define "etcd.permit" -}}
{{- $installed := get (include "etcd.installed" . | fromYaml) "bootstrap-until" }}
{{- if .Values.bootstrapUntil }}
  {{- .Values.bootstrapUntil }}
{{- else if $installed }}
  {{- ternary "never" $installed (eq $installed "always") }}
{{- else }}
  {{- $new := .Release.IsInstall }}
  {{- range until 7 }}
    {{- $claim := printf "data-%s-%d" (include "etcd.fullname" $) . }}
    {{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace $claim }}{{ $new = false }}{{ end }}
  {{- end }}
  {{- ternary (dateInZone "2006-01-02T15:04:05Z" (now | dateModify "1h") "UTC") "never" $new }}
{{- end }}
{{- end }}

{{- define "etcd.backupURL" -}}
{{ if .Values.backup.existingClaim }}file:///var/lib/backups{{ else }}{{ tpl .Values.backup.url . }}{{ end }}
{{- end }}

{{/* etcd.recoverAfter returns the value of --recover-after, or "" if automatic recovery is off. */}}
{{- define "etcd.recoverAfter" -}}
{{- $after := include "etcd.scalar" .Values.recoverAfter }}
{{- $readable := and (include "etcd.backupURL" .) (or .Values.backup.identitySecret (not .Values.backup.keySecret)) }}
{{- if $after }}
  {{- if ne $after "0" }}{{ $after }}{{ end }}
{{- else if $readable }}5m{{ end }}
{{- end }}

{{/* etcd.rbac reports whether clients must log in. "enabled" is the older name of "create" in Bitnami's chart. */}}
{{- define "etcd.rbac" -}}
{{- $rbac := .Values.auth.rbac }}
{{- $chosen := or (kindIs "bool" $rbac.create) (kindIs "bool" $rbac.enabled) }}
{{- if or $rbac.create $rbac.enabled (not $chosen) }}true{{ end }}
{{- end }}

{{/* etcd.passwords returns the Secret and key of each user's password, as YAML. */}}
{{- define "etcd.passwords" -}}
{{- $rbac := .Values.auth.rbac -}}
root:
  name: {{ tpl $rbac.existingSecret . | default (include "etcd.fullname" .) | quote }}
  key: {{ and $rbac.existingSecret $rbac.existingSecretPasswordKey | default "etcd-root-password" | quote }}
{{- range $name, $user := $rbac.users }}
{{- if $user.existingSecret }}
{{ quote $name }}:
  name: {{ tpl $user.existingSecret $ | quote }}
  key: {{ $user.existingSecretPasswordKey | default "password" | quote }}
{{- end }}
{{- end }}
{{- end }}

{{/* etcd.jwtSecret returns the name of the Secret with the key that signs tokens, or "" if there is none. */}}
{{- define "etcd.jwtSecret" -}}
{{- $token := .Values.auth.token }}
{{- if and $token.enabled (eq $token.type "jwt") (or (include "etcd.rbac" .) $token.privateKey.existingSecret) }}
  {{- tpl $token.privateKey.existingSecret . | default (printf "%s-jwt-token" (include "etcd.fullname" .)) }}
{{- end }}
{{- end }}

{{/*
etcd.tls takes (list $ "client") or (list $ "peer"), and describes that side's certificate as YAML: its Secret, whether
the chart generates it, and the paths of its files. The result is empty without TLS and with useAutoTLS.
*/}}
{{- define "etcd.tls" -}}
{{- $root := first . }}
{{- $side := last . }}
{{- $values := get $root.Values.auth $side }}
{{- if and $values.secureTransport (not $values.useAutoTLS) }}
{{- if $values.existingSecret -}}
secret: {{ tpl $values.existingSecret $root | quote }}
cert: /etc/etcd/{{ $side }}-tls/{{ $values.certFilename }}
key: /etc/etcd/{{ $side }}-tls/{{ $values.certKeyFilename }}
ca: /etc/etcd/{{ $side }}-tls/{{ $values.caFilename | default "ca.crt" }}
{{- else -}}
generated: true
secret: {{ include "etcd.fullname" $root }}-{{ ternary "server" "peer" (eq $side "client") }}-tls
cert: /etc/etcd/{{ $side }}-tls/tls.crt
key: /etc/etcd/{{ $side }}-tls/tls.key
ca: /etc/etcd/{{ $side }}-tls/ca.crt
{{- end }}
{{- end }}
{{- end }}
