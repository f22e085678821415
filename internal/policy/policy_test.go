package policy

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const (
	module = "shardproxy"
	root   = "../.."
)

// policy has one rule per line. "a b < c" says that package c, and the packages in its folder, may import a and b.
// Everything else is forbidden, except for the standard library. A name also stands for the packages in its folder,
// unless a longer name is listed somewhere. c may always import packages in its own folder. "NONE < c" allows
// nothing.
//
// The data path points to the right: wire and topology know no other package, cmd knows all.
const policy = `
	pgproto3 scram stringprep unix                                      < wire

	NONE                                                                < wire/wal
	NONE                                                                < wire/pgoutput
	wire topology                                                       < wire/replication

	consistent                                                          < topology
	topology pgx pgconn                                                 < topology/inspect
	topology topology/inspect                                           < topology/fingerprint
	topology topology/inspect pgx pgconn                                < topology/catalog
	topology memberlist errgroup                                        < topology/gossip
	topology topology/catalog topology/gossip                           < topology/keeper
	internal/durable                                                    < topology/keeper
	topology cmp rapid                                                  < topology/topologytest

	topology                                                            < shard/marker
	topology topology/inspect                                           < changes/slots
	shard/marker shard/fence                                            < changes/slots
	topology topology/inspect topology/fingerprint                      < changes/publication
	wire topology topology/inspect                                      < changes/consumers
	shard/marker changes/slots errgroup                                 < changes/consumers

	topology pg_query protobuf otter                                    < router
	topology topology/inspect                                           < shard/fence
	topology topology/inspect shard/fence router                        < shard/globalindex
	shard/marker                                                        < shard/globalindex
	wire topology otter errgroup internal/durable                       < proxy/backend
	topology/inspect                                                    < proxy/backend
	wire topology proxy/backend                                         < proxy/backend/backendtest
	internal/pgtest internal/postgres                                   < proxy/backend/backendtest
	wire topology proxy/backend shard/fence errgroup                    < proxy/transaction
	shard/marker                                                        < proxy/transaction
	topology/inspect topology/gossip                                    < proxy/transaction

	shard/globalindex                                                   < proxy/transaction
	wire topology proxy/backend proxy/transaction shard/fence           < proxy/replay
	wire topology proxy/backend proxy/transaction shard/fence           < proxy/entries
	shard/globalindex                                                   < proxy/entries
	proxy/entries                                                       < proxy/branch
	proxy/entries                                                       < proxy/locate
	proxy/entries                                                       < proxy/constraints
	proxy/replay proxy/entries                                          < proxy/cluster
	proxy/replay                                                        < admin
	errgroup                                                            < internal/waves

	otel otlp protobuf                                                  < proxy/tracing
	otlp protobuf                                                       < proxy/tracing/tracingtest
	wire topology topology/inspect topology/topologytest shard/fence    < proxy/branch/branchtest
	router operate/upgrade internal/postgres proxy/backend/backendtest  < proxy/branch/branchtest
	proxy/backend proxy/cluster proxy/transaction proxy/output          < proxy/branch/branchtest
	proxy/lane proxy/clients proxy/attempt proxy/parameters             < proxy/branch/branchtest
	proxy/quota proxy/replicas proxy/branch                             < proxy/branch/branchtest

	proxy/backend topology                                              < proxy/cluster/drift
	topology/inspect topology/fingerprint                               < proxy/cluster/drift
	topology router                                                     < proxy/cluster/heat
	proxy/cluster/heat                                                  < proxy/cluster
	wire topology router proxy/backend shard/globalindex                < proxy/cluster
	proxy/transaction proxy/cluster/drift shard/fence errgroup          < proxy/cluster
	topology/inspect topology/gossip proxy/tracing                      < proxy/cluster
	wire router                                                         < proxy/rowbuf
	wire topology router proxy/backend proxy/rowbuf                     < proxy/execute
	wire topology router                                                < proxy/interpret
	wire                                                                < proxy/output
	wire topology router proxy/execute proxy/cluster                    < proxy/explain
	proxy/explain                                                       < operate/advice
	wire topology router router/copydata proxy/backend proxy/cluster    < proxy/sequence
	wire topology router router/copydata                                < proxy/copyin
	topology                                                            < proxy/firing

	router topology wire proxy/backend proxy/output proxy/rowbuf                                                             < proxy/lane
	router topology wire proxy/backend proxy/cluster proxy/output proxy/tracing topology/gossip                              < proxy/clients
	router topology wire proxy/backend proxy/cluster proxy/execute proxy/output proxy/sequence proxy/transaction proxy/lane  < proxy/attempt
	proxy/clients                                                                                                            < proxy/attempt
	router topology wire proxy/backend proxy/cluster proxy/output proxy/transaction proxy/clients proxy/attempt              < proxy/parameters
	router topology wire proxy/cluster proxy/rowbuf proxy/clients proxy/attempt proxy/parameters                             < proxy/quota
	router topology proxy/backend proxy/cluster proxy/transaction shard/fence topology/inspect proxy/clients proxy/attempt   < proxy/replicas
	proxy/parameters proxy/quota                                                                                             < proxy/replicas
	router topology wire changes/slots proxy/backend proxy/cluster proxy/execute proxy/output proxy/replay proxy/transaction < proxy/branch
	shard/fence shard/globalindex shard/marker topology/inspect proxy/lane proxy/clients proxy/attempt proxy/parameters      < proxy/branch
	proxy/quota proxy/replicas                                                                                               < proxy/branch
	router topology wire proxy/backend proxy/cluster proxy/execute proxy/output proxy/rowbuf shard/fence proxy/lane          < proxy/fanout
	proxy/clients proxy/attempt proxy/parameters proxy/branch                                                                < proxy/fanout
	router topology wire proxy/backend proxy/cluster proxy/output proxy/transaction shard/globalindex proxy/lane             < proxy/settings
	proxy/clients proxy/attempt proxy/parameters proxy/replicas proxy/branch proxy/fanout                                    < proxy/settings
	router topology wire proxy/backend proxy/cluster proxy/execute proxy/sequence proxy/transaction shard/fence              < proxy/locate
	shard/globalindex proxy/lane proxy/clients proxy/attempt proxy/parameters proxy/replicas proxy/branch proxy/fanout       < proxy/locate
	router topology wire proxy/backend proxy/cluster proxy/execute proxy/firing proxy/output proxy/rowbuf proxy/transaction  < proxy/constraints
	shard/fence shard/globalindex shard/marker proxy/lane proxy/clients proxy/attempt proxy/parameters proxy/branch          < proxy/constraints
	proxy/fanout proxy/settings proxy/locate                                                                                 < proxy/constraints
	router topology wire proxy/backend proxy/cluster proxy/execute proxy/explain proxy/output proxy/rowbuf proxy/sequence    < proxy/dispatch
	proxy/transaction shard/fence shard/globalindex proxy/lane proxy/clients proxy/attempt proxy/parameters proxy/quota      < proxy/dispatch
	proxy/replicas proxy/branch proxy/fanout proxy/settings proxy/locate proxy/constraints                                   < proxy/dispatch
	router topology wire proxy/cluster proxy/copyin proxy/execute proxy/output proxy/sequence proxy/lane proxy/clients       < proxy/copier
	proxy/attempt proxy/parameters proxy/quota proxy/replicas proxy/branch proxy/fanout proxy/locate proxy/constraints       < proxy/copier
	proxy/dispatch                                                                                                           < proxy/copier
	router topology wire proxy/backend proxy/cluster proxy/cluster/heat proxy/execute proxy/explain proxy/interpret          < proxy/session
	proxy/output proxy/rowbuf proxy/sequence proxy/transaction shard/fence topology/inspect proxy/lane proxy/clients         < proxy/session
	proxy/attempt proxy/parameters proxy/quota proxy/replicas proxy/branch proxy/fanout proxy/settings proxy/locate          < proxy/session
	proxy/constraints proxy/dispatch proxy/copier                                                                            < proxy/session

	wire topology router proxy/backend shard/globalindex shard/fence    < proxy/define
	proxy/execute proxy/rowbuf                                          < proxy/define
	proxy/session proxy/cluster shard/marker                            < proxy/define
	proxy/clients proxy/attempt proxy/parameters                        < proxy
	proxy/define                                                        < proxy
	proxy/execute proxy/rowbuf                                          < proxy
	wire wire/pgoutput topology topology/inspect                        < changes
	router proxy/backend shard/fence proxy/transaction proxy/cluster    < changes
	shard/marker changes/slots wire/replication errgroup                < changes
	wire topology router proxy/backend topology/gossip                  < proxy
	proxy/cluster/heat changes                                          < proxy
	proxy/cluster proxy/transaction proxy/session shard/globalindex     < proxy

	topology                                                            < rebalance
	rebalance topology topology/inspect errgroup                        < rebalance/weigh
	topology shard/fence pgconn                                         < operate/place
	topology topology/inspect shard/fence wire/pgoutput                 < rebalance/mover
	pgx pgconn wire wire/replication errgroup shard/marker              < rebalance/mover
	rebalance rebalance/mover shard/fence pgx errgroup                  < rebalance/coordinator
	topology topology/catalog topology/keeper                           < rebalance/coordinator
	topology/inspect shard/marker                                       < rebalance/coordinator
	rebalance/mover shard/fence pgx pgconn errgroup                     < operate/join
	shard/globalindex                                                   < operate/join
	topology topology/catalog topology/keeper                           < operate/join
	topology/inspect topology/fingerprint                               < operate/join
	changes/consumers changes/publication                               < operate/join
	changes/slots                                                       < operate/join
	topology topology/inspect shard/globalindex                         < operate/advice
	router proxy/session operate/place                                  < operate/advice
	topology topology/inspect topology/catalog                          < operate/adopt
	shard/globalindex operate/advice pgconn                             < operate/adopt

	topology topology/inspect shard/fence shard/globalindex             < operate/upgrade
	topology/catalog topology/gossip                                    < operate/upgrade

	topology topology/inspect                                           < operate/gain
	operate/advice operate/gain operate/place admin/form pgconn         < operate/autoplace
	topology topology/catalog topology/inspect                          < operate/autoplace
	operate/autoplace operate/advice proxy/cluster/heat pgconn          < cmd/shardproxy
	operate/gain                                                        < operate/doctor
	operate/gain                                                        < admin
	operate/gain topology                                               < admin/page
	operate/gain                                                        < cmd/shardproxy
	operate/gain                                                        < cmd/shardctl

	topology shard/fence rebalance/mover errgroup                       < operate/doctor
	topology/catalog topology/gossip shard/globalindex                  < operate/doctor
	topology/inspect topology/fingerprint                               < operate/doctor
	changes/consumers changes/publication                               < operate/doctor
	wire topology router proxy/backend proxy shard/fence                < admin
	proxy/transaction operate/doctor prometheus errgroup                < admin
	proxy/cluster proxy/cluster/drift proxy/cluster/heat shard/globalindex < admin
	topology/catalog topology/gossip                                    < admin
	topology/inspect topology/fingerprint                               < admin
	rebalance rebalance/coordinator rebalance/mover                     < admin
	operate/join rebalance/weigh operate/upgrade                        < admin
	changes/consumers                                                   < admin
	admin/form                                                          < admin
	topology                                                            < admin/form
	admin/form router                                                   < admin/page
	admin/page                                                          < admin
	admin/page                                                          < cmd/shardproxy

	text                                                                < internal/textfile
	topology toml internal/textfile                                     < internal/config
	prometheus                                                          < internal/metrics
	NONE                                                                < internal/durable
	NONE                                                                < internal/child
	NONE                                                                < internal/timelimit
	NONE                                                                < internal/sleep
	NONE                                                                < internal/progress
	NONE                                                                < internal/sqlstate
	NONE                                                                < internal/weight
	unix                                                                < internal/postgres
	internal/postgres pgx goleak                                        < internal/pgtest
	internal/postgres topology pgx errgroup                             < internal/devcluster
	topology/catalog                                                    < internal/devcluster
	NONE                                                                < internal/manual
	NONE                                                                < internal/policy
	NONE                                                                < internal/version
	NONE                                                                < internal/plot

	wire topology router proxy/backend proxy shard/fence                < cmd/shardproxy
	admin operate/doctor internal/config proxy/cluster operate/upgrade  < cmd/shardproxy
	rebalance/coordinator operate/join                                  < cmd/shardproxy
	topology/catalog topology/gossip                                    < cmd/shardproxy
	topology/keeper topology/inspect shard/globalindex                  < cmd/shardproxy
	internal/metrics internal/devcluster                                < cmd/shardproxy
	internal/postgres internal/child                                    < cmd/shardproxy
	internal/version changes/consumers                                  < cmd/shardproxy
	cobra errgroup unix proxy/tracing                                   < cmd/shardproxy
	topology internal/config cobra pgconn                               < cmd/shardctl
	topology/catalog operate/place                                      < cmd/shardctl
	operate/adopt operate/advice topology/inspect                       < cmd/shardctl
	internal/textfile internal/version internal/durable                 < cmd/shardctl
	admin admin/form router progressbar                                 < cmd/shardctl

	internal/postgres internal/config topology                          < bench
	topology/catalog topology/keeper                                    < bench
	internal/devcluster internal/child                                  < bench
	pgx errgroup unix                                                   < bench
	internal/plot rebalance/mover pgconn e2e                            < bench
	internal/postgres internal/child                                    < e2e
	pgconn pgx errgroup                                                 < e2e
`

