version: "2"

linters:
  default: standard # errcheck, govet, ineffassign, staticcheck and unused
  enable:
    - errorlint
    - lll
    - misspell
  settings:
    lll:
      line-length: 120
    misspell:
      locale: US
      mode: restricted # comments only, because some of etcd's messages use British spelling
    errorlint:
      errorf: false # %v is used on purpose, where a cause must not be visible to errors.Is
  exclusions:
    presets:
      - std-error-handling

formatters:
  enable:
    - gofmt
    - golines
  settings:
    golines:
      max-len: 120
      tab-len: 1
      reformat-tags: false
      chain-split-dots: false

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
