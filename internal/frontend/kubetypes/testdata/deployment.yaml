apiVersion: apps/v1
kind: Deployment
metadata:
  creationTimestamp: "2026-03-01T10:00:00Z"
  labels:
    empty: ""
    "on": "yes"
  managedFields:
  - fieldsV1:
      f:spec:
        f:replicas: {}
    manager: kubectl
  name: web
spec:
  replicas: 0
  selector: null
  strategy:
    rollingUpdate:
      maxSurge: 25%
      maxUnavailable: 0
  template:
    metadata: {}
    spec:
      automountServiceAccountToken: false
      containers:
      - args:
        - |-
          a
          b
        - "\e[2J"
        name: web
        readinessProbe:
          httpGet:
            port: http
        resources:
          limits:
            cpu: 500m
      priority: -1
      volumes:
      - emptyDir: {}
        name: tmp
      - configMap:
          name: web
        name: settings
status: {}
