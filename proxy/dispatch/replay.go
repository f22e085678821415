package dispatch

import (
	"context"
	"encoding/binary"
	"slices"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// replay runs a write of a reference table that would have a different result on each shard, as it uses now(), random()
// or the rows of tables (router.Replay). The first shard runs it, and the other shards get the rows that it wrote.
func (s *Writer) replay(ctx context.Context, w *Finishing) error {
	r, refused := w.T.Replay(w.SQL)
	if refused != nil {
		return refused
	}
	return s.inSteps(ctx, w, w.Shards, func() (string, error) {
		if may, err := s.mayReplay(ctx, w, r); err != nil {
			return "", err
		} else if may {
			return s.replaySteps(ctx, w, r)
		}
		parts, err := s.partsOf(w)
		if err != nil {
			return "", err
		}
		return s.several.onAllAlike(ctx, w.T, parts)
	})
}

// replayRights asks whether the role may read and change all rows of table $1, as a replay does.
var replayRights = &backend.Statement{
	Name: backend.StatementPrefix + "replay", Types: []byte{0, 0, 0, wire.OIDText},
	SQL: `SELECT pg_catalog.has_table_privilege($1, 'SELECT') AND pg_catalog.has_table_privilege($1, 'UPDATE') AND NOT pg_catalog.row_security_active($1)`,
}

// mayReplay reports whether to replay a statement. A replay needs more rights than the statement, and exact texts of values. Where it is only for
// the rows that the statement reads, all shards can run the statement instead.
func (s *Writer) mayReplay(ctx context.Context, w *Finishing, r *router.Replay) (bool, error) {
	if len(w.T.Routing.Reads) == 0 {
		return true, nil
	}
	if s.Parameters.Foreign { // the client's encoding may lack characters of the rows
		return false, nil
	}
	l, err := s.Backends.Lane(ctx, w.Shards[0])
	if err != nil {
		return false, err
	}
	bind, err := (&wire.Bind{}).With(nil, nil, [][]byte{[]byte(r.Table.SQL())}, session.PlainResult)
	if err != nil {
		return false, err
	}
	s.Answers.Ask(l, replayRights, bind)
	s.Answers.Ask(l, roundTripSettings, session.BindNothing)
	if err := s.Answers.Receive(l); err != nil {
		return false, err
	}
	return l.Rows[0][0] == "t" && checkRoundTrips(l.Rows[1:], nil) == nil, nil
}

// replaySteps does the steps of replay within the transaction, and gives the command tag. The rows go on in batches, so that their number has no limit.
func (s *Writer) replaySteps(ctx context.Context, w *Finishing, r *router.Replay) (string, error) {
	if err := s.describeOriginal(ctx, w, w.Shards[0]); err != nil {
		return "", err
	}
	if err := s.several.checkPrivileges(w.First, w); err != nil {
		return "", err
	}
	defer s.Stmt.Deny(errReplayRights)()
	returned, head := 0, w.heads()
	if w.Answer[0] == 'T' {
		returned = int(binary.BigEndian.Uint16(w.Answer[5:]))
	}
	_, formats := w.client()
	p, err := s.finisher.ownPart(w, w.Shards[0], r.First, nil, formatsWithText(formats, returned))
	if err != nil {
		return "", err
	}
	rows := &session.PulledRows{Bounds: &w.bounds}
	rows.Spill = func() error {
		if rows.Rows > 0 {
			written := &session.PulledRows{Columns: [][]byte{rows.Columns[returned]}, Rows: rows.Rows}
			if err := s.writeOthers(ctx, w, r.Lock, r.Others, w.Shards[1:], written, rows.Rows); err != nil {
				return err
			}
		}
		if head {
			s.Client.Write(w.Answer)
		}
		if head = false; w.Answer[0] == 'T' {
			s.returnRows(rows, returned)
		}
		return nil
	}
	w.First.Writes(router.Keys{})
	if r.Lock != "" {
		w.First.Execute(r.Lock)
	}
	s.several.BeforeNumbers(w.First, w.T)
	if err := s.several.sendOwn(w.First, p, rows); err != nil {
		return "", err
	}
	w.First.Notices = true // the triggers fire there
	err = s.several.drainOwn(w.First)
	if w.First.Notices = false; err != nil {
		return "", err
	}
	tag := w.First.Tag
	return tag, rows.Spill()
}

// writeOthers gives the rows of the first shard to a statement on the others. Each shard must write count rows, as many as the first one has.
// before is SQL that they run first, or "".
func (s *Writer) writeOthers(ctx context.Context, w *Finishing, before string, write router.Numbered, shards []topology.ShardID, rows *session.PulledRows, count int) error {
	p, err := s.finisher.ownPart(w, 0, write, rows.Arrays(1), session.PlainResult)
	if err != nil {
		return err
	}
	return s.several.WriteCopies(ctx, CopyWrite{From: w.First.Shard, Before: before, Quiet: w.T.Guards(), Rows: count}, p, shards)
}

// returnRows sends the client the rows without the columns behind the first ones: columns says how many it gets.
func (s *Writer) returnRows(rows *session.PulledRows, columns int) {
	list := slices.Clone(rows.Columns[:min(columns, len(rows.Columns))])
	for range rows.Rows {
		row := binary.BigEndian.AppendUint16([]byte{'D', 0, 0, 0, 0}, uint16(columns))
		for i := range list {
			row = append(row, session.Element(&list[i])...)
		}
		binary.BigEndian.PutUint32(row[1:], uint32(len(row)-1))
		s.Client.Write(row)
	}
}

// describeOriginal has the first shard parse the statement as the client wrote it. The shard reports errors in that
// text, and gives the types of its parameters and columns: w.params and w.answer. Settings by which values do not
// survive as text are an error, because the next steps pass rows as text.
func (s *Writer) describeOriginal(ctx context.Context, w *Finishing, first topology.ShardID) (err error) {
	if w.First, err = s.Backends.Lane(ctx, first); err != nil {
		return err
	}
	original := &backend.Statement{SQL: w.SQL}
	if w.Bound != nil {
		original = w.Bound.Statement
	}
	s.Answers.AskDescription(w.First, original, session.ParseHidden)
	s.Answers.Ask(w.First, roundTripSettings, session.BindNothing)
	if err := s.Answers.Receive(w.First); err != nil {
		return err
	}
	if err := checkRoundTrips(w.First.Rows, nil); err != nil {
		return err
	}
	w.params, w.Answer = w.First.Params, w.First.Described
	w.bounds = s.Quota.PullBounds()
	return nil
}

// sendOwn sends a lane a statement of the proxy's own, whose rows go to rows. Call drainOwn to wait for them.
func (s *sender) sendOwn(l *session.Lane, p Part, rows *session.PulledRows) error {
	l.Restore = p.Restore
	s.Answers.SendParse(l, p.statement, session.ParseHidden)
	l.Pulls = append(l.Pulls[:0], rows)
	l.RunOwn(p.statement.Name, p.bind, session.ExecutePull)
	return s.Answers.Push(l)
}

// drainOwn waits for the answer to sendOwn.
func (s *sender) drainOwn(l *session.Lane) error {
	err := s.Answers.Receive(l)
	l.Pulls, l.Restore = nil, nil
	return err
}