// vocabulary lists the packages that all may import.
var vocabulary = []string{"wire/wal", "internal/sqlstate", "internal/weight"}

// clocks lists the packages that all may import but the pure ones.
var clocks = []string{"internal/timelimit", "internal/sleep", "internal/progress", "internal/waves"}

// testPolicy lists what every test may import, in addition to what its package may.
var testPolicy = []string{
	"admin/page", "proxy/backend/backendtest", "internal/pgtest", "internal/postgres", "internal/config", "internal/plot", "wire", "topology", "shard/fence",
	"topology/topologytest", "topology/catalog", "topology/gossip", "topology/keeper", "topology/inspect",
	"proxy/tracing", "proxy/tracing/tracingtest", "wire/pgoutput", "changes/slots", "operate/upgrade", "proxy/backend", "proxy/branch/branchtest",
	"pgx", "pgconn", "pgproto3", "libpq", "cmp", "goleak", "rapid", "errgroup",
}

// foreign gives packages of other projects short names. No package may import one that is missing here.
var foreign = map[string]string{
	"cmp":         "github.com/google/go-cmp/cmp",
	"cobra":       "github.com/spf13/cobra",
	"consistent":  "github.com/buraksezer/consistent",
	"errgroup":    "golang.org/x/sync/errgroup",
	"goleak":      "go.uber.org/goleak",
	"libpq":       "github.com/lib/pq",
	"memberlist":  "github.com/hashicorp/memberlist",
	"otel":        "go.opentelemetry.io/otel",
	"otlp":        "go.opentelemetry.io/proto/slim/otlp",
	"otter":       "github.com/maypok86/otter/v2",
	"pg_query":    "github.com/pganalyze/pg_query_go/v6",
	"pgconn":      "github.com/jackc/pgx/v5/pgconn",
	"pgproto3":    "github.com/jackc/pgx/v5/pgproto3",
	"pgx":         "github.com/jackc/pgx/v5",
	"progressbar": "github.com/schollz/progressbar/v3",
	"prometheus":  "github.com/prometheus/client_golang/prometheus",
	"protobuf":    "google.golang.org/protobuf", // the nodes of pg_query and the spans of OTLP are its messages
	"rapid":       "pgregory.net/rapid",
	"scram":       "github.com/xdg-go/scram",
	"stringprep":  "github.com/xdg-go/stringprep",
	"text":        "golang.org/x/text",
	"toml":        "github.com/pelletier/go-toml/v2",
	"unix":        "golang.org/x/sys/unix",
}

