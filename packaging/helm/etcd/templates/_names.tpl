{{/* Names, labels and addresses. Names and peer URLs match Bitnami's chart, so that its pods can be taken over. */}}

{{- define "etcd.name" -}}
{{ .Values.nameOverride | default .Chart.Name }}
{{- end }}

{{- define "etcd.fullname" -}}
{{- $name := include "etcd.name" . }}
{{- $default := ternary .Release.Name (printf "%s-%s" .Release.Name $name) (contains $name .Release.Name) }}
{{- .Values.fullnameOverride | default $default }}
{{- end }}

{{/* etcd.domain is the DNS domain of the pods. */}}
{{- define "etcd.domain" -}}
{{ include "etcd.fullname" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* etcd.scheme takes auth.client or auth.peer. */}}
{{- define "etcd.scheme" -}}
{{ ternary "https" "http" .secureTransport }}
{{- end }}

{{- define "etcd.servicePort" -}}
{{ .Values.service.port | default .Values.service.ports.client | int }}
{{- end }}

{{- define "etcd.image" -}}
{{- $image := .Values.image }}
{{- with (.Values.global).imageRegistry | default $image.registry }}{{ . }}/{{ end }}
{{- $image.repository }}
{{- if $image.digest }}@{{ $image.digest }}{{ else }}:{{ $image.tag | default .Chart.AppVersion }}{{ end }}
{{- end }}

{{/* etcd.render takes (list $ VALUE), and returns the value as YAML with its templates expanded. */}}
{{- define "etcd.render" -}}
{{- $value := last . }}
{{- tpl (ternary $value (toYaml $value) (kindIs "string" $value)) (first .) }}
{{- end }}

{{/* etcd.merge takes (list $ MAP...), and returns a map of strings as YAML. Earlier maps take precedence. */}}
{{- define "etcd.merge" -}}
{{- $merged := dict }}
{{- range reverse (rest .) | compact }}
  {{- range $key, $value := include "etcd.render" (list (first $) .) | fromYaml }}
    {{- $_ := set $merged $key (include "etcd.scalar" $value) }}
  {{- end }}
{{- end }}
{{- if $merged }}{{ toYaml $merged }}{{ end }}
{{- end }}

{{/* etcd.optional takes (list $ MAP KEY...), and returns the named entries that are not empty, as YAML. */}}
{{- define "etcd.optional" -}}
{{- $found := dict }}
{{- range $key := slice . 2 }}
  {{- with get (index $ 1) $key }}{{ $_ := set $found $key . }}{{ end }}
{{- end }}
{{- if $found }}{{ include "etcd.render" (list (first .) $found) }}{{ end }}
{{- end }}

{{/* etcd.scalar formats a value as text. Helm reads numbers as floats, and would print a million as 1e+06. */}}
{{- define "etcd.scalar" -}}
{{- if and (kindIs "float64" .) (eq (floor .) .) }}{{ int64 . }}
{{- else if not (kindIs "invalid" .) }}{{ . }}{{ end }}
{{- end }}

{{- define "etcd.selector" -}}
{{- $default := dict "app.kubernetes.io/name" (include "etcd.name" .) "app.kubernetes.io/instance" .Release.Name }}
{{- $_ := set $default "app.kubernetes.io/component" "etcd" }}
{{- include "etcd.merge" (list . (.Values.selectorLabels | default $default)) }}
{{- end }}

{{/* etcd.metadata takes a dict with root, and optionally a suffix for the name, namespace, labels and annotations. */}}
{{- define "etcd.metadata" -}}
{{- $root := .root }}
{{- $managed := dict "app.kubernetes.io/managed-by" $root.Release.Service -}}
name: {{ include "etcd.fullname" $root }}{{ .suffix }}
namespace: {{ .namespace | default $root.Release.Namespace | quote }}
labels:
  {{- include "etcd.merge" (list $root .labels (include "etcd.selector" $root) $root.Values.commonLabels $managed)
    | nindent 2 }}
{{- with include "etcd.merge" (list $root .annotations $root.Values.commonAnnotations) }}
annotations:
  {{- . | nindent 2 }}
{{- end }}
{{- end }}
