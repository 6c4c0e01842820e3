{{- /* Generated values are read back from the installed Secrets, so upgrades keep them. */}}
{{- $name := include "etcd.fullname" . }}
{{- $rbac := .Values.auth.rbac }}
{{- if and (include "etcd.rbac" .) (not $rbac.existingSecret) }}
{{- $installed := (lookup "v1" "Secret" .Release.Namespace $name).data | default dict }}
{{- $chosen := include "etcd.scalar" $rbac.rootPassword | b64enc }}
apiVersion: v1
kind: Secret
metadata:
  {{- include "etcd.metadata" (dict "root" .) | nindent 2 }}
type: Opaque
data:
  etcd-root-password: {{ or $chosen (get $installed "etcd-root-password") (randAlphaNum 32 | b64enc) | quote }}
{{- end }}
{{- $key := .Values.auth.token.privateKey }}
{{- if and (include "etcd.jwtSecret" .) (not $key.existingSecret) }}
{{- $installed := (lookup "v1" "Secret" .Release.Namespace (include "etcd.jwtSecret" .)).data | default dict }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "etcd.metadata" (dict "root" . "suffix" "-jwt-token") | nindent 2 }}
type: Opaque
data:
  {{- /* genPrivateKey makes 4096-bit keys, which take seconds to generate and slow down logins. genCA uses 2048. */}}
  {{ $key.filename }}: {{ or (get $installed $key.filename) ((genCA "jwt" 1).Key | b64enc) | quote }}
{{- end }}
