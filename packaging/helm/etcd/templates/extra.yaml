{{- $account := .Values.serviceAccount }}
{{- if $account.create }}
{{- $metadata := include "etcd.metadata" (dict "root" . "annotations" $account.annotations) | fromYaml }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- set $metadata "name" ($account.name | default $metadata.name) | toYaml | nindent 2 }}
automountServiceAccountToken: false
{{- end }}
{{- range .Values.extraDeploy }}
---
{{ include "etcd.render" (list $ .) }}
{{- end }}
