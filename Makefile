# make demo and make test are all that a newcomer needs; both install what is missing.

GO    ?= go
TOOLS := $(CURDIR)/bin/tools

GOLANGCI_VERSION  := v2.15.0
GOLANGCI          := $(TOOLS)/golangci-lint-$(GOLANGCI_VERSION)
GOTESTSUM_VERSION := v1.13.0
GOTESTSUM         := $(TOOLS)/gotestsum-$(GOTESTSUM_VERSION)
NFPM_VERSION      := v2.48.0
NFPM              := $(TOOLS)/nfpm-$(NFPM_VERSION)

PREFIX ?= /usr/local

# The three tiers of tests: make quick for every step, make test for every merge, make full for a release. Each has all tests of the tier before it.
# make quick runs these packages, and of two large ones these tests.
QUICK       = $(addprefix ./proxy/,$(QUICK_PARTS)) ./cmd/shardctl/... ./internal/manual ./internal/policy ./router/... ./topology ./topology/inspect ./operate/upgrade ./wire/...
QUICK_PARTS = session copier dispatch constraints locate settings fanout branch replicas quota parameters attempt clients lane execute output sequence copyin firing explain
QUICK_SKIP  = ^Test(.*AreExact|GuardedStatementsSurvive|UpdateSchema)$$
QUICK_PROXY = ^Test(TwoPhaseForms|NextHolder.*|Notification.*|SettingOf.*|OursIsClosed|Pipeline.*)$$
QUICK_E2E   = ^Test(Differential|RandomTransactions|Rights|Wire|WriteMatrix)$$/^([0-2][0-9]_|[^0-9])

# Only make full runs these packages and tests. With -short, the corpus and the generated writes are samples: see docs/internals/development.md.
ifndef FULL
LEFT_OUT  = ./bench/... ./e2e/apps
E2E_FLAGS = -short -skip '^Test(Adopt|Doctor|EarlierReleases|LedgerWithoutStreams|ManyShards|MoveCrashes|MoveOfNullKeys|OnlineUpgrade|PgUpgrade|PlacesOnline|PlacesWhileMoving|RestoredShard|RestorePoint|SingleTables|TopologyIsShared|TPCBFaults)$$'
SLOW      = |ChangedResult|Exact|LocksComeInOneOrder|MoveIsVerifiedOnTheWayBack|MoveSurvives.*|Orphans|ReadYourWrites
endif

# $(call gotest,NAME) is go test with a record in bin/tests/NAME.json, from which make slowest reads.
gotest   = mkdir -p bin/tests && $(GOTESTSUM) --format standard-quiet --hide-summary skipped --jsonfile bin/tests/$(1).json -- -count=1 -timeout $(TIMEOUT)
without  = $(filter-out $(shell $(GO) list $(2)),$(shell $(GO) list $(1)))
NEW_SEED = SHARDPROXY_SEED=$${SHARDPROXY_SEED:-$$(date +%s)}

# Packages whose tests run under the race detector: alone, or beside a run without it. What starts whole processes (e2e, cmd, bench) gains
# nothing from it, and what runs in one goroutine becomes only slow.
RACED     = ./proxy/... ./changes/... ./rebalance/... ./admin/... ./shard/fence ./operate/... ./internal/...
RACED_TOO = ./wire/... ./topology/gossip ./topology/keeper $(if $(FULL),./topology/... ./router/...)
RACE_SKIP = ^Test(Random.*AreExact|MovingPlansAreExact|GuardedStatementsSurvive|GossipSimulation|PlaceMovesLittle|PlaceIsEven|PlaceHasRoom$(SLOW))$$

# make versions runs these tests on other major versions: the demo's path, the corpus, moves and their way back, a failover, a shard that joins, streams of changes.
VERSIONS     ?= 14 18 19
VERSIONED     = ^Test(Changes|DifferencesMakeDatabasesAlike|Differential|Failover|Grow|ListAndDrop|Moves|PsqlAndPgDump|Reverse|Rights|SessionsHaveNoTimeouts|ZooMoves)$$
VERSIONED_IN  = ./e2e ./rebalance/mover ./changes/consumers ./changes/publication

# For the tests of one package: enough for a tenfold load on the machine.
TIMEOUT  ?= 4h
FUZZTIME ?= 20s
SOAK     ?= 5m
BENCH    ?=

.PHONY: build install package package-test setup quick quick-e2e quick-packages test full end-to-end race race-proxy unit slowest versions soak fuzz bench bench-gain bench-price bench-scale bench-analytics bench-oltp bench-across bench-replicas bench-moves bench-changes bench-go lint fmt demo clean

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

quick: setup $(GOTESTSUM)
	rm -rf bin/tests
	$(MAKE) --no-print-directory -j2 -k quick-e2e quick-packages

quick-e2e: $(GOTESTSUM)
	$(call gotest,$@) -short -run '$(QUICK_E2E)' ./e2e

quick-packages: $(GOTESTSUM)
	$(call gotest,$@) -p 1 -skip '$(QUICK_SKIP)' $(QUICK)
	$(call gotest,quick-proxy) -run '$(QUICK_PROXY)' ./proxy

# Three at a time, each one package after the other: tests spend much of their time waiting for servers.
test: setup build $(GOTESTSUM)
	rm -rf bin/tests
	$(MAKE) --no-print-directory -j3 -k end-to-end race race-proxy unit; result=$$?; $(MAKE) --no-print-directory slowest; exit $$result

full:
	scripts/setup.sh chromium ruby-activerecord ruby-pg php-cli php-pgsql php-laravel-framework
	scripts/postgres.sh $(VERSIONS)
	$(MAKE) --no-print-directory lint package-test
	$(NEW_SEED) $(MAKE) --no-print-directory test versions FULL=1
	$(GO) test -count=1 -timeout $(TIMEOUT) -run 'AreExact$$' ./router -exact.count=600 -exact.seed=$$(date +%s)

