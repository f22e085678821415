package session

import (
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/router/sqltext"
	"shardproxy/wire"
)

// A simple Query ends the unnamed portal of a backend, and the proxy sends such queries of its own. So the client's unnamed portal gets a name on its
// backend, unless it runs to its end at once. The proxy itself answers for a portal that has done so and is lost.

const standInPortal = backend.StatementPrefix + "unnamed"

// unnamedPortal says what has become of the client's unnamed portal on a backend. Only a Bind leads away from portalRenamed and portalLost.
type unnamedPortal uint8

const (
	portalAsBound unnamedPortal = iota
	portalRenamed               // to standInPortal
	portalLost                  // by a simple Query
)

// portalName returns the backend's name of a portal of the client.
func (l *lane) portalName(name string) string {
	if name == "" && l.unnamed == portalRenamed {
		return standInPortal
	}
	return name
}

// nameNewPortal is portalName for a Bind. It closes what that Bind does not replace. lasts says that other statements may run before the portal's end.
func (l *lane) nameNewPortal(name string, lasts bool) string {
	if name != "" {
		return name
	}
	if l.strayPortal = false; lasts || l.unnamed == portalRenamed {
		l.closeOwn(standInPortal)
	}
	if l.unnamed = portalAsBound; lasts {
		l.closeOwn("")
		l.unnamed = portalRenamed
	}
	return l.portalName(name)
}

// beforeQuery is called before a simple Query.
func (l *lane) beforeQuery() {
	if l.unnamed == portalRenamed {
		l.closeStray()
	} else {
		l.unnamed = portalLost
	}
}

// portalLasts reports whether other statements may run before the end of the portal of s.bindMessage.
func (s *pipeline) portalLasts(p *prepared) bool {
	next, arrived := executionOf(s.client.Unread(), s.bindMessage.Portal)
	return !arrived || next.limit != 0 && p.template.Traits.Returns && (s.tx.Open || !next.syncs)
}

// closeUnnamed closes the unnamed portal on its shard, if the next one will not replace it there. An open portal would
// keep its table from being altered.
func (s *pipeline) closeUnnamed() {
	for _, l := range s.lanes {
		switch {
		case l.shard != s.names.portal.shard:
		case !l.synced:
			l.closeOwn(l.portalName(""))
		case l.begun:
			l.strayPortal = true
		}
	}
}

// resetUnnamed empties the unnamed portal for a Bind.
func (s *pipeline) resetUnnamed() {
	if s.names.portal.merging != nil {
		s.several.leaveMerge(s.names.portal.merging)
	}
	s.names.portal = portal{policyValues: s.tx.policyValues}
}

// dropUnnamed forgets the unnamed portal, as a simple Query of the client ends it.
func (s *pipeline) dropUnnamed() {
	for _, l := range s.lanes {
		l.strayPortal = l.strayPortal || l.unnamed == portalRenamed && s.names.portal.kind == onShard
	}
	s.names.portal = portal{}
}

// noteFormats keeps the result formats of s.bindMessage for describeLost.
func (s *pipeline) noteFormats() {
	if s.bindMessage.Portal == "" {
		formats, _ := s.bindMessage.ResultFormats()
		s.formats = append(s.formats[:0], formats...)
	}
}

// describeLost answers Describe of the unnamed portal by that of its statement.
func (s *pipeline) describeLost(l *lane, at *portal) error {
	s.answers.askDescription(l, at.prep.statement, parseHidden)
	if err := s.answers.receive(l); err != nil {
		return err
	}
	s.out.Write(wire.WithFormats(l.described, s.formats))
	return nil
}

// endedPortal returns what a further Execute gets of a portal that has run to its end.
func endedPortal(p *prepared) *leftover {
	if !p.template.Traits.Returns {
		return &leftover{}
	}
	lx, depth := sqltext.Lexer{SQL: p.sql, StdStrings: p.env.StdStrings}, 0
	for tok := lx.Next(); tok != sqltext.TokEnd; tok = lx.Next() {
		switch word := strings.ToLower(p.sql[lx.Start:lx.Pos]); {
		case word == "(":
			depth++
		case word == ")":
			depth--
		case depth == 0 && emptyTags[word] != "":
			return &leftover{tag: emptyTags[word]}
		}
	}
	return &leftover{tag: emptyTags["select"]}
}

var emptyTags = map[string]string{
	"select": "SELECT 0", "insert": "INSERT 0 0", "update": "UPDATE 0", "delete": "DELETE 0", "merge": "MERGE 0", "fetch": "FETCH 0",
	"explain": "EXPLAIN", "show": "SHOW", "call": "CALL",
}

// rewordPortal takes standInPortal out of an error, and reports whether it was there.
func rewordPortal(e *wire.Error) bool {
	message, where := e.Message, e.Where
	e.Message, e.Where = strings.ReplaceAll(message, standInPortal, ""), strings.ReplaceAll(where, `portal "`+standInPortal+`"`, "unnamed portal")
	return e.Message != message || e.Where != where
}
