apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  name: n17
spec:
  leaseTransitions: 0
  renewTime: "2026-03-01T10:00:00.123400Z"
