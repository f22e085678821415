package dispatch

import (
	"context"
	"slices"
	"strings"

	"shardproxy/proxy/rowbuf"
	"shardproxy/proxy/session"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// compareGiven asks the other shards for the values that the statement has given in indexes without entries (topology.Drawn). It returns the rest of what was reported.
func (s *settler) compareGiven(ctx context.Context, reported []globalindex.EntryChange) ([]globalindex.EntryChange, error) {
	for _, d := range s.Stmt.Gives {
		if err := s.askHolders(ctx, d, reported); err != nil {
			return nil, err
		}
	}
	return slices.DeleteFunc(reported, func(e globalindex.EntryChange) bool { return strings.HasPrefix(e.Entries, globalindex.GivenPrefix) }), nil
}

// askHolders does so for one index. The shards work at the same time.
func (s *settler) askHolders(ctx context.Context, d topology.Drawn, reported []globalindex.EntryChange) error {
	name := globalindex.GivenName(d)
	var asked []*session.Lane
	for i := range s.Routes.Snap.Shards {
		shard := topology.ShardID(i)
		var values rowbuf.Buffer
		some := false
		for _, e := range reported {
			if e.Entries == name && e.From != shard {
				values.AppendText(e.Entry)
				some = true
			}
		}
		if !some || s.Routes.Snap.Shards[i].State == topology.ShardJoining {
			continue
		}
		l, err := s.Backends.Lane(ctx, shard)
		if err != nil {
			return err
		}
		bind, err := (&wire.Bind{}).With(nil, nil, values.Arrays(1), session.PlainResult)
		if err != nil {
			return err
		}
		s.Answers.Ask(l, s.Cluster.Schema.Statement(globalindex.Holder(s.CurrentSchema(), d, s.Parameters.Foreign)), bind)
		if !s.Extended {
			l.Sync()
		}
		if err := s.Answers.Push(l); err != nil {
			return err
		}
		asked = append(asked, l)
	}
	var taken error
	for _, l := range asked {
		if err := s.Answers.Receive(l); err != nil {
			return err
		}
		if len(l.Rows) > 0 && taken == nil {
			e := wire.Errorf(wire.CodeUniqueViolation, "duplicate key value violates unique constraint \"%s\"", d.Unique.Name)
			if values := l.Rows[0][0]; values != "" { // else the role may not see them
				e.Detail = "Key (" + strings.Join(d.Unique.Columns, ", ") + ")=(" + values + ") already exists."
			}
			e.Schema, e.Table, e.Constraint = d.Table.Schema, d.Table.Name, d.Unique.Name
			if taken = e; d.Arbiter {
				taken = wire.Errorf(wire.CodeFeatureNotSupported, "ON CONFLICT does not reach the row of another shard that has this value of \"%s\"", d.Unique.Name).
					WithHint("Send INSERT … VALUES by itself, or drop the default of column \"%s\" so that it gets a global index.", d.Column)
			}
		}
	}
	if taken != nil && s.Stmt.Tries {
		if again := s.Missed(); again != nil {
			s.Stmt.Tries = false
			return again
		}
	}
	return taken
}
