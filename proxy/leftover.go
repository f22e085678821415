package proxy

import (
	"context"
	"encoding/binary"
	"strconv"
	"strings"

	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/wire"
)

// givesPieces reports whether the shards can give the rows of a portal in pieces. They cannot where it writes: each shard has to
// end its part before the client's first row.
func (s *pipeline) givesPieces(at *session.Portal) bool {
	_, refused := s.Cluster.Router.Plan(s.Stmt.Snap, s.Parameters.Env, at.Prep.Template, at.Prep.SQL, router.Use{Pieces: true})
	return refused == nil && len(at.Bound.Shards) > 1
}

// executeWhole runs a portal to its end and keeps the rows, so that the client can take them in pieces. PostgreSQL does the same
// with a write.
func (s *pipeline) executeWhole(ctx context.Context, at *session.Portal, name string, limit uint32) error {
	bytesMax := s.Quota.CollectBounds().BytesMax
	given := s.Client.Given()
	s.Client.Most, s.Client.Dropped = s.Client.Unsent()+bytesMax, false
	err := s.executeSeveral(ctx, at, nil)
	if err == nil {
		err = s.Answers.ReceiveAll()
	}
	s.Client.Most = 0
	if s.Client.Dropped {
		s.Client.TakeBack(given)
		if err == nil || err == session.ErrSent { // that error may be among what was dropped
			err = wire.Errorf(wire.CodeOutOfMemory, "this statement gives more than %d bytes of rows, which the client wants in pieces", bytesMax).
				WithHint("Fetch all rows at once, or raise limits.finish_bytes.")
		}
	}
	if err != nil {
		return err
	}
	at.Left = &session.Leftover{}
	out := s.Client.Append()
	answer := out[given-s.Client.BytesWritten:]
	out = out[:len(out)-len(answer)]
	for len(answer) > 0 {
		m := answer[:1+binary.BigEndian.Uint32(answer[1:])]
		answer = answer[len(m):]
		switch m[0] {
		case 'D':
			at.Left.Rows = append(at.Left.Rows, m...)
		case 'C':
			at.Left.Tag = string(m[5 : len(m)-1])
		default: // a notice
			out = append(out, m...)
		}
	}
	s.Client.SetAppended(out)
	return s.giveLeft(at.Left, name, limit)
}

// giveLeft sends the client up to limit of the rows that are left, 0 for all, and then the end of the answer to Execute.
func (s *pipeline) giveLeft(left *session.Leftover, name string, limit uint32) error {
	if left.Tag == "" {
		return wire.Errorf(wire.CodeObjectNotInPrerequisite, "portal \"%s\" cannot be run", name)
	}
	end, rows := 0, uint32(0)
	for ; end < len(left.Rows) && (limit == 0 || rows < limit); rows++ {
		end += 1 + int(binary.BigEndian.Uint32(left.Rows[end+1:]))
	}
	s.Client.Write(left.Rows[:end])
	if left.Rows = left.Rows[end:]; limit != 0 && rows == limit {
		s.Client.SetAppended(wire.AppendEmpty(s.Client.Append(), 's'))
		return nil
	}
	tag := left.Tag
	if number := strings.LastIndexByte(tag, ' ') + 1; number > 0 { // that of EXPLAIN has none
		tag = tag[:number] + strconv.FormatUint(uint64(rows), 10) // PostgreSQL counts the rows of this piece only
	}
	s.Complete(tag)
	return nil
}
