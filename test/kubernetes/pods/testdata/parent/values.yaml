enabled: true
image: ""
# Older versions of Bitnami's chart have no component label.
component: true
password: secret
extraArgs: []
