# make demo and make test are all that a newcomer needs; both install what is missing.

GO    ?= go
TOOLS := $(CURDIR)/bin/tools

GOLANGCI_VERSION := v2.15.0
GOLANGCI         := $(TOOLS)/golangci-lint-$(GOLANGCI_VERSION)
NFPM_VERSION     := v2.48.0
NFPM             := $(TOOLS)/nfpm-$(NFPM_VERSION)

PREFIX ?= /usr/local

# Packages whose tests run under the race detector: alone, or beside a run without it. What starts whole processes (e2e, cmd, bench) gains
# nothing from it, and what runs in one goroutine becomes only slow.
RACED     = ./backend/... ./changes/... ./transaction/... ./cluster/... ./session/... ./across/... ./proxy/... ./rebalance/... ./admin/... ./fence/... ./doctor/... ./internal/...
RACED_TOO = ./wire/... ./topology/... ./router/...
RACE_SKIP = ^Test(Random.*AreExact|MovingPlansAreExact|GuardedStatementsSurvive|GossipSimulation|PlaceMovesLittle|PlaceIsEven|PlaceHasRoom)$$

# make versions runs these tests on other major versions: the demo's path, the corpus, moves and their way back, a failover, a shard that joins, streams of changes.
VERSIONS     ?= 14 18
VERSIONED     = ^Test(Changes|DifferencesMakeDatabasesAlike|Differential|Failover|Grow|ListAndDrop|Moves|PsqlAndPgDump|Reverse|SessionsHaveNoTimeouts|ZooMoves)$$
VERSIONED_IN  = ./e2e ./rebalance/mover ./changes/consumers ./changes/publication

FUZZTIME ?= 20s
SOAK     ?= 5m
BENCH    ?=

.PHONY: build install package package-test setup test unit race versions soak fuzz bench bench-across bench-replicas bench-moves bench-changes bench-go lint fmt demo clean

build:
	$(GO) build -ldflags "-X shardproxy/internal/version.commit=$$(scripts/commit.sh)" -o bin/ ./cmd/...

install: build
	DESTDIR="$(DESTDIR)" PREFIX="$(PREFIX)" scripts/install.sh
	@echo "Installed. For the service, run as root: $(PREFIX)/share/shardproxy/setup"

# A .deb, an .rpm and an archive, in bin/packages.
package: build $(NFPM)
	GO="$(GO)" scripts/package.sh $(NFPM)

# Installs the .deb into a temporary root, and runs the demo and the service there.
package-test: setup package
	scripts/package-test.sh

setup:
	scripts/setup.sh

# Both at a time, each one package after the other: e2e, the longest, leaves a third of two cores idle.
test: setup build
	$(MAKE) --no-print-directory -j2 -k unit race

unit:
	$(GO) test -p 1 -count=1 -timeout 55m $(filter-out $(shell $(GO) list $(RACED)),$(shell $(GO) list ./...))

race:
	$(GO) test -race -p 1 -count=1 -timeout 30m -skip '$(RACE_SKIP)' $(RACED) $(RACED_TOO)

# VERSIONS="16 17" are the others. A test that has another name now would be left out without a word, so they are counted first.
versions: setup build
	scripts/postgres.sh $(VERSIONS)
	@[ $$($(GO) test -list '$(VERSIONED)' $(VERSIONED_IN) | grep -c '^Test') -eq $$(echo '$(VERSIONED)' | tr '|' '\n' | wc -l) ] || \
		{ echo 'versions: there is no longer a test of each name in VERSIONED'; exit 1; }
	@set -e; for major in $(VERSIONS); do \
		echo "PostgreSQL $$major"; \
		PATH="$(TOOLS)/postgresql/$$major/bin:$$PATH" $(GO) test -short -p 1 -count=1 -timeout 25m -run '$(VERSIONED)' $(VERSIONED_IN); \
	done

# Moves and faults under load for SOAK, and all that can become of a shard's servers, then a victim at every state of a move, then random statements whose seed is printed, then the tests with package rapid by a seed of their own; SHARDPROXY_SOAK_SEED repeats the faults of an earlier run.
soak:
	SHARDPROXY_SOAK=$(SOAK) $(GO) test -count=1 -timeout 24h -v -run '^Test(Ledger|Failover|MoveCrashes)$$' ./e2e
	$(GO) test -count=1 -timeout 24h -v -run '^Test(Random.*|MovingPlans)AreExact$$' ./router -exact.count=20000 -exact.seed=$$(date +%s)
	$(GO) test -count=1 -timeout 24h $$(grep -rl --include='*_test.go' '"pgregory.net/rapid"$$' . | xargs dirname | sort -u) -rapid.seed=0 -rapid.checks=1000

# Every fuzz target for FUZZTIME.
fuzz:
	scripts/fuzz.sh $(FUZZTIME)

# Against PostgreSQL and PgBouncer; BENCH holds further flags of bench/harness.
bench: setup build
	$(GO) run ./bench/harness $(BENCH)

# Statements over several shards, two-phase commits and TPC-B: writes the tables in docs/performance.md; BENCH holds further flags.
bench-across: setup build
	$(GO) run ./bench/harness -across 4,16,64 -clients 1,16 -targets plain,pgbouncer,shardproxy1,shardproxy4 -docs docs $(BENCH)

# Reads from two replicas by each mode: writes the table in docs/replicas.md; BENCH holds further flags.
bench-replicas: setup build
	$(GO) run ./bench/harness -replicas 2 -clients 8 -targets shardproxy1 -docs docs $(BENCH)

# What moves cost: writes docs/moves.json, docs/moves.svg and the tables in docs/moves.md; BENCH holds further flags.
bench-moves:
	$(GO) run ./bench/moves -docs docs $(BENCH)

# Streams of changes beside pg_recvlogical on one server: writes the tables in docs/performance.md; BENCH holds further flags.
bench-changes: setup
	$(GO) run ./bench/changes -docs docs $(BENCH)

bench-go:
	$(GO) test -run '^$$' -bench . -benchmem ./topology/... ./router ./wire

lint: $(GOLANGCI)
	@for script in scripts/*.sh packaging/*.sh .ci/run; do bash -n $$script || exit 1; done
	$(GOLANGCI) run ./...

fmt: $(GOLANGCI)
	$(GOLANGCI) fmt ./...

# The version is part of the name, so that another one is built and an old one stays usable.
$(GOLANGCI): TOOL = github.com/golangci/golangci-lint/v2/cmd/golangci-lint@$(GOLANGCI_VERSION)
$(NFPM): TOOL = github.com/goreleaser/nfpm/v2/cmd/nfpm@$(NFPM_VERSION)
$(GOLANGCI) $(NFPM):
	mkdir -p $@.build
	GOBIN=$@.build $(GO) install $(TOOL)
	mv $@.build/* $@
	rmdir $@.build

demo: setup build
	scripts/demo.sh

# Data of `shardproxy dev` (.dev) is not touched.
clean:
	rm -rf bin bench/results.json
