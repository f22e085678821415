package adopt

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/internal/sqlstate"
	"shardproxy/operate/advice"
	"shardproxy/topology"
	"shardproxy/topology/catalog"
	"shardproxy/topology/inspect"
)

// Config says what is adopted, and how.
type Config struct {
	From    *pgconn.Config  // the database of the application, as the owner of its tables
	To      []topology.Node // the databases that become further shards
	Choice  advice.Choice
	Catalog string // DSN; "": a database beside From, see catalogName

	Statements func() ([]advice.Statement, error) // of the application; it may be called twice
	Shards     int                                // for the advice

	ProxyFile    string // the configuration that the proxy reads
	Listen       string // host:port of the proxy
	ClientsMoved bool   // the user says that all clients go through proxies

	Shardctl Shardctl
	Actor    catalog.Actor
	Out      io.Writer
}

// Shardctl lets an Adoption run the other commands of shardctl.
type Shardctl interface {
	// Run runs a command of shardctl, which prints what it always does.
	Run(args ...string) error
	// Column runs a command of the console, and returns one column of the answer.
	Column(sql, column string) ([]string, error)
	// FinishMoves returns when no move is open.
	FinishMoves() error
}

// ErrYourTurn says that the next step is one that the user must take. It has been printed.
var ErrYourTurn = errors.New("the next step is yours: take it, then repeat this command")

// Adoption works on one database. It is not safe for concurrent use.
type Adoption struct {
	Config
	conn    *pgconn.PgConn // to From
	query   inspect.Query  // on conn
	catalog *catalog.Catalog
}

// Open connects to the database of the application. The caller must call Close.
func Open(ctx context.Context, cfg Config) (a *Adoption, err error) {
	a = &Adoption{Config: cfg}
	if a.catalog, err = catalog.Open(a.catalogDSN()); err != nil {
		return nil, err
	}
	if a.conn, err = a.connect(ctx, a.first()); err != nil {
		return nil, err
	}
	a.query = inspect.Over(a.conn)
	return a, nil
}

// Close ends the connection.
func (a *Adoption) Close(ctx context.Context) { _ = a.conn.Close(context.WithoutCancel(ctx)) }

// ownName is the application_name of an Adoption's sessions.
const ownName = "shardctl adopt"

// connect connects to a node as the user of From.
func (a *Adoption) connect(ctx context.Context, n topology.Node) (*pgconn.PgConn, error) {
	cfg := a.From.Copy()
	cfg.Host, cfg.Port, cfg.Database = n.Host, uint16(n.Port), n.Database
	if cfg.TLSConfig != nil && cfg.TLSConfig.ServerName != "" {
		cfg.TLSConfig.ServerName = n.Host
	}
	for _, f := range cfg.Fallbacks {
		f.Host, f.Port = cfg.Host, cfg.Port
	}
	maps.Copy(cfg.RuntimeParams, map[string]string{
		"application_name": ownName, "statement_timeout": "0", "client_encoding": "UTF8", "default_transaction_isolation": "read committed",
	})
	return pgconn.ConnectConfig(ctx, cfg)
}

// first returns the node of From, which becomes the first shard.
func (a *Adoption) first() topology.Node {
	return topology.Node{Host: a.From.Host, Port: int(a.From.Port), Database: a.From.Database, Role: topology.Primary}
}

// cluster returns the map of the catalog, nil if there is none yet.
func (a *Adoption) cluster(ctx context.Context) (*topology.Snapshot, error) {
	snap, err := a.catalog.Load(ctx)
	switch {
	case errors.Is(err, catalog.ErrMissing), sqlstate.Of(err) == "3D000":
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("the catalog: %w", err)
	case !slices.ContainsFunc(snap.Shards[0].Nodes, sameAs(a.first())):
		return nil, fmt.Errorf("the catalog has a cluster whose first shard is %v, not %v", snap.Shards[0].Nodes[0], a.first())
	}
	return snap, nil
}

func sameAs(n topology.Node) func(topology.Node) bool {
	return func(other topology.Node) bool { return other.String() == n.String() }
}

// plan returns the placements that the tables have or will get. Until the database has a fence, the choice can change them.
// The load decides only before there is a catalog, so that each repetition of the command has the same plan. advised is nil after that.
func (a *Adoption) plan(ctx context.Context) (plan *advice.Plan, advised *advice.Advice, err error) {
	snap, err := a.cluster(ctx)
	if err != nil {
		return nil, nil, err
	}
	db, err := advice.Read(ctx, a.query)
	switch {
	case err != nil:
	case db.Fenced && snap == nil:
		err = errors.New("the database is a shard already: name the catalog of its cluster by --catalog")
	case db.Fenced:
		plan, err = db.Continue(snap.Rules, a.Choice, len(snap.Shards) == 1)
	case snap != nil:
		plan, err = db.Resume(snap.Rules, a.Choice)
	default:
		if plan, err = db.Propose(a.Choice); err != nil {
			return nil, nil, err
		}
		statements, err := a.Statements()
		if err != nil {
			return nil, nil, err
		}
		return plan.Improve(ctx, statements, a.Shards)
	}
	return plan, nil, err
}

// Advise writes what a cluster would mean for the application, and what the servers lack for it. It changes nothing.
func (a *Adoption) Advise(ctx context.Context) error {
	statements, err := a.Statements()
	if err != nil {
		return err
	}
	plan, advised, err := a.plan(ctx)
	if err == nil && advised == nil {
		advised, err = plan.Advise(ctx, advice.Request{Statements: statements, Shards: a.Shards, CallsLeast: math.MaxInt64})
	}
	if err != nil {
		return err
	}
	if err := plan.Write(a.Out, statements, advised); err != nil {
		return err
	}
	needs, err := a.needs(ctx)
	if err != nil {
		return err
	}
	advice.WriteList(a.Out, "Change this first", append(plan.Obstacles(), needs.obstacles...))
	needs.writeSQL(a.Out)
	needs.writeRestarts(a.Out)
	return nil
}

