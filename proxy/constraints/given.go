package constraints

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"shardproxy/proxy/branch"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/rowbuf"
	"shardproxy/router"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// compareGiven asks the other shards for the values that the statement has given in indexes without entries (topology.Drawn).
// It returns reported without these values.
func (s *Settler) compareGiven(ctx context.Context, reported []globalindex.EntryChange) ([]globalindex.EntryChange, error) {
	for _, d := range s.changes.gives {
		if s.branches.Schema.Current().Entries(d.Table, d.Unique) != nil { // see unreachedID
			continue
		}
		if err := s.askHolders(ctx, d, reported); err != nil {
			return nil, err
		}
	}
	return slices.DeleteFunc(reported, func(e globalindex.EntryChange) bool { return strings.HasPrefix(e.Entries, globalindex.GivenPrefix) }), nil
}

// askHolders is compareGiven for one index. The shards work at the same time.
func (s *Settler) askHolders(ctx context.Context, d topology.Drawn, reported []globalindex.EntryChange) error {
	name := globalindex.GivenName(d)
	var asked []*branch.Branch
	for i := range s.client.Routes.Snap.Shards {
		shard := topology.ShardID(i)
		var values rowbuf.Buffer
		some := false
		for _, e := range reported {
			if e.Entries == name && e.From != shard {
				values.AppendText(e.Entry)
				some = true
			}
		}
		if !some || s.client.Routes.Snap.Shards[i].State == topology.ShardJoining {
			continue
		}
		b, err := s.branches.Use(ctx, shard)
		if err != nil {
			return err
		}
		bind, err := (&wire.Bind{}).With(nil, nil, values.Arrays(1), lane.PlainResult)
		if err != nil {
			return err
		}
		b.Ask(s.cluster.Schema.Statement(globalindex.Holder(s.branches.Schema.Current(), d, s.params.Foreign)), bind)
		if err := s.fanout.PushOwn(b); err != nil {
			return err
		}
		asked = append(asked, b)
	}
	var taken error
	for _, b := range asked {
		if err := b.Receive(); err != nil {
			return err
		}
		if len(b.Rows) > 0 && taken == nil {
			e := wire.Errorf(wire.CodeUniqueViolation, "duplicate key value violates unique constraint \"%s\"", d.Unique.Name)
			if values := b.Rows[0][0]; values != "" { // else the role may not see them
				e.Detail = "Key (" + strings.Join(d.Unique.Columns, ", ") + ")=(" + values + ") already exists."
			}
			e.Schema, e.Table, e.Constraint = d.Table.Schema, d.Table.Name, d.Unique.Name
			if taken = e; d.Arbiter {
				taken = errUnreached(d)
			}
		}
	}
	if taken != nil {
		return cmp.Or(s.endTry(), taken)
	}
	return nil
}

// endTry returns the error that takes back the statement of TryUpsert, so that the rows which it meets are sought. It returns nil outside of TryUpsert.
func (s *Settler) endTry() error {
	if !s.changes.upserts {
		return nil
	}
	again := s.stmt.Missed()
	s.changes.upserts = again == nil
	return again
}

// meetsByID reports whether ON CONFLICT looks for rows by the ids in a table of entries.
func (s *Settler) meetsByID(entries string) bool {
	return slices.ContainsFunc(s.changes.conflicts, func(f router.Finder) bool {
		return slices.ContainsFunc(f.Of.Drawn(), func(d topology.Drawn) bool { return d.HasEntriesIn(entries) })
	})
}

// unreachedID returns the error for an entry that is taken, if an ON CONFLICT should have met its row but can only run on one shard. Else it returns nil.
func (s *Settler) unreachedID(entries string) *wire.Error {
	for _, d := range s.changes.gives {
		if d.Arbiter && d.HasEntriesIn(entries) {
			return errUnreached(d)
		}
	}
	return nil
}

func errUnreached(d topology.Drawn) *wire.Error {
	return wire.Errorf(wire.CodeFeatureNotSupported, "ON CONFLICT does not reach the row of another shard that has this value of \"%s\"", d.Unique.Name).
		WithHint("Send INSERT … VALUES by itself.")
}