end-to-end: $(GOTESTSUM)
	$(call gotest,$@) $(E2E_FLAGS) ./e2e

race: $(GOTESTSUM)
	$(call gotest,$@) -race -p 1 -skip '$(RACE_SKIP)' $(call without,$(RACED) $(RACED_TOO),./proxy)

race-proxy: $(GOTESTSUM)
	$(call gotest,$@) -race -skip '$(RACE_SKIP)' ./proxy

unit: $(GOTESTSUM)
	$(call gotest,$@) -p 1 $(call without,./...,$(RACED) ./e2e $(LEFT_OUT))

# Of the last run, without subtests.
slowest: $(GOTESTSUM)
	@echo 'The 30 slowest tests:'
	@grep -hv '"Test":"[^"]*/' bin/tests/*.json | $(GOTESTSUM) tool slowest --num 30

# VERSIONS="16 17" are the others. A test that has another name now would be left out without a word, so they are counted first.
versions: setup build
	scripts/postgres.sh $(VERSIONS)
	@[ $$($(GO) test -list '$(VERSIONED)' $(VERSIONED_IN) | grep -c '^Test') -eq $$(echo '$(VERSIONED)' | tr '|' '\n' | wc -l) ] || \
		{ echo 'versions: there is no longer a test of each name in VERSIONED'; exit 1; }
	@set -e; for major in $(VERSIONS); do \
		echo "PostgreSQL $$major"; \
		PATH="$(TOOLS)/postgresql/$$major/bin:$$PATH" $(GO) test -short -p 1 -count=1 -timeout $(TIMEOUT) -run '$(VERSIONED)' $(VERSIONED_IN); \
	done

# Moves and faults under load for SOAK, all that can become of a shard's servers, a victim at every state of a move, random statements, and the tests with
# package rapid, all by a new seed. SHARDPROXY_SEED repeats the faults of an earlier run.
soak:
	$(NEW_SEED) SHARDPROXY_SOAK=$(SOAK) $(GO) test -count=1 -timeout 24h -v -run '^Test(Ledger.*|Failover|MoveCrashes)$$' ./e2e
	$(GO) test -count=1 -timeout 24h -v -run '^Test(Random.*|MovingPlans)AreExact$$' ./router -exact.count=20000 -exact.seed=$$(date +%s)
	$(GO) test -count=1 -timeout 24h $$(grep -rl --include='*_test.go' '"pgregory.net/rapid"$$' . | xargs dirname | sort -u) -rapid.seed=0 -rapid.checks=1000

# Every fuzz target for FUZZTIME.
fuzz:
	scripts/fuzz.sh $(FUZZTIME)

# Against PostgreSQL and PgBouncer; BENCH holds further flags of bench/harness.
bench: setup build
	$(GO) run ./bench/harness $(BENCH)

# Whole applications on one PostgreSQL and on 4, 16 and 64 shards: writes gain.svg and the table in docs/reference/figures.md; BENCH holds further flags.
bench-gain: setup
	$(GO) run ./bench/gain -docs docs/reference $(BENCH)

# Twelve everyday transactions on one PostgreSQL and on 16 shards: writes the table in docs/reference/figures.md; BENCH holds further flags.
bench-price: setup
	$(GO) run ./bench/price -fsync -docs docs/reference $(BENCH)

# Migrations and a DBA's commands on 16, 128 and 1,024 shards: writes the table and the plot of docs/scale.md. It needs 15 GB of disk.
bench-scale: setup
	$(GO) run ./bench/gain -scale -shards 16,128,1024 -docs docs $(BENCH)

# TPC-H and queries over events, on one PostgreSQL and on 4 shards: writes the table in docs/reference/figures.md; BENCH holds further flags.
bench-analytics: setup
	$(GO) run ./bench/analytics -docs docs/reference $(BENCH)

# TPC-C, sysbench and bulk loads, on one PostgreSQL and on 4 shards: writes the table in docs/reference/figures.md; BENCH holds further flags.
bench-oltp:
	scripts/setup.sh sysbench
	$(GO) run ./bench/oltp -docs docs/reference $(BENCH)

# Statements over several shards, two-phase commits and TPC-B: writes the tables in docs/reference/figures.md; BENCH holds further flags.
bench-across: setup build
	$(GO) run ./bench/harness -across 4,16,64 -clients 1,16 -targets plain,pgbouncer,shardproxy1,shardproxy4 -docs docs/reference $(BENCH)

# Reads from two replicas by each mode: writes the table in docs/reference/figures.md; BENCH holds further flags.
bench-replicas: setup build
	$(GO) run ./bench/harness -replicas 2 -clients 8 -targets shardproxy1 -docs docs/reference $(BENCH)

# What moves cost: writes moves.json, moves.svg and the tables in docs/reference/figures.md; BENCH holds further flags.
bench-moves:
	$(GO) run ./bench/moves -docs docs/reference $(BENCH)

# Streams of changes beside pg_recvlogical on one server: writes the tables in docs/reference/figures.md; BENCH holds further flags.
bench-changes: setup
	$(GO) run ./bench/changes -docs docs/reference $(BENCH)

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
$(GOTESTSUM): TOOL = gotest.tools/gotestsum@$(GOTESTSUM_VERSION)
$(GOLANGCI) $(NFPM) $(GOTESTSUM):
	mkdir -p $@.build
	GOBIN=$@.build $(GO) install $(TOOL)
	mv $@.build/* $@
	rmdir $@.build

demo: setup build
	scripts/demo.sh

# Data of `shardproxy dev` (.dev) is not touched.
clean:
	rm -rf bin bench/results.json
