apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "etcd.metadata" (dict "root" . "suffix" "-cluster") | nindent 2 }}
data:
  # Members watch this list, and add or remove members to match it.
  peers: {{ include "etcd.peers" . | quote }}
  # Until this time, pods with empty volumes may create an empty cluster. A pod reads it when it starts.
  bootstrap-until: {{ include "etcd.permit" . | quote }}
  {{- if include "etcd.rbac" . }}
  {{- $rbac := .Values.auth.rbac }}
  {{- $users := dict "root" (dict "roles" (list "root")) }}
  {{- range $name, $user := $rbac.users }}
    {{- $_ := set $users $name (pick $user "roles") }}
  {{- end }}
  {{- range $name, $_ := include "etcd.passwords" . | fromYaml }}
    {{- $_ := set (get $users $name) "password-file" (printf "/etc/etcd/passwords/%s" $name) }}
  {{- end }}
  users.yaml: |
    {{- dict "users" $users "roles" $rbac.roles "prune" $rbac.prune | toYaml | nindent 4 }}
  {{- end }}
