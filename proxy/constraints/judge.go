package constraints

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"shardproxy/internal/sqlstate"
	"shardproxy/internal/timelimit"
	"shardproxy/proxy/attempt"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/parameters"
	"shardproxy/router"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// An entry only says that a row may be there. Where that matters, the session asks the row's shard.

// sweepOf returns the Sweep of a table of entries within the transaction. It is nil if all entries of that table have rows.
func (s *Settler) sweepOf(ctx context.Context, name string) (*globalindex.Sweep, error) {
	schema := s.branches.Schema.Current()
	x := globalindex.ByEntries(schema, name)
	if s.tx.Own == nil && (x == nil || !x.IsSwept(schema)) { // other proxies may know of the index, or of the end of an upgrade
		if err := s.cluster.Schema.Reload(ctx); err != nil {
			return nil, &attempt.NoBackendError{Err: err}
		}
		schema = s.cluster.Snapshot().Schema
		x = globalindex.ByEntries(schema, name)
	}
	if x == nil || !x.IsSwept(s.cluster.Snapshot().Schema) {
		return nil, nil
	}
	return &globalindex.Sweep{Index: *x, Snap: s.client.Routes.Snap.WithSchema(schema), Secret: s.cluster.Schema.Secret(), Ask: s.askWithin}, nil
}

// judgeRivals returns the rivals of w with their states, after their writers have ended. The service user looks where the transaction cannot see.
func (s *Settler) judgeRivals(ctx context.Context, sweep globalindex.Sweep, w *entryWrite) ([]*globalindex.Stored, error) {
	outside, current := sweep, s.params.Modes().Isolation == parameters.ReadCommitted
	outside.Ask = s.askOutside(sweep.Snap)
	list, err := s.readRivals(ctx, &sweep, w)
	if !current && err == nil {
		own := globalindex.Only(list, globalindex.Live)
		list, err = s.readRivals(ctx, &outside, w)
		sweep, list = outside, append(list, own...)
	}
	sweep.Await = s.askWithin
	if err == nil && (current || !s.open.relocated || sweep.Table.Colocation == nil) { // else the committed entries of parents lead to the wrong shard
		err = sweep.Check(ctx, list)
	}
	for _, e := range globalindex.Only(list, globalindex.Stale) {
		own := func(left branch.Left) bool { return left.Text == e.Entry && left.Table == sweep.Entries() }
		if !current && !e.SameKey && !slices.ContainsFunc(s.tx.Early.Left, own) { // other values may have the same lock
			e.State = globalindex.Unknown
		}
	}
	if err == nil && current && globalindex.Any(list, globalindex.Unknown) { // the service user must not judge an entry that it cannot see
		list, err = s.readRivals(ctx, &outside, w)
	}
	if err == nil {
		err = outside.Check(ctx, list)
	}
	if err == errUnseen {
		return []*globalindex.Stored{{State: globalindex.Unknown}}, nil
	}
	return list, err
}

// ConfirmFound forgets those of the entries just looked up that have no row, if they could lead the new row of an upsert to a wrong shard.
func (s *Settler) ConfirmFound(ctx context.Context, found []router.Entry) error {
	e := &s.stmt.Entries
	places := make(map[router.Finder][]int64)
	for _, entry := range found {
		if len(e.Known[entry]) > 0 && slices.Contains(e.Arbiters, entry.Finder) && !s.mayRisk(entry.Finder, len(found)) {
			places[entry.Finder] = append(places[entry.Finder], entry.Place)
		}
	}
	if levels := s.cluster.Snapshot().Schema.Levels; !levels.EarlyEntries() && (!levels.UpgradeBegun() || !s.confirmsAll()) {
		return nil
	}
	for finder, list := range places {
		if err := s.forgetStale(ctx, finder, list); err != nil {
			return err
		}
	}
	return nil
}

// riskedMax bounds the entries of an upsert with RETURNING that are not confirmed. The answer to more may be too long to take back.
const riskedMax = 100

// mayRisk reports whether an upsert can follow so many unconfirmed entries: the fence refuses a row on a wrong shard, and the statement runs again.
// Triggers and policies would run there before the fence.
func (s *Settler) mayRisk(f router.Finder, count int) bool {
	t := s.branches.Statement()
	return !s.confirmsAll() && !s.IsDeferring() && !f.Of.Triggers && !f.Of.Policies &&
		t != nil && slices.Contains(t.Effects.Conflicts, f) && (count <= riskedMax || !t.Traits.Returns)
}

// confirmsAll reports whether an upsert runs again for the rows that it meets, or could not do so.
func (s *Settler) confirmsAll() bool {
	e := &s.stmt.Entries
	return e.Exact || e.Met != nil || e.ByRow || s.stmt.History.Retries.Misled
}

