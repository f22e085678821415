package script

import (
	"slices"
	"strings"

	"shardproxy/topology"
)

// depthMax bounds how deep statements are nested, and so the stack of the parser.
const depthMax = 200

// body reads a whole body in PL/pgSQL.
func (p *parser) body() {
	for p.tokens = scan(p.text); p.take("#"); {
		if option, value := p.next().word(), p.next().word(); option == "variable_conflict" {
			p.routine.Conflicts = value
		} else if option == "print_strict_params" && value == "on" {
			p.fail("it has the option print_strict_params")
		}
	}
	start := p.peek(0).start
	s := p.statement()
	p.routine.Unreached = p.text[:start] + "BEGIN RETURN; " + p.text[start:p.peek(0).start] + "\n; END"
	if p.take(";"); s.Verb != Block || len(p.tokens) > 0 {
		p.unexpected()
	}
	p.routine.Body = []*Stmt{s}
}

// list reads statements up to the word that ends their block or branch.
func (p *parser) list() (list []*Stmt) {
	if p.depth++; p.depth > depthMax {
		p.fail("its body is too complex")
	}
	for p.before("end", "else", "elsif", "elseif", "when", "exception") {
		list = append(list, p.statement())
		p.expect(";")
	}
	p.depth--
	return list
}

// statement reads a statement without its semicolon.
func (p *parser) statement() *Stmt {
	s, start := &Stmt{Verb: Block}, p.peek(0).start
	if p.take("<<") {
		s.Label = p.next().name()
		p.expect(">>")
		defer p.enter(s.Label)()
	}
	switch s.Line = p.line(); {
	case slices.Contains([]string{":=", "=", ".", "["}, p.peek(1).text):
		ahead := *p
		s.Verb, s.Into, s.Target = Assign, [][]string{ahead.name()}, p.expression(":=", "=")
		p.expect(":=", "=")
		s.Query = p.expression()
	case p.at("declare", "begin"):
		p.block(s)
	case p.at("if", "case"):
		p.choice(s)
	case p.at("loop", "while", "for", "foreach"):
		p.loop(s)
	case p.at("exit", "continue"):
		if s.Verb = Verb(strings.ToUpper(p.next().text)); p.before("when", ";") {
			s.Label = p.next().name()
		}
		if !slices.Contains(p.labels, s.Label) {
			p.unexpected()
		}
		if p.take("when") {
			s.Query = p.expression()
		}
	case p.take("return"):
		p.result(s)
	case p.at("raise"):
		p.raise(s)
	case p.take("assert"):
		if s.Verb, s.Query = Assert, p.expression(","); p.take(",") {
			s.Args = []*Query{p.expression()}
		}
	case p.take("get"):
		p.diagnostics(s)
	case p.take("perform"):
		s.Verb, s.Query = Perform, p.query("SELECT "+p.until())
	case p.at("execute"):
		s.Verb = Execute
		p.rows(s)
	case p.at("commit", "rollback"):
		s.Verb = Verb(strings.ToUpper(p.next().text))
		if p.take("and") {
			s.Chain = !p.take("no")
			p.expect("chain")
		}
	case p.at("open", "fetch", "move", "close"):
		p.fail("it uses a cursor")
	case !p.take("null"):
		p.sql(s)
	}
	s.Text = p.text[start:p.peek(0).start]
	return s
}

func (p *parser) enter(label string) (leave func()) {
	p.labels = append(p.labels, label)
	return func() { p.labels = p.labels[:len(p.labels)-1] }
}

func (p *parser) block(s *Stmt) {
	for p.before("begin") {
		if !p.take("declare") {
			s.Variables = append(s.Variables, p.declaration())
			p.expect(";")
		}
	}
	p.expect("begin")
	if s.Body = p.list(); p.take("exception") {
		for p.take("when") {
			errors := p.until("then")
			p.expect("then")
			s.Branches = append(s.Branches, Branch{Errors: errors, Body: p.list()})
		}
	}
	p.expect("end")
	p.endLabel(s)
}

func (p *parser) endLabel(s *Stmt) {
	if p.peek(0).name() == s.Label {
		p.next()
	}
}

func (p *parser) declaration() Variable {
	v := Variable{Name: p.next().name()}
	if p.take("alias") {
		p.expect("for")
		v.AliasFor = p.name()
		return v
	}
	if p.take("cursor") {
		p.expect("for", "is")
		v.Type, v.Cursor = Text, p.query(p.until())
		p.checkCursor(v.Name)
		return v
	}
	if p.at("scroll", "no") {
		p.fail("it uses a cursor")
	}
	v.Constant = p.take("constant")
	ahead := *p
	if v.Type = TypeName(p.until("%", "collate", "not", ":=", "=", "default")); p.take("%") && !p.take("rowtype") {
		p.expect("type")
		v.Like = ahead.name()
	} else if v.Type == "" {
		p.unexpected()
	}
	if v.NotNull = p.take("not"); v.NotNull {
		p.expect("null")
	}
	if p.take(":=", "=", "default") {
		v.Default = p.expression()
	}
	return v
}