// pure lists packages without I/O, clock and random numbers: their results only depend on their input. The packages
// in their folders are pure too, unless they have a rule of their own.
var pure = []string{"router", "topology", "rebalance"}

// impure lists packages of the standard library that a pure package must not import. Only the names in harmless are
// allowed.
var impure = []string{
	"context", "net", "os", "os/exec", "io/fs", "time", "log", "log/slog", "math/rand", "math/rand/v2", "crypto/rand", "database/sql",
}

// harmless lists names that neither read the clock nor wait.
var harmless = map[string][]string{"time": {"Duration", "Time", "Nanosecond", "Microsecond", "Millisecond", "Second", "Minute", "Hour"}}

// rules maps a package to the short names that it may import.
type rules map[string][]string

func parsePolicy(text string) (rules, error) {
	r := rules{}
	for line := range strings.Lines(text) {
		if line = strings.TrimSpace(line); line == "" {
			continue
		}
		allowed, pkg, ok := strings.Cut(line, "<")
		pkg = strings.TrimSpace(pkg)
		if !ok || pkg == "" || strings.Contains(pkg, " ") {
			return nil, fmt.Errorf("%q is not of the form a b < c", line)
		}
		for _, name := range strings.Fields(allowed) {
			if name != "NONE" {
				r[pkg] = append(r[pkg], name)
			}
		}
		r[pkg] = append(r[pkg], pkg)
	}
	return r, nil
}

