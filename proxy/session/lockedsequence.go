package session

import (
	"context"
	"fmt"
	"strconv"

	"shardproxy/proxy/backend"
	"shardproxy/router"
	"shardproxy/wire"
)

// lockedSequence is a sequence that the open transaction has created or altered, and that a COPY needs. No other
// connection can draw from it, and the transaction's own is busy with the COPY. So the proxy counts itself, and sets
// the sequence after the COPY.
type lockedSequence struct {
	name                  string
	last                  int64
	called                bool // last has been drawn, as is_called in PostgreSQL
	increment, least, max int64
	cycle                 bool
}

// findLocked finds the sequences that a COPY draws from and that its transaction has locked.
func (s *sequences) findLocked(ctx context.Context, draws []router.Draw) error {
	if !s.tx.Open || !s.tx.everywhere {
		return nil
	}
	for _, d := range draws {
		if d.Verb != router.DrawNext || s.locked[d.Sequence] != nil {
			continue
		}
		rows, err := s.askInTransaction(ctx, "SELECT l.last_value, l.is_called, q.seqincrement, q.seqmin, q.seqmax, q.seqcycle FROM "+d.Sequence+" AS l, pg_catalog.pg_sequence AS q "+
			"WHERE q.seqrelid = "+backend.Literal(d.Sequence)+"::pg_catalog.regclass AND EXISTS (SELECT FROM pg_catalog.pg_locks AS k WHERE k.pid = pg_catalog.pg_backend_pid() "+
			"AND k.locktype = 'relation' AND k.relation = q.seqrelid AND k.mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock'))")
		if err != nil {
			return err
		}
		if len(rows) == 0 {
			continue
		}
		q := &lockedSequence{name: d.Sequence, called: rows[0][1] == "t", cycle: rows[0][5] == "t"}
		for i, into := range map[int]*int64{0: &q.last, 2: &q.increment, 3: &q.least, 4: &q.max} {
			if *into, err = strconv.ParseInt(rows[0][i], 10, 64); err != nil {
				return err
			}
		}
		if s.locked == nil {
			s.locked = make(map[string]*lockedSequence)
		}
		s.locked[d.Sequence] = q
	}
	return nil
}

// take gives the next n numbers, by the rules of nextval.
func (q *lockedSequence) take(n int) ([]int64, error) {
	list := make([]int64, n)
	for i := range list {
		up := q.increment > 0
		switch {
		case !q.called:
			q.called = true
		case up && q.last <= q.max-q.increment, !up && q.last >= q.least-q.increment:
			q.last += q.increment
		case !q.cycle && up:
			return nil, wire.Errorf("2200H", "nextval: reached maximum value of sequence %s (%d)", bareName(q.name), q.max)
		case !q.cycle:
			return nil, wire.Errorf("2200H", "nextval: reached minimum value of sequence %s (%d)", bareName(q.name), q.least)
		case up:
			q.last = q.least
		default:
			q.last = q.max
		}
		list[i] = q.last
	}
	return list, nil
}

// setLocked sets the locked sequences to the last numbers that were taken.
func (s *sequences) setLocked(ctx context.Context) error {
	defer s.stmt.deny(errLockedRights)()
	for _, q := range s.locked {
		delete(s.blocks, q.name)
		if _, err := s.askInTransaction(ctx, fmt.Sprintf("SELECT pg_catalog.setval(%s, %d, %t)", backend.Literal(q.name), q.last, q.called)); err != nil {
			return err
		}
	}
	return nil
}

var errLockedRights = wire.Errorf(wire.CodeFeatureNotSupported, "COPY takes numbers from a sequence that its transaction has locked, and the role may not set that sequence").
	WithHint("Commit before the COPY, or grant UPDATE on the sequence.")

// takeNumbers draws n numbers from one sequence.
func (s *sequences) takeNumbers(ctx context.Context, of router.Draw, n int) ([]int64, error) {
	if own := s.locked[of.Sequence]; own != nil {
		return own.take(n)
	}
	list := s.rerun.drawnBefore[of.Sequence]
	if len(list) < n {
		var err error
		if list, err = s.nextNumbers(ctx, of, n); err != nil {
			return nil, err
		}
	} else {
		s.rerun.drawnBefore[of.Sequence] = list[n:]
	}
	if s.tx.Open && s.tx.everywhere { // a sequence that the transaction may have made or set
		return list[:n], nil
	}
	if s.rerun.drawn == nil {
		s.rerun.drawn = make(map[string][]int64)
	}
	s.rerun.drawn[of.Sequence] = append(s.rerun.drawn[of.Sequence], list[:n]...)
	return list[:n], nil
}
