package script

import (
	"slices"

	"shardproxy/router/sqltree"
)

// usesCursor refuses every use of a cursor other than FOR … IN name LOOP.
const usesCursor = "it uses a cursor"

// cursorDeclaration reads [[NO] SCROLL] CURSOR [(parameters)] FOR query.
func (p *parser) cursorDeclaration(v *Variable) {
	for p.take("no", "scroll") {
		p.refuse(usesCursor)
	}
	if p.expect("cursor"); p.at("(") {
		for p.refuseToken(); p.take("(", ","); p.until(",", ")") {
			v.CursorParams = append(v.CursorParams, p.next().name())
		}
		p.expect(")")
	}
	p.expect("for", "is")
	v.Type, v.Cursor, p.cursors = Text, p.query(p.until()), append(p.cursors, v.Name)
	for i, t := range p.tokens {
		if t.name() == v.Name && (i == 0 || p.peek(i-1).word() != "in" || p.peek(i+1).word() != "loop") {
			p.refuse(usesCursor)
		}
	}
}

// loopSource reads the cursor or query of a FOR over rows.
func (p *parser) loopSource(s *Stmt) {
	ahead := *p
	if name := sqltree.Last(ahead.name()); !slices.Contains(p.cursors, name) && (p.peek(1).word() != "loop" || p.at("select")) {
		p.rows(s, "loop")
		return
	}
	s.Cursor = sqltree.Last(p.name())
	p.cursorArguments(s)
}

func (p *parser) cursorArguments(s *Stmt) {
	if !p.at("(") {
		return
	}
	for p.take("(", ",") {
		if p.peek(1).text == ":=" {
			p.tokens = p.tokens[2:]
		}
		s.Args = append(s.Args, p.expression(",", ")"))
	}
	p.expect(")")
}

// cursorStatement reads OPEN, FETCH, MOVE and CLOSE.
func (p *parser) cursorStatement(s *Stmt) {
	switch p.refuse(usesCursor); p.next().word() {
	case "open":
		s.Verb, s.Cursor = Open, sqltree.Last(p.name())
		if p.until("(", "for"); p.take("for") {
			p.rows(s, ";")
		}
		p.cursorArguments(s)
	case "close":
		s.Verb, s.Cursor = Close, sqltree.Last(p.name())
	default:
		s.Verb = Fetch
		ahead := *p
		if ahead.until("from", "in"); !ahead.at(";") { // it has a direction
			if p.take("next", "prior", "first", "last", "absolute", "relative", "forward", "backward"); !p.take("all") && p.before("from", "in") {
				s.Query = p.expression("from", "in")
			}
			p.expect("from", "in")
		}
		if s.Cursor = sqltree.Last(p.name()); p.take("into") {
			s.Into = p.names()
		}
	}
}
