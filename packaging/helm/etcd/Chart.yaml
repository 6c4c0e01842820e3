apiVersion: v2
# Object names are derived from the chart's name, so it must be "etcd" to take over from Bitnami's chart.
name: etcd
description: A self-managing cluster of Keelson, a drop-in replacement for etcd
type: application
version: 0.1.0
appVersion: 3.7.5-0.1.0
kubeVersion: ">=1.27.0-0"
keywords: [etcd, keelson, key-value, raft]
