{{- $service := .Values.service -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "etcd.metadata" (dict "root" . "suffix" "-headless" "annotations" $service.headless.annotations)
    | nindent 2 }}
spec:
  clusterIP: None
  # The members must find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "etcd.selector" . | nindent 4 }}
  ports:
  {{- range list "client" "peer" "metrics" }}
  - name: {{ get $service (printf "%sPortNameOverride" .) | default . }}
    port: {{ get $.Values.containerPorts . | int }}
    targetPort: {{ . }}
  {{- end }}
{{- if $service.enabled }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "etcd.metadata" (dict "root" . "annotations" $service.annotations) | nindent 2 }}
spec:
  {{- $fields := list . $service "type" "clusterIP" "externalIPs" "sessionAffinity" "sessionAffinityConfig" }}
  {{- $external := ne $service.type "ClusterIP" }}
  {{- if $external }}
    {{- $fields = append $fields "externalTrafficPolicy" }}
  {{- end }}
  {{- if eq $service.type "LoadBalancer" }}
    {{- $fields = concat $fields (list "loadBalancerClass" "loadBalancerIP" "loadBalancerSourceRanges") }}
  {{- end }}
  {{- include "etcd.optional" $fields | nindent 2 }}
  selector:
    {{- include "etcd.selector" . | nindent 4 }}
  ports:
  - name: {{ $service.clientPortNameOverride | default "client" }}
    port: {{ include "etcd.servicePort" . }}
    targetPort: client
    {{- with and $external ($service.nodePorts.client | default $service.nodePorts.clientPort) }}
    nodePort: {{ int . }}
    {{- end }}
  {{- with $service.extraPorts }}
  {{- include "etcd.render" (list $ .) | nindent 2 }}
  {{- end }}
{{- end }}
