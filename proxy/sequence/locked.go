package sequence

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

// FindLocked finds the sequences that a COPY draws from and that its transaction has locked.
func (s *Numbers) FindLocked(ctx context.Context, draws []router.Draw) error {
	if !s.session.MayHaveAltered() {
		return nil
	}
	for _, d := range draws {
		if d.Verb != router.DrawNext || s.locked[d.Sequence] != nil {
			continue
		}
		rows, err := s.session.QueryInTransaction(ctx,
			"SELECT l.last_value, l.is_called, q.seqincrement, q.seqmin, q.seqmax, q.seqcycle FROM "+d.Sequence+" AS l, pg_catalog.pg_sequence AS q "+
				"WHERE q.seqrelid = "+backend.Literal(d.Sequence)+
				"::pg_catalog.regclass AND EXISTS (SELECT FROM pg_catalog.pg_locks AS k WHERE k.pid = pg_catalog.pg_backend_pid() "+
				"AND k.locktype = 'relation' AND k.relation = q.seqrelid"+
				" AND k.mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock'))")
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

// SetLocked sets the locked sequences to the last numbers that were taken.
func (s *Numbers) SetLocked(ctx context.Context) error {
	for _, q := range s.locked {
		s.endBlocks(q.name)
		if _, err := s.session.QueryInTransaction(ctx,
			fmt.Sprintf("SELECT pg_catalog.setval(%s, %d, %t)", backend.Literal(q.name), q.last, q.called)); err != nil {
			return err
		}
	}
	return nil
}

// ForgetLocked forgets the sequences that FindLocked has found.
func (s *Numbers) ForgetLocked() { s.locked = nil }
