apiVersion: v1
data:
  empty: ""
  password: ZXhhbXBsZQ==
kind: Secret
metadata:
  annotations:
    kubectl.kubernetes.io/last-applied-configuration: '{"stringData":{"password":"example"}}'
    owner: shop
  name: db
stringData:
  again: example
