# Three members in the namespace etcd, without Helm.
# This file is generated from the chart by "make generate NAME=manifest".
#
# Before you apply this file for the first time, replace "never" in bootstrap-until with a time about an hour ahead,
# such as the output of "date -u -d '1 hour' +%FT%TZ". Otherwise the pods wait until you run
# "kubectl -n etcd exec etcd-0 -- etcdctl cluster init".
#
#   kubectl create namespace etcd && kubectl apply -f statefulset.yaml
#
# To change the size, edit both replicas and peers; see docs/start/install.md. There is no TLS, authentication or
# backup. For those, or for another namespace, use the chart as described in docs/start/kubernetes.md.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: etcd
  namespace: "etcd"
  labels:
    app.kubernetes.io/component: etcd
    app.kubernetes.io/instance: etcd
    app.kubernetes.io/name: etcd
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/component: etcd
      app.kubernetes.io/instance: etcd
      app.kubernetes.io/name: etcd
  policyTypes:
  - Ingress
  ingress:
  # Anyone who can reach the peer port without TLS can act as a member.
  - ports:
    - port: 2380
    from:
    - podSelector:
        matchLabels:
          app.kubernetes.io/component: etcd
          app.kubernetes.io/instance: etcd
          app.kubernetes.io/name: etcd
  - ports:
    - port: 2381
  - ports:
    - port: 2379
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: etcd
  namespace: "etcd"
  labels:
    app.kubernetes.io/component: etcd
    app.kubernetes.io/instance: etcd
    app.kubernetes.io/name: etcd
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/component: etcd
      app.kubernetes.io/instance: etcd
      app.kubernetes.io/name: etcd
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: etcd-cluster
  namespace: "etcd"
  labels:
    app.kubernetes.io/component: etcd
    app.kubernetes.io/instance: etcd
    app.kubernetes.io/name: etcd
data:
  # Members watch this list, and add or remove members to match it.
  peers: "http://etcd-0.etcd-headless.etcd.svc.cluster.local:2380,http://etcd-1.etcd-headless.etcd.svc.cluster.local:2380,http://etcd-2.etcd-headless.etcd.svc.cluster.local:2380"
  # Until this time, pods with empty volumes may create an empty cluster. A pod reads it when it starts.
  bootstrap-until: "never"
---
apiVersion: v1
kind: Service
metadata:
  name: etcd-headless
  namespace: "etcd"
  labels:
    app.kubernetes.io/component: etcd
    app.kubernetes.io/instance: etcd
    app.kubernetes.io/name: etcd
spec:
  clusterIP: None
  # The members must find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/component: etcd
    app.kubernetes.io/instance: etcd
    app.kubernetes.io/name: etcd
  ports:
  - name: client
    port: 2379
    targetPort: client
  - name: peer
    port: 2380
    targetPort: peer
  - name: metrics
    port: 2381
    targetPort: metrics
---
apiVersion: v1
kind: Service
metadata:
  name: etcd
  namespace: "etcd"
  labels:
    app.kubernetes.io/component: etcd
    app.kubernetes.io/instance: etcd
    app.kubernetes.io/name: etcd
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/component: etcd
    app.kubernetes.io/instance: etcd
    app.kubernetes.io/name: etcd
  ports:
  - name: client
    port: 2379
    targetPort: client
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: etcd
  namespace: "etcd"
  labels:
    app.kubernetes.io/component: etcd
    app.kubernetes.io/instance: etcd
    app.kubernetes.io/name: etcd
spec:
  serviceName: etcd-headless
  replicas: 3
  # No member is ready until the others have started.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  updateStrategy:
    type: RollingUpdate
  selector:
    matchLabels:
      app.kubernetes.io/component: etcd
      app.kubernetes.io/instance: etcd
      app.kubernetes.io/name: etcd
  template:
    metadata:
      labels:
        app.kubernetes.io/component: etcd
        app.kubernetes.io/instance: etcd
        app.kubernetes.io/name: etcd
      annotations:
        prometheus.io/port: "2381"
        prometheus.io/scrape: "true"
    spec:
      automountServiceAccountToken: false
      # A Service named etcd would otherwise add variables that look like settings, such as ETCD_PORT.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext:
        fsGroup: 1001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 1001
        runAsNonRoot: true
        runAsUser: 1001
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchLabels:
                app.kubernetes.io/component: etcd
                app.kubernetes.io/instance: etcd
                app.kubernetes.io/name: etcd
            topologyKey: kubernetes.io/hostname
      containers:
      - name: etcd
        image: keelson/etcd:3.7.5-0.1.0
        imagePullPolicy: IfNotPresent
        command:
        - etcd
        - --name=$(POD_NAME)
        - --data-dir=/var/lib/etcd/data
        - --peers=file:/etc/etcd/cluster/peers
        - --initial-cluster-token=etcd-cluster-k8s
        - --listen-client-urls=http://0.0.0.0:2379
        - --advertise-client-urls=http://$(POD_NAME).etcd-headless.etcd.svc.cluster.local:2379
        - --listen-peer-urls=http://0.0.0.0:2380
        - --initial-advertise-peer-urls=http://$(POD_NAME).etcd-headless.etcd.svc.cluster.local:2380
        - --listen-metrics-urls=http://0.0.0.0:2381
        - --auto-compaction-mode=periodic
        - --auto-compaction-retention=1h
        env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: KEELSON_BOOTSTRAP_UNTIL
          valueFrom:
            configMapKeyRef:
              name: etcd-cluster
              key: bootstrap-until
        ports:
        - name: client
          containerPort: 2379
        - name: peer
          containerPort: 2380
        - name: metrics
          containerPort: 2381
        livenessProbe:
          httpGet:
            path: /livez
            port: metrics
          failureThreshold: 8
          periodSeconds: 10
          timeoutSeconds: 15
        readinessProbe:
          httpGet:
            path: /readyz
            port: metrics
          failureThreshold: 3
          periodSeconds: 5
          timeoutSeconds: 10
        startupProbe:
          httpGet:
            path: /livez
            port: metrics
          failureThreshold: 300
          periodSeconds: 2
          timeoutSeconds: 10
        resources:
          requests:
            cpu: 200m
            memory: 256Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
          runAsGroup: 1001
          runAsNonRoot: true
          runAsUser: 1001
        volumeMounts:
        - name: data
          mountPath: /var/lib/etcd
        # A mount with subPath would not receive changes to the peer list.
        - name: cluster
          mountPath: /etc/etcd/cluster
          readOnly: true
      volumes:
      - name: cluster
        configMap:
          name: etcd-cluster
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 10Gi
