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
      comparison: false # io.EOF and similar errors are never wrapped, and tests check identity on purpose
    staticcheck:
      # ST1005 is off because some of etcd's error messages are capitalized.
      checks: [all, -ST1000, -ST1003, -ST1005, -ST1016, -ST1020, -ST1021, -ST1022, -QF*]
  exclusions:
    presets:
      - std-error-handling
    rules:
      - path: _test\.go
        linters: [errcheck, errorlint]
      - path: _test\.go # expected output is easier to compare on one line
        linters: [lll]
        source: '"[^"]{60,}"|`'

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
