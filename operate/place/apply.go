package place

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/internal/sqlstate"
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
		if t.Problem != "" {
			continue
		}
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
//
// A step that the proxy refuses does not end Apply: it is tried again behind the others, and the error then names all steps that are left.
func Apply(ctx context.Context, o Options, steps []Step) (made []Step, err error) {
	session, err := begin(ctx, o.Proxy)
	if err != nil {
		return nil, err
	}
	s, err := readState(ctx, session, o.Cluster)
	session.close(ctx)
	if err != nil {
		return nil, err
	}
	present, missing, err := s.divide(steps)
	if err != nil {
		return nil, err
	}
	left := s.order(slices.DeleteFunc(slices.Clone(present), s.has))
	if len(left) > 0 && o.WayBack != nil {
		if err := o.WayBack(s.wayBack(left)); err != nil {
			return nil, err
		}
	}
	if err := o.setRules(missing); err != nil {
		return nil, err
	}
	a := &applying{Options: o, state: s}
	for _, step := range present { // a crash may have left the entries incomplete
		if step.IDs == topology.IDEntriesOn && s.has(step) && err == nil {
			err = a.make(ctx, step)
		}
	}
	if err == nil {
		err = a.makeAll(ctx, left)
	}
	return a.made, err
}

// setRules gives the map rules for tables that do not exist yet.
func (o *Options) setRules(steps []Step) error {
	for _, s := range steps {
		switch {
		case s.IDs == topology.IDEntriesOn: // as in every new table
		case o.SetRule == nil || s.IDs != 0 || s.To.Parent != "":
			o.Progress(s.String() + " is left out, as the table does not exist: apply this again when it does")
		default:
			if err := o.SetRule(topology.SetTable{Table: s.Table, Column: s.To.Key, Reference: s.To.Kind().Replicated()}); err != nil {
				return fmt.Errorf("%v: %w", s, err)
			}
		}
	}
	return nil
}

// applying is the state of one call of Apply.
type applying struct {
	Options
	*state
	made []Step
}

// makeAll makes steps in their order. It tries those that are refused again, as long as others succeed.
func (a *applying) makeAll(ctx context.Context, left []Step) error {
	for total := len(left); len(left) > 0; {
		var refused []Step
		var reasons []error
		for _, step := range left {
			a.Progress(fmt.Sprintf("step %d of %d: %v", len(a.made)+1, total, step))
			err := a.make(ctx, step)
			switch {
			case err == nil:
				a.made = append(a.made, step)
			case sqlstate.Is(err, "0A000") || errors.As(err, new(*Unfit)):
				a.Progress("not now: " + err.Error())
				refused, reasons = append(refused, step), append(reasons, explained(step, err))
			default:
				return explained(step, err)
			}
		}
		if len(refused) == len(left) {
			return errors.Join(reasons...)
		}
		left = refused
	}
	return nil
}

// explained adds the step to its error, and the hint of the proxy.
func explained(step Step, err error) error {
	if answer := new(pgconn.PgError); errors.As(err, &answer) && answer.Hint != "" {
		return fmt.Errorf("%v: %w\n  %s", step, err, answer.Hint)
	}
	return fmt.Errorf("%v: %w", step, err)
}

// make makes one step in the cheapest way that keeps clients waiting only for a moment, if there is one.
func (a *applying) make(ctx context.Context, step Step) (err error) {
	if a.cluster, err = a.Cluster(); err != nil {
		return err
	}
	session, err := begin(ctx, a.Proxy)
	if err != nil {
		return err
	}
	defer session.close(ctx)
	if step.IDs != 0 {
		return patiently(ctx, patience, func() error { return session.exec(ctx, step.Statement()) })
	}
	if small, err := a.isSmall(ctx, session, step.Table); err != nil {
		return err
	} else if small {
		return a.atOnce(ctx, session, step)
	}
	session.close(ctx)
	err = (&Change{Proxy: a.Proxy, Table: step.Table, To: step.To, Cluster: a.Cluster, Progress: a.Progress}).Run(ctx)
	unfit := new(Unfit)
	if !errors.As(err, &unfit) || a.OnlineOnly {
		return err
	}
	a.Progress("clients have to wait until the rows are copied: " + unfit.Why)
	again, err := begin(ctx, a.Proxy)
	if err != nil {
		return err
	}
	defer again.close(ctx)
	return a.atOnce(ctx, again, step)
}

// atOnce changes the table itself, in one transaction. The hold comes first, so that no client is the victim of a deadlock.
func (a *applying) atOnce(ctx context.Context, session conn, step Step) error {
	return patiently(ctx, exchangePatience, func() error {
		if err := session.exec(ctx, "BEGIN", holdSQL(step.Table), step.Statement()); err != nil {
			if contended(err) {
				a.Progress("the tables are busy: " + err.Error())
			}
			_ = session.exec(ctx, "ROLLBACK") // if the session is lost, the next attempt says so
			return err
		}
		return session.exec(ctx, "COMMIT")
	})
}

// Export returns steps that give each table of a cluster the placement that it has.
func Export(ctx context.Context, o Options) (steps []Step, err error) {
	session, err := connect(ctx, o.Proxy)
	if err != nil {
		return nil, err
	}
	defer session.close(ctx)
	s, err := readState(ctx, session, o.Cluster)
	if err != nil {
		return nil, err
	}
	for _, name := range slices.SortedFunc(maps.Keys(s.tables), topology.TableName.Compare) {
		if _, placed := s.cluster.Keys[name]; placed && !s.tables[name].Part {
			steps = append(steps, Step{Table: name, To: s.cluster.placement(name)})
		}
		if s.tables[name].SparesIDs {
			steps = append(steps, Step{Table: name, IDs: topology.IDEntriesOff})
		}
	}
	return steps, nil
}
