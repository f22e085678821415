package session

import (
	"context"
	"slices"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/output"
	"shardproxy/router"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
	"shardproxy/wire"
)

// Reads may go to replicas. The router finds out which statements a replica answers as the primary would (Traits.Replica). The session says
// by shardproxy.read how old the answer may be. A replica answers only if all of this holds, else the primary does:
//
//   - the replica has all that was committed when this proxy got its current map and schema. So it has the rows that moved to the shard,
//     and no longer those that moved away and were deleted,
//   - the primary has confirmed not long ago that it still works by this map (its lease). A replica is never ahead of its primary,
//   - the replica is as fresh as the read mode asks for.
//
// Freshness is a time by the clock of this process: backend.Node.Fresh.

// reads holds how a session reads from replicas.
type reads struct {
	base    topology.ReadMode // mode that the startup message asks for
	mode    topology.ReadMode // mode of SET shardproxy.read
	now     topology.ReadMode // mode of the current statement; ReadUnset: it runs on primaries
	failed  bool              // a replica could not answer the statement: the primary does
	asked   int64             // client.Taken in front of the statement's first message; -1: it is one of several statements
	from    output.Position   // before the answer; output.Never: no retry on the primary, the client gets the replica's error
	doubted bool              // the replica's primary is away and has not confirmed the map: see confirmReplicas
	goesOn  bool              // the statement continues a cursor or portal, so that it stays on its node
	owed    *prepared         // names.owed, and names.doubted in doubt, from before the statement: restored for a retry on the primary
	doubt   []doubt
	blind   bool // the statement shows no rows of tables
	common  bool // the statement reads no rows of sharded tables
	seen    seen

	timed *router.Template // set if the statement's duration is to be measured
	usual time.Duration    // mode exact: how long the statement usually takes
	end   *inspect.WALEnd  // mode exact: the WAL position that the replica must reach; nil: the primary answers
}

// renewLease asks the primary of a shard for the epoch of its fence. It is for pools of a primary that are not used
// otherwise, since all reads go to replicas. nil: there was no answer.
func renewLease(ctx context.Context, of *cluster.Cluster, shard *topology.Shard, pool *backend.Pool) *backend.Lease {
	defer pool.Renewed()
	ctx, cancel := context.WithTimeout(ctx, cluster.RenewTime)
	defer cancel()
	lease := &backend.Lease{At: time.Now()}
	var levels topology.Levels
	err := of.Service.On(ctx, shard, func(c *backend.Conn) error {
		rows, err := c.Rows(ctx, fence.IsInstalled)
		if err != nil || rows[0][0] != "t" {
			return err
		}
		lease.View = rows[0][1] == "t"
		if rows, err = c.Rows(ctx, fence.ReadEpoch(lease.View)); err == nil {
			lease.Fenced, lease.Epoch = true, topology.Epoch(parseUint(rows[0][0]))
			levels = topology.ParseLevels(rows[0][2])
		}
		return err
	})
	if err != nil || of.Level.Note(levels) != nil {
		return nil
	}
	pool.SetLease(lease)
	return lease
}

// confirmReplicas is for answers of replicas whose primary is away (reads.doubted). It asks each replica, after its
// answer, for the epoch of the fence. If that is not above the epoch of the session's map, it was not when the replica
// answered, either. Else it gives an error, and the answer is not sent.
func (s *backends) confirmReplicas() error {
	s.reads.doubted = false
	for _, l := range slices.Clone(s.lanes) {
		if l.node == nil {
			continue
		}
		rows, err := s.answers.run(l, fence.IsInstalled)
		if err == nil && len(rows) == 1 && rows[0][0] == "t" {
			rows, err = s.answers.run(l, fence.ReadEpoch(rows[0][1] == "t"))
			if err == nil && (len(rows) != 1 || topology.Epoch(parseUint(rows[0][0])) > s.stampEpoch()) {
				err = &replicaError{wire.Errorf(wire.CodeSerializationFailure, "key ranges of shard %s have moved", s.shardName(l.shard))}
			} else if err == nil {
				if refusal := s.cluster.Level.Note(topology.ParseLevels(rows[0][2])); refusal != nil {
					err = &replicaError{refusal}
				}
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// endRound forgets what belongs to a round. It is called when the client gets ReadyForQuery, or when the round is run again.
func (r *reads) endRound() {
	r.now, r.failed, r.doubted, r.blind, r.asked, r.from = topology.ReadMode{}, false, false, false, -1, -1
}
