package backend

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"shardproxy/topology"
	"shardproxy/topology/inspect"
	"shardproxy/wire"
	"shardproxy/wire/wal"
)

// A server that was restored from an older backup does not say so: it answers with the rows of that time, some of
// which have moved to other shards since. So before a database that takes writes is used, it is compared with what
// was seen of its shard, and with the map:
//
//	new connection ──► same life as the one proven sound? ── yes ──► in use
//	                         │ no: the server was started, or the database made anew
//	                         ▼
//	                   older than its own WAL was, than that of the shard's primary, or than the map? ── yes ──► RestoredError, trouble Restored
//
// The check is done on each new connection of a pool, and on each that the Watch makes. One check is enough for a
// connection, because no connection survives a restart of its server.

// proofTime is how long a server may take for the checks on a new connection, after it has accepted the login.
const proofTime = 10 * time.Second

// RestoredError says that a database is older than what was seen of its shard, so that no session may use it.
type RestoredError struct {
	Shard  string
	Why    string
	Waited bool // a session has waited in vain for the shard to return to service
}

func (e *RestoredError) Error() string {
	return fmt.Sprintf("shard %s was restored from an older backup: %s", e.Shard, e.Why)
}

// Is makes a RestoredError match ErrAway: sessions that need the shard wait, as for a primary that does not answer.
func (e *RestoredError) Is(target error) bool { return target == ErrAway }

// Proof is what a database knows of its place in the map.
type Proof struct {
	Behind       string         // why the database is older than the map, "" where it is not
	Fence        topology.Epoch // epoch of its fence, 0 without one
	RestoreEpoch topology.Epoch // epoch of the last shardctl shard restore; observations from before that epoch do not count
}

// life identifies one run of the server and one creation of the database. A restart, or a database that was made
// anew, has another life.
type life struct{ started, database, fence string }

// lifeSQL needs no rights, and works the same under every search_path and other setting.
const lifeSQL = `SELECT (pg_catalog.date_part('epoch', pg_catalog.pg_postmaster_start_time()) OPERATOR(pg_catalog.*) 1000000)::pg_catalog.int8, d.oid,
	(SELECT c.oid FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid OPERATOR(pg_catalog.=) c.relnamespace
		WHERE c.relname OPERATOR(pg_catalog.=) 'fence' AND n.nspname OPERATOR(pg_catalog.=) 'shardproxy')
	FROM pg_catalog.pg_database d WHERE d.datname OPERATOR(pg_catalog.=) pg_catalog.current_database()`

// reach is the WAL position, timeline and fence that a database had when it was last known to be sound, which means not restored from an older backup.
type reach struct {
	system   uint64
	position wal.LSN // a position of the WAL that no crash takes back
	timeline uint32
	database string
	Proof
	aging
}

// aging remembers a WAL position that the database reached at least lossTime ago.
type aging struct {
	old   wal.LSN
	later wal.LSN   // the next value of old
	since time.Time // when later was noted
}

// lossTime is how much of the end of its WAL, in time, a shard may lose when a replica takes over at the same
// address. A restore from a backup usually loses more. If it loses less, the map shows it where keys have moved
// meanwhile.
const lossTime = time.Minute

// advanceAging replaces the old position, if the later one is older than loss by now.
func (r *reach) advanceAging(now time.Time, loss time.Duration) {
	if now.Sub(r.since) > loss {
		r.old, r.later, r.since = r.later, r.position, now
	}
}

// advance raises r to the server's last answer (now); before is the answer before that. The position of a replica
// that streams from another server may also fall, because the replica was made anew or rewound. A replica that
// streams from no server may be a backup in recovery, which soon becomes a primary: its lower position does not
// count.
func (r *reach) advance(before, now inspect.Standing) {
	switch {
	case r.system == now.System && now.Replica && !now.Streams && now.Position < r.position:
		return
	case r.system != now.System || now.Replica || now.Timeline != r.timeline:
		r.position, r.aging = 0, aging{}
		if now.Replica || now.Flushed >= now.Position {
			r.position = now.Position
		}
	case now.Flushed >= now.Position:
		r.position = max(r.position, now.Position)
	case before.System == now.System && before.Timeline == now.Timeline && now.Flushed >= before.Position:
		r.position = max(r.position, before.Position)
	}
	r.system, r.timeline = now.System, now.Timeline
}

// older returns why a database whose earlier state was r is older now, "" where it is not. same says that both states
// are of one server. If not, the server may be a promoted replica that had not received the whole WAL.
func (r *reach) older(now *reach, same bool) string {
	least := r.position
	if now.timeline != r.timeline {
		least = r.old
	}
	switch {
	case r.system != now.system || r.system == 0 || r.RestoreEpoch < now.RestoreEpoch:
		return ""
	case same && now.timeline < r.timeline:
		return fmt.Sprintf("it is on timeline %d, and was on %d", now.timeline, r.timeline)
	case now.timeline != r.timeline && !(same && now.timeline == r.timeline+1):
		return ""
	case now.RestoreEpoch < r.RestoreEpoch:
		return fmt.Sprintf("it does not know that it was brought back at epoch %d", r.RestoreEpoch)
	case now.position < least:
		return fmt.Sprintf("its log ends at %s, and was at %s", now.position, least)
	case now.timeline != r.timeline:
		return ""
	case r.database != "" && now.database != r.database:
		return "its database was made anew"
	case now.Fence != 0 && now.Fence < r.Fence:
		return fmt.Sprintf("its fence is of epoch %d, and was of %d", now.Fence, r.Fence)
	}
	return ""
}

