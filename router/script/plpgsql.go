package script

import (
	"errors"
	"slices"
	"strings"

	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// How deep statements may be nested.
const (
	BlocksMax = 2_000 // for Parse: it bounds the stack of the parser
	depthMax  = 200   // for Read: it bounds the stack of the interpreter
)

const unreadable = "a statement in it cannot be read"

// ErrTooComplex says that sqltext.Guard refuses a body.
var ErrTooComplex = errors.New("its body is too complex")

// Parse reads a body in PL/pgSQL, and returns its outermost block. It checks the syntax only as far as the tree needs it.
func Parse(body string) (*Stmt, error) { return (&parser{text: body}).parse() }

// Outline is Parse without the grammar of SQL, which takes most of the time. Queries have no Tree, and variables no Type.
func Outline(body string) (*Stmt, error) { return (&parser{text: body, outline: true}).parse() }

func (p *parser) parse() (*Stmt, error) {
	if sqltext.Guard(p.text, true, sqltext.MaxTokensCeiling) != nil {
		return nil, ErrTooComplex
	}
	p.routine = &Routine{}
	if s := p.body(); p.err == nil {
		s.Conflicts = p.routine.Conflicts
		return s, nil
	}
	return nil, p.err
}

func (p *parser) body() *Stmt {
	for p.tokens = scan(p.text); p.take("#"); {
		if option, value := p.next().word(), p.next().word(); option == "variable_conflict" {
			p.routine.Conflicts = value
		} else if option == "print_strict_params" && value == "on" {
			p.refuse("it has the option print_strict_params")
		}
	}
	start := p.peek(0).start
	s := p.statement()
	p.routine.Unreached = p.text[:start] + "BEGIN RETURN; " + p.text[start:p.peek(0).start] + "\n; END"
	if p.take(";"); s.Verb != Block || len(p.tokens) > 0 {
		p.unexpected()
	}
	return s
}

// list reads statements up to the word that ends their block or branch.
func (p *parser) list() (list []*Stmt) {
	if p.depth++; p.depth > depthMax {
		p.refuse(ErrTooComplex.Error())
	}
	if p.depth > BlocksMax {
		p.fail(errors.New("it is nested too deeply"))
	}
	for p.before("end", "else", "elsif", "elseif", "when", "exception") || p.atAssignment() {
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
	switch s.Line = p.peek(0).line; {
	case p.atAssignment():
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
	case p.at("perform"):
		gap := p.text[p.next().end():p.peek(0).start]
		s.Verb, s.Query = Perform, p.query("SELECT "+p.until())
		s.Verbatim = "SELECT" + gap + s.Query.Expression()
	case p.at("execute"):
		s.Verb = Execute
		p.rows(s, ";")
		s.Verbatim = s.Query.Expression()
	case p.at("commit", "rollback"):
		s.Verb = Verb(strings.ToUpper(p.next().text))
		if p.take("and") {
			s.Chain = !p.take("no")
			p.expect("chain")
		}
	case p.at("open", "fetch", "move", "close"):
		p.cursorStatement(s)
	case p.at(";"):
		p.refuse(unreadable)
		p.unexpected()
	case !p.take("null"):
		p.sql(s)
	}
	s.Text = p.text[start:p.peek(0).start]
	return s
}

func (p *parser) atAssignment() bool {
	return slices.Contains([]string{":=", "=", ".", "["}, p.peek(1).text)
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
			s.Branches = append(s.Branches, p.handler())
		}
	}
	p.expect("end")
	p.endLabel(s)
}

