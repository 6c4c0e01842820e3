# Run `make` to list the targets. Long experiments are in test/Makefile.
SHELL := /bin/bash

# Every target compiles with the same settings, so that they all share Go's build cache.
export CGO_ENABLED ?= 0
export GOFLAGS := $(GOFLAGS) -trimpath

GOLANGCI_LINT ?= go run github.com/golangci/golangci-lint/v2/cmd/golangci-lint@v2.12.2
GOVULNCHECK   ?= go run golang.org/x/vuln/cmd/govulncheck@v1.11.0
PLATFORMS     ?= linux/amd64 linux/arm64 darwin/amd64 darwin/arm64 windows/amd64 windows/arm64
TIME          ?= 60s

version = $(shell sed -n 's/^const $(1) = "\(.*\)"$$/\1/p' internal/config/version.go)
GIT_SHA := $(shell git rev-parse --short=9 HEAD 2>/dev/null || echo unknown)
BUILD   := go build -ldflags '-s -w -X main.gitSHA=$(GIT_SHA)'
RUNNER  := go run ./test/runner -run '$(value RUN)'

# NAME is taken from the command line only, because some systems set it in the environment.
NAME :=

.PHONY: help run run-cluster build test test-all lint race fuzz sim bench generate release clean

help:
	@awk -F ':.*## ' '/^[a-z-]+:.*## / {printf "make %-11s %s\n", $$1, $$2}' Makefile

run: build ## Start a member on 127.0.0.1:2379, with its data in ./default.etcd
	@./bin/etcd --welcome --log-format=console --log-level=warn --name=first --data-dir=default.etcd \
	  --listen-client-urls=http://127.0.0.1:2379 --advertise-client-urls=http://127.0.0.1:2379

run-cluster: build ## Start three members that you can kill and wipe, with their data in ./cluster.etcd
	@go build -o bin/ ./test/localcluster
	@./bin/localcluster

build: ## Build etcd, etcdctl and etcdutl into bin/
	@mkdir -p bin
	$(BUILD) -o bin/ ./cmd/...

test: ## Run the short tests and a three-member smoke test; needs only Go [RUN=regexp]
	@$(RUNNER) short

test-all: ## Run every test, including the comparisons with etcd [SUITE=compat RUN=regexp]
	@$(RUNNER) $(or $(SUITE),all)

# The linter's cache records file paths, so a cache that is shared with another clone reports that clone's files.
lint: export GOLANGCI_LINT_CACHE := $(CURDIR)/bin/lint-cache
lint: ## Run golangci-lint
	$(GOLANGCI_LINT) run

race: ## Run the short tests with the race detector and the lock-order check; needs a C compiler
	@$(RUNNER) race

fuzz: ## Run each fuzz target for TIME [PKG=./internal/storage/wal TIME=60s]
	@status=0; \
	for dir in $$(go list -f '{{.Dir}}' $(or $(PKG),./...)); do \
	  for target in $$(grep -hos '^func Fuzz[A-Za-z0-9_]*' "$$dir"/*_test.go | cut -c6-); do \
	    echo "$$target in $$dir"; \
	    go test -run '^$$' -fuzz "^$$target$$" -fuzztime $(TIME) "$$dir" || status=1; \
	  done; \
	done; exit $$status

# The overlay patches Go's runtime so that a seed decides the order of goroutines.
sim: ## Simulate clusters with new seeds for TIME, or replay one seed exactly [TIME=60s SEED=n]
	go run ./test/replay "$$(go env GOROOT)" bin/replay
	go test -tags replay -overlay bin/replay/overlay.json -count=1 -v -timeout 0 -run '^TestSim$$' ./test/sim \
	  $(if $(SEED),-sim.seed $(SEED),-sim.time $(TIME) -sim.first $$(date +%s)) $(ARGS)

bench: build ## Compare Keelson with etcd in seven minutes, or run another benchmark [NAME=compare ARGS=...]
	cd bench && go run . $(or $(NAME),standard) $(ARGS)

generate: ## Regenerate committed files [NAME=proto, kubetypes, console, chart or manifest]
	$(MAKE) $(addprefix generate-,$(or $(NAME),proto kubetypes console chart manifest))

# Builds are reproducible: timestamps come from the commit, and VCS stamps, which vary between clones, are off.
release: export SOURCE_DATE_EPOCH ?= $(shell git log -1 --format=%ct)
release: dist ## Build archives, Debian packages, container images, the chart and checksums into dist/
	rm -rf dist/programs dist/keelson* dist/SHA256SUMS
	@for p in $(PLATFORMS); do echo "$$p"; \
	  GOOS=$${p%/*} GOARCH=$${p#*/} $(BUILD) -buildvcs=false -o dist/programs/$${p%/*}-$${p#*/}/ ./cmd/... || exit 1; \
	done
	cd packaging/release && go run . -version $(call version,KeelsonVersion) -etcd $(call version,Version)

clean: ## Remove bin/ and dist/
	rm -rf bin dist

# The remaining targets are steps of the targets above, or of CI.
.PHONY: dist cross vulncheck generate-proto generate-kubetypes generate-console generate-chart generate-manifest

# Manual pages and shell completions.
dist: build
	go run ./packaging/man -bin bin -out dist/man
	@mkdir -p dist/completions
	for p in etcdctl etcdutl; do for s in bash zsh fish powershell; do \
	  bin/$$p completion $$s > dist/completions/$$p.$$s || exit 1; done; done

# Checks that the programs compile for PLATFORMS.
cross:
	@for p in $(PLATFORMS); do echo "$$p"; GOOS=$${p%/*} GOARCH=$${p#*/} go build ./cmd/... || exit 1; done

# Needs access to vuln.go.dev.
vulncheck:
	$(GOVULNCHECK) ./cmd/... ./embed/...

# The Go code in api/. Needs protoc.
generate-proto:
	GOBIN=$(CURDIR)/bin/proto go install google.golang.org/protobuf/cmd/protoc-gen-go@v1.36.12
	GOBIN=$(CURDIR)/bin/proto go install google.golang.org/grpc/cmd/protoc-gen-go-grpc@v1.6.2
	PATH="$(CURDIR)/bin/proto:$$PATH" protoc --go_out=. --go_opt=module=$$(go list -m) \
	  --go-grpc_out=. --go-grpc_opt=module=$$(go list -m) api/keelson/v1/*.proto

# The schema of Kubernetes objects. SNAPSHOT=file.db also checks it against every object in a snapshot.
generate-kubetypes:
	cd internal/frontend/kubetypes/gen && go mod tidy && go run . && go test -v . -snapshot '$(abspath $(SNAPSHOT))'

# The console's JavaScript libraries. Needs npm.
generate-console:
	bash internal/frontend/console/vendor.sh

# The chart's copies of the alert rules and the dashboard, because Helm cannot read files outside a chart.
generate-chart:
	cp $(addprefix packaging/monitoring/,alerts.yaml backup-alerts.yaml dashboard.json) packaging/helm/etcd/monitoring/

# The manifest for Kubernetes without Helm. Needs helm.
generate-manifest:
	KEELSON_REQUIRE_KUBERNETES=1 go test ./packaging -count=1 -run '^TestManifestIsCurrent$$' -update
