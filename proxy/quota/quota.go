package quota

import (
	"cmp"
	"context"
	"math"
	"strings"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/clients"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/parameters"
	"shardproxy/proxy/rowbuf"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Quota applies the limits of a session's user.
type Quota struct {
	cluster *cluster.Cluster
	client  *clients.Client
	stmt    *attempt.Statement
	params  *parameters.Parameters

	Scatters  bool               // the session has its turn for a statement over several shards: see BeginScatter
	paced     bool               // AwaitRate has counted the transaction
	beyond    bool               // the transaction takes backends beyond the limits: see shareOf
	keys      []topology.KeyHash // of which the session has a share
	limitedBy *cluster.Live      // the configuration that limits comes from: see limitsOf
	limits    *cluster.User
}

// New returns the Quota of a session.
func New(client *clients.Client, stmt *attempt.Statement, params *parameters.Parameters) *Quota {
	return &Quota{cluster: client.Cluster, client: client, stmt: stmt, params: params}
}

// BeginScatter checks whether a statement may go to these shards, and waits for the session's turn if they are several.
// The turn lasts until EndScatter.
func (s *Quota) BeginScatter(ctx context.Context, t *router.Template, shards []topology.ShardID) error {
	if len(shards) < 2 || t.Kind == router.All || t.Kind == router.AllBare {
		return nil
	}
	if e := s.ShardLimitError(t, shards); e != nil {
		return e
	}
	if t.Kind == router.Insert || s.Scatters {
		return nil
	}
	live := s.cluster.Live()
	limit := cluster.TurnLimit{Most: s.limitsOf(live).MaxScatters, Waiting: live.Scatters.Waiting, Wait: live.Scatters.Wait}
	q := &s.cluster.ScatterTurns
	err := shareOf(ctx, s, q, s.client.User.Name, limit)
	if err == nil {
		limit.Most = live.Scatters.Running
		if err = shareOf(ctx, s, q, cluster.AllScatters, limit); err != nil {
			q.End(s.client.User.Name, s.limitsOf(s.cluster.Live()).MaxScatters)
		}
	}
	s.Scatters = err == nil
	switch err {
	case cluster.ErrLineFull:
		return s.scatterLimitError("too many statements over several shards run and wait")
	case cluster.ErrNoTurn:
		return s.scatterLimitError("no statement over several shards has ended within " + limit.Wait.String())
	}
	return err
}

// EndScatter ends the session's turn for statements over several shards, if it has one.
func (s *Quota) EndScatter() {
	if s.Scatters {
		s.Scatters = false
		live := s.cluster.Live()
		s.cluster.ScatterTurns.End(cluster.AllScatters, live.Scatters.Running)
		s.cluster.ScatterTurns.End(s.client.User.Name, s.limitsOf(live).MaxScatters)
	}
}

// ShardLimitError gives an error if the limits do not allow a statement to go to these shards, else nil.
func (s *Quota) ShardLimitError(t *router.Template, shards []topology.ShardID) *wire.Error {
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

// fanOut bounds WaveWidth.
const fanOut = 64

// WaveWidth is how many shards work at the same time if a statement can take them a few at a time. Such a statement is not wide.
func (s *Quota) WaveWidth() int { return min(fanOut, s.cluster.Live().NarrowMost()) }

// CollectBounds gives the limits of the session's user on the rows that a statement collects.
func (s *Quota) CollectBounds() rowbuf.Bounds {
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

func (s *Quota) scatterLimitError(why string) *wire.Error {
	s.cluster.Stats.Refused(cluster.LimitScatters)
	return wire.Errorf(wire.CodeTooManyConnections, "%s", why).
		WithHint("Try again later, add a condition on the shard key, or raise max_scatters of limits or of the user.")
}

func keyOf(table *topology.Table) string { return table.Name + "." + table.KeyColumn() }
