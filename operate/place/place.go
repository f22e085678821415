package place

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/internal/sqlstate"
	"shardproxy/topology"
)

// Change is a request to change the placement of a table.
type Change struct {
	Proxy *pgconn.Config // the database of the clients, as the owner of the table
	Table topology.TableName
	To    topology.Placement

	Cluster  func() (*Cluster, error) // asks the proxy
	Progress func(text string)
}

// Cluster has the names of the shards, and the placements of the tables.
type Cluster struct {
	Shards   []string                      // in order
	Keys     map[topology.TableName]string // the shard key, or the column by which the rows are co-located with others
	Children []Child
}

// Child is a table that is co-located with another.
type Child struct {
	Table, Parent topology.TableName
	ForeignKey    string
}

// withChildren gives a table and those that are co-located with it, each behind its parent.
func (c *Cluster) withChildren(table topology.TableName) []Child {
	list := []Child{{Table: table}}
	for i := 0; i < len(list); i++ {
		for _, g := range c.Children {
			if g.Parent == list[i].Table {
				list = append(list, g)
			}
		}
	}
	return list
}

// placement returns the placement that a table has.
func (c *Cluster) placement(table topology.TableName) topology.Placement {
	if slices.ContainsFunc(c.Children, func(g Child) bool { return g.Table == table }) {
		return topology.Placement{Parent: c.Keys[table]}
	}
	return topology.Placement{Key: c.Keys[table]}
}

// Statement is the ALTER TABLE that makes the same change in one transaction, while clients wait.
func (c *Change) Statement() string { return Step{Table: c.Table, To: c.To}.Statement() }

// flag is the flag of shardctl table place for a placement.
func flag(p topology.Placement) string {
	name, column := p.Option()
	if column != "" {
		column = " " + column
	}
	return "--" + name + column
}

// Unfit is the error for a table that no other one can replace. Nothing was changed, and Change.Statement may still work.
type Unfit struct{ Why string }

func (e *Unfit) Error() string { return e.Why }

// run is the state of one running Change.
type run struct {
	*Change
	conn    conn
	was     *Cluster // in the beginning
	started []string // see servers
	pairs   []*pair  // the table, and then its children, each behind its parent
}

// Run makes the change. After an error the tables are as they were, unless the error says otherwise.
func (c *Change) Run(ctx context.Context) error {
	was, err := c.Cluster()
	if err != nil {
		return err
	}
	if _, there := was.Keys[c.Table]; there && was.placement(c.Table) == c.To {
		c.Progress("the rows have that place already")
		return nil
	}
	session, err := begin(ctx, c.Proxy)
	if err != nil {
		return err
	}
	r := &run{Change: c, conn: session, was: was}
	err = r.copyAndExchange(ctx)
	if err == nil {
		defer session.close(ctx)
		return session.cleanUp(ctx)
	}
	session.close(ctx)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*patience)
	defer cancel()
	if failed := Abort(ctx, c.Proxy); failed != nil {
		//nolint:errorlint // an Unfit must not lead to another attempt
		return fmt.Errorf("%v; schema %s is left over, see shardctl table place --abort: %w", err, topology.PlaceSchema, failed)
	}
	if unfit := new(Unfit); !errors.As(err, &unfit) && !errors.Is(err, errUnsure) {
		c.Progress("nothing was changed")
	}
	return err
}

// Abort removes the new tables, logs and triggers of an interrupted change. If the change had replaced the tables already, Abort checks their foreign keys.
func Abort(ctx context.Context, proxy *pgconn.Config) error {
	c, err := begin(ctx, proxy)
	if err == nil {
		c.close(ctx)
	}
	return err
}

// begin opens the only session that changes placements, and cleans up after an earlier one.
func begin(ctx context.Context, proxy *pgconn.Config) (conn, error) {
	c, err := connect(ctx, proxy)
	if err != nil {
		return conn{}, err
	}
	err = c.exec(ctx, "BEGIN; SET LOCAL lock_timeout = '5s'; SELECT pg_catalog.pg_advisory_lock(pg_catalog.hashtextextended('"+
		topology.PlaceSchema+"', 0)); COMMIT")
	if contended(err) {
		err = errors.New("another shardctl table place or apply is running")
	}
	if err == nil {
		err = c.cleanUp(ctx)
	}
	if err != nil {
		c.close(ctx)
	}
	return c, err
}

