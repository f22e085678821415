package session

import (
	"context"
	"encoding/binary"
	"strconv"
	"strings"

	"shardproxy/proxy/lane"
	"shardproxy/router"
	"shardproxy/router/sqltext"
	"shardproxy/wire"
)

// leftover is what the client has not taken yet of an answer that several shards have given whole.
type leftover struct {
	rows []byte // DataRow messages
	tag  string // command tag; "": the portal cannot run again
}

// givesPieces reports whether the shards can give the rows of a portal in pieces. They cannot where it writes: each shard has to
// end its part before the client's first row.
func (s *pipeline) givesPieces(at *portal) bool {
	_, refused := s.cluster.Router.Plan(s.stmt.Snap, s.params.Env, at.prep.template, at.prep.sql, router.Use{Pieces: true})
	return refused == nil && len(at.bound.shards) > 1
}

// executeWhole runs a portal to its end and keeps the rows, so that the client can take them in pieces. PostgreSQL does the same
// with a write.
func (s *pipeline) executeWhole(ctx context.Context, at *portal, name string, limit uint32) error {
	bytesMax := s.quota.CollectBounds().BytesMax
	var err error
	answer, whole := s.out.Collect(bytesMax, func() {
		if err = s.executeBound(ctx, at, nil); err == nil {
			err = s.branches.ReceiveAll()
		}
	})
	if !whole && (err == nil || err == lane.ErrSent) { // that error may be among the dropped messages
		return wire.Errorf(wire.CodeOutOfMemory, "this statement gives more than %d bytes of rows, which the client wants in pieces", bytesMax).
			WithHint("Fetch all rows at once, or raise limits.finish_bytes.")
	}
	if err != nil {
		s.out.Add(answer)
		return err
	}
	s.out.Add(answer.Without("DC"))
	at.left = &leftover{rows: answer.Only("D"), tag: answer.Tag()}
	return s.giveLeft(at.left, name, limit)
}

// giveLeft sends the client up to limit of the rows that are left, 0 for all, and then the end of the answer to Execute.
func (s *pipeline) giveLeft(left *leftover, name string, limit uint32) error {
	if left.tag == "" {
		return wire.Errorf(wire.CodeObjectNotInPrerequisite, "portal \"%s\" cannot be run", name)
	}
	end, rows := 0, uint32(0)
	for ; end < len(left.rows) && (limit == 0 || rows < limit); rows++ {
		end += 1 + int(binary.BigEndian.Uint32(left.rows[end+1:]))
	}
	s.out.Write(left.rows[:end])
	if left.rows = left.rows[end:]; limit != 0 && rows == limit {
		s.out.Suspend()
		return nil
	}
	tag := left.tag
	if number := strings.LastIndexByte(tag, ' ') + 1; number > 0 { // that of EXPLAIN has none
		tag = tag[:number] + strconv.FormatUint(uint64(rows), 10) // PostgreSQL counts the rows of this piece only
	}
	s.out.Complete(tag)
	return nil
}

// endedPortal returns what a further Execute gets of a portal that has run to its end.
func endedPortal(p *prepared) *leftover {
	if !p.template.Traits.Returns {
		return &leftover{}
	}
	return &leftover{tag: emptyTag(p.sql, p.env.StdStrings)}
}

// emptyTag returns the command tag that a statement has if it finds no row.
func emptyTag(sql string, stdStrings bool) string {
	lx, depth := sqltext.Lexer{SQL: sql, StdStrings: stdStrings}, 0
	for tok := lx.Next(); tok != sqltext.TokEnd; tok = lx.Next() {
		switch word := strings.ToLower(sql[lx.Start:lx.Pos]); {
		case word == "(":
			depth++
		case word == ")":
			depth--
		case depth == 0 && emptyTags[word] != "":
			return emptyTags[word]
		}
	}
	return emptyTags["select"]
}

var emptyTags = map[string]string{
	"select": "SELECT 0", "insert": "INSERT 0 0", "update": "UPDATE 0", "delete": "DELETE 0", "merge": "MERGE 0", "fetch": "FETCH 0",
	"explain": "EXPLAIN", "show": "SHOW", "call": "CALL",
}
