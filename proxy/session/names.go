package session

import (
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/lane"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// names holds the prepared statements and portals of the client, by the client's names for them.
type names struct {
	*core

	prepared map[string]*prepared // named statements, also those of SQL PREPARE
	unnamed  *prepared            // the unnamed statement
	binding  []string             // portals whose BindComplete the client has not been sent, oldest first
	doubted  []doubt              // statements whose ParseComplete the client has not been sent, oldest first
	portals  map[string]*portal   // named portals
	portal   portal               // the unnamed portal
	parses   uint64               // how often the client has parsed the unnamed statement
	owed     *prepared            // the statement whose Parse no backend has been sent yet, so that ParseComplete is owed
}

// prepared is a statement that the client has prepared.
type prepared struct {
	sql       string
	types     []byte // parameter types that the client declared, 4 bytes each
	described []byte // parameter types as a shard described them, nil before that
	template  *router.Template
	literals  []router.Literal   // the literals in sql
	snap      *topology.Snapshot // the map that template was made with
	env       *router.Env        // the settings that template was made with
	statement *backend.Statement // what backends are sent; its Name is "" for the unnamed statement
	drawn     *drawnParams       // the numbers that it draws from sequences, nil for none
	filled    lane.FilledText    // how sql was made of the client's text, if it was
	made      int64              // when it was prepared, in nanoseconds since 1970
	command   string             // the text of its SQL PREPARE, "" for the extended protocol

	firstIn, usedIn uint64 // the first and last round, from 1, in which the client used it; 0: never
	bound           bool   // a Bind has named it
}

// doubt is a statement whose Parse has not succeeded yet: it may turn out not to exist.
type doubt struct {
	name string
	p    *prepared
}

// lookup gives the prepared statement of a name, or PostgreSQL's error that it does not exist.
func (s *names) lookup(name string) (*prepared, error) {
	p := s.prepared[name]
	if name == "" {
		p = s.unnamed
	}
	if p == nil {
		if name == "" {
			return nil, wire.Errorf(wire.CodeInvalidStatementName, "unnamed prepared statement does not exist")
		}
		return nil, wire.Errorf(wire.CodeInvalidStatementName, "prepared statement \"%s\" does not exist", name)
	}
	return p, nil
}

// confirm notes that the client has been sent a reply. After ParseComplete or BindComplete, the oldest of doubted or binding exists.
func (s *names) confirm(r lane.Reply) {
	switch {
	case (r == lane.ParseReply || r == lane.LocalParse) && len(s.doubted) > 0:
		s.doubted = slices.Delete(s.doubted, 0, 1) // clears the last element, which would keep a closed statement alive
	case (r == lane.BindReply || r == lane.LocalBind) && len(s.binding) > 0:
		s.binding = slices.Delete(s.binding, 0, 1)
	}
}

// forgetFailed forgets the statements and portals whose Parse or Bind has failed, or was skipped after an error.
func (s *names) forgetFailed() {
	for _, name := range s.binding {
		delete(s.portals, name)
	}
	s.binding = s.binding[:0]
	for _, d := range s.doubted {
		if d.name == "" && s.unnamed == d.p {
			s.unnamed = nil
		} else if s.prepared[d.name] == d.p {
			delete(s.prepared, d.name)
		}
	}
	s.doubted = slices.Delete(s.doubted, 0, len(s.doubted))
}

// takeParseReply says whether the client gets the ParseComplete for the next Parse of p. It does once, if the Parse was
// owed.
func (s *names) takeParseReply(p *prepared) lane.Reply {
	if s.owed == p {
		s.owed = nil
		return lane.ParseReply
	}
	return lane.ParseHidden
}

// noteUse notes that the client uses p in this round.
func (s *names) noteUse(p *prepared) {
	p.usedIn = 1 + s.client.Round()
	if p.firstIn == 0 {
		p.firstIn = p.usedIn
	}
}

// portalOf gives the portal of a name. A cursor that was made by SQL DECLARE counts as one, as in PostgreSQL.
func (s *names) portalOf(name string) (*portal, error) {
	at := s.portals[name]
	if name == "" {
		at = &s.portal
	} else if c, ok := s.tx.Cursors[name]; ok && at == nil { // DECLAREd by SQL
		return &portal{kind: onShard, shard: c.Shard, prep: &prepared{template: emptyStatement}, policyValues: c.PolicyValues}, nil
	}
	if at == nil || at.kind == noPortal {
		return nil, wire.Errorf(wire.CodeInvalidCursorName, "portal \"%s\" does not exist", name)
	}
	return at, nil
}

// shardOfCursor gives the shard of a cursor. In SQL that is one made by DECLARE, or a named portal of the extended
// protocol.
func (s *names) shardOfCursor(name string) (topology.ShardID, bool) {
	c, ok := s.tx.Cursors[name]
	if at := s.portals[name]; !ok && at != nil && at.kind == onShard {
		return at.shard, true
	}
	return c.Shard, ok
}

// overtakePortals is called when a statement runs. A query that is bound in the proxy alone takes its snapshot at Execute, where PostgreSQL does at Bind.
// So it must not run after a write of its tables.
func (s *names) overtakePortals(t *router.Template) {
	for _, written := range t.Written {
		s.portal.overtake(written)
		for _, at := range s.portals {
			at.overtake(written)
		}
	}
}

// removePortal forgets a portal; "" is the unnamed one.
func (s *names) removePortal(name string) {
	if name == "" {
		s.portal = portal{}
	} else {
		delete(s.portals, name)
	}
}

// forgetPortals forgets all portals, as the end of a transaction closes them.
func (s *names) forgetPortals() {
	s.portal = portal{}
	clear(s.portals)
}

// forgetBehind forgets the portals and merges that were begun after a savepoint, which has this number in transaction.Block.Sequence.
// ROLLBACK TO has ended them on the shards.
func (s *names) forgetBehind(savepoint int) {
	gone := func(at *portal) bool { return at.merging != nil && at.merging.Sequence >= savepoint }
	if gone(&s.portal) {
		s.portal = portal{}
	}
	maps.DeleteFunc(s.portals, func(_ string, at *portal) bool { return at.sequence >= savepoint || gone(at) })
}

// clientNames replaces, in a message of PostgreSQL, the names by which backends know prepared statements by those of
// the client.
func (s *names) clientNames(message string) string {
	for name, p := range s.prepared {
		if p.statement.Name != "" {
			message = strings.ReplaceAll(message, "\""+p.statement.Name+"\"", "\""+name+"\"")
		}
	}
	return message
}

// drawnOf gives the numbers that the statement of a Bind message draws from sequences, nil for none. bind is the
// message without its head.
func (s *names) drawnOf(bind []byte) *drawnParams {
	_, rest, err := wire.String(bind)
	if err != nil {
		return nil
	}
	name, _, err := wire.String(rest)
	if err != nil {
		return nil
	}
	p := s.prepared[name]
	if name == "" {
		p = s.unnamed
	}
	if p == nil {
		return nil
	}
	return p.drawn
}

// within changes a shard's error about the statement into one about the text of PREPARE, which begins with head.
func (p *prepared) within(head string, err error) error {
	if e, ok := err.(*lane.ServerError); ok && e.Position > 0 {
		p.filled.Restore((*wire.Error)(e))
		e.Position += utf8.RuneCountInString(head)
	}
	return err
}

// emptyStatement is the plan of a text without a statement.
var emptyStatement = &router.Template{Kind: router.Any}

// hasPortalOn reports whether a named portal of the client exists on a shard.
func (s *names) hasPortalOn(shard topology.ShardID) bool {
	for _, at := range s.portals {
		if at.kind == onShard && at.shard == shard || at.merging != nil {
			return true
		}
	}
	return false
}

// takeParameters notes the types in the ParameterDescription m, and returns the message for the client.
func (p *prepared) takeParameters(types, m []byte) []byte {
	if p.described = types; p.drawn != nil {
		return p.drawn.describe(m)
	}
	return m
}