// forgetStale is ConfirmFound for one index. The transaction's own snapshot decides: if that lacks the row, the new row meets its entry later.
func (s *Settler) forgetStale(ctx context.Context, finder router.Finder, places []int64) error {
	sweep, err := s.sweepOf(ctx, finder.Entries.Name)
	if sweep == nil {
		return err
	}
	list, err := sweep.ReadPlaces(ctx, places...)
	if err == nil {
		err = sweep.Look(ctx, list)
	}
	if err != nil {
		return err
	}
	stays := make(map[int64]bool)
	for _, e := range list {
		stays[e.Place()] = stays[e.Place()] || e.State != globalindex.Stale
	}
	for _, place := range places {
		if !stays[place] {
			s.stmt.Entries.Known[router.Entry{Finder: finder, Place: place}] = []topology.KeyHash{}
		}
	}
	return nil
}

// SweepNow removes the entries without rows of which the proxy knows, before row level security hides the rows of a table. The table may be nil.
func (s *Settler) SweepNow(ctx context.Context, t *topology.Table) error {
	if t == nil || s.params.Modes() != (parameters.Modes{}) { // an old snapshot cannot judge
		return nil
	}
	s.client.Waiter.Task.AnnounceBlocking()
	for _, u := range t.Uniques {
		name := topology.EntriesName(t.Schema, u.Name).Name
		doubted := append(s.cluster.Entries.Doubted(name), s.tx.Early.Of(name)...)
		if len(doubted) == 0 {
			continue
		}
		sweep, err := s.sweepOf(ctx, name)
		if sweep != nil {
			sweep.Await = sweep.Ask
			_, _, err = sweep.Run(ctx, doubted)
		}
		if err != nil && !errors.Is(err, globalindex.ErrSkipped) {
			return err
		}
	}
	return nil
}

// askWithin is the globalindex.Asker of the session.
func (s *Settler) askWithin(ctx context.Context, shard topology.ShardID, call globalindex.Call) (rows [][]string, err error) {
	err = s.branches.OnPrimary(ctx, shard, func(b *branch.Branch, receive func() error) error {
		if b.Begun {
			b.NoteWaiting()
		}
		err := b.Call(call)
		if err == nil {
			err = receive()
		}
		rows = b.Rows
		return err
	})
	return rows, err
}

// errUnseen says that the service user cannot look at a table: the transaction has created or locked it, or rights are missing.
var errUnseen = errors.New("the service user cannot read the table")

// askOutside returns the globalindex.Asker of the service user.
func (s *Settler) askOutside(snap *topology.Snapshot) globalindex.Asker {
	return func(ctx context.Context, shard topology.ShardID, call globalindex.Call) (rows [][]string, err error) {
		ctx, cancel := context.WithTimeout(ctx, timelimit.Of(copyTime))
		defer cancel()
		err = s.cluster.Service.On(ctx, &snap.Shards[shard], func(c *backend.Conn) error {
			rows, err = c.Rows(ctx, fmt.Sprintf("SET TRANSACTION ISOLATION LEVEL READ COMMITTED; "+
				"SET LOCAL lock_timeout = '%s'; SET LOCAL shardproxy.epoch = %d; %s",
				copyLockTime, snap.Stamp(), call.Inline()))
			return err
		})
		switch code := sqlstate.Of(err); {
		case code == wire.CodeLockNotAvailable, strings.HasPrefix(code, "42"):
			return nil, errUnseen
		case err != nil:
			return nil, &attempt.NoBackendError{Err: err}
		}
		return rows, nil
	}
}

// hasRow reports whether a committed row has an entry with some place, or may have one.
func (s *Settler) hasRow(snap *topology.Snapshot, name string, place int64) (bool, error) {
	if slices.ContainsFunc(s.tx.Early.Left, func(e branch.Left) bool { return e.Table == name && e.Place == place }) {
		return false, nil
	}
	ctx, ask, t := context.Background(), s.askOutside(snap), s.sweptTable(name)
	if t == nil {
		rows, err := ask(ctx, snap.Owner(topology.HashInt(place)), globalindex.Call{SQL: globalindex.HasEntry(name, place)})
		return len(rows) > 0, err
	}
	sweep := globalindex.Sweep{Index: t.Index, Snap: snap, Secret: s.cluster.Schema.Secret(), Ask: ask}
	list, err := sweep.ReadPlaces(ctx, place)
	if err != nil || globalindex.Any(list, globalindex.Busy) { // the row may be changing its shard
		return len(list) > 1, err
	}
	err = sweep.Check(ctx, list)
	return globalindex.Any(list, globalindex.Live) || globalindex.Any(list, globalindex.Unknown), err
}
