package place

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/topology"
)

// Step is one change of one table. Package config reads and writes lists of steps as placement files.
type Step = topology.PlacementStep

// Options say where Apply works, and how.
type Options struct {
	Proxy    *pgconn.Config           // the database of the clients, as the owner of the tables
	Cluster  func() (*Cluster, error) // asks that proxy; see ClusterOf
	Progress func(text string)

	// WayBack gets the steps that take all changes back, before the first change. An error ends Apply. It may be nil.
	WayBack func(steps []Step) error
	// SetRule gives the map a rule for a table that does not exist yet. If it is nil, such tables are left out.
	SetRule func(rule topology.SetTable) error
	// OnlineOnly has Apply fail with an Unfit for a table whose clients would have to wait until all its rows are copied.
	OnlineOnly bool
}

// ClusterOf returns the shards and placements of a map.
func ClusterOf(snap *topology.Snapshot) *Cluster {
	c := &Cluster{Keys: make(map[topology.TableName]string)}
	for _, shard := range snap.Shards {
		c.Shards = append(c.Shards, shard.Name)
	}
	slices.Sort(c.Shards)
	for name, t := range snap.Schema.Tables {
		p := t.Placement()
		c.Keys[name] = p.Key + p.Parent
		for i := range t.ForeignKeys {
			if f := &t.ForeignKeys[i]; f.Colocation && t.Settled {
				c.Children = append(c.Children, Child{Table: name, Parent: snap.Schema.ParentOf(f).TableName, ForeignKey: f.Name})
			}
		}
	}
	slices.SortFunc(c.Children, func(a, b Child) int { return a.Table.Compare(b.Table) })
	return c
}

// Apply makes the steps that are not made yet, one after the other, while clients work. It returns the steps that it has made, also with an error.
// After an error or a crash, the same call goes on with the steps that are left.
func Apply(ctx context.Context, o Options, steps []Step) (made []Step, err error) {
	for _, s := range steps {
		o.Progress(s.String())
		err = &Unfit{}
		if s.IDs == 0 {
			err = (&Change{Proxy: o.Proxy, Table: s.Table, To: s.To, Cluster: o.Cluster, Progress: o.Progress}).Run(ctx)
		}
		if errors.As(err, new(*Unfit)) && (s.IDs != 0 || !o.OnlineOnly) {
			var c conn
			if c, err = connect(ctx, o.Proxy); err == nil {
				err = c.exec(ctx, s.Statement())
				c.close(ctx)
			}
		}
		if err != nil {
			return made, fmt.Errorf("%v: %w", s, err)
		}
		made = append(made, s)
	}
	return made, nil
}
