{{- $policy := .Values.networkPolicy }}
{{- $ports := .Values.containerPorts }}
{{- $members := list (dict "podSelector" (dict "matchLabels" (include "etcd.selector" . | fromYaml))) }}
{{- if $policy.enabled -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "etcd.metadata" (dict "root" .) | nindent 2 }}
spec:
  {{- first $members | toYaml | nindent 2 }}
  policyTypes:
  - Ingress
  {{- if not $policy.allowExternalEgress }}
  - Egress
  egress:
  - ports:
    - {port: 53, protocol: UDP}
    - {port: 53, protocol: TCP}
  - to:
    {{- toYaml $members | nindent 4 }}
  {{- with $policy.extraEgress }}
  {{- include "etcd.render" (list $ .) | nindent 2 }}
  {{- end }}
  {{- end }}
  ingress:
  # Anyone who can reach the peer port without TLS can act as a member.
  - ports:
    - port: {{ int $ports.peer }}
    from:
    {{- toYaml $members | nindent 4 }}
  - ports:
    - port: {{ int $ports.metrics }}
  - ports:
    - port: {{ int $ports.client }}
    {{- if not $policy.allowExternal }}
    from:
    {{- toYaml $members | nindent 4 }}
    - podSelector:
        matchLabels:
          {{ include "etcd.fullname" . }}-client: "true"
    {{- with $policy.ingressNSMatchLabels }}
    - namespaceSelector:
        matchLabels: {{ toJson . }}
      podSelector:
        matchLabels: {{ toJson $policy.ingressNSPodMatchLabels }}
    {{- end }}
    {{- end }}
  {{- with $policy.extraIngress }}
  {{- include "etcd.render" (list $ .) | nindent 2 }}
  {{- end }}
{{- end }}
