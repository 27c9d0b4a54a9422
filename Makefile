# make test is what CI runs, and all it runs.
VERSION ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo dev)
FUZZTIME ?= 2s
# How many packages are tested at a time. More than there are cores, as most tests wait.
AT_ONCE ?= 3
BINARY ?= bin/attune
OPERATOR_BINARY ?= bin/attune-operator
STATICCHECK = go run honnef.co/go/tools/cmd/staticcheck@v0.8.2
NFPM = go run github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.48.0
# The race detector needs a C compiler; the tests compare attune with a real
# memcached, drive it with real clients, and look at the web page with a browser.
PACKAGES = gcc libc6-dev memcached libmemcached-tools python3-pymemcache python3-pylibmc python3-binary-memcached php-cli php-memcached ruby ruby-dalli redis-server haproxy chromium rpm
VERIFY ?= --faults all --time 30s

# Each set of flags compiles all libraries again, so checks and tests use those of make build.
FLAGS = -trimpath -buildvcs=false -gcflags=all=-dwarf=false
STATIC = CGO_ENABLED=0 GOFLAGS='$(FLAGS)'
# The race detector needs cgo. The tag selects the zstd of make build, not the one in C. By default
# the detector sleeps for a second at each exit. Tests that run make do not inherit the flags of this one.
RACE = MAKEFLAGS= GORACE=atexit_sleep_ms=100 GOFLAGS='$(FLAGS) -tags=pebblegozstd'
# For code whose speed does not matter: compiles in a fifth less time.
NO_INLINING = CGO_ENABLED=0 GOFLAGS='$(FLAGS) "-gcflags=all=-dwarf=false -l"'
# For commands that only compile: a tenth less time, for more memory.
LAZY_GC = GOGC=400

.PHONY: build operator test test-timed test-untimed test-kubernetes lint-kubernetes kubernetes-tools kubernetes manifests told lint race fuzz faults faults-simulated faults-matrix faults-verify replay verify screenshots release bench deps clean
MAKEFLAGS += --no-print-directory

build:
	CGO_ENABLED=0 go build $(FLAGS) -ldflags "-s -w -X main.version=$(VERSION)" -o $(BINARY) ./cmd/attune

# deploy/kubernetes is a module of its own. All of its checks and tests have the same flags, so
# that the libraries of Kubernetes are compiled once.
KUBERNETES = cd deploy/kubernetes && export $(NO_INLINING) PATH="$(CURDIR)/bin/tools:$$PATH"

operator:
	cd deploy/kubernetes && CGO_ENABLED=0 go build -trimpath -buildvcs=false -ldflags '-s -w' -o "$(abspath $(OPERATOR_BINARY))" ./attune-operator

# Two sequences side by side. What only compiles and lints has the lowest priority: it uses the cores
# while tests wait, and takes none from tests that record histories. Lint and several tests need the
# packages as make build has them: compiled first, they are compiled once.
test: told deps
	$(STATIC) $(LAZY_GC) go build ./...
	@$(MAKE) -j 2 test-timed test-untimed

test-timed:
	@$(MAKE) race
	@$(MAKE) fuzz

test-untimed:
	@nice -n 19 $(MAKE) lint
	@nice -n 19 $(MAKE) lint-kubernetes
	@$(MAKE) -o lint-kubernetes test-kubernetes

told:
	@echo "all tests: about 20 minutes on two cores, and much longer with an empty build cache"

lint:
	@out=$$(gofmt -l .); [ -z "$$out" ] || { echo "gofmt these:"; echo "$$out"; exit 1; }
	$(STATIC) $(LAZY_GC) go vet ./...
	$(NO_INLINING) $(LAZY_GC) GOOS=darwin go vet ./...
	$(NO_INLINING) $(LAZY_GC) GOOS=windows go build ./...
	$(STATIC) $(STATICCHECK) ./...
	cd internal/tools/bench/peers && $(STATIC) $(LAZY_GC) go vet ./...

# Tests that the race detector slows down tenfold and finds nothing in, as they have one goroutine
# (simulations, whose names begin with TestSim, and some models), or that it keeps from measuring
# memory, or that move hundreds of megabytes or need all cores (BULK): they run without it. So do the last ones, too,
# which leave something out under it.
BULK = PebbleWithASize\w*|PebbleStaysWithinItsSize|KeyspacesKeepTheirLevels|DamagedFiles|PebbleHasWhatTheLogForgot|ShardsHoldMoreThanOneController|GreedyReaderHoldsUpNobody|LargeValuesInADeepPipeline
NOT_FOR_RACE = Sim\w*|EmbeddedAgainstMap|EmbeddedGivesMemoryBack|TheRingKeepsWhatItIsGiven|HotKeysSurviveAScan|HitRateIsNearExactLRU|MemoryLimitHolds\w*|EvictionKeepsUpWithLargeBatches|CutIsOneMoment|SlowReadersAreBounded|HugeValueIsNotBufferedTwice|$(BULK)
WITHOUT_RACE = $(NOT_FOR_RACE)|NoAllocations|(HotPath|HotRead|Waiting)DoesNotAllocate|IdleConnectionsAreCheap

