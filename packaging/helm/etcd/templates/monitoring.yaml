{{- /* The files in monitoring/ select job="etcd". Each release gets its own job, to keep clusters apart. */}}
{{- $metrics := .Values.metrics }}
{{- $job := $metrics.job | default (printf "%s/%s" .Release.Namespace (include "etcd.fullname" .)) }}

{{- range $kind, $monitor := dict "PodMonitor" $metrics.podMonitor "ServiceMonitor" $metrics.serviceMonitor }}
{{- if $monitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: {{ $kind }}
metadata:
  {{- include "etcd.metadata" (dict "root" $ "namespace" $monitor.namespace "labels" $monitor.additionalLabels)
    | nindent 2 }}
spec:
  namespaceSelector:
    matchNames: [{{ quote $.Release.Namespace }}]
  selector:
    matchLabels:
      {{- include "etcd.selector" $ | nindent 6 }}
  {{- /* Only the headless Service has this port, and it includes members that are not ready. */}}
  {{ ternary "podMetricsEndpoints" "endpoints" (eq $kind "PodMonitor") }}:
  - port: {{ and (eq $kind "ServiceMonitor") $.Values.service.metricsPortNameOverride | default "metrics" }}
    {{- include "etcd.optional" (list $ $monitor "interval" "scrapeTimeout" "metricRelabelings") | nindent 4 }}
    relabelings:
    - {action: replace, targetLabel: job, replacement: {{ quote $job }}}
    - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
    {{- with $monitor.relabelings }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
{{- end }}

{{- $rule := $metrics.prometheusRule }}
{{- if $rule.enabled }}
{{- $groups := list }}
{{- range compact (list "alerts" (and (include "etcd.backupURL" .) "backup-alerts")) }}
  {{- $text := $.Files.Get (printf "monitoring/%s.yaml" .) | replace `job="etcd"` (printf `job="%s"` $job) }}
  {{- with $rule.runbookBaseURL }}
    {{- $text = replace "runbook_url: " (printf "runbook_url: %s/" (trimSuffix "/" .)) $text }}
  {{- end }}
  {{- $groups = concat $groups (fromYaml $text).groups }}
{{- end }}
{{- with $rule.rules }}
  {{- $groups = append $groups (dict "name" "custom" "rules" (include "etcd.render" (list $ .) | fromYamlArray)) }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "etcd.metadata" (dict "root" . "namespace" $rule.namespace "labels" $rule.additionalLabels) | nindent 2 }}
spec:
  groups:
  {{- toYaml $groups | nindent 2 }}
{{- end }}

{{- $dashboard := $metrics.dashboard }}
{{- if $dashboard.enabled }}
{{- $json := .Files.Get "monitoring/dashboard.json" | replace `job=\"etcd\"` (printf `job=\"%s\"` $job) | fromJson }}
{{- $_ := set $json "uid" (printf "keelson-%s" (sha256sum $job | trunc 16)) }}
{{- $_ := set $json "title" (printf "%s: %s" $json.title $job) }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "etcd.metadata"
    (dict "root" . "suffix" "-dashboard" "namespace" $dashboard.namespace "labels" $dashboard.labels) | nindent 2 }}
data:
  {{ $json.uid }}.json: {{ toJson $json | quote }}
{{- end }}
