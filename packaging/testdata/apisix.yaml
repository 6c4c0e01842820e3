# The kinds of values that APISIX's chart passes to its etcd dependency, except for the image.
enabled: true
prefix: /apisix
timeout: 30
auth:
  rbac: {create: false, rootPassword: ""}
  tls: {enabled: false, existingSecret: "", certFilename: "", certKeyFilename: "", verify: true, sni: ""}
containerSecurityContext: {enabled: false}
service: {port: 2379}
replicaCount: 3
autoCompactionRetention: 1h
autoCompactionMode: periodic
