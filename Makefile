# The targets that people type come first; make help lists them. CI runs make test, and then make test-ci.

build: ## Build bin/attune
	@scripts/tags.sh --tested >/dev/null
	CGO_ENABLED=0 go build $(FLAGS) -ldflags "-s -w -X main.version=$(VERSION)" -o $(BINARY) ./cmd/attune

# Each test that it skips runs in test-ci or in test-release.
test: ## Run the quick tests
	@$(MAKE) -j 2 deps-servers compile
	$(call stage,quick tests) $(STATIC) $(TEST) -short -skip '^TestBulk' ./controller $(OTHERS)
	$(call stage,quick commands) $(STATIC) $(TEST) -run '^$(QUICK_COMMANDS)$$' ./cmd/attune
	$(call stage,short sequences) $(STATIC) $(TEST) -short -run '^TestSimShortSequences$$' $(SIMULATION)

# All that compiles comes first.
test-ci: deps ## Run the linters, and the slower tests that every change must pass
	@$(MAKE) -j 2 lint lint-kubernetes compile-race compile-sim
	@$(MAKE) -o compile-race -o compile-sim scenarios slow race

test-release: deps ## Run the tests that make test and make test-ci leave out
	@$(MAKE) -j 2 kubernetes-tools compile-race-release fuzz
	@$(MAKE) -o kubernetes-tools -o compile-race-release bulk race-release test-kubernetes

lint: bin/tools/staticcheck ## Run gofmt, go vet, go fix and staticcheck
	@out=$$(gofmt -l .); [ -z "$$out" ] || { echo "gofmt these:"; echo "$$out"; exit 1; }
	$(call stage,vet) $(STATIC) $(LAZY_GC) go vet ./...
	$(call stage,go fix) $(STATIC) $(LAZY_GC) go fix -diff ./...
	$(call stage,staticcheck) $(STATIC) $(LAZY_GC) bin/tools/staticcheck ./...

clean: ## Remove bin, dist, and run with the data of startup.sh
	rm -rf bin run dist

help:
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "make %-12s %s\n", $$1, $$2 }' Makefile
	@echo "CONTRIBUTING.md describes the other targets."

VERSION ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo dev)
# How many packages are tested at a time. More than there are cores, as most tests wait.
AT_ONCE ?= 3
BINARY ?= bin/attune
OPERATOR_BINARY ?= bin/attune-operator
NFPM = go run github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.49.1
VERIFY ?= --faults all --time 30s

TAG := $(shell scripts/tags.sh)
# Each set of flags compiles all libraries again, so checks and tests have as few sets as possible.
# This one is also that of startup.sh.
FLAGS = -trimpath -buildvcs=false -gcflags=all=-dwarf=false $(TAG:%=-tags=%)
STATIC = CGO_ENABLED=0 GOFLAGS='$(FLAGS)'
# The runtime on which simulations of whole clusters repeat: see docs/design/simulation.md.
OVERLAY_FILE = $(CURDIR)/bin/overlay/overlay.json
OVERLAY = "-overlay=$(OVERLAY_FILE)"
REPEATABLE = CGO_ENABLED=0 GOFLAGS='$(FLAGS) $(OVERLAY)'
# The race detector needs cgo. The tag selects the zstd of make build, not the one in C. By default
# the detector sleeps for a second at each exit. Tests that run make do not inherit the flags of this one.
WITH_RACE = MAKEFLAGS= CGO_ENABLED=1 GORACE=atexit_sleep_ms=100 GOFLAGS='$(FLAGS) -tags=$(TAG:%=%,)pebblegozstd' \
	ATTUNE_TEST_RACE_OVERLAY="$(OVERLAY_FILE)"
