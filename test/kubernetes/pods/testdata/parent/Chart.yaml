apiVersion: v2
name: parent
description: An application that bundles etcd with the names, labels, user and layout of Bitnami's chart
version: 1.0.0
