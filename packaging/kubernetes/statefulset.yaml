# Three members without Helm and without an operator:
#
#   kubectl create namespace etcd && kubectl -n etcd apply -f statefulset.yaml
#
# The URLs are plain HTTP: use a NetworkPolicy, so that only your clients reach
# them. For TLS put the certificates into a Secret, and write https:// and the
# --*-file flags as in static-pod.yaml.
#
# Raising the replica count does not grow the cluster. To add a member, run
# "etcdctl member add" first, see docs/operate/cluster.md. The new pod needs the new
# --initial-cluster and --initial-cluster-state=existing.
apiVersion: v1
kind: Service
metadata:
  # Gives every pod a name: etcd-0.etcd-peers, etcd-1.etcd-peers, ...
  name: etcd-peers
  labels:
    app.kubernetes.io/name: etcd
spec:
  clusterIP: None
  # The members must find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: etcd
  ports:
  - name: client
    port: 2379
  - name: peer
    port: 2380
---
apiVersion: v1
kind: Service
metadata:
  # What clients use: http://etcd:2379
  name: etcd
  labels:
    app.kubernetes.io/name: etcd
spec:
  selector:
    app.kubernetes.io/name: etcd
  ports:
  - name: client
    port: 2379
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: etcd
  labels:
    app.kubernetes.io/name: etcd
spec:
  # A three-member cluster needs two members for a quorum.
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: etcd
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: etcd
  labels:
    app.kubernetes.io/name: etcd
spec:
  serviceName: etcd-peers
  replicas: 3
  # All three must start before the first can be ready.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  selector:
    matchLabels:
      app.kubernetes.io/name: etcd
  template:
    metadata:
      labels:
        app.kubernetes.io/name: etcd
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "2381"
    spec:
      # Leaves enough time for a leader to hand off leadership.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchLabels:
                app.kubernetes.io/name: etcd
            topologyKey: kubernetes.io/hostname
      # The image has no shell, so Kubernetes expands the variables in the arguments.
      containers:
      - name: etcd
        image: keelson/etcd:3.7.5-0.1.0
        imagePullPolicy: IfNotPresent
        env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        command:
        - etcd
        - --name=$(POD_NAME)
        - --data-dir=/var/lib/etcd/data
        - --listen-client-urls=http://0.0.0.0:2379
        - --advertise-client-urls=http://$(POD_NAME).etcd-peers:2379
        - --listen-peer-urls=http://0.0.0.0:2380
        - --initial-advertise-peer-urls=http://$(POD_NAME).etcd-peers:2380
        - --listen-metrics-urls=http://0.0.0.0:2381
        - --initial-cluster=etcd-0=http://etcd-0.etcd-peers:2380,etcd-1=http://etcd-1.etcd-peers:2380,etcd-2=http://etcd-2.etcd-peers:2380
        - --initial-cluster-token=etcd
        - --initial-cluster-state=new
        - --auto-compaction-mode=periodic
        - --auto-compaction-retention=1h
        ports:
        - name: client
          containerPort: 2379
        - name: peer
          containerPort: 2380
        - name: metrics
          containerPort: 2381
        # Allow ten minutes to start with a large data directory. A member that is
        # waiting for a quorum still passes /livez.
        startupProbe:
          httpGet:
            path: /livez
            port: metrics
          periodSeconds: 5
          failureThreshold: 120
          timeoutSeconds: 10
        livenessProbe:
          httpGet:
            path: /livez
            port: metrics
          periodSeconds: 10
          failureThreshold: 8
          timeoutSeconds: 15
        readinessProbe:
          httpGet:
            path: /readyz
            port: metrics
          periodSeconds: 5
          failureThreshold: 3
          timeoutSeconds: 10
        resources:
          requests:
            cpu: 200m
            memory: 256Mi
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop:
            - ALL
        volumeMounts:
        - name: data
          mountPath: /var/lib/etcd
  volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 10Gi