// checkCursor fails if the rest of the body uses a cursor other than by FOR … IN name LOOP.
func (p *parser) checkCursor(name string) {
	for i, t := range p.tokens {
		if t.name() == name && (i == 0 || p.peek(i-1).word() != "in" || p.peek(i+1).word() != "loop") {
			p.fail("it uses a cursor")
		}
	}
}

// choice reads IF and CASE.
func (p *parser) choice(s *Stmt) {
	word, further := p.next().word(), []string{"elsif", "elseif"}
	if s.Verb = If; word == "case" {
		if s.Verb, further = Case, []string{"when"}; p.before("when") {
			s.Query = p.expression("when")
		}
		p.expect("when")
	}
	for more := true; more; more = p.take(further...) {
		var when *Query
		if s.Query != nil {
			when = p.query("SELECT " + topology.Identifier(CaseValue) + " IN (" + p.until("then") + ")")
		} else {
			when = p.expression("then")
		}
		p.expect("then")
		s.Branches = append(s.Branches, Branch{When: when, Body: p.list()})
	}
	if p.take("else") {
		s.Branches = append(s.Branches, Branch{Body: p.list()})
	}
	p.expect("end")
	p.expect(word)
}

func (p *parser) loop(s *Stmt) {
	defer p.enter("")()
	switch s.Verb = While; {
	case p.take("while"):
		s.Query = p.expression("loop")
	case p.take("foreach"):
		s.Verb, s.Into = ForEach, [][]string{p.name()}
		p.expect("in")
		p.expect("array")
		s.Query = p.expression("loop")
	case p.take("for"):
		s.Verb, s.Into = ForRows, p.names()
		p.expect("in")
		if p.peek(1).word() == "loop" && !p.at("select") {
			s.Cursor = p.next().name()
			break
		}
		ahead := *p
		if ahead.until("..", "loop"); !ahead.at("..") {
			p.rows(s)
			break
		}
		s.Verb, s.Reverse = ForInteger, p.take("reverse")
		for more := true; more; more = p.take("..", "by") {
			s.Args = append(s.Args, p.expression("..", "by", "loop"))
		}
	}
	p.expect("loop")
	s.Body = p.list()
	p.expect("end")
	p.expect("loop")
	p.endLabel(s)
}

// rows reads a query, or an EXECUTE with its clauses.
func (p *parser) rows(s *Stmt) {
	if s.Dynamic = p.take("execute"); !s.Dynamic {
		s.Query = p.query(p.until("loop"))
		return
	}
	for s.Query = p.expression("into", "using", "loop"); ; {
		switch {
		case s.Verb == Execute && p.take("into"):
			s.Strict, s.Into = p.take("strict"), p.names()
		case p.take("using", ","):
			s.Args = append(s.Args, p.expression("into", ",", "loop"))
		default:
			return
		}
	}
}

// sql reads a statement of SQL, whose INTO may stand anywhere.
func (p *parser) sql(s *Stmt) {
	text, start, last := "", p.peek(0).start, p.peek(0)
	for depth := 0; p.before(";") || depth > 0 && len(p.tokens) > 0; {
		switch t := p.next(); {
		case t.word() == "into" && last.word() != "insert" && last.word() != "merge" && s.Into == nil:
			s.Strict, s.Into = p.take("strict"), p.names()
			text, start = p.text[start:last.end()]+" ", p.peek(0).start
		case t.text == "(":
			depth, last = depth+1, t
		case t.text == ")":
			depth, last = depth-1, t
		default:
			last = t
		}
	}
	s.Verb, s.Query = SQL, p.query(text+p.text[start:max(start, last.end())])
}

// result reads what follows RETURN.
func (p *parser) result(s *Stmt) {
	if s.Verb = Return; p.take("query") {
		s.Verb = ReturnQuery
		p.rows(s)
	} else if p.take("next") {
		s.Verb = ReturnNext
	}
	if p.before(";") {
		s.Query = p.expression()
	}
	if p.routine.Procedure && (s.Query != nil || s.Verb != Return) {
		p.unexpected()
	}
}

func (p *parser) raise(s *Stmt) {
	s.Verb = Raise
	words, options := p.until(",", "using"), false
	for p.at(",", "using") {
		options = options || p.at("using")
		if words += " " + p.next().text + " "; options {
			words += p.next().text + " = "
			p.expect("=", ":=")
		}
		s.Words, s.Args, words = append(s.Words, words), append(s.Args, p.expression(",", "using")), ""
	}
	s.Words = append(s.Words, words)
}

func (p *parser) diagnostics(s *Stmt) {
	s.Verb = Diagnose
	p.take("current", "stacked")
	p.expect("diagnostics")
	for more := true; more; more = p.take(",") {
		s.Into = append(s.Into, p.name())
		p.expect("=", ":=")
		s.Words = append(s.Words, p.next().word())
	}
}
