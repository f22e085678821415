package branch

import (
	"context"
	"errors"
	"slices"
	"time"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/clients"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/output"
	"shardproxy/proxy/parameters"
	"shardproxy/proxy/quota"
	"shardproxy/proxy/replicas"
	"shardproxy/proxy/transaction"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Set is the branches of one session, and its transaction over them.
type Set struct {
	*parts
	observer Observer

	All []*Branch // those of the current transaction, and pinned ones

	Tx          *Transaction
	Map         Map
	Home        Home
	Cuts        Cuts
	Clock       Clock
	Schema      Schema
	Temporaries Temporaries

	spare    []*Branch
	held     heldLocks
	orphaned string // a shard whose pinned backend was lost with state that cannot be restored, else "": see OrphanError
}

// parts is what all types of a Set use.
type parts struct {
	cluster *cluster.Cluster
	out     *output.Output
	client  *clients.Client
	round   *attempt.Round
	stmt    *attempt.Statement
	params  *parameters.Parameters
	quota   *quota.Quota
	reads   *replicas.Reads
	set     *Set
	tx      *Transaction
}

// NewSet returns the Set of a session. From now on it opens and closes block.
func NewSet(
	client *clients.Client, block *transaction.Block, round *attempt.Round, stmt *attempt.Statement, params *parameters.Parameters, limits *quota.Quota,
	reads *replicas.Reads, observer Observer,
) *Set {
	p := &parts{cluster: client.Cluster, out: &client.Out, client: client, round: round, stmt: stmt, params: params, quota: limits, reads: reads}
	p.tx = &Transaction{parts: p, Block: block}
	p.set = &Set{
		parts: p, observer: observer, Tx: p.tx,
		Map: Map{p}, Home: Home{parts: p}, Cuts: Cuts{p}, Clock: Clock{parts: p}, Schema: Schema{p}, Temporaries: Temporaries{parts: p},
	}
	return p.set
}

// On returns the session's branch on a shard, or nil.
func (s *Set) On(shard topology.ShardID) *Branch {
	for _, b := range s.All {
		if b.Shard == shard {
			return b
		}
	}
	return nil
}

// FirstBegun returns the branch with the lowest shard number in the transaction, or nil.
// The order matters because the proxy knows the schema of the cluster's first shard.
func (s *Set) FirstBegun() *Branch {
	var first *Branch
	for _, b := range s.All {
		if b.Begun && (first == nil || b.Shard < first.Shard) {
			first = b
		}
	}
	return first
}

// Use returns the session's backend on a shard, ready for a statement: with the session's settings and map, and within its transaction if
// one is open. A plain BEGIN and the epoch of the map leave in the same write as the statement; all else is waited for, see Enter.
func (s *Set) Use(ctx context.Context, shard topology.ShardID) (*Branch, error) {
	b, err := s.acquire(ctx, shard)
	if err != nil {
		return nil, err
	}
	if err := s.Enter(b); err != nil {
		return b, err
	}
	s.tx.Planned, b.read = false, b.read || s.held.snapshot && !s.reads.GoesOn
	return b, nil
}

// acquire returns the session's backend on a shard, or takes one from a pool. It sends nothing: see Enter.
func (s *Set) acquire(ctx context.Context, shard topology.ShardID) (*Branch, error) {
	if err := s.OrphanError(); err != nil { // the statement may rely on a lock that is lost
		return nil, err
	}
	if err := s.quota.AwaitRate(ctx); err != nil {
		return nil, err
	}
	for _, b := range s.All {
		if b.Shard == shard {
			if b.Node == nil {
				return b, nil
			}
			if stays, err := s.keepReplica(ctx, b); stays || err != nil {
				return b, err
			}
			s.Drop(b)
			break
		}
	}
	if len(s.All) > 0 {
		if err := s.widenFor(ctx, shard); err != nil {
			return nil, err
		}
	}
	s.ResetWaiter()
	// The client gets the answers of earlier rounds before the session waits for a backend.
	s.out.FlushEarlierRounds()
	if s.cluster.Pools.AnyAway() && !s.reads.OnReplicas() { // a session that waits for a primary must not hold a share of the shard meanwhile
		for _, at := range []*backend.Pool{s.round.Lacked, s.client.RouteTo(shard).Pool} {
			if at == nil {
				continue
			}
			if err := s.cluster.Pools.Await(at.Key(), at.Shard(), &s.client.Waiter); err != nil {
				return nil, s.MissingError(at, err)
			}
		}
	}
	share, err := s.quota.AcquireShare(ctx, shard)
	if err != nil {
		return nil, err
	}
	known, to := s.cluster.InForce.Changed.Load(), s.client.RouteTo(shard)
	if to.Shard.Wake(ctx) {
		to = s.client.RouteTo(shard)
	}
	var node *backend.Node
	var be *backend.Conn
	if s.reads.OnReplicas() {
		node, be, err = s.reads.Acquire(ctx, to, shard)
	}
	if be == nil && err == nil {
		be, err = s.acquireFrom(ctx, to.Pool)
		if err != nil || be.Standby || s.client.RouteTo(shard).Pool != to.Pool {
			be, err = s.cluster.Pools.Outlast(ctx, &s.client.Waiter, be, err, func() *backend.Pool { return s.client.RouteTo(shard).Pool })
		}
	}
	if err != nil {
		s.quota.ReleaseShare(share)
		return nil, s.MissingError(to.Pool, err)
	}
	b := s.newBranch(be)
	b.Shard, b.Node, b.share = shard, node, share
	b.taken, b.known, b.Visitor.Stats = s.client.Round(), known, to.Stats
	b.shown = node != nil && s.reads.Now.From == topology.ReadSession
	b.Pinned = s.client.Pooling == cluster.SessionPooling && !s.client.Waiter.Borrows
	s.All, b.InUse = append(s.All, b), true
	s.client.NoteBackend(be)
	return b, nil
}

// ResetWaiter prepares clients.Client.Waiter for the next wait for a backend.
func (s *Set) ResetWaiter() {
	w := &s.client.Waiter
	w.Anew()
	w.Inside, w.Wary = len(s.All) > 0, s.round.Times > 0
	w.Brief = slices.ContainsFunc(s.All, func(b *Branch) bool { return b.Begun || !b.Pinned })
}

func (s *Set) newBranch(be *backend.Conn) (b *Branch) {
	if n := len(s.spare); n > 0 {
		b, s.spare = s.spare[n-1], s.spare[:n-1]
	} else {
		b = &Branch{set: s}
		b.Attach(s.out, (*owner)(b), s.observer.ClientOf(b))
	}
	b.clear(be)
	return b
}

// warmTime is how long warm waits for logins. A server that hangs is left to acquire, which knows of failovers.
const warmTime = 2 * time.Second

// BeginWave must be called before a read acquires backends on shards one after another. It does the slow parts for these shards in parallel:
// logins, and the wait for replicas.
func (s *Set) BeginWave(ctx context.Context, shards []topology.ShardID) error {
	if len(shards) > len(s.All)+1 {
		if err := s.widenFor(ctx, shards...); err != nil {
			return err
		}
		if err := s.warm(ctx, shards[:min(len(shards), s.quota.WaveWidth())]); err != nil {
			return err
		}
	}
	return s.catchUp(ctx, shards)
}

// warm logs in to those of some shards that have no connection.
func (s *Set) warm(ctx context.Context, shards []topology.ShardID) error {
	var cold []*backend.Pool
	for _, shard := range shards {
		if to := s.client.RouteTo(shard); (len(to.Replicas) == 0 || !s.reads.OnReplicas()) && to.Pool.Cold() {
			cold = append(cold, to.Pool)
		}
	}
	if len(cold) > 1 {
		waits, end := s.client.UntilCanceled(ctx)
		limited, cancel := context.WithTimeout(waits, warmTime)
		s.client.Waiter.Task.AnnounceBlocking()
		backend.Warm(limited, cold, func(c *backend.Conn) { // after an error, learnOrigin asks again
			c.Origin, _ = s.cluster.Origins.Read(s.client.User.ServerUser, func(sql string) ([][]string, error) { return c.Rows(limited, sql) })
		})
		err := context.Cause(waits)
		cancel()
		if end(); err != nil {
			return err
		}
	}
	return nil
}

// MissingError returns the error for a pool that gave no backend. A session that holds other backends waits only briefly for a primary that is away. Its
// round then gives those backends back, and runs again when there is a primary. If the transaction holds backends from earlier rounds, the client has to
// begin it anew.
func (s *Set) MissingError(at *backend.Pool, err error) error {
	if !errors.Is(err, backend.ErrCanceled) {
		s.cluster.StatsOf(at.Shard()).Errors[cluster.FaultNoConnection].Add(1)
	}
	if !s.client.Waiter.Brief || !errors.Is(err, backend.ErrAway) {
		return &attempt.NoBackendError{Err: err}
	}
	round := s.client.Round()
	s.round.Lacked = at
	s.tx.Failed, s.tx.Doomed = s.tx.Open, s.tx.Open
	if slices.ContainsFunc(s.All, func(b *Branch) bool { return b.Begun && b.joinedIn != round || b.Wrote && !b.Begun }) {
		s.round.Bar()
	}
	return &lane.LostError{Shard: at.Shard(), Err: err, Undone: true}
}

// Enter gives a branch the session's settings and map, and begins the session's transaction on it. It waits for the answers, as a
// statement must not run if this fails. Only a plain BEGIN and postponed settings are not waited for: if one fails, the server ignores all messages
// behind it.
func (s *Set) Enter(b *Branch) error {
	s.observer.Entering(b)
	b.worked = b.worked || !s.reads.GoesOn
	b.shown = b.shown || b.Node == nil && !s.reads.Blind && !s.reads.GoesOn
	if err := s.ready(b); err != nil {
		return err
	}
	if s.tx.Open && !b.Begun && b.Synced {
		if err := s.joinTransaction(b); err != nil {
			return err
		}
	}
	if s.tx.Open && b.Begun {
		s.observer.Entered(b)
	}
	return s.awaitParts(b)
}

// ready is the part of Enter that comes before BEGIN.
func (s *Set) ready(b *Branch) error {
	b.NoteUse()
	b.cutAt = 0
	if err := s.ApplySettings(b); err != nil {
		return err
	}
	if err := s.Map.stamp(b); err != nil {
		return err
	}
	if err := s.Schema.awaitJournal(b); err != nil {
		return err
	}
	return s.Home.settleAtHome(b)
}

// joinTransaction begins the session's transaction on a branch.
func (s *Set) joinTransaction(b *Branch) error {
	if s.NoteJoined(b); s.tx.Replays() {
		return s.Schema.replayOn(b)
	}
	plain := s.tx.PlainPrelude()
	if plain == nil {
		return b.QueryNow(s.tx.Prelude(s.client.ShardName(b.Shard)))
	}
	for _, e := range plain {
		if e.Arguments != nil {
			b.AskBehind(setLocal, e.Arguments, lane.ExecuteHidden)
		} else {
			b.Execute(e.SQL)
		}
	}
	return nil
}

// setLocal gives no row, which the next query of the proxy would take for its own.
var setLocal = &backend.Statement{Name: backend.StatementPrefix + "set_local", SQL: "SELECT WHERE pg_catalog.set_config($1, $2, true) IS NULL"}

// NoteJoined notes that a branch's next statement begins the session's transaction.
func (s *Set) NoteJoined(b *Branch) {
	b.joined, b.joinedAt, b.stamped, b.Role = b.Conn.Settings, s.tx.Sequence, b.Conn.Epoch, ""
	b.SetBlock(true)
	b.joinedIn, b.inBlock = b.usedIn, inBlock{decides: b.decides}
	if s.tx.Schema == nil {
		s.tx.Schema = s.cluster.Snapshot().Schema
	}
}

// ApplySettings gives a branch's backend the settings of the session.
func (s *Set) ApplySettings(b *Branch) error {
	if b.Conn.Origin == nil && b.Synced {
		if err := s.learnOrigin(b); err != nil {
			return err
		}
	}
	if b.Conn.Settings == s.params.Settings && b.Conn.Origin == s.params.Defaults.Origin {
		return nil
	}
	want := s.params.ForBackend(b.Conn, s.params.Settings)
	inBlock := b.Begun && !s.tx.Failed && b.Conn.Settings != nil // there a Query does not commit the work of a pipeline
	if b.Conn.Settings == want || !b.Synced && !inBlock {
		return nil
	}
	if sql := b.Conn.Settings.Difference(want); sql != "" {
		if b.Conn.Settings == nil {
			b.Conn.Epoch = 0 // the reset of all settings includes it
		}
		b.Conn.Settings = nil // not known until the change has succeeded
		if err := b.QueryNow(sql); err != nil {
			return err
		}
	}
	b.Conn.Settings = want
	return nil
}

// ErrClosedIdle says that the server closed a connection while it was idle.
var ErrClosedIdle = errors.New("the server had closed the connection")

// IsConnected reports whether the server still holds the branch's connection. It looks only before a write outside of a transaction: if such a write gets
// no answer, it may have taken effect, and cannot be run again.
func (s *Set) IsConnected(b *Branch) bool {
	return b.Begun || b.Wrote || b.taken != s.client.Round() || !wire.HungUp(b.Conn.Conn())
}

// learnOrigin reads what a new backend began with.
func (s *Set) learnOrigin(b *Branch) (err error) {
	b.Conn.Origin, err = s.cluster.Origins.Read(s.client.User.ServerUser, b.Run)
	return err
}

// CancelBranches cancels what the branches' backends still run for the session.
func (s *Set) CancelBranches(ctx context.Context, branches []*Branch) {
	var busy []*backend.Conn
	for _, b := range branches {
		if b.Pending() && b.InUse {
			busy = append(busy, b.Conn)
		}
	}
	backend.CancelAll(ctx, busy)
}

// Nest is for a nested statement, until end. To that statement the transaction is a block of the client's, which it must not end.
func (s *Set) Nest() (end func()) {
	implicit, values, outer := s.tx.Implicit, s.tx.PolicyValues, s.Clock.ofStatement
	s.tx.Implicit, s.Clock.ofStatement = false, statementTime{}
	return func() { s.tx.Implicit, s.tx.PolicyValues, s.Clock.ofStatement = implicit, values, outer }
}
