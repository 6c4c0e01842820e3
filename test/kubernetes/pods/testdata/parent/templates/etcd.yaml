{{- define "labels" -}}
{app.kubernetes.io/name: etcd, app.kubernetes.io/instance: {{ .Release.Name }}
{{- if .Values.component }}, app.kubernetes.io/component: etcd{{ end }}}
{{- end }}
{{- if .Values.enabled }}
{{- $domain := printf "etcd-headless.%s.svc.cluster.local" .Release.Namespace }}
apiVersion: v1
kind: Secret
metadata: {name: etcd, labels: {{ include "labels" . }}}
data: {etcd-root-password: {{ b64enc .Values.password }}}
---
apiVersion: v1
kind: Secret
metadata: {name: etcd-jwt-token, labels: {{ include "labels" . }}}
data: {jwt-token.pem: {{ (genCA "jwt" 1).Key | b64enc }}}
---
apiVersion: v1
kind: Service
metadata: {name: etcd-headless, labels: {{ include "labels" . }}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ include "labels" . }}
  ports: [{name: client, port: 2379, targetPort: client}, {name: peer, port: 2380, targetPort: peer}]
---
apiVersion: v1
kind: Service
metadata: {name: etcd, labels: {{ include "labels" . }}}
spec:
  selector: {{ include "labels" . }}
  ports: [{name: client, port: 2379, targetPort: client}, {name: peer, port: 2380, targetPort: peer}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: etcd, labels: {{ include "labels" . }}}
spec:
  replicas: 3
  serviceName: etcd-headless
  podManagementPolicy: Parallel
  selector: {matchLabels: {{ include "labels" . }}}
  template:
    metadata: {labels: {{ include "labels" . }}}
    spec:
      enableServiceLinks: false
      securityContext: {fsGroup: 1001}
      containers:
      - name: etcd
        image: {{ .Values.image }}
        securityContext: {runAsUser: 1001, runAsNonRoot: true}
        env: [{name: MY_POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]
        command:
        - etcd
        - --name=$(MY_POD_NAME)
        - --data-dir=/bitnami/etcd/data
        - --listen-client-urls=http://0.0.0.0:2379
        - --advertise-client-urls=http://$(MY_POD_NAME).{{ $domain }}:2379,http://etcd.{{ .Release.Namespace }}.svc.cluster.local:2379
        - --listen-peer-urls=http://0.0.0.0:2380
        - --initial-advertise-peer-urls=http://$(MY_POD_NAME).{{ $domain }}:2380
        - --initial-cluster={{ range $i := until 3 }}{{ if $i }},{{ end }}etcd-{{ $i }}=http://etcd-{{ $i }}.{{ $domain }}:2380{{ end }}
        - --initial-cluster-token=etcd-cluster-k8s
        - --auth-token=jwt,priv-key=/opt/bitnami/etcd/certs/token/jwt-token.pem,sign-method=RS256,ttl=10m
        {{- range .Values.extraArgs }}
        - {{ quote . }}
        {{- end }}
        envFrom: [{secretRef: {name: bucket, optional: true}}]
        ports: [{name: client, containerPort: 2379}, {name: peer, containerPort: 2380}]
        readinessProbe: {httpGet: {path: /readyz, port: client}, periodSeconds: 1, timeoutSeconds: 3, failureThreshold: 2}
        volumeMounts:
        - {name: data, mountPath: /bitnami/etcd}
        - {name: etcd-jwt-token, mountPath: /opt/bitnami/etcd/certs/token, readOnly: true}
      volumes: [{name: etcd-jwt-token, secret: {secretName: etcd-jwt-token, defaultMode: 256}}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 8Gi}}}
{{- end }}
