{{- $v := .Values }}
{{- $name := include "etcd.fullname" . }}
{{- $secrets := include "etcd.secretMounts" . | fromYaml }}
{{- /* Files from Secrets belong to root and fsGroup, so without that group they must be readable by all: 0444. */}}
{{- $mode := ternary 288 292 (and $v.podSecurityContext.enabled (hasKey $v.podSecurityContext "fsGroup")) -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "etcd.metadata" (dict "root" .) | nindent 2 }}
spec:
  serviceName: {{ $name }}-headless
  replicas: {{ int $v.replicaCount }}
  # No member is ready until the others have started.
  podManagementPolicy: Parallel
  minReadySeconds: {{ int $v.minReadySeconds }}
  updateStrategy:
    {{- toYaml $v.updateStrategy | nindent 4 }}
  selector:
    matchLabels:
      {{- include "etcd.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "etcd.merge" (list . (include "etcd.selector" .) $v.podLabels $v.commonLabels) | nindent 8 }}
      {{- $annotations := list . $v.podAnnotations }}
      {{- if $v.metrics.enabled }}
        {{- $scrape := dict "prometheus.io/scrape" true "prometheus.io/port" $v.containerPorts.metrics }}
        {{- $annotations = concat $annotations (list $v.metrics.podAnnotations $scrape) }}
      {{- end }}
      {{- with include "etcd.merge" $annotations }}
      annotations:
        {{- . | nindent 8 }}
      {{- end }}
    spec:
      automountServiceAccountToken: {{ $v.automountServiceAccountToken | default false }}
      # A Service named etcd would otherwise add variables that look like settings, such as ETCD_PORT.
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ $v.terminationGracePeriodSeconds | default 60 | int }}
      {{- if or $v.serviceAccount.create $v.serviceAccount.name }}
      serviceAccountName: {{ $v.serviceAccount.name | default $name }}
      {{- end }}
      {{- with concat (($v.global).imagePullSecrets | default list) $v.image.pullSecrets }}
      imagePullSecrets:
      {{- range . }}
      - name: {{ if kindIs "map" . }}{{ .name }}{{ else }}{{ . }}{{ end }}
      {{- end }}
      {{- end }}
      {{- if $v.podSecurityContext.enabled }}
      securityContext:
        {{- omit $v.podSecurityContext "enabled" | toYaml | nindent 8 }}
      {{- end }}
      {{- with $v.affinity | default (include "etcd.affinity" . | fromYaml) }}
      affinity:
        {{- include "etcd.render" (list $ .) | nindent 8 }}
      {{- end }}
      {{- with include "etcd.optional" (list . $v "nodeSelector" "tolerations" "topologySpreadConstraints"
        "priorityClassName" "runtimeClassName" "schedulerName" "hostAliases" "shareProcessNamespace"
        "initContainers") }}
      {{- . | nindent 6 }}
      {{- end }}
      containers:
      - name: etcd
        image: {{ include "etcd.image" . }}
        imagePullPolicy: {{ $v.image.pullPolicy }}
        command:
        - etcd
        {{- concat (include "etcd.flags" . | splitList "\n" | compact) $v.extraArgs | toYaml | nindent 8 }}
        env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: KEELSON_BOOTSTRAP_UNTIL
          valueFrom:
            configMapKeyRef:
              name: {{ $name }}-cluster
              key: bootstrap-until
        {{- with include "etcd.etcdctlEnv" . | trim }}
        {{- . | nindent 8 }}
        {{- end }}
        {{- with $v.extraEnvVars }}
        {{- include "etcd.render" (list $ .) | nindent 8 }}
        {{- end }}
        {{- if or $v.extraEnvVarsCM $v.extraEnvVarsSecret $v.backup.credentialsSecret }}
        envFrom:
        {{- with $v.extraEnvVarsCM }}
        - configMapRef:
            name: {{ tpl . $ | quote }}
        {{- end }}
        {{- range compact (list $v.extraEnvVarsSecret $v.backup.credentialsSecret) }}
        - secretRef:
            name: {{ tpl . $ | quote }}
        {{- end }}
        {{- end }}
        ports:
        {{- range list "client" "peer" "metrics" }}
        - name: {{ . }}
          containerPort: {{ get $v.containerPorts . | int }}
        {{- end }}
        {{- range $probe, $path := dict "startupProbe" "/livez" "livenessProbe" "/livez" "readinessProbe" "/readyz" }}
        {{- if (get $v $probe).enabled }}
        {{ $probe }}:
          httpGet:
            path: {{ $path }}
            port: metrics
          {{- omit (get $v $probe) "enabled" | toYaml | nindent 10 }}
        {{- end }}
        {{- end }}
        resources:
          {{- $v.resources | default (dict "requests" (dict "cpu" "200m" "memory" "256Mi")) | toYaml | nindent 10 }}
        {{- if $v.containerSecurityContext.enabled }}
        securityContext:
          {{- omit $v.containerSecurityContext "enabled" | toYaml | nindent 10 }}
        {{- end }}
        volumeMounts:
        - name: data
          mountPath: /var/lib/etcd
        # A mount with subPath would not receive changes to the peer list.
        - name: cluster
          mountPath: /etc/etcd/cluster
          readOnly: true
        {{- range concat (keys $secrets | sortAlpha) (compact (list (and (include "etcd.rbac" .) "passwords"))) }}
        - name: {{ . }}
          mountPath: /etc/etcd/{{ . }}
          readOnly: true
        {{- end }}
        {{- if $v.backup.existingClaim }}
        - name: backups
          mountPath: /var/lib/backups
          {{- with $v.backup.subPath }}
          subPath: {{ tpl . $ | quote }}
          {{- end }}
        {{- end }}
        {{- with $v.extraVolumeMounts }}
        {{- include "etcd.render" (list $ .) | nindent 8 }}
        {{- end }}
      {{- with $v.sidecars }}
      {{- include "etcd.render" (list $ .) | nindent 6 }}
      {{- end }}
      volumes:
      - name: cluster
        configMap:
          name: {{ $name }}-cluster
      {{- range $volume, $secret := $secrets }}
      - name: {{ $volume }}
        secret:
          secretName: {{ quote $secret }}
          defaultMode: {{ $mode }}
      {{- end }}
      {{- if include "etcd.rbac" . }}
      - name: passwords
        projected:
          defaultMode: {{ $mode }}
          sources:
          {{- range $user, $secret := include "etcd.passwords" . | fromYaml }}
          - secret:
              name: {{ quote $secret.name }}
              items:
              - key: {{ quote $secret.key }}
                path: {{ quote $user }}
          {{- end }}
      {{- end }}
      {{- with $v.backup.existingClaim }}
      - name: backups
        persistentVolumeClaim:
          claimName: {{ tpl . $ | quote }}
      {{- end }}
      {{- if not $v.persistence.enabled }}
      - name: data
        emptyDir: {}
      {{- end }}
      {{- with $v.extraVolumes }}
      {{- include "etcd.render" (list $ .) | nindent 6 }}
      {{- end }}
  {{- $retention := $v.persistentVolumeClaimRetentionPolicy }}
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: {{ ternary $retention.whenDeleted "Retain" $retention.enabled }}
    whenScaled: {{ ternary $retention.whenScaled "Retain" $retention.enabled }}
  {{- if or $v.persistence.enabled $v.extraVolumeClaimTemplates }}
  volumeClaimTemplates:
  {{- end }}
  {{- if $v.persistence.enabled }}
  - metadata:
      name: data
      {{- with include "etcd.optional" (list . $v.persistence "labels" "annotations") }}
      {{- . | nindent 6 }}
      {{- end }}
    spec:
      {{- include "etcd.optional" (list . $v.persistence "accessModes" "selector") | nindent 6 }}
      {{- with coalesce ($v.global).storageClass $v.persistence.storageClass ($v.global).defaultStorageClass }}
      storageClassName: {{ ternary "" . (eq . "-") | quote }}
      {{- end }}
      resources:
        requests:
          storage: {{ $v.persistence.size }}
  {{- end }}
  {{- with $v.extraVolumeClaimTemplates }}
  {{- include "etcd.render" (list $ .) | nindent 2 }}
  {{- end }}
