package dispatch

import (
	"context"
	"slices"
	"strconv"

	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// insertSeeking runs an INSERT … ON CONFLICT that has a router.Seek. Mostly a new row meets a row of its own shard, or none: so that is tried first. If another
// shard has one of the values, the try is taken back. All shards are asked for the rows, and each new row is brought together with the row that it meets.
func (s *Writer) insertSeeking(ctx context.Context, w *Finishing) error {
	args := s.Stmt.Args // errands of triggers change them
	return s.transact(ctx, w, w.Shards, func() (string, error) {
		parts, err := s.partsOf(w)
		if err != nil {
			return "", err
		}
		if !s.Stmt.Entries.Moves {
			if tag, elsewhere, err := s.tryOwnShards(ctx, w.T, parts); !elsewhere {
				s.Stmt.Tells = w.nested // the outer statement may write more
				return tag, err
			}
		}
		placed, err := s.bringTogether(ctx, w, parts)
		if err != nil {
			w.lanes = slices.Clone(s.Lanes)
			return "", s.several.giveUp(ctx, w, err)
		}
		s.Stmt.Args, s.Stmt.Entries.Placed, s.Stmt.Tells = args, placed, true
		s.Stmt.Guessed, s.Stmt.Entries.Met = true, map[topology.KeyHash][]router.Entry{} // a row may be gone by now: then the fence refuses the new one
		return s.insertPlaced(ctx, w)
	})
}

// tryOwnShards runs the parts. If another shard has a given value, it takes them back and sets elsewhere.
func (s *Writer) tryOwnShards(ctx context.Context, t *router.Template, parts []Part) (tag string, elsewhere bool, err error) {
	hold, unanswered := s.Client.Hold, s.Stmt.Unanswered
	s.Client.Hold, s.Stmt.Tries, s.Stmt.Unanswered = holdMax, true, s.Client.Given() // the rows of an outer statement stay
	defer func() { s.Client.Hold, s.Stmt.Tries, s.Stmt.Unanswered = hold, false, unanswered }()
	if keep := s.Client.Keep; keep != nil { // kept rows cannot be taken back
		var answer []byte
		s.Client.Keep = func(p []byte) { answer = append(answer, p...) }
		defer func() {
			if s.Client.Keep = keep; !elsewhere {
				keep(answer)
			}
		}()
	}
	tag, err = s.several.savepointed(false, func() (string, error) {
		tag, err := s.several.writeParts(ctx, t, parts)
		return tag, s.several.settle(ctx, err, s.Stmt.Unanswered, func(*wire.Error) {})
	})
	if elsewhere = !s.Stmt.Tries && session.IsUndone(err); elsewhere {
		s.Stmt.Errands, s.Stmt.Once, s.Stmt.Met = nil, nil, session.MetRows{}
	}
	return tag, elsewhere, err
}

// bringTogether gives the shard for each new row: that of the row which it meets. If ON CONFLICT sets the shard key, it moves that row instead. parts have
// the rows by their own keys.
func (s *Writer) bringTogether(ctx context.Context, w *Finishing, parts []Part) ([]topology.ShardID, error) {
	seek, refused := w.T.Seek(w.SQL)
	if refused != nil {
		return nil, refused
	}
	if err := s.describeOriginal(ctx, w, parts[0].Shard); err != nil {
		return nil, err
	}
	holders, firsts, err := s.findHolders(ctx, w, seek.Find)
	if err != nil {
		return nil, err
	}
	var placed []topology.ShardID
	for _, p := range parts {
		for _, row := range p.rows {
			placed = append(placed, make([]topology.ShardID, max(row+1-len(placed), 0))...)
			placed[row] = p.Shard
		}
	}
	s.Stmt.Args.Keys, s.Stmt.Tells = router.Keys{More: true}, true
	for row, own := range placed {
		holder, met := holders[row]
		if first, repeats := firsts[row]; repeats {
			placed[row] = placed[first]
			continue
		}
		if !met {
			continue
		}
		if placed[row], refused = w.T.Meet(own, holder); refused != nil {
			return nil, refused
		}
		if placed[row] != holder {
			if err := s.moveMet(ctx, w, seek.Moves[row]); err != nil {
				return nil, err
			}
		}
	}
	if err := s.several.SyncLanes(slices.Clone(s.Lanes)); err != nil {
		return nil, err
	}
	return placed, s.several.settle(ctx, nil, s.Stmt.Unanswered, func(*wire.Error) {})
}

// findHolders runs router.Seek.Find on all shards. By the numbers of new rows, holders has the shard of the row that each one meets, and firsts an earlier
// new row with the same values.
func (s *Writer) findHolders(ctx context.Context, w *Finishing, find router.Numbered) (holders map[int]topology.ShardID, firsts map[int]int, err error) {
	shards, err := s.Planner.AllShards()
	if err != nil {
		return nil, nil, err
	}
	p, err := s.finisher.ownPart(w, 0, find, nil, session.PlainResult)
	if err != nil {
		return nil, nil, err
	}
	holders, firsts = map[int]topology.ShardID{}, map[int]int{}
	for _, shard := range slices.Clone(shards) {
		l, err := s.Backends.Lane(ctx, shard)
		if err != nil {
			return nil, nil, err
		}
		s.Answers.Ask(l, p.statement, p.bind)
		if err := s.Answers.Receive(l); err != nil {
			return nil, nil, err
		}
		for _, found := range l.Rows {
			row, _ := strconv.Atoi(found[0]) // PostgreSQL has written them
			if first, _ := strconv.Atoi(found[1]); first != row {
				firsts[row] = first
			}
			if found[2] != "t" {
				continue
			}
			if _, twice := holders[row]; twice { // one is a copy, as key ranges move
				return nil, nil, session.ErrUnmet()
			}
			holders[row] = shard
		}
	}
	return holders, firsts, nil
}

// moveMet runs one of router.Seek.Moves.
func (s *Writer) moveMet(ctx context.Context, w *Finishing, move router.Numbered) error {
	p, err := s.finisher.ownPart(w, 0, move, nil, session.PlainResult)
	if err != nil {
		return err
	}
	message, err := wire.ParseBind(append([]byte{0, 0}, p.bind...))
	if err != nil {
		return AsProtocol(err)
	}
	message.Types = p.statement.Types
	_, err = s.RunNested(ctx, &session.BoundPortal{Message: message, Statement: p.statement})
	return err
}
