# /registry/example.com/cats/tom
apiVersion: example.com/v1
kind: Cat
metadata:
  name: tom
  resourceVersion: "7"
---
# "/registry/configmaps/a/\nkind: Dog"
# incomplete: omitted fields from another Kubernetes release (1)
apiVersion: v1
kind: ConfigMap
metadata:
  resourceVersion: "7"
---
# encrypted by the API server (provider aescbc): read it with kubectl
key: /registry/secrets/a/b
create_revision: 2
mod_revision: 7
version: 3
value: !!binary azhzOmVuYzphZXNjYmM6djE6a2V5MTr/
---
# protobuf of Kubernetes: the value is damaged
key: /registry/pods/a/damaged
create_revision: 2
mod_revision: 7
version: 3
value: !!binary azhzAP8=
---
key: text
create_revision: 2
mod_revision: 7
version: 3
value: |
  two
  lines
---
key: "\e[2J"
create_revision: 2
mod_revision: 7
version: 3
lease: 00000000000000ff