// longest returns the longest of the names that are imp or contain it, "" if there is none.
func longest(names []string, imp string) (best string) {
	for _, name := range names {
		if (imp == name || strings.HasPrefix(imp, name+"/")) && len(name) > len(best) {
			best = name
		}
	}
	return best
}

// check returns why the package in the folder pkg, below the module, may not import imp, "" if it may.
func (r rules) check(pkg, imp string, test bool) string {
	rule := longest(r.packages(), pkg)
	if rule == "" {
		return "the policy does not know the package"
	}
	if first, _, _ := strings.Cut(imp, "/"); !strings.Contains(first, ".") && first != module {
		if slices.Contains(pure, rule) && !test && slices.Contains(impure, imp) && harmless[imp] == nil {
			return rule + " is pure"
		}
		return ""
	}
	name := r.shortName(imp)
	switch {
	case name == "":
		return "the policy does not know what it imports"
	case slices.Contains(vocabulary, name), slices.Contains(clocks, name) && !slices.Contains(pure, rule),
		slices.Contains(r[rule], name), test && slices.Contains(testPolicy, name):
		return ""
	}
	return fmt.Sprintf("no rule %q", name+" < "+rule)
}

// harm returns the first name that a pure package must not use, as package.Name, "" if there is none. It checks the
// packages in harmless.
func harm(file *ast.File) (name string) {
	ast.Inspect(file, func(n ast.Node) bool {
		if s, ok := n.(*ast.SelectorExpr); ok && name == "" {
			if x, ok := s.X.(*ast.Ident); ok && harmless[x.Name] != nil && !slices.Contains(harmless[x.Name], s.Sel.Name) {
				name = x.Name + "." + s.Sel.Name
			}
		}
		return name == ""
	})
	return name
}