# The packages whose tests start many processes run one at a time: beside them, a cluster would get a tenth of
# a core, and its commands would time out. The longest packages begin first, so that none of them is left
# at the end. make lint vets them.
PROCESSES = faults internal/tools/release cmd/attune docs/examples
RACE_TEST = $(RACE) go test -race -vet=off -p $(AT_ONCE) -timeout 30m -skip '^Test($(NOT_FOR_RACE))$$'
race:
	$(RACE_TEST) ./controller ./kvadapter $$(go list ./... | grep -v $(PROCESSES:%=-e '/%$$'))
	$(RACE_TEST) -p 1 $(PROCESSES:%=./%)
	$(STATIC) go test -vet=off -p $(AT_ONCE) -timeout 30m -run '^Test($(WITHOUT_RACE))$$' \
		$$(grep -rlE --include='*_test.go' '^func Test($(WITHOUT_RACE))\(' . | xargs -n 1 dirname | sort -u)

# Every fuzz target of the tree for FUZZTIME, two at a time. One binary per package, in which
# only packages of this module count coverage: go test -fuzz links again for each target, and
# compiles the standard library once more. -exec keeps each binary under the path of its package, as
# go test -c rejects two packages of one name. A target that finds something leaves it under
# testdata/fuzz of its package, where every later test runs it. So all further tries fail too,
# unless the fuzzer was only late at its end ("context deadline exceeded").
fuzz:
	@bin=$$(mktemp -d) && trap 'rm -rf "$$bin"' EXIT; \
	export bin cache="$$(go env GOCACHE)/fuzz/github.com/attunekv/attune" FUZZTIME=$(FUZZTIME); \
	targets=$$(grep -roE --include='*_test.go' '^func Fuzz[A-Za-z0-9_]*' . | sed 's|/[^/]*:func | |' | sort); \
	$(STATIC) $(LAZY_GC) go test -vet=off -count 1 -ldflags='-s -w' -gcflags='github.com/attunekv/attune/...=-dwarf=false -d=libfuzzer' \
		-exec "sh -c 'mkdir -p \"$$bin\$$PWD\" && cp \"\$$0\" \"$$bin\$$PWD/fuzz.test\"'" $$(echo "$$targets" | cut -d ' ' -f 1 | uniq) >/dev/null && \
	echo "$$targets" | xargs -P 2 -n 2 sh -c 'cd "$$0" || exit 1; \
		fuzz() { "$$bin$$PWD/fuzz.test" -test.run "^\$$" -test.fuzz "^$$1\$$" -test.fuzztime $$FUZZTIME \
			-test.fuzzminimizetime 5x -test.parallel 1 -test.fuzzcachedir "$$cache/$$0" 2>&1; }; \
		tries=1; until out=$$(fuzz "$$1"); do [ $$((tries += 1)) -le 8 ] || { echo "$$0 $$1: $$out"; exit 1; }; done; \
		echo "$$0 $$1: $$(echo "$$out" | grep execs: | tail -n 1)"'

# helm, kube-apiserver and etcd, whose program is called server.
kubernetes-tools:
	$(KUBERNETES) && $(LAZY_GC) go build -ldflags '-s -w' -o ../../bin/tools/ tool

lint-kubernetes: kubernetes-tools
	$(STATIC) GOBIN="$(CURDIR)/bin/tools" $(subst go run,go install,$(STATICCHECK))
	$(KUBERNETES) && $(LAZY_GC) go vet ./... && staticcheck ./...

# Chart and operator against an API server without nodes.
test-kubernetes: lint-kubernetes
	$(KUBERNETES) && go test -vet=off ./...

# The files that are generated from the chart and from the definition of the resource.
manifests: kubernetes-tools
	$(KUBERNETES) && go test -vet=off -count 1 -run Generated . -rewrite

# Clusters under load, in temporary namespaces of the Kubernetes that KUBECONFIG names. Needs kubectl,
# helm, and an IMAGE with the operator that the nodes can get. RUN=Benchmark draws the graphs.
kubernetes: build
	@[ -n "$(IMAGE)" ] && [ -n "$$KUBECONFIG" ] || { echo "usage: KUBECONFIG=FILE make kubernetes IMAGE=NAME:TAG"; exit 1; }
	$(KUBERNETES) && go test -vet=off -count 1 -timeout 90m -v ./e2e -image "$(IMAGE)" $(if $(RUN),-run '$(RUN)',-skip Benchmark)