func (r *run) copyAndExchange(ctx context.Context) (err error) {
	if r.started, err = r.servers(ctx, r.was); err != nil {
		return err
	}
	if r.pairs, err = r.read(ctx, r.was); err != nil {
		return err
	}
	if err := r.prepare(ctx); sqlstate.Is(err, "0A000", "42501") {
		return &Unfit{"no copy of it can be made: " + err.Error()}
	} else if err != nil {
		return err
	}
	reader, err := connect(ctx, r.Proxy)
	if err != nil {
		return err
	}
	defer reader.close(ctx)
	for _, p := range r.pairs {
		if err := r.copyAll(ctx, reader, p); err != nil {
			return err
		}
	}
	return patiently(ctx, exchangePatience, func() error {
		if err := r.catchUp(ctx); err != nil {
			return err
		}
		return r.exchange(ctx)
	})
}

// servers gives the shards, and when their servers were started. If either changes, a log or a copied row may be lost.
func (r *run) servers(ctx context.Context, cluster *Cluster) (started []string, err error) {
	for _, shard := range cluster.Shards {
		rows, err := r.conn.rows(ctx, onShard(shard, "SELECT pg_catalog.pg_postmaster_start_time()"))
		if err != nil {
			return nil, err
		}
		started = append(started, shard+" "+rows[0][0])
	}
	return started, nil
}

// read reads the table and its children.
func (r *run) read(ctx context.Context, cluster *Cluster) (pairs []*pair, err error) {
	for i, g := range cluster.withChildren(r.Table) {
		name := g.Table
		tables, err := r.readParts(ctx, name)
		if err != nil {
			return nil, err
		}
		t := tables[0]
		p := &pair{table: t, parts: tables[1:], log: own("log " + strconv.Itoa(i+1)), changed: make(map[string]bool)}
		pairs = append(pairs, p)
		for _, t := range tables {
			if t.name.Schema != r.Table.Schema || t.Owner != pairs[0].Owner {
				return nil, &Unfit{t.name.String() + " lives with it, and has another schema or owner"}
			}
		}
		at := slices.IndexFunc(t.ForeignKeys, func(f foreignKey) bool {
			if i == 0 {
				return f.Child == name && slices.Equal(f.Columns, []string{r.To.Parent}) && !strings.Contains(f.Definition, " ON DELETE SET ")
			}
			return f.Child == name && f.Name == g.ForeignKey
		})
		switch {
		case at >= 0 && r.To.Kind().ByKey():
			p.home = &t.ForeignKeys[at]
		case i == 0 && r.To.Parent != "":
			return nil, &Unfit{"column " + r.To.Parent + " is no foreign key that keeps its value"}
		}
	}
	return pairs, r.conn.exec(ctx, "SET search_path = "+topology.PlaceSchema+", "+topology.Identifier(r.Table.Schema))
}

// readParts reads a table, and behind it its partitions and theirs.
func (r *run) readParts(ctx context.Context, name topology.TableName) (tables []*table, err error) {
	for left := []topology.TableName{name}; len(left) > 0; left = left[1:] {
		t, err := readTable(ctx, r.conn, left[0])
		switch {
		case err != nil:
			return nil, err
		case t.Keeps != "":
			return nil, &Unfit{t.name.String() + ": " + t.Keeps}
		case t.name == name && t.Bound != "":
			return nil, &Unfit{name.String() + ": it is a partition"}
		}
		tables, left = append(tables, t), append(left, t.Partitions...)
	}
	return tables, nil
}

// tables returns all old tables, with their partitions.
func (r *run) tables() (list []*table) {
	for _, p := range r.pairs {
		list = append(list, p.tables()...)
	}
	return list
}

// replaces reports whether a new table takes the place of a table.
func (r *run) replaces(name topology.TableName) bool {
	return slices.ContainsFunc(r.tables(), func(t *table) bool { return t.name == name })
}

// latest gives the SQL name of a table, or of the new one if there is one.
func (r *run) latest(name topology.TableName) string {
	if r.replaces(name) {
		return own(name.Name)
	}
	return name.SQL()
}

// foreignKeys returns the foreign keys from and to the tables that are left out while the new tables are filled.
// With them, a row of a new table could block a client's statement.
func (r *run) foreignKeys() (list []*foreignKey) {
	for _, p := range r.pairs {
		for _, t := range p.tables() {
			for i := range t.ForeignKeys {
				if f := &t.ForeignKeys[i]; f != p.home && (f.Child == t.name || !r.replaces(f.Child)) {
					list = append(list, f)
				}
			}
		}
	}
	return list
}
