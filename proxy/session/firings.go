package session

import (
	"slices"
	"strings"

	"shardproxy/topology"
	"shardproxy/wire"
)

// Firings makes triggers FOR EACH STATEMENT count once. Such a trigger fires on each shard of the statement, for each piece of an INSERT on a
// shard, and in each step of a cascade over shards. Its deferred statements and notices count as often as one of these runs has them.
type Firings struct {
	deferred map[string]int           // how often each deferred statement has counted
	first    *Lane                    // the first lane that reported deferred statements in the current step of the cascade
	told     map[*Lane]map[string]int // how often a lane has reported each deferred statement in that step
	pieces   map[topology.ShardID]int // how many pieces of an INSERT a shard has run

	notices map[string]int // how often each notice was passed on
	raised  map[raised]int
}

// raised is a notice within one answer of a lane.
type raised struct {
	lane   *Lane
	answer uint32
	notice string
}

// FireDeferred is the SQL that fires deferred triggers before the end of the transaction.
const FireDeferred = "SET CONSTRAINTS ALL IMMEDIATE"

func (t *Statement) firings() *Firings {
	if t.Once == nil {
		t.Once = &Firings{
			deferred: map[string]int{}, told: map[*Lane]map[string]int{}, pieces: map[topology.ShardID]int{},
			notices: map[string]int{}, raised: map[raised]int{},
		}
	}
	return t.Once
}

// NotePiece notes that a shard runs one more piece of the statement.
func (t *Statement) NotePiece(shard topology.ShardID) { t.firings().pieces[shard]++ }

// NextCascade notes that what the shards report from now on comes from the next step of a cascade.
func (t *Statement) NextCascade() {
	if f := t.Once; f != nil {
		f.first = nil
		clear(f.told)
		clear(f.pieces)
	}
}

// AddDeferred adds the deferred statements that a lane has reported to Deferred, without the repeated ones of triggers FOR EACH STATEMENT.
func (t *Statement) AddDeferred(l *Lane, deferred []DeferredStatement) {
	if !slices.ContainsFunc(deferred, func(e DeferredStatement) bool { return e.OfStatement }) {
		t.Deferred = append(t.Deferred, deferred...)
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
		if l != f.first && !slices.ContainsFunc(deferred, func(e DeferredStatement) bool { return string(e.Reported) == text }) {
			varying++
		}
	}
	pieces := max(f.pieces[l.Shard], 1)
	for _, e := range deferred {
		if e.OfStatement {
			text := string(e.Reported)
			f.told[l][text]++
			times := (f.told[l][text] + pieces - 1) / pieces
			if times <= f.deferred[text] {
				continue
			}
			if f.deferred[text] = times; varying > 0 {
				varying--
				continue
			}
		}
		t.Deferred = append(t.Deferred, e)
	}
}

// ReceiveNoticed is Receive. With notices, the client gets the notices of the proxy's own statements, as these fire its triggers.
func (s *Answers) ReceiveNoticed(l *Lane, notices bool) error {
	l.Notices = notices
	defer func() { l.Notices = false }()
	return s.Receive(l)
}

// PassNotice gives the client the NoticeResponse m, unless it repeats a notice of a trigger FOR EACH STATEMENT.
func (s *Answers) PassNotice(l *Lane, m []byte) {
	if !s.repeatsNotice(l, m) {
		s.Client.Write(m)
	}
}

func (s *Answers) repeatsNotice(l *Lane, m []byte) bool {
	if len(s.Lanes) < 2 {
		return false
	}
	e, err := wire.DecodeError(m[5:])
	if err != nil || !s.isStatementTrigger(e.Where[strings.LastIndexByte(e.Where, '\n')+1:]) {
		return false
	}
	f, at := s.Stmt.firings(), raised{l, l.answers, string(m)}
	if f.raised[at]++; f.raised[at] <= f.notices[at.notice] {
		return true
	}
	f.notices[at.notice]++
	return false
}

// isStatementTrigger reports whether the outermost line of a context names a function that the statement only fires FOR EACH STATEMENT. A trigger
// with transition tables does not count: on each shard it speaks of other rows.
func (s *Answers) isStatementTrigger(context string) (is bool) {
	schema := s.CurrentSchema()
	if !strings.Contains(context, "()") || !schema.Fires() {
		return false
	}
	var reached []*topology.Table
	for _, table := range schema.Referring(s.Stmt.Tables) {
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
