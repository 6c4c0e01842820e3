name: Nightly

on:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  make:
    name: make ${{ matrix.target }}
    runs-on: ubuntu-latest
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        target:
          - sim TIME=1h
          - sim TIME=1h ARGS='-run ^TestAutopilot$$'
          - fuzz TIME=2m
          - vulncheck
          - cross
          - -C test migration-long
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with:
          go-version: "1.26"
          check-latest: true
      - run: make ${{ matrix.target }}
      - name: Keep the inputs that made a fuzz target fail
        if: failure() && startsWith(matrix.target, 'fuzz')
        uses: actions/upload-artifact@v4
        with:
          name: fuzz-corpus
          path: "**/testdata/fuzz"

  kubernetes:
    name: make -C test ${{ matrix.target }}
    runs-on: ubuntu-latest
    timeout-minutes: 90
    # .ci/install.sh needs root on Debian, and the pod tests need to create namespaces and mount file systems.
    container:
      image: golang:1.26-bookworm
      options: --privileged --init
    strategy:
      fail-fast: false
      matrix:
        target: [autopilot-long, pods-long]
    env:
      # Fail, rather than skip the tests, if a program is missing.
      KEELSON_REQUIRE_KUBERNETES: "1"
    steps:
      - uses: actions/checkout@v5
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      # The checkout belongs to another user, and go build fails if git refuses to read it.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Install Kubernetes and run the tests
        shell: bash
        run: |
          source .ci/install.sh
          install_kubernetes
          make -C test ${{ matrix.target }}
