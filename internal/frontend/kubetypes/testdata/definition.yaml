apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {}
spec:
  group: ""
  names:
    kind: ""
    plural: ""
  scope: ""
  versions:
  - name: v1
    schema:
      openAPIV3Schema:
        additionalProperties: false
        properties:
          labels:
            additionalProperties:
              type: string
          sizes:
            default:
            - 9007199254740993
            - null
            items:
              maximum: 1000000
              minimum: -2.5
              multipleOf: 0.1
        x-kubernetes-preserve-unknown-fields: true
    served: false
    storage: false
status:
  acceptedNames:
    kind: ""
    plural: ""
  conditions: null
  storedVersions: null