# Not in GOFLAGS, so that the old releases and the deb and rpm packages that tests build have the standard runtime.
RACE_FLAGS = -race $(OVERLAY)
# For code whose speed does not matter: compiles in a fifth less time.
NO_INLINING = CGO_ENABLED=0 GOFLAGS='$(FLAGS) "-gcflags=all=-dwarf=false -l"'
# For the compiler and for long simulations: a tenth less time, for more memory.
LAZY_GC = GOGC=400
# $(call stage,NAME) before a command prints how long the command has taken.
stage = stage_name='$(1)'; . scripts/stage.sh;
TEST = go test -vet=off -p $(AT_ONCE) -timeout 15m
# For make faults, whose longest part takes over an hour on two cores.
LONG_TEST = go test -count 1 -timeout 3h
# Compiles tests in advance, so that no compiler runs beside those that depend on real time.
COMPILE = $(LAZY_GC) go list -export -test -f '{{""}}'
# The packages whose tests start clusters of real processes, and all others but controller and the simulation.
# The longest begin first, so that none of them is left at the end.
PROCESSES = test/faults deploy/release cmd/attune docs/examples
SIMULATION = ./test/sim
OTHERS = ./replica ./kvadapter/... $$(go list ./... | grep -v -e '/controller$$' -e '/test/sim$$' $(PROCESSES:%=-e '/%$$'))
# Those of OTHERS whose source matches a pattern.
OTHERS_WITH = $$(go list -f '{{.ImportPath}} {{.Dir}}' $(OTHERS) | while read -r name dir; do \
	grep -qE '$(1)' "$$dir"/*.go && echo $$name; done)
# Packages that use goroutines, or have tests that -short leaves out. In the rest the race detector has nothing to find.
CONCURRENT = $(SIMULATION) $(call OTHERS_WITH,^[[:space:]]+go |\.Go\b|"sync|synctest|attunetest\.|testing\.Short)
# Packages that have tests which -short leaves out.
SLOW = $(call OTHERS_WITH,attunetest\.Slow|testing\.Short)
# The packages that have the race detector at every change.
RACE_ALWAYS = ./controller ./proxy ./proxy/debt ./proxy/sockets ./proxy/upstream
# The race detector would make simulations ten times slower, and tests that move or measure much memory meaningless.
NO_RACE = Test(Sim|Bulk)
# The tests of cmd/attune that make test runs: they check promises of docs/topics/security.md, and start no cluster.
QUICK_COMMANDS = Test(Certs|Passwd)

.PHONY: help build operator overlay test compile lint test-ci test-release compile-race compile-race-release compile-sim slow bulk race race-release
.PHONY: fuzz test-kubernetes lint-kubernetes
.PHONY: kubernetes-tools kubernetes manifests faults faults-simulated faults-matrix faults-verify verify
.PHONY: bin/sim bin/sim-race replay search screenshots release bench bench-day bench-faults bench-look-aside bench-recommended scenarios deps deps-servers clean
MAKEFLAGS += --no-print-directory

# deploy/kubernetes is a module of its own. All of its checks and tests have the same flags, so
# that the libraries of Kubernetes are compiled once.
KUBERNETES = cd deploy/kubernetes && export $(NO_INLINING) PATH="$(CURDIR)/bin/tools:$$PATH"

operator:
	cd deploy/kubernetes && CGO_ENABLED=0 go build -trimpath -buildvcs=false -ldflags '-s -w' -o "$(abspath $(OPERATOR_BINARY))" ./attune-operator

overlay:
	@$(STATIC) $(LAZY_GC) go run ./test/sim/overlay bin/overlay

compile:
	$(call stage,compile) $(STATIC) $(COMPILE) ./controller ./cmd/attune $(SIMULATION) $(OTHERS)

bin/tools/staticcheck: Makefile
	$(STATIC) $(LAZY_GC) GOBIN="$(CURDIR)/bin/tools" go install honnef.co/go/tools/cmd/staticcheck@v0.8.2
	@touch $@

compile-sim: overlay
	$(call stage,compile the simulation) $(REPEATABLE) $(COMPILE) $(SIMULATION)

scenarios: compile-sim
	$(call stage,simulation) $(REPEATABLE) $(TEST) -timeout 30m -count 1 -skip ForTheRaceDetector $(SIMULATION)

# protocol and clienthash compare with clients that make test does not install. The packages with clusters in real time run
# one at a time: beside others, a cluster would get a tenth of a core, and its commands would time out.
slow:
	$(call stage,slow packages) $(STATIC) $(TEST) -count 1 -skip '^TestBulk' $(SLOW) ./protocol ./internal/servers/clienthash
	$(call stage,simulated controllers) $(STATIC) $(TEST) -run '^TestSim' ./controller
	$(call stage,commands and stored data) $(STATIC) $(TEST) ./cmd/attune
	$(call stage,upgrades and power failures) $(STATIC) $(TEST) -count 1 -run '^Test(Upgrade|PowerFailure)' ./test/faults

bulk:
	$(call stage,bulk tests) $(STATIC) $(TEST) -run '^TestBulk' ./controller $(call OTHERS_WITH,^func TestBulk)
	$(call stage,bulk faults) $(STATIC) $(TEST) -run '^TestBulk' ./test/faults

compile-race: overlay
	$(call stage,compile with race) $(WITH_RACE) $(COMPILE) $(RACE_FLAGS) $(RACE_ALWAYS)

race: compile-race
	$(call stage,controller and proxy with race) $(WITH_RACE) $(TEST) $(RACE_FLAGS) -skip '^$(NO_RACE)' -p 1 $(RACE_ALWAYS)

compile-race-release: overlay
	$(call stage,compile the rest with race) $(WITH_RACE) $(COMPILE) $(RACE_FLAGS) $(PROCESSES:%=./%) $(CONCURRENT)

race-release: compile-race-release
	$(call stage,packages with race) $(WITH_RACE) $(TEST) $(RACE_FLAGS) -skip '^$(NO_RACE)' $(CONCURRENT)
	$(call stage,processes with race) $(WITH_RACE) $(TEST) $(RACE_FLAGS) -timeout 40m -skip '^TestBulk' -p 1 $(PROCESSES:%=./%)

# FUZZTIME is the time for each target.
fuzz:
	$(call stage,fuzz) $(STATIC) scripts/fuzz.sh

# helm, kube-apiserver and etcd, whose program is called server.
kubernetes-tools:
	$(call stage,Kubernetes tools) $(KUBERNETES) && $(LAZY_GC) go build -ldflags '-s -w' -o ../../bin/tools/ tool

lint-kubernetes: bin/tools/staticcheck
	$(call stage,Kubernetes linters) $(KUBERNETES) && $(LAZY_GC) go vet ./... && $(LAZY_GC) go fix -diff ./... && $(LAZY_GC) staticcheck ./...

# Chart and operator against an API server without nodes.
test-kubernetes: kubernetes-tools
	$(call stage,Kubernetes tests) $(KUBERNETES) && go test -vet=off ./...

# The files that are generated from the chart and from the definition of the resource.
manifests: kubernetes-tools
	$(KUBERNETES) && go test -vet=off -count 1 -run Generated . -rewrite

# Clusters under load, in temporary namespaces of the Kubernetes that KUBECONFIG names. Needs kubectl,
# helm, and an IMAGE with the operator that the nodes can get. RUN=Benchmark draws the graphs. For upgrades,
# RELEASED_TAG is the tag of that image with the last release, and RELEASED_SOURCE the absolute path of its source.
kubernetes: build
	@[ -n "$(IMAGE)" ] && [ -n "$$KUBECONFIG" ] || { echo "usage: KUBECONFIG=FILE make kubernetes IMAGE=NAME:TAG"; exit 1; }
	$(KUBERNETES) && go test -vet=off -count 1 -timeout 90m -v ./e2e -image "$(IMAGE)" $(if $(RUN),-run '$(RUN)',-skip Benchmark) \
		-released-tag "$(RELEASED_TAG)" -released-source "$(RELEASED_SOURCE)"

# Thousands of simulated groups and clusters, and then the whole matrices of controller and faults and attune verify;
# make test-ci and make test-release run short ones.
faults: deps build
	@$(MAKE) faults-simulated
	@$(MAKE) -j 2 faults-matrix faults-verify
	$(if $(IMAGE),$(MAKE) kubernetes,@echo "make kubernetes is left out: it needs IMAGE and KUBECONFIG")

faults-simulated: overlay
	$(STATIC) ATTUNE_SIM_SEEDS=1000 $(LONG_TEST) -run 'TestSimulation(OfMoves|OfRepeatedWrites)?$$' ./consistency/ordered/...
	$(REPEATABLE) $(LAZY_GC) ATTUNE_SIM_SEEDS=1000 $(LONG_TEST) ./test/sim

faults-matrix:
	$(STATIC) ATTUNE_FAULTS=long $(LONG_TEST) -v ./test/faults/

faults-verify:
	$(STATIC) ATTUNE_FAULTS=long $(LONG_TEST) ./controller/...
	$(MAKE) -o build verify

# The simulation of whole clusters: see docs/design/simulation.md.
bin/sim: overlay
	@$(REPEATABLE) go test -vet=off -c -o $@ ./test/sim

bin/sim-race: overlay
	@$(WITH_RACE) go test -vet=off $(RACE_FLAGS) -c -o $@ ./test/sim

replay: bin/sim$(if $(RACE),-race)
	@scripts/replay.sh $< "$(or $(RUN),TestSimSeeds)" $(or $(SEED),0)

search: bin/sim bin/sim-race
	@scripts/search.sh $^ $(or $(MINUTES),10)

# attune verify at every level over every backend: about ten minutes.
verify: deps build
	@scripts/verify.sh $(VERIFY)

# The files of a release, in dist. RELEASE takes flags: -targets linux/amd64 makes one platform.
release:
	go run ./deploy/release -version "$(VERSION)" -nfpm "$(NFPM)" $(RELEASE)

# The pictures of the web page and the shell in docs/img, of clusters under load: about five minutes,
# with chromium. Without a browser the tests of the page skip.
screenshots:
	ATTUNE_SCREENSHOTS=$(CURDIR)/docs/img go test -count 1 -timeout 30m -v -run '^TestPage' ./test/faults/

bench:
	go test -run '^$$' -bench . -benchmem ./...

# The events of a cache's day at one and ten million items: see docs/reference/benchmarks.md. RUN selects cells, as 1M/embedded does.
bench-day: deps-servers build
	$(STATIC) ATTUNE_TEST_BINARY="$(abspath $(BINARY))" go test -vet=off -timeout 0 -run '^$$' -bench 'Day/$(RUN)' -benchtime 1x ./lab/bench

# attune, the attune in BASELINE and the memcached in MEMCACHED_PROXY in turns: see docs/reference/benchmarks.md. RUN selects cells,
# as 100kB/eventual does.
bench-look-aside: deps-servers build
	$(STATIC) ATTUNE_TEST_BINARY="$(abspath $(BINARY))" ATTUNE_TEST_BASELINE="$(abspath $(BASELINE))" \
		ATTUNE_TEST_MEMCACHED_PROXY="$(abspath $(MEMCACHED_PROXY))" \
		go test -vet=off -timeout 0 -run '^$$' -bench 'LookAside/$(RUN)' -benchtime $(or $(ROUNDS),7)x ./lab/bench

# The README's first table: the same faults on attune, on one memcached, and on the proxy in MEMCACHED_PROXY. It needs root, for a
# network of its own. RUN selects rows, as cut/attune does.
bench-faults: build
	@[ -n "$(MEMCACHED_PROXY)" ] || { echo "usage: make bench-faults MEMCACHED_PROXY=FILE"; exit 1; }
	$(STATIC) ATTUNE_TEST_BINARY="$(abspath $(BINARY))" ATTUNE_TEST_MEMCACHED_PROXY="$(abspath $(MEMCACHED_PROXY))" \
		go test -vet=off -timeout 0 -exec 'unshare -n' -run '^$$' -bench 'Faults/$(RUN)' -benchtime 1x ./lab/bench

# The README's table of CPU: three proxies and three controllers, in turns with the memcached in MEMCACHED_PROXY, and with the
# attune in BASELINE, if any. RUN selects rows, as eventual does.
bench-recommended: build
	@[ -n "$(MEMCACHED_PROXY)" ] || { echo "usage: make bench-recommended MEMCACHED_PROXY=FILE"; exit 1; }
	$(STATIC) ATTUNE_TEST_BINARY="$(abspath $(BINARY))" ATTUNE_TEST_BASELINE="$(abspath $(BASELINE))" \
		ATTUNE_TEST_MEMCACHED_PROXY="$(abspath $(MEMCACHED_PROXY))" \
		go test -vet=off -timeout 0 -run '^$$' -bench 'Recommended/$(RUN)' -benchtime $(or $(ROUNDS),7)x ./lab/bench

deps:
	@$(call stage,clients and servers) scripts/deps.sh

deps-servers:
	@scripts/deps.sh servers
