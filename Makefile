# Commands for people who use and who change Keelson. `make` lists them.
SHELL      := /bin/bash
# All commands compile alike, so that each uses what others have compiled.
export CGO_ENABLED ?= 0
export GOFLAGS := $(GOFLAGS) -trimpath
GO         ?= go
version     = $(shell sed -n 's/^const $(1) = "\(.*\)"$$/\1/p' internal/config/version.go)
VERSION    := $(call version,Version)
RELEASE    := $(call version,KeelsonVersion)
GIT_SHA    := $(shell git rev-parse --short=9 HEAD 2>/dev/null || echo unknown)
LDFLAGS    := -s -w -X main.gitSHA=$(GIT_SHA)
BUILD      := $(GO) build -ldflags '$(LDFLAGS)'
STATICCHECK := $(GO) run honnef.co/go/tools/cmd/staticcheck@v0.8.2
GOVULNCHECK := $(GO) run golang.org/x/vuln/cmd/govulncheck@v1.11.0
TIME       ?= 60s
PKG        ?= ./internal/base/wire
MINUTES    ?= 30
SOAK       ?= 0
N          ?= 20
GB         ?= 1
PEER       ?=
QUICK      ?=
ROW        ?=
ONLY       ?=
ALLOW      ?= 0
ARGS       ?=
SEED       ?=
SCALE      ?= 1
MODULES    ?= test/compat test/transport test/backup test/console bench packaging/release
PLATFORMS  ?= linux/amd64 linux/arm64 darwin/amd64 darwin/arm64 windows/amd64 windows/arm64

.PHONY: help run build test upgrade-test check lint vulncheck race fuzz compat-long crash sim mutants cluster-test cluster-long cluster-control transport-test crowd bench bench-big bench-peer bench-kubernetes bench-cluster bench-fairness bench-failover bench-catchup bench-restore etcdref cross proto kubetypes dist release clean

help: ## this list
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | awk -F ':.*## ' '{printf "make %-16s %s\n", $$1, $$2}'

run: build ## build, then start a member on 127.0.0.1:2379 with its data under ./default.etcd
	@./bin/etcd --welcome --log-format=console --log-level=warn --name=first --data-dir=default.etcd \
	  --listen-client-urls=http://127.0.0.1:2379 --advertise-client-urls=http://127.0.0.1:2379

build: ## the three binaries into bin/
	@mkdir -p bin
	$(BUILD) -o bin/ ./cmd/...

test: build ## all tests: unit, architecture, the real binaries with real clients, clusters under trouble, a slice of the comparison with etcd; about 15 minutes the first time, and downloads what they need
	$(MAKE) -j2 $(TESTS)

# Of one test binary. It only ends a hang: a busy machine needs ten times as long as an idle one.
TEST_TIMEOUT ?= 40m

# Most of them wait for clocks and other processes, so two run at a time.
TESTS := test-packages test-clusters test-compat test-transport test-backup test-console test-packaging test-bench
.PHONY: $(TESTS)
test-packages:
	$(GO) test -timeout $(TEST_TIMEOUT) $$($(GO) list ./... | grep -v /test/cluster)
test-clusters:
	$(GO) test -timeout $(TEST_TIMEOUT) ./test/cluster/...
test-compat:
	cd test/compat && $(GO) test -timeout $(TEST_TIMEOUT) ./...
test-transport:
	cd test/transport && $(GO) test -timeout $(TEST_TIMEOUT) ./...
test-backup:
	cd test/backup && $(GO) test -timeout $(TEST_TIMEOUT) ./...
test-console:
	cd test/console && $(GO) test -timeout $(TEST_TIMEOUT)
test-packaging:
	cd packaging/release && $(GO) test -timeout $(TEST_TIMEOUT) ./...
test-bench:
	cd bench && $(GO) test -timeout $(TEST_TIMEOUT) ./...

upgrade-test: ## members of running clusters of etcd 3.5 and 3.6 become Keelson's, with the real servers; some 4 minutes, most of it to compile them
	cd test/etcd35 && $(GO) test -count=1 -timeout 20m -v ./...

check: lint ## what a change must pass: linters and the quick tests
	$(GO) test -short -timeout 5m ./internal/... ./cmd/...

lint: ## gofmt, go vet, staticcheck
	@test -z "$$(gofmt -l cmd internal packaging test bench 2>/dev/null)" || { echo "not gofmt-clean:"; gofmt -l cmd internal packaging test bench; exit 1; }
	$(GO) vet ./...
	$(STATICCHECK) ./...
	for m in $(MODULES); do (cd $$m && $(GO) vet ./... && $(STATICCHECK) ./...) || exit 1; done

vulncheck: ## known vulnerabilities in the code that the programs can reach; needs access to vuln.go.dev
	$(GOVULNCHECK) ./cmd/... ./embed/...

race: ## the unit tests with the race detector
	CGO_ENABLED=1 $(GO) test -race -timeout 15m ./internal/...

