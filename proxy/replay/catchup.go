package replay

import (
	"context"
	"errors"
	"fmt"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/internal/sqlstate"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/transaction"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/wire"
)

const (
	// beginSQL has the highest epoch. The fence of the first shard has judged the author's map, and an entry writes no rows with shard keys.
	beginSQL = "BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE; SET LOCAL shardproxy.epoch = 9223372036854775807; SET LOCAL jit = off; " +
		"SET LOCAL idle_in_transaction_session_timeout = '1min'; "

	// brieflySQL runs before each step, as the client's own settings may say otherwise. Clients queue behind a wait for a lock.
	brieflySQL = "SET LOCAL lock_timeout = '200ms'; SET LOCAL statement_timeout = 0"

	busyPause   = 800 * time.Millisecond // before a shard is tried again that was locked or away
	failedPause = 30 * time.Second       // after another error: the attempt may have built an index in vain
	lookEvery   = 5 * time.Millisecond   // how often CatchUp looks whether the shard has the entry
)

// standing is what the proxy knows of one shard.
type standing struct {
	node     topology.Node // that has answered
	asked    bool
	position int64
	working  bool      // apply runs
	trouble  error     // of the last attempt
	again    time.Time // no attempt before
}

// with calls f under mu.
func (j *Journal) with(shard *topology.Shard, f func(*standing)) {
	node := j.Watch.Primary(shard)
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.known[shard.Name] == nil {
		j.known[shard.Name] = &standing{node: node}
	}
	s := j.known[shard.Name]
	if s.node != node { // a replica that has taken over may lack the last entry
		*s = standing{node: node, working: s.working}
	}
	f(s)
}

func (j *Journal) standingOf(shard *topology.Shard) (s standing) {
	if j.with(shard, func(known *standing) { s = *known }); !s.asked {
		s.position = j.State().Done
	}
	return s
}

func (j *Journal) forgetShards() {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, s := range j.known {
		*s = standing{node: s.node, working: s.working}
	}
}

// Position returns the last entry that a shard is known to have, and whether the last attempt to bring it further has failed.
func (j *Journal) Position(shard *topology.Shard) (position int64, stuck bool) {
	s := j.standingOf(shard)
	return max(s.position, j.State().Done), s.trouble != nil
}

// Note takes a shard's answer to fence.JournalApplied.
func (j *Journal) Note(shard *topology.Shard, position, stamp int64) {
	if j.State().lacks(position, stamp) { // applyOn finds out why
		return
	}
	j.with(shard, func(s *standing) {
		if s.asked, s.position = true, max(s.position, position); errors.Is(s.trouble, ErrAway) {
			s.trouble, s.again = nil, time.Time{}
		}
	})
}

// CatchUp waits until a shard has an entry, and sees to it. The work goes on if the caller loses patience.
func (j *Journal) CatchUp(ctx context.Context, shard *topology.Shard, entry int64, patience time.Duration) error {
	for end := time.Now().Add(patience); ; {
		s := j.standingOf(shard)
		pauses := time.Now().Before(s.again)
		switch {
		case max(s.position, j.State().Done) >= entry:
			return nil
		case time.Now().After(end), pauses && !isBusy(s.trouble):
			e := wire.Errorf(wire.CodeCannotConnectNow, "shard %s does not have schema change %d yet", shard.Name, s.position+1)
			if s.trouble != nil {
				e.Detail = s.trouble.Error()
			}
			return e.WithHint("Try again later. shardctl schema changes shows how far it is.")
		case !s.working && !pauses:
			select {
			case j.wanted <- shard:
			default:
			}
		}
		if sleep.For(ctx, lookEvery) != nil {
			return context.Cause(ctx)
		}
	}
}

// isBusy reports whether clients, or another proxy with the same entry, were in the way.
func isBusy(err error) bool {
	return sqlstate.Is(err, wire.CodeLockNotAvailable, wire.CodeSerializationFailure, wire.CodeTooManyConnections, "40P01")
}

