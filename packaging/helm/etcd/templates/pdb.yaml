{{- if .Values.pdb.create -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "etcd.metadata" (dict "root" .) | nindent 2 }}
spec:
  {{- with include "etcd.scalar" .Values.pdb.minAvailable }}
  minAvailable: {{ . }}
  {{- else }}
  maxUnavailable: {{ include "etcd.scalar" .Values.pdb.maxUnavailable | default 1 }}
  {{- end }}
  selector:
    matchLabels:
      {{- include "etcd.selector" . | nindent 6 }}
{{- end }}