# Thousands of simulated groups and clusters, beside the whole matrices of controller and faults and attune verify;
# make race runs short ones. Simulations do not mind the lowest priority, and use the cores while the rest waits.
faults: build
	@$(MAKE) -j 3 faults-simulated faults-matrix faults-verify
	$(if $(IMAGE),$(MAKE) kubernetes,@echo "make kubernetes is left out: it needs IMAGE and KUBECONFIG")

faults-simulated:
	$(STATIC) ATTUNE_SIM_SEEDS=1000 nice -n 19 go test -count 1 -timeout 60m -run 'TestSimulation(OfMoves)?$$' ./consistency/ordered/...
	$(STATIC) ATTUNE_SIM_SEEDS=1000 nice -n 19 go test -count 1 -timeout 60m ./internal/tests/sim

faults-matrix:
	$(STATIC) ATTUNE_FAULTS=long go test -count 1 -timeout 60m -v ./faults/

faults-verify:
	$(STATIC) ATTUNE_FAULTS=long go test -count 1 -timeout 60m ./controller/...
	$(MAKE) -o build verify

# Seeds of the simulation of whole clusters, on a runtime that repeats them exactly: see docs/simulation.md.
SEED ?= 0
SEEDS ?= 1
replay:
	$(STATIC) go run ./internal/tests/sim/overlay bin/overlay
	$(STATIC) go test -c -overlay bin/overlay/overlay.json -o bin/replay ./internal/tests/sim
	@for seed in $$(seq $(SEED) $$(($(SEED) + $(SEEDS) - 1))); do \
		ATTUNE_SIM_REPLAY=1 ATTUNE_SIM_LOG=1 ATTUNE_SIM_FIRST=$$seed ATTUNE_SIM_SEEDS=1 GOMAXPROCS=1 GOGC=off \
			bin/replay -test.v -test.run '$(or $(RUN),TestSimSeeds)' >bin/replay.log 2>&1 || \
			{ echo "seed $$seed fails: see bin/replay.log"; exit 1; }; \
		echo "seed $$seed passes:$$(grep -o ' digest .*' bin/replay.log | tr -d '\n'); see bin/replay.log"; \
	done

# attune verify at every level over every store, a line each and all of it where it fails: about ten
# minutes. The shapes rotate, so that each level and each store meets each of them.
verify: build
	@out=$$(mktemp) && trap 'rm -f "$$out"' EXIT; failed=0; \
	verify() { \
		if bin/attune verify "$$@" >"$$out" 2>&1; then tail -n 1 "$$out"; \
		else failed=1; cat "$$out"; echo "FAILED: attune verify $$*"; fi; \
	}; \
	verify --self-test; \
	set -- "--local 3" "--local 3 --durable --tls" "--local 5 --shards 16 --replicas 3" "--local 5 --shards 8 --replicas 2 --durable --tls"; \
	for level in linearizable sequential causal eventual; do \
		for store in embedded memcached valkey pebble; do \
			echo "$$store $$1"; verify $(VERIFY) --level $$level --store $$store $$1; \
			set -- "$$2" "$$3" "$$4" "$$1"; \
		done; \
		set -- "$$2" "$$3" "$$4" "$$1"; \
	done; exit $$failed

# The files of a release, in dist. RELEASE takes flags: -targets linux/amd64 makes one platform.
release:
	go run ./internal/tools/release -version "$(VERSION)" -nfpm "$(NFPM)" $(RELEASE)

# The pictures of the web page and the shell in docs/img, of clusters under load: about ten minutes,
# as root, with chromium. Without a browser the tests of the page skip.
screenshots:
	ATTUNE_SCREENSHOTS=$(CURDIR)/docs/img go test -count 1 -timeout 30m -v -run '^TestPage' ./faults/

bench:
	go test -run '^$$' -bench . -benchmem ./...

# Where this cannot install something, the tests that need it skip and say so;
# only the race detector does not do without a compiler.
deps:
	@for p in cc memcached memccapable haproxy php ruby rpm; do command -v $$p >/dev/null || missing="$$missing $$p"; done; \
	command -v chromium >/dev/null || command -v chromium-browser >/dev/null || command -v google-chrome >/dev/null || missing="$$missing chromium"; \
	command -v valkey-server >/dev/null || command -v redis-server >/dev/null || missing="$$missing redis-server"; \
	/usr/bin/python3 -c 'import pymemcache, pylibmc' 2>/dev/null || missing="$$missing pymemcache pylibmc"; \
	if [ -z "$$missing" ]; then :; \
	elif command -v apt-get >/dev/null && [ "$$(id -u)" = 0 ]; then \
		apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends $(PACKAGES) || \
			echo "missing:$$missing"; \
	else \
		echo "missing:$$missing (Debian: apt-get install $(PACKAGES))"; \
	fi

clean:
	rm -rf bin run dist
