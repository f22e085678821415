package replicas

import (
	"context"
	"time"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/clients"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/parameters"
	"shardproxy/proxy/quota"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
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

// Reads holds how a session reads from replicas.
type Reads struct {
	cluster *cluster.Cluster
	client  *clients.Client
	block   *transaction.Block
	round   *attempt.Round
	stmt    *attempt.Statement
	params  *parameters.Parameters
	quota   *quota.Quota

	Lasting

	Now     topology.ReadMode // mode of the current statement; ReadUnset: it runs on primaries
	failed  bool              // a replica could not answer the statement: the primary does
	Asked   int64             // Client.In.Taken in front of the statement's first message; -1: it is one of several statements
	doubted bool              // the replica's primary is away and has not confirmed the map: see branch.Set.ConfirmReplicas
	GoesOn  bool              // the statement continues a cursor or portal, so that it stays on its node
	Blind   bool              // the statement shows no rows of tables
	Common  bool              // the statement reads no rows of sharded tables

	timed *router.Template // set if the statement's duration is to be measured
	Usual time.Duration    // mode exact: how long the statement usually takes
	End   *inspect.WALEnd  // mode exact: the WAL position that the replica must reach; nil: the primary answers
}

// New returns the Reads of a session.
func New(
	client *clients.Client, block *transaction.Block, round *attempt.Round, stmt *attempt.Statement, params *parameters.Parameters, limits *quota.Quota,
) *Reads {
	return &Reads{cluster: client.Cluster, client: client, block: block, round: round, stmt: stmt, params: params, quota: limits}
}

// Lasting is the part of Reads that outlives a transaction.
type Lasting struct {
	Base topology.ReadMode // mode that the startup message asks for
	Mode topology.ReadMode // mode of SET shardproxy.read
	seen seen
}

// EndRound forgets what belongs to a round. It is called when the client gets ReadyForQuery, or when the round is run again.
func (s *Reads) EndRound(now time.Time) {
	s.Now, s.failed, s.doubted, s.Blind, s.Asked = topology.ReadMode{}, false, false, false, -1
	if s.seen.open { // later rounds must see at least what this one has seen
		s.seen.answered(s.cluster.MomentOf(now))
	}
}

// LeaseAge returns how long ago the node was asked. It is the longest duration if it never was.
func LeaseAge(lease *backend.Lease, now time.Time) time.Duration {
	if lease == nil {
		return 1<<63 - 1
	}
	return now.Sub(lease.At)
}

// TakesCuts reports whether the current statement has to see crossings whole. A read mode that allows old rows does without.
func (s *Reads) TakesCuts() bool {
	return !s.params.OwnSnapshots && !s.params.IsBound() && (!s.OnReplicas() || s.Now.From == topology.ReadExact)
}

// renewLease asks the primary of a shard for the epoch of its fence. It is for pools of a primary that are not used
// otherwise, since all reads go to replicas. nil: there was no answer.
func renewLease(ctx context.Context, of *cluster.Cluster, shard *topology.Shard, pool *backend.Pool) *backend.Lease {
	defer pool.Renewed()
	ctx, cancel := context.WithTimeout(ctx, cluster.RenewTime)
	defer cancel()
	var lease *backend.Lease
	err := of.Service.On(ctx, shard, func(c *backend.Conn) (err error) {
		lease, _, err = of.Level.ReadLease(shard.Name, pool.Lease() != nil, true, func(sql string) ([][]string, error) { return c.Rows(ctx, sql) })
		return err
	})
	if err != nil {
		return nil
	}
	pool.SetLease(lease)
	return lease
}