// Run takes the steps that are missing.
func (a *Adoption) Run(ctx context.Context) error {
	plan, advised, err := a.plan(ctx)
	if err != nil {
		return err
	}
	needs, err := a.needs(ctx)
	if err != nil {
		return err
	}
	obstacles := append(plan.Obstacles(), needs.obstacles...)
	advice.WriteList(a.Out, "Change this first", obstacles)
	if needs.writeSQL(a.Out) || len(obstacles) > 0 {
		return ErrYourTurn
	}
	snap, err := a.cluster(ctx)
	if err != nil {
		return err
	}
	if advised != nil && len(advised.Steps) > 0 {
		a.say("The load gives some tables another place than the schema suggests")
		if err := advised.Write(a.Out, "by the schema"); err != nil {
			return err
		}
	}
	if snap == nil || len(snap.Shards) == 1 {
		err = a.prepareFirst(ctx, snap, plan, needs)
	} else if needs.writeRestarts(a.Out) {
		err = ErrYourTurn
	}
	if err != nil {
		return err
	}
	return a.spread(ctx)
}

// prepareFirst makes a cluster of one shard, whose rows are ready to move. snap is nil if there is no cluster yet.
func (a *Adoption) prepareFirst(ctx context.Context, snap *topology.Snapshot, plan *advice.Plan, needs *needs) error {
	if err := a.storeRules(ctx, snap, plan.Schema.Rules); err != nil {
		return err
	}
	waits, err := a.awaitClients(ctx)
	if err != nil {
		return err
	}
	if needs.writeRestarts(a.Out) || waits {
		return ErrYourTurn
	}
	if err := a.endHolds(ctx); err != nil {
		return err
	}
	if err := a.step("From now on, only proxies may write", "fence", "install"); err != nil {
		return err
	}
	if err := a.buildIndexes(); err != nil {
		return err
	}
	if err := a.placeChildren(ctx, plan.Children); err != nil {
		return err
	}
	if err := a.bindReferences(ctx); err != nil {
		return err
	}
	return a.step("New tables are placed by their owners", "table", "owners", "on")
}

// storeRules creates the cluster in the catalog, or gives it the rules of another choice.
func (a *Adoption) storeRules(ctx context.Context, snap *topology.Snapshot, rules topology.KeyRules) (err error) {
	switch {
	case snap == nil:
		a.say("The catalog gets a cluster with one shard, s1: %v", a.first())
		snap, err = topology.New(topology.Content{
			Cluster: a.From.Database, Epoch: 1, Ranges: topology.EqualRanges(1), Rules: rules,
			Shards: []topology.Shard{{Name: "s1", Nodes: []topology.Node{a.first()}}},
		})
		if err == nil {
			_, err = a.catalog.Init(ctx, snap, a.Actor) // not InitNew: the fence must wait until all clients use the proxy
		}
	case !snap.Rules.Same(rules):
		a.say("The catalog gets other rules for the tables")
		_, err = a.catalog.Commit(ctx, snap, topology.SetRules{Rules: rules}, a.Actor)
	}
	return err
}

// spread adds the shards that the cluster lacks, and gives each its share of the keys.
func (a *Adoption) spread(ctx context.Context) error {
	if err := a.Shardctl.FinishMoves(); err != nil {
		return err
	}
	for _, node := range a.To {
		snap, err := a.catalog.Load(ctx)
		if err != nil {
			return err
		}
		at := slices.IndexFunc(snap.Shards, func(s topology.Shard) bool { return slices.ContainsFunc(s.Nodes, sameAs(node)) })
		switch {
		case at < 0:
			err = a.step("A new shard gets the schema and the reference tables", "shard", "add", freeName(snap), node.String())
		case snap.Shards[at].State == topology.ShardDraining:
			err = a.step("A shard that was to leave stays", "shard", "undrain", snap.Shards[at].Name)
		case snap.Shards[at].State == topology.ShardJoining:
			err = fmt.Errorf("shard %s is still joining: repeat the command in some seconds", snap.Shards[at].Name)
		}
		if err != nil {
			return err
		}
	}
	if err := a.step("Each shard gets its share of the rows", "rebalance", "--wait", "--finish"); err != nil {
		return err
	}
	if err := a.step("The whole cluster is checked", "doctor"); err != nil {
		return err
	}
	a.say("Done. For other commands of shardctl: export SHARDCTL_DSN=%s", a.shownProxyDSN())
	return nil
}

func freeName(snap *topology.Snapshot) string {
	for n := len(snap.Shards) + 1; ; n++ {
		if _, taken := snap.ShardByName("s" + strconv.Itoa(n)); !taken {
			return "s" + strconv.Itoa(n)
		}
	}
}

func (a *Adoption) buildIndexes() error {
	return a.step("Unique values hold over all shards", "unique", "build")
}

// step shows a command of shardctl with its purpose, and runs it.
func (a *Adoption) step(purpose string, args ...string) error {
	command := strings.Join(args, " ")
	a.say("%s: shardctl %s", purpose, command)
	if err := a.Shardctl.Run(args...); err != nil {
		return fmt.Errorf("%s: %w", command, err)
	}
	return nil
}

func (a *Adoption) say(format string, args ...any) { fmt.Fprintf(a.Out, "\n* "+format+"\n", args...) }
