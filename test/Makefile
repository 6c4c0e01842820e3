# Long experiments, which are not part of `make test-all`. Run `make -C test` to list them.
SHELL := /bin/bash

export CGO_ENABLED ?= 0
export GOFLAGS := $(GOFLAGS) -trimpath

BIN     := $(abspath ../bin)
MINUTES ?= 30
N       ?= 20
ALLOW   ?= 0

.PHONY: help compat-long cluster-long cluster-control migration-long autopilot-long crash mutants conformance noisy-neighbor \
	pods-long console-pages console-bench screenshots etcdref old-etcds

help:
	@awk -F ':.*## ' '/^[a-z-]+:.*## / {printf "make -C test %-16s %s\n", $$1, $$2}' Makefile

compat-long: ## Send random requests to Keelson and etcd and compare the responses [MINUTES=30]
	cd compat && KEELSON_COMPAT_MINUTES=$(MINUTES) go test -timeout $$((2 * $(MINUTES) + 10))m -run 'TestDifferential|TestAuth' -v ./...

cluster-long: ## Inject faults into real clusters, with longer histories [MINUTES=30]
	KEELSON_CLUSTER_MINUTES=$(MINUTES) go test -count=1 -timeout $$(($(MINUTES) + 15))m -run TestHistories -v ./cluster

cluster-control: etcdref ## Inject the same faults into etcd, as a control experiment
	KEELSON_CLUSTER_BIN=$(BIN)/etcdref go test -count=1 -timeout 15m -run TestHistories -v ./cluster

migration-long: etcdref old-etcds ## Repeat random migrations from etcd 3.5, 3.6 and 3.7 and back [MINUTES=30]
	KEELSON_ETCD_BIN=$(BIN)/etcdref KEELSON_ETCD35_BIN=$(BIN)/etcd35 KEELSON_ETCD36_BIN=$(BIN)/etcd36 \
	  KEELSON_CLUSTER_MINUTES=$(MINUTES) go test -count=1 -timeout 0 -run TestMigration -v ./cluster

autopilot-long: etcdref old-etcds ## Run every test of --peers with real processes, and time a rejoin with 1 GB
	KEELSON_ETCD_BIN=$(BIN)/etcdref KEELSON_ETCD35_BIN=$(BIN)/etcd35 KEELSON_ETCD36_BIN=$(BIN)/etcd36 \
	  go test -count=1 -timeout 40m -run 'TestAutopilot|TestIncidents' -bench AutopilotRejoin -benchtime 1x -v ./cluster \
	  -autopilot.long

crash: ## Kill a member under load N times [N=20]
	KEELSON_CRASH_ROUNDS=$(N) go test -timeout 30m -run TestCrash -v ./e2e

mutants: ## Plant known bugs and check that the tests catch them [ONLY=name ALLOW=0]
	cd .. && go run ./test/mutants -only '$(ONLY)' -allow $(ALLOW) $(ARGS)

conformance: ## Print the tables of docs/develop/transport-conformance.md
	cd transport && go test -count=1 -timeout 10m -v ./...

noisy-neighbor: etcdref ## Measure how expensive requests affect an ordinary client; 20 minutes [ROW=gzip]
	cd transport && KEELSON_ETCD_BIN=$(BIN)/etcdref go test -run '^$$' -bench 'Crowd/($(ROW))' -benchtime 1x -timeout 0 .

pods-long: old-etcds ## Run every test of the Helm chart in real pods [RUN=regexp]
	cd kubernetes/pods && KEELSON_REQUIRE_KUBERNETES=1 KEELSON_ETCD35_BIN=$(BIN)/etcd35 KEELSON_ETCD36_BIN=$(BIN)/etcd36 \
	  go test -timeout 40m -run '$(value RUN)' -v . -pods.long

console-pages: etcdref ## Test the console in Chromium and save a screenshot of every page in bin/screenshots
	cd console && KEELSON_REQUIRE_CHROMIUM=1 KEELSON_ETCD_BIN=$(BIN)/etcdref KEELSON_SCREENSHOTS=$(BIN)/screenshots \
	  go test -timeout 20m -v

console-bench: ## Measure the key browser and du with ten million keys
	cd console && go test -run '^$$' -bench LargeStore -benchtime 1x -timeout 30m

screenshots: ## Retake the README's screenshots of the console; needs Chromium
	cd console && KEELSON_REQUIRE_CHROMIUM=1 go test -run '^$$' -bench ReadmePictures -benchtime 1x

etcdref: ## Build etcd 3.7 from its Go module into bin/etcdref
	cd compat && go build -o $(BIN)/etcdref ./etcdref

old-etcds:
	cd etcd35 && go build -o $(BIN)/etcd35 ./program
	cd etcd36 && go build -o $(BIN)/etcd36 .