func (r rules) packages() []string {
	var names []string
	for name := range r {
		names = append(names, name)
	}
	return append(names, testPolicy...)
}

func (r rules) shortName(imp string) string {
	if ours, ok := strings.CutPrefix(imp, module+"/"); ok {
		return longest(r.packages(), ours)
	}
	best, found := "", ""
	for name, p := range foreign {
		if (imp == p || strings.HasPrefix(imp, p+"/")) && len(p) > len(found) {
			best, found = name, p
		}
	}
	return best
}

func TestImports(t *testing.T) {
	r, err := parsePolicy(policy)
	if err != nil {
		t.Fatal(err)
	}
	files := 0
	err = filepath.WalkDir(root, func(file string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if name := d.Name(); d.IsDir() && file != root && (name[0] == '.' || name == "testdata" || name == "bin" || name == "node_modules") {
			return filepath.SkipDir
		}
		if d.IsDir() || path.Ext(file) != ".go" {
			return nil
		}
		files++
		rel, err := filepath.Rel(root, file)
		if err != nil {
			return err
		}
		pkg, test, mode := filepath.ToSlash(filepath.Dir(rel)), strings.HasSuffix(file, "_test.go"), parser.ImportsOnly
		if slices.Contains(pure, longest(r.packages(), pkg)) && !test {
			mode = parser.SkipObjectResolution
		}
		parsed, err := parser.ParseFile(token.NewFileSet(), file, nil, mode)
		if err != nil {
			return err
		}
		if name := harm(parsed); name != "" {
			t.Errorf("%s uses %s, but %s is pure", rel, name, pkg)
		}
		for _, spec := range parsed.Imports {
			imp, err := strconv.Unquote(spec.Path.Value)
			if err != nil {
				return err
			}
			if why := r.check(pkg, imp, test); why != "" {
				t.Errorf("%s may not import %s: %s", rel, imp, why)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if files == 0 {
		t.Error("TestImports found no file")
	}
}

func TestPureReadsNoClock(t *testing.T) {
	for body, want := range map[string]string{
		"var d time.Duration = time.Second": "",
		"func f() { _ = time.Now() }":       "time.Now",
		"func f() { time.Sleep(1) }":        "time.Sleep",
	} {
		file, err := parser.ParseFile(token.NewFileSet(), "x.go", "package x\nimport \"time\"\n"+body, 0)
		if err != nil {
			t.Fatal(err)
		}
		if got := harm(file); got != want {
			t.Errorf("harm(%s) = %q, want %q", body, got, want)
		}
	}
}

func TestPolicyRefuses(t *testing.T) {
	r, err := parsePolicy(policy)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		pkg, imp string
		test     bool
		allowed  bool
	}{
		{"router", "shardproxy/topology", false, true},
		{"topology", "shardproxy/router", false, false},
		{"wire", "shardproxy/topology", false, false},
		{"wire", "github.com/jackc/pgx/v5", false, false},
		{"wire", "github.com/jackc/pgx/v5/pgproto3", false, true},
		{"proxy", "github.com/jackc/pgx/v5/pgproto3", false, false},
		{"proxy", "github.com/jackc/pgx/v5/pgproto3", true, true},
		{"proxy/backend", "github.com/pganalyze/pg_query_go/v6", false, false},
		{"router", "github.com/pganalyze/pg_query_go/v6/parser", false, true},
		{"router", "net", false, false},
		{"topology", "shardproxy/topology/catalog", false, false},
		{"topology", "github.com/jackc/pgx/v5", false, false},
		{"topology", "net", false, false},
		{"topology/gossip", "net", false, true},
		{"rebalance", "shardproxy/rebalance/coordinator", false, false},
		{"rebalance/mover", "shardproxy/rebalance", false, false},
		{"topology/gossip", "shardproxy/topology/catalog", false, false},
		{"router", "time", true, true},
		{"proxy", "time", false, true},
		{"proxy/cluster", "shardproxy/proxy/session", false, false},
		{"proxy/transaction", "shardproxy/proxy/session", false, false},
		{"proxy/session", "shardproxy/proxy", false, false},
		{"proxy/session", "shardproxy/proxy/define", false, false},
		{"proxy", "github.com/pelletier/go-toml/v2/unstable", false, false},
		{"internal/config", "github.com/pelletier/go-toml/v2/unstable", false, true},
		{"proxy", "shardproxy/internal/config", false, false},
		{"wire", "example.com/new", false, false},
		{"util", "fmt", false, false},
	} {
		if why := r.check(c.pkg, c.imp, c.test); (why == "") != c.allowed {
			t.Errorf("check(%s, %s, test %v) = %q, want allowed: %v", c.pkg, c.imp, c.test, why, c.allowed)
		}
	}
}