fuzz: ## one package's fuzz targets: make fuzz PKG=./internal/storage/wal TIME=60s
	@for f in $$($(GO) test -list '^Fuzz' $(PKG) | grep ^Fuzz); do $(GO) test -run '^$$' -fuzz "^$$f$$" -fuzztime $(TIME) $(PKG) || exit 1; done

compat-long: build ## random requests to Keelson and to etcd for MINUTES minutes, answers compared
	cd test/compat && KEELSON_COMPAT_MINUTES=$(MINUTES) $(GO) test -timeout $$(( 2 * $(MINUTES) + 10 ))m -run 'TestDifferential|TestAuth' -v ./...

crash: build ## kill -9 under load, N times
	KEELSON_CRASH_ROUNDS=$(N) $(GO) test -timeout 30m -run 'TestCrash' -v ./test/e2e/...

# The overlay lets a seed decide the order of goroutines. It is tied to Go's runtime, so `make test` does not use it.
SIM := $(GO) test -tags replay -overlay bin/replay/overlay.json -count=1 -v ./test/sim
.PHONY: sim-overlay sim-replay
sim-overlay:
	$(GO) run ./test/replay "$$($(GO) env GOROOT)" bin/replay

sim: sim-overlay ## clusters with simulated disks, networks and clocks: new seeds for TIME, or an exact replay of SEED=n (docs/develop/simulation.md)
	$(SIM) -timeout 0 -run '^TestSim$$' $(if $(SEED),-sim.seed $(SEED),-sim.time $(TIME) -sim.first $$(date +%s)) $(ARGS)

sim-replay: sim-overlay ## checks that a few fixed seeds replay exactly, also in another process
	$(SIM) -timeout 20m -run '^TestReplay'

mutants: ## plants bugs and sees whether the tests notice: ONLY=name, ALLOW=n missed ones (docs/develop/mutants.md)
	$(GO) run ./test/mutants -only '$(ONLY)' -allow $(ALLOW) $(ARGS)

cluster-test: etcdref ## clusters under every kind of trouble, of Keelson alone and together with etcd 3.7: some 3 minutes
	KEELSON_ETCD_BIN=$(CURDIR)/bin/etcdref $(GO) test -count=1 -timeout 15m -v ./test/cluster/...

migration-test: etcdref old-etcds ## random migrations from etcd 3.5, 3.6 and 3.7 and back, with faults; SOAK=10 repeats them for ten minutes
	KEELSON_ETCD_BIN=$(CURDIR)/bin/etcdref KEELSON_ETCD35_BIN=$(CURDIR)/bin/etcd35 KEELSON_ETCD36_BIN=$(CURDIR)/bin/etcd36 \
	  KEELSON_CLUSTER_MINUTES=$(SOAK) $(GO) test -count=1 -timeout 0 -run TestMigration ./test/cluster/

transport-test: ## the gRPC engine beside grpc-go: h2spec, gRPC's interop client, attacks; prints the tables of docs/develop/transport-conformance.md
	cd test/transport && $(GO) test -count=1 -timeout 10m -v ./...

crowd: etcdref ## what expensive requests do to an ordinary client, of Keelson and of etcd: some 20 minutes; ROW='gzip' for some (docs/develop/transport-conformance.md)
	cd test/transport && KEELSON_ETCD_BIN=$(CURDIR)/bin/etcdref $(GO) test -run '^$$' -bench 'Crowd/($(ROW))' -benchtime 1x -timeout 0 .

cluster-long: build ## the same of Keelson alone, longer histories, for MINUTES minutes
	KEELSON_CLUSTER_MINUTES=$(MINUTES) $(GO) test -count=1 -timeout $$(( $(MINUTES) + 15 ))m -run TestHistories -v ./test/cluster/

cluster-control: etcdref ## the control experiment: the same trouble for etcd
	KEELSON_CLUSTER_BIN=$(CURDIR)/bin/etcdref $(GO) test -count=1 -timeout 15m -run TestHistories -v ./test/cluster/

.PHONY: console-test bench-console screenshots vendor-console
console-test: etcdref ## every page of the web console in Chromium; pictures of them go to bin/screenshots
	cd test/console && KEELSON_REQUIRE_CHROMIUM=1 KEELSON_ETCD_BIN=$(CURDIR)/bin/etcdref KEELSON_SCREENSHOTS=$(CURDIR)/bin/screenshots $(GO) test -timeout 20m -v

bench-console: ## the key browser and du with ten million keys, and puts beside them
	cd test/console && $(GO) test -run '^$$' -bench LargeStore -benchtime 1x -timeout 30m

screenshots: ## the two pictures of the console in the README; 4 minutes, needs Chromium and KEELSON_TESTDATA
	cd test/console && KEELSON_REQUIRE_CHROMIUM=1 KEELSON_REQUIRE_TESTDATA=1 $(GO) test -run '^$$' -bench ReadmePictures -benchtime 1x

