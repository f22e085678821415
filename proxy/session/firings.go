package session

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"shardproxy/topology"
	"shardproxy/wire"
)

// firings makes triggers FOR EACH STATEMENT count once. Such a trigger fires on each shard of the statement, for each piece of an INSERT on a
// shard, and in each step of a cascade over shards. Its deferred statements and notices count as often as one of these runs has them.
type firings struct {
	deferred map[string]int           // how often each deferred statement has counted
	first    *lane                    // the first lane that reported deferred statements in the current step of the cascade
	told     map[*lane]map[string]int // how often a lane has reported each deferred statement in that step
	pieces   map[topology.ShardID]int // how many pieces of an INSERT a shard has run

	announced int           // how many pieces announcePiece has numbered
	piece     map[*lane]int // the last of these in the report of each lane

	notices map[string]int // how often each notice was passed on
	raised  map[raised]int
}

// raised is a notice within one answer of a lane.
type raised struct {
	lane   *lane
	answer uint32
	notice string
}

// fireDeferred is the SQL that fires deferred triggers before the end of the transaction.
const fireDeferred = "SET CONSTRAINTS ALL IMMEDIATE"

func (t *statementState) firings() *firings {
	if t.once == nil {
		t.once = &firings{
			deferred: map[string]int{}, told: map[*lane]map[string]int{}, pieces: map[topology.ShardID]int{},
			notices: map[string]int{}, raised: map[raised]int{}, piece: map[*lane]int{},
		}
	}
	return t.once
}

// notePiece notes that a shard runs one more piece of the statement.
func (t *statementState) notePiece(shard topology.ShardID) { t.firings().pieces[shard]++ }

// pieceLevel follows topology.DeferredPrefix in the report of announcePiece.
const pieceLevel = "PIECE "

// announcePiece puts the number of the next piece of an INSERT into a shard's report, in front of the deferred statements of that piece.
func (s *sender) announcePiece(ctx context.Context, shard topology.ShardID) error {
	l, err := s.backends.lane(ctx, shard)
	if err == nil && l.reports {
		f := s.stmt.firings()
		f.announced++
		l.execute(fmt.Sprintf("SELECT shardproxy_index.tell('%s%s%d', false, '{(0)}')", topology.DeferredPrefix, pieceLevel, f.announced))
	}
	return err
}

// takeOrdered removes the deferred statements that the shards have reported, and returns them in the order in which they are to run.
func (t *statementState) takeOrdered() (list []deferredStatement) {
	list, t.deferred = t.deferred, nil
	slices.SortStableFunc(list, func(a, b deferredStatement) int { return a.piece - b.piece })
	return list
}

// nextCascade notes that what the shards report from now on comes from the next step of a cascade.
func (t *statementState) nextCascade() {
	if f := t.once; f != nil {
		f.first = nil
		clear(f.told)
		clear(f.pieces)
	}
}

// addDeferred adds the deferred statements that a lane has reported to Deferred, without the repeated ones of triggers FOR EACH STATEMENT.
func (t *statementState) addDeferred(l *lane, deferred []deferredStatement) {
	if !slices.ContainsFunc(deferred, func(e deferredStatement) bool { return e.ofStatement }) {
		t.deferred = append(t.deferred, deferred...)
		return
	}
	f := t.firings()
	if f.first == nil {
		f.first = l
	}
	if f.told[l] == nil {
		f.told[l] = map[string]int{}
	}
	// A deferred statement of the first lane that this lane lacks may be the same one with other values, such as the time.
	varying := 0
	for text := range f.told[f.first] {
		if l != f.first && !slices.ContainsFunc(deferred, func(e deferredStatement) bool { return string(e.reported) == text }) {
			varying++
		}
	}
	pieces := max(f.pieces[l.shard], 1)
	afterRows := false
	for _, e := range deferred {
		if afterRows = afterRows || !e.ofStatement; e.ofStatement {
			text := string(e.reported)
			f.told[l][text]++
			times := (f.told[l][text] + pieces - 1) / pieces
			if times <= f.deferred[text] {
				same := func(d deferredStatement) bool { return d.ofStatement && string(d.reported) == text }
				if at := slices.IndexFunc(t.deferred, same); afterRows && at >= 0 { // it follows the rows of this shard, too
					t.deferred = append(slices.Delete(t.deferred, at, at+1), e)
				}
				continue
			}
			if f.deferred[text] = times; varying > 0 {
				varying--
				continue
			}
		}
		t.deferred = append(t.deferred, e)
	}
}

// receiveNoticed is Receive. With notices, the client gets the notices of the proxy's own statements, as these fire its triggers.
func (s *answers) receiveNoticed(l *lane, notices bool) error {
	l.notices = notices
	defer func() { l.notices = false }()
	return s.receive(l)
}

// passNotice gives the client the NoticeResponse m, unless it repeats a notice of a trigger FOR EACH STATEMENT.
func (s *answers) passNotice(l *lane, m []byte) {
	if !s.repeatsNotice(l, m) {
		s.out.Write(m)
	}
}

func (s *answers) repeatsNotice(l *lane, m []byte) bool {
	if len(s.lanes) < 2 {
		return false
	}
	e, err := wire.DecodeError(m[5:])
	if err != nil || !s.isStatementTrigger(e.Where[strings.LastIndexByte(e.Where, '\n')+1:]) {
		return false
	}
	f, at := s.stmt.firings(), raised{l, l.answers, string(m)}
	if f.raised[at]++; f.raised[at] <= f.notices[at.notice] {
		return true
	}
	f.notices[at.notice]++
	return false
}

// isStatementTrigger reports whether the outermost line of a context names a function that the statement only fires FOR EACH STATEMENT. A trigger
// with transition tables does not count: on each shard it speaks of other rows.
func (s *answers) isStatementTrigger(context string) (is bool) {
	schema := s.currentSchema()
	if !strings.Contains(context, "()") || !schema.Fires() {
		return false
	}
	var reached []*topology.Table
	for _, table := range schema.Referring(s.stmt.tables) {
		reached = append(reached, schema.WithParts(table)...)
	}
	for _, table := range schema.Special() {
		if len(reached) > 0 && !slices.Contains(reached, table) {
			continue
		}
		for _, t := range table.Fires {
			if !namesFunction(context, t.Function.Name) {
				continue
			}
			if t.Each || len(t.Passed) > 0 {
				return false
			}
			is = true
		}
	}
	return is
}

// namesFunction reports whether a line of a context, such as "PL/pgSQL function audit.log() line 3 at RAISE", names a function without arguments.
func namesFunction(context, name string) bool {
	signature, _, _ := strings.Cut(context, "()")
	return strings.HasSuffix(signature, " "+name) || strings.HasSuffix(signature, "."+name) || strings.HasSuffix(signature, topology.Identifier(name))
}
