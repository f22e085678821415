package script

import (
	"cmp"
	"errors"
	"slices"

	"shardproxy/router/sqltree"
)

// parser reads the tokens of a body. After a syntax error it sees no further tokens.
type parser struct {
	routine *Routine
	text    string
	tokens  []token // the tokens that are not read yet
	depth   int
	labels  []string // of the blocks and loops around the next token, and "" for each loop
	cursors []string // the names of the cursors declared so far
	queries []*Query
	outline bool // see Outline

	refusal error // the first reason why the proxy cannot run the body itself
	err     error // why the body has no tree; refusal is set too
}

// refuse notes why the proxy cannot run the body. The parser goes on.
func (p *parser) refuse(why string) { p.refusal = cmp.Or(p.refusal, errors.New(why)) }

// refuseToken is refuse because of the next token.
func (p *parser) refuseToken() {
	p.refuse(`it has "` + p.peek(0).text + `" where the proxy cannot follow`)
}

func (p *parser) fail(err error) { p.tokens, p.err = nil, cmp.Or(p.err, err) }

func (p *parser) unexpected() {
	where := "end of input"
	if p.refuseToken(); len(p.tokens) > 0 {
		where = `or near "` + p.peek(0).text + `"`
	}
	p.fail(errors.New("syntax error at " + where))
}

func (p *parser) peek(i int) token {
	if i < len(p.tokens) {
		return p.tokens[i]
	}
	return token{start: len(p.text)}
}

func (p *parser) next() token {
	t := p.peek(0)
	p.tokens = p.tokens[min(1, len(p.tokens)):]
	return t
}

// at reports whether the next token is one of some words.
func (p *parser) at(words ...string) bool { return slices.Contains(words, p.peek(0).word()) }

// before reports whether there is a next token, and it is none of some words.
func (p *parser) before(words ...string) bool { return len(p.tokens) > 0 && !p.at(words...) }

// take is at, and passes over the token if the answer is yes.
func (p *parser) take(words ...string) bool {
	found := p.at(words...)
	if found {
		p.next()
	}
	return found
}

func (p *parser) expect(words ...string) {
	if !p.take(words...) {
		p.unexpected()
	}
}

// until takes the text up to a semicolon or one of some words, outside of brackets.
func (p *parser) until(words ...string) string {
	start, end := p.peek(0).start, p.peek(0).start
	for depth := 0; len(p.tokens) > 0 && (depth > 0 || !p.at(words...) && !p.at(";")); end = p.next().end() {
		if p.at("(", "[") {
			depth++
		} else if p.at(")", "]") {
			depth--
		}
	}
	return p.text[start:end]
}

func (p *parser) query(sql string) *Query {
	if p.outline {
		return &Query{SQL: sql}
	}
	n, err := sqltree.Read(sql)
	if err != nil {
		p.refuse(unreadable)
		p.fail(err)
	}
	q := &Query{SQL: sql, Tree: n}
	p.queries = append(p.queries, q)
	return q
}

// expression takes an expression that ends in front of a semicolon or one of some words.
func (p *parser) expression(ends ...string) *Query {
	text := p.until(ends...)
	if text == "" {
		p.unexpected()
	}
	return p.query("SELECT " + text)
}

// name takes a name with its qualifiers.
func (p *parser) name() (parts []string) {
	for more := true; more; more = p.take(".") {
		parts = append(parts, p.next().name())
	}
	return parts
}

func (p *parser) names() (list [][]string) {
	for more := true; more; more = p.take(",") {
		list = append(list, p.name())
	}
	return list
}
