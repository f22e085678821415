package session

import (
	"cmp"
	"context"
	"math"
	"strings"

	"shardproxy/proxy/cluster"
	"shardproxy/proxy/rowbuf"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// quota applies the limits of a session's user.
type quota struct {
	*conversation
	presence   *presence
	parameters *parameters

	scatters  bool          // the session has its turn for a statement over several shards: see beginScatter
	paced     bool          // awaitRate has counted the transaction
	beyond    bool          // the transaction takes backends beyond the limits: see shareOf
	limitedBy *cluster.Live // the configuration that limits comes from: see limitsOf
	limits    *cluster.User
}

// beginScatter checks whether a statement may go to these shards, and waits for the session's turn if they are several.
// The turn lasts until endScatter.
func (s *quota) beginScatter(ctx context.Context, t *router.Template, shards []topology.ShardID) error {
	if len(shards) < 2 || t.Kind == router.All || t.Kind == router.AllBare {
		return nil
	}
	if e := s.shardLimitError(t, shards); e != nil {
		return e
	}
	if t.Kind == router.Insert || s.scatters {
		return nil
	}
	live := s.cluster.Live()
	limit := cluster.TurnLimit{Most: s.limitsOf(live).MaxScatters, Waiting: live.Scatters.Waiting, Wait: live.Scatters.Wait}
	q := &s.cluster.ScatterTurns
	err := shareOf(ctx, s, q, s.user.Name, limit)
	if err == nil {
		limit.Most = live.Scatters.Running
		if err = shareOf(ctx, s, q, cluster.AllScatters, limit); err != nil {
			q.End(s.user.Name, s.limitsOf(s.cluster.Live()).MaxScatters)
		}
	}
	s.scatters = err == nil
	switch err {
	case cluster.ErrLineFull:
		return s.scatterLimitError("too many statements over several shards run and wait")
	case cluster.ErrNoTurn:
		return s.scatterLimitError("no statement over several shards has ended within " + limit.Wait.String())
	}
	return err
}

func (s *quota) scatterLimitError(why string) *wire.Error {
	s.cluster.Stats.Refused(cluster.LimitScatters)
	return wire.Errorf(wire.CodeTooManyConnections, "%s", why).
		WithHint("Try again later, add a condition on the shard key, or raise max_scatters of limits or of the user.")
}

// shardLimitError gives an error if the limits do not allow a statement to go to these shards, else nil.
func (s *quota) shardLimitError(t *router.Template, shards []topology.ShardID) *wire.Error {
	if len(shards) < 2 {
		return nil
	}
	live := s.cluster.Live()
	for _, table := range t.Keyless() {
		if live.Scatters.Keyed[table.TableName] {
			return wire.Errorf(wire.CodeInsufficientPrivilege, "table \"%s\" may not be asked for the rows of all shards", table.Name).
				WithHint("Add a condition on its shard key: %s = … The rule is in limits.keyed_tables.", keyOf(table))
		}
	}
	most := cmp.Or(s.limitsOf(live).MaxShards, live.Scatters.Shards)
	if most == 0 || len(shards) <= most {
		return nil
	}
	var keys []string
	for _, table := range t.Tables {
		if table.Kind.ByKey() {
			keys = append(keys, keyOf(table))
		}
	}
	hint := "Add a condition on a shard key (" + strings.Join(keys, ", ") + ")"
	if t.Kind == router.Insert {
		hint = "Insert rows of fewer keys (" + strings.Join(keys, ", ") + ") at a time"
	}
	return wire.Errorf(wire.CodeInsufficientPrivilege, "this statement goes to %d shards, and may go to %d", len(shards), most).
		WithHint("%s, or raise max_shards of the user or of limits.", hint)
}

func keyOf(table *topology.Table) string { return table.Name + "." + table.KeyColumn() }

// readsAtOnce is how many shards work for one read at the same time. A cut needs all of them.
func (s *quota) readsAtOnce() int {
	if s.parameters.takesCuts() {
		return math.MaxInt32
	}
	return s.waveWidth()
}

// waveWidth is how many shards work at the same time if a statement can take them a few at a time. Such a statement is not wide.
func (s *quota) waveWidth() int { return min(fanOut, s.cluster.Live().NarrowMost()) }

// collectBounds gives the limits of the session's user on the rows that a statement collects.
func (s *quota) collectBounds() rowbuf.Bounds {
	live := s.cluster.Live()
	own := s.limitsOf(live)
	bytes, rows := cmp.Or(own.FinishBytes, live.FinishBytes), cmp.Or(own.FinishRows, live.FinishRows)
	return rowbuf.Bounds{
		BytesMax: min(cmp.Or(bytes, bytesInMemory), bytesInMessage), RowsMax: cmp.Or(rows, rowsInMemory),
		BytesSpooled: cmp.Or(bytes, math.MaxInt), RowsSpooled: cmp.Or(rows, math.MaxInt),
	}
}

// These limit rows that must be in memory at the same time, unless an operator sets other limits.
const (
	bytesInMemory  = 64 << 20 // for a moment the proxy holds about three times as much
	rowsInMemory   = 1_000_000
	bytesInMessage = 512 << 20 // a message of PostgreSQL has at most 1 GB
)

// endScatter ends the session's turn for statements over several shards, if it has one.
func (s *quota) endScatter() {
	if s.scatters {
		s.scatters = false
		live := s.cluster.Live()
		s.cluster.ScatterTurns.End(cluster.AllScatters, live.Scatters.Running)
		s.cluster.ScatterTurns.End(s.user.Name, s.limitsOf(live).MaxScatters)
	}
}

// fanOut bounds waveWidth.
const fanOut = 64