// prove checks over a new connection whether a node was restored from an older backup, and returns a *RestoredError if so.
// A database that refuses the queries passes. So does a replica, because its data is compared with that of its primary.
func (s *Shard) prove(ctx context.Context, n *Node, c *Conn) error {
	rows, err := c.Rows(ctx, lifeSQL)
	if err != nil || len(rows) != 1 || len(rows[0]) != 3 {
		return broken(c, err)
	}
	now := life{rows[0][0], rows[0][1], rows[0][2]}
	if sound := n.sound.Load(); sound != nil && *sound == now {
		return nil
	}
	s.mu.Lock()
	reached, seen := n.reach, s.seen // copied first: a look may raise both while the node is asked, and the node's answer would then seem too old
	s.mu.Unlock()
	query := func(ctx context.Context, sql string) ([][]string, error) { return c.Rows(ctx, sql) }
	said, err := inspect.AskStanding(ctx, query)
	if err != nil || said.Replica {
		return broken(c, err)
	}
	proof, err := s.watch.cfg.Prove(ctx, s.Name, query)
	if err != nil {
		s.watch.cfg.Log.Warn("it cannot be told whether a shard was restored from a backup", "shard", s.Name, "node", n.Node, "error", err)
		return broken(c, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	is := reach{system: said.System, position: said.Position, timeline: said.Timeline, database: now.database, Proof: proof}
	why := proof.Behind
	if why == "" {
		why = reached.older(&is, true)
	}
	if why == "" {
		why = seen.older(&is, false)
	}
	if why != "" {
		n.sound.Store(nil)
		n.older = &RestoredError{Shard: s.Name, Why: why}
		return n.older
	}
	is.position = 0 // a crash may still take this position back
	if n.reach.system == is.system && n.reach.timeline == is.timeline && n.reach.RestoreEpoch == is.RestoreEpoch {
		is.position, is.aging = n.reach.position, n.reach.aging
	}
	n.reach, n.older = is, nil
	n.sound.Store(&now)
	return nil
}

// broken returns err only if the connection cannot be used any more.
func broken(c *Conn, err error) error {
	if c.Broken {
		return err
	}
	return nil
}

// examine calls prove over the Watch's connection, for a node that has just reported that it is no replica.
// It does so once per connection, and again when the node is not known to be sound.
func (s *Shard) examine(ctx context.Context, n *Node, a *answer) {
	if s.watch.cfg.Prove == nil || a.err != nil || a.Replica || n.sound.Load() != nil && a.since.Equal(n.proven) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	if err := s.prove(ctx, n, n.conn); err != nil && !errors.As(err, &a.restored) {
		s.mu.Lock()
		a.restored = n.older // a busy server may take too long: the last result holds meanwhile, and each new connection of a pool is proven anyway
		s.mu.Unlock()
	}
	if n.proven = a.since; n.conn.Broken {
		n.hangUp()
	}
}

// prove checks a connection that a pool has just made. After an error, the pool closes the connection.
func (w *Watch) prove(ctx context.Context, sc *wire.ServerConn, key Key, shard string) error {
	if w == nil || w.cfg.Prove == nil || sc.Params["in_hot_standby"] == "on" {
		return nil
	}
	w.mu.Lock()
	id, there := w.snap.ShardByName(shard)
	snap := w.snap
	w.mu.Unlock()
	if !there {
		return nil
	}
	s := w.Shard(&snap.Shards[id])
	s.mu.Lock()
	i := slices.IndexFunc(s.nodes, func(n *Node) bool { return n.Address() == key.Address && n.Database == key.Database })
	if i < 0 {
		s.mu.Unlock()
		return nil
	}
	node := s.nodes[i]
	s.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, proofTime)
	defer cancel()
	return s.prove(ctx, node, alone(sc))
}

// noteReach updates n.reach from the node's answer a. The caller holds the shard's mu.
func (n *Node) noteReach(a *answer) {
	if n.restored = a.restored != nil; n.restored {
		n.err = a.restored
		return
	}
	if !a.Replica && a.System == n.reach.system && a.Timeline == n.reach.timeline && a.Position < n.reach.position {
		n.sound.Store(nil) // a virtual machine that was reset to a snapshot has gone back without ending our connection
		return
	}
	n.reach.advance(n.Standing, a.Standing)
}

// KeptOut returns a *RestoredError if the shard is known to be restored from an older backup, so that no session may
// use it. It does not make the Watch watch the shard.
func (w *Watch) KeptOut(of *topology.Shard) error {
	s := w.known(of.Name)
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch primary := s.view.Load().Primary; {
	case primary.older != nil:
		return primary.older
	case primary.Trouble() == Restored:
		return &RestoredError{Shard: s.Name, Why: "another proxy has found so"}
	}
	return nil
}