// attempt applies the entries that a shard lacks, unless that is under way or has just failed.
func (j *Journal) attempt(ctx context.Context, shard *topology.Shard) {
	begins := false
	j.with(shard, func(s *standing) {
		if begins = !s.working && !time.Now().Before(s.again); begins {
			s.working = true
		}
	})
	if !begins {
		return
	}
	leave, err := j.limiter.Enter(ctx, j.Width(), j.server(shard))
	if err == nil {
		err = j.apply(ctx, shard)
		leave()
	}
	j.with(shard, func(s *standing) {
		switch s.working, s.trouble = false, err; {
		case err == nil, ctx.Err() != nil:
			s.trouble = nil
		case isBusy(err), errors.Is(err, ErrAway):
			s.again = time.Now().Add(busyPause)
		default:
			s.again = time.Now().Add(failedPause)
			j.Log.Error("a shard cannot apply a schema change: see shardctl schema changes",
				"shard", shard.Name, "change", s.position+1, "sqlstate", sqlstate.Of(err))
		}
	})
}

// apply applies each entry on a connection of its own, which has the role and the settings of its author.
func (j *Journal) apply(ctx context.Context, shard *topology.Shard) error {
	if j.Sessions.Paused(shard.Name) {
		return fmt.Errorf("shard %s %w: it is paused", shard.Name, ErrAway)
	}
	for {
		s, head := j.standingOf(shard), j.State().Head
		if s.asked && s.position >= head {
			return nil
		}
		next, role := new(Entry), j.Role()
		if s.position < head {
			list, err := j.Entries(ctx, s.position, s.position+1)
			if err != nil {
				return err
			}
			next, role = list[0], list[0].Role
		}
		if err := j.on(ctx, role, shard, func(c *backend.Conn) error { return j.applyOn(ctx, c, shard, next) }); err != nil {
			return err
		}
	}
}

// applyOn notes the position of a shard, and applies an entry if that is the next one.
func (j *Journal) applyOn(ctx context.Context, c *backend.Conn, shard *topology.Shard, e *Entry) error {
	rows, err := c.Rows(ctx, fence.JournalApplied)
	if err != nil {
		return err
	}
	position := number(rows[0][0])
	if err := j.checkApplied(ctx, position, number(rows[0][1])); err != nil {
		j.with(shard, func(s *standing) { s.asked, s.position = true, min(position-1, j.State().Done) })
		return err
	}
	if j.with(shard, func(s *standing) { s.asked, s.position = true, position }); position != e.Number-1 {
		return nil
	}
	_, err = c.Rows(ctx, beginSQL+brieflySQL+"; "+j.Secret().AdvanceJournalSQL(shard.Name, e.Number, e.Stamp(), nil))
	for i := 0; i < len(e.Steps) && err == nil; i++ {
		err = runStep(ctx, c, e.Steps[i])
	}
	if err == nil {
		_, err = c.Rows(ctx, "SET LOCAL synchronous_commit = on; COMMIT")
	}
	if sqlstate.Is(err, wire.CodeLockNotAvailable) {
		if rows, _ := c.Rows(ctx, "ROLLBACK; "+oldestLockerSQL); len(rows) > 0 {
			return fmt.Errorf("%w; the oldest transaction with locks is that of process %s", err, rows[0][0])
		}
	}
	if err == nil {
		j.Recovery.Committed(shard.Name)
		j.Note(shard, e.Number, e.Stamp())
	}
	return err
}

func runStep(ctx context.Context, c *backend.Conn, step *transaction.Step) error {
	if _, err := c.Rows(ctx, brieflySQL); err != nil {
		return err
	}
	tag, err := c.Execute(ctx, string(step.SQL), step.Types, step.Bind)
	if _, rows, _ := wire.SplitTag(tag); err == nil && step.Rows != nil && rows != *step.Rows {
		return wire.Errorf(wire.CodeSerializationFailure, "a statement writes %d rows, and has written %d on the first shard", rows, *step.Rows)
	}
	return err
}

// checkApplied returns an error if a shard has applied an entry that the journal does not have.
func (j *Journal) checkApplied(ctx context.Context, entry, stamp int64) error {
	if !j.State().lacks(entry, stamp) {
		return nil
	}
	if err := j.Refresh(ctx); err != nil || !j.State().lacks(entry, stamp) {
		return err
	}
	return wire.Errorf("XX001",
		"it has applied a change %d that the first shard has lost: undo that there, and set its position back (docs/reference/waves.md)", entry)
}

const oldestLockerSQL = `SELECT pid FROM pg_catalog.pg_stat_activity WHERE datname = pg_catalog.current_database() AND pid <> pg_catalog.pg_backend_pid()
	AND pid IN (SELECT pid FROM pg_catalog.pg_locks WHERE locktype = 'relation' AND granted) ORDER BY xact_start LIMIT 1`