vendor-console: ## the JavaScript libraries of the console, which are committed; needs npm
	bash internal/frontend/console/vendor.sh

etcdref: # etcd 3.7 as a process, from its Go module
	@mkdir -p bin
	cd test/compat && $(GO) build -o ../../bin/etcdref ./etcdref

.PHONY: old-etcds migration-test
old-etcds: # etcd 3.5 and 3.6 as processes, from their Go modules
	@mkdir -p bin
	cd test/etcd35 && $(GO) build -o ../../bin/etcd35 ./program
	cd test/etcd36 && $(GO) build -o ../../bin/etcd36 .

bench: build ## one million keys: start-up time, memory, list and count cost, puts under compaction
	cd bench && $(GO) run ./million -bin ../bin/etcd

bench-big: build ## ten million keys and 20 GB of values: fill rate, memory, gets, lists, compaction, restart; needs 30 GB of disk
	cd bench && $(GO) run ./big -bin ../bin/etcd $(ARGS)

bench-peer: build ## Keelson and etcd side by side, every kind of load, with two clients; QUICK=1: the short form; ARGS='-only ^put -pprof DIR', docs/develop/bench.md
	@mkdir -p bin
	cd bench && $(GO) build -o ../bin/bench-peer ./peer && ../bin/bench-peer -keelson ../bin/etcd $(if $(QUICK),-quick) $(ARGS)

bench-kubernetes: ## the load of a large Kubernetes cluster on Keelson and on etcd, six turns of 100 s; SCALE=0.1: a tenth
	$(MAKE) bench-peer ARGS="-only ^kubernetes/ -label kubernetes -scale $(SCALE) $(ARGS)"

bench-cluster: build ## three members of Keelson and of etcd side by side, 3-4 minutes; QUICK=-quick for 40 s
	cd bench && $(GO) run ./cluster -bin ../bin/etcd $(QUICK)

bench-fairness: build ## a modest client beside a greedy one, with and without fair queueing, 4 minutes; PEER=build: etcd too
	cd bench && $(GO) run ./fairness -bin ../bin/etcd -peer "$(PEER)" $(ARGS)

bench-failover: build ## time without writes when the leader is killed, stopped, moved: N times each; PEER=build: etcd too
	cd bench && $(GO) run ./failover -bin ../bin/etcd -n $(N) -peer "$(PEER)"

bench-catchup: build ## a member GB gigabytes behind catches up under load; PEER=build: etcd too
	cd bench && $(GO) run ./catchup -bin ../bin/etcd -gb $(GB) -peer "$(PEER)"

bench-restore: build ## restore and adoption of GB gigabytes beside etcd's own restore: time, processor, peak memory
	cd bench && $(GO) run ./restore -bin ../bin/etcdutl -gb $(GB)

cross: ## compile for every platform we promise
	@for p in $(PLATFORMS); do echo "$$p"; GOOS=$${p%/*} GOARCH=$${p#*/} $(GO) build ./cmd/... || exit 1; done

proto: ## the Go code of api/, which is committed; needs protoc
	GOBIN=$(CURDIR)/bin/proto $(GO) install google.golang.org/protobuf/cmd/protoc-gen-go@v1.36.12
	GOBIN=$(CURDIR)/bin/proto $(GO) install google.golang.org/grpc/cmd/protoc-gen-go-grpc@v1.6.2
	PATH="$(CURDIR)/bin/proto:$$PATH" protoc --go_out=. --go_opt=module=keelson --go-grpc_out=. --go-grpc_opt=module=keelson api/keelson/v1/*.proto

kubetypes: ## the schema of Kubernetes' objects, which is committed; compares with Kubernetes' libraries, also all of SNAPSHOT=file.db
	cd internal/frontend/kubetypes/gen && $(GO) mod tidy && $(GO) run . && $(GO) test -v . -snapshot '$(abspath $(SNAPSHOT))'

dist: build ## manual pages and shell completions into dist/
	$(GO) run ./packaging/man -bin bin -out dist/man
	@mkdir -p dist/completions
	for p in etcdctl etcdutl; do for s in bash zsh fish powershell; do \
	  bin/$$p completion $$s > dist/completions/$$p.$$s || exit 1; done; done

# Same commit, same bytes: the time is the commit's, and no -buildvcs, whose words depend on the clone.
release: export SOURCE_DATE_EPOCH ?= $(shell git log -1 --format=%ct)
release: dist ## archives, Debian packages, container images and SHA256SUMS into dist/ (docs/start/install.md)
	rm -rf dist/programs dist/keelson* dist/SHA256SUMS
	@for p in $(PLATFORMS); do echo "$$p"; \
	  GOOS=$${p%/*} GOARCH=$${p#*/} $(BUILD) -buildvcs=false -o dist/programs/$${p%/*}-$${p#*/}/ ./cmd/... || exit 1; done
	cd packaging/release && $(GO) run . -version $(RELEASE) -etcd $(VERSION)

clean: ## remove what was built
	rm -rf bin dist