func (p *parser) handler() (b Branch) {
	for ahead, more := *p, true; more; more = ahead.take("or") {
		if !ahead.take("sqlstate") {
			b.Conditions = append(b.Conditions, ahead.next().name())
			continue
		}
		for _, code := range sqltree.One("SELECT " + ahead.next().text).GetSelectStmt().GetTargetList() {
			b.Conditions = append(b.Conditions, code.GetResTarget().GetVal().GetAConst().GetSval().GetSval())
		}
	}
	b.Errors = p.until("then")
	p.expect("then")
	b.Body = p.list()
	return b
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
	if p.at("cursor", "scroll", "no") {
		p.cursorDeclaration(&v)
		return v
	}
	v.Constant = p.take("constant")
	ahead := *p
	v.Written = p.until("%", "collate", "not", ":=", "=", "default")
	if v.RowType = p.at("%") && p.peek(1).word() == "rowtype"; !p.outline {
		v.Type = TypeName(v.Written)
	}
	if p.take("%") && !p.take("rowtype") {
		p.expect("type")
		v.Like, v.Written = ahead.name(), v.Written+"%TYPE"
	} else if v.Type == "" {
		p.refuseToken()
	}
	if p.at("[", "array", "collate") {
		p.refuseToken()
		v.Written, v.RowType = v.Written+" "+p.until("not", ":=", "=", "default"), false
	}
	if v.NotNull = p.take("not"); v.NotNull {
		p.expect("null")
	}
	if p.take(":=", "=", "default") {
		v.Default = p.expression()
	}
	return v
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
		if s.Verb, s.Into = ForEach, [][]string{p.name()}; p.before("in") {
			p.refuseToken()
		}
		if p.take(",") {
			s.Into = append(s.Into, p.names()...)
		}
		if p.take("slice") {
			p.next()
		}
		p.expect("in")
		p.expect("array")
		s.Query = p.expression("loop")
	case p.take("for"):
		s.Verb, s.Into = ForRows, p.names()
		p.expect("in")
		ahead := *p
		if ahead.until("..", "loop"); !ahead.at("..") {
			p.loopSource(s)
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

// rows reads a query, or an EXECUTE with its clauses, up to the word end.
func (p *parser) rows(s *Stmt, end string) {
	if s.Dynamic = p.take("execute"); !s.Dynamic {
		s.Query = p.query(p.until(end))
		return
	}
	for s.Query = p.expression("into", "using", end); ; {
		switch {
		case s.Verb == Execute && p.take("into"):
			s.Strict, s.Into = p.take("strict"), p.names()
		case p.take("using", ","):
			s.Args = append(s.Args, p.expression("into", ",", end))
		default:
			return
		}
	}
}

// sql reads a statement of SQL, whose INTO may stand anywhere.
func (p *parser) sql(s *Stmt) {
	text, start, last := "", p.peek(0).start, p.peek(0)
	command, atomic := last.word(), false // atomic: within the body of a routine that the statement creates
	for depth := 0; p.before(";") || (depth > 0 || atomic) && len(p.tokens) > 0; {
		t := p.next()
		switch word := t.word(); {
		case word == "into" && command == "import":
			p.refuse(unreadable)
		case word == "into" && last.word() != "insert" && last.word() != "merge" && s.Into == nil:
			s.Strict, s.Into = p.take("strict"), p.names()
			text, start = p.text[start:last.end()]+" ", p.peek(0).start
			continue
		case word == "atomic" && last.word() == "begin" && command == "create" && depth == 0 && !p.at("end"):
			atomic = true
			p.refuse(unreadable)
		case word == "end" && last.text == ";":
			atomic = false
		case word == "(":
			depth++
		case word == ")":
			depth--
		}
		last = t
	}
	s.Verbatim = strings.TrimRight(text+p.text[start:p.peek(0).start], " \t\n\r\f\v")
	s.Verb, s.Query = SQL, p.query(text+p.text[start:max(start, last.end())])
}

// result reads what follows RETURN.
func (p *parser) result(s *Stmt) {
	switch s.Verb = Return; {
	case p.peek(1).text == ".": // a record may have the name next or query
	case p.take("query"):
		s.Verb = ReturnQuery
		p.rows(s, ";")
	case p.take("next"):
		s.Verb = ReturnNext
	}
	if p.before(";") {
		s.Query = p.expression()
	}
	if p.routine.Procedure && (s.Query != nil || s.Verb != Return) {
		p.refuseToken()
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
