package sqltext

import (
	"fmt"
	"unicode/utf8"
)

// maxDepth bounds parentheses and subscripts within each other. A level of sub-selects takes six
// levels of protobuf messages, of which Go reads 10,000.
const maxDepth = 500

// runCounted is how many parentheses of a run "((((" count for maxDepth: the first may be that of a call, and the last
// that of a sub-select. One between them adds at most a row or a field, so it counts only as an operator does.
const runCounted = 2

// maxTotal bounds the tokens of a statement: the parser takes some 150 bytes for each, on the C
// side and ours together.
const maxTotal = 2_000_000

// MaxTokensCeiling is the highest limit for the nesting of tokens: the parser's C stack was measured to hold as many.
const MaxTokensCeiling = 2_500 // 10,000 is protobuf's own limit of nesting; a token takes up to four

// caseTokens is what one CASE counts: it takes four levels of protobuf messages, an operator two.
const caseTokens = 4

// Guard refuses a statement before it reaches the C parser, which recurses over the tree that it
// builds and kills the process where that is too deep: there is no stack check in it, and no
// recover from a C stack overrun.
//
// The guard bounds the depth of the tree from the tokens alone. Whatever makes the tree deeper
// by one is counted; what can only stand beside each other is not added up: members of a comma
// list (rows of VALUES, an IN list), the terms between AND and OR, statements. What the text
// counts is a bound for valid statements only; an invalid one never becomes a tree.
func Guard(sql string, stdStrings bool, maxTokens int) *Error {
	g := guardian{Lexer: Lexer{SQL: sql, StdStrings: stdStrings}, max: maxTokens, levels: make([]bracket, 1, 16)}
	return g.run()
}

// bracket is one open parenthesis or bracket, and below them all the statement itself.
//
// Its depth is sets + max over comma segments of (links + max over terms of (chain + inner)).
type bracket struct {
	chain int     // operators, casts … in this term: each may hold all before or behind it
	inner int     // the deepest bracket closed in this term
	terms int     // the deepest term of this segment before this one
	links int     // joins, CASE, and the AND of a BETWEEN, of this segment, and levels of AND and OR: they hold terms
	open  int     // BETWEEN whose AND has not come
	flat  [2]bool // whether a level of AND, and one of OR, is counted
	lists int     // the deepest segment before this one
	sets  int     // UNION, INTERSECT, EXCEPT: they hold comma lists
	whole int     // the deepest statement before this one

	nested int // this bracket and those around it, as maxDepth counts them
}

type guardian struct {
	Lexer
	max    int
	open   int // the sum of the open levels, without the closed brackets in them
	parens int // how many "(" end the tokens so far
	levels []bracket
}

func (g *guardian) run() *Error {
	points, total, after := 0, 0, TokEnd
	for tok := g.Next(); tok != TokEnd; tok = g.Next() {
		if total++; total > maxTotal {
			return g.refuse(fmt.Sprintf("It has more than %d tokens.", maxTotal))
		}
		if g.parens++; g.SQL[g.Start] != '(' {
			g.parens = 0
		}
		switch tok {
		case TokPoint:
			if points++; points > 3 { // a.b.c.d is one name
				g.count(1)
			}
		case TokOperator, tokCast:
			g.count(1)
		case TokSelf:
			g.self(g.SQL[g.Start])
			if g.top().nested > maxDepth {
				return g.refuse(fmt.Sprintf("More than %d brackets hold each other.", maxDepth))
			}
		case TokWord:
			if after != TokPoint {
				g.word()
			}
		}
		if tok != TokPoint && tok != TokWord && tok != TokQuoted {
			points = 0
		}
		if g.open > g.max {
			return g.tooDeep()
		}
		after = tok
	}
	for len(g.levels) > 1 {
		g.close()
	}
	if g.top().depth() > g.max {
		return g.tooDeep()
	}
	return nil
}

func (g *guardian) top() *bracket { return &g.levels[len(g.levels)-1] }

func (g *guardian) count(n int) {
	g.top().chain += n
	g.open += n
}

// self opens or closes a bracket, or ends a segment or statement.
func (g *guardian) self(c byte) {
	l := g.top()
	switch c {
	case '(', '[':
		if c == '[' {
			g.count(1) // a subscript holds what it stands behind
		}
		g.open++
		g.levels = append(g.levels, bracket{nested: l.nested})
		if g.parens <= runCounted {
			g.top().nested++
		}
	case ')', ']':
		if len(g.levels) > 1 {
			g.close()
		}
	case ',':
		g.open -= l.chain + l.links
		l.endSegment()
	case ';':
		g.open -= l.chain + l.links + l.sets
		l.endStatement()
	}
}

// close ends the top level, which becomes an inner one of the level below.
func (g *guardian) close() {
	l := g.top()
	g.open -= l.chain + l.links + l.sets + 1
	depth := l.depth() + 1
	g.levels = g.levels[:len(g.levels)-1]
	g.top().inner = max(g.top().inner, depth)
}

// link ends a term, and counts what holds it together with the next one.
func (g *guardian) link(n int) {
	l := g.top()
	g.open += n - l.chain
	l.endTerm()
	l.links += n
}

// level gives what one more AND (0) or OR (1) counts. The parser makes one node of a AND b AND c, and no operator but NOT, CASE and BETWEEN holds an AND
// without brackets: so the first one counts for all of its kind, up to the next CASE or END.
func (l *bracket) level(kind int) int {
	if l.flat[kind] {
		return 0
	}
	l.flat[kind] = true
	return 1
}

func (l *bracket) endTerm() {
	l.terms = max(l.terms, l.chain+l.inner)
	l.chain, l.inner = 0, 0
}

func (l *bracket) endSegment() {
	l.endTerm()
	l.lists = max(l.lists, l.links+l.terms)
	l.links, l.terms, l.open, l.flat = 0, 0, 0, [2]bool{}
}

func (l *bracket) endStatement() {
	l.endSegment()
	l.whole = max(l.whole, l.sets+l.lists)
	l.sets, l.lists = 0, 0
}

// depth is the depth of the level, which ends with it.
func (l *bracket) depth() int {
	l.endStatement()
	return l.whole
}

// word counts a keyword that makes the tree deeper.
func (g *guardian) word() {
	size := g.Pos - g.Start
	if size < 2 || size > 9 {
		return
	}
	var buf [9]byte
	for i := range size {
		buf[i] = Lower(g.SQL[g.Start+i])
	}
	l := g.top()
	switch string(buf[:size]) {
	case "not", "is", "isnull", "notnull", "like", "ilike", "similar", "in", "at", "collate", "operator", "overlaps":
		g.count(1)
	case "between":
		g.count(1)
		l.open++
	case "and":
		if l.open > 0 {
			l.open-- // what follows may hold the whole BETWEEN
		} else {
			g.link(l.level(0))
		}
	case "or":
		g.link(l.level(1))
	case "join":
		g.link(1)
	case "case":
		g.open += caseTokens
		l.links += caseTokens
		l.flat = [2]bool{}
	case "end":
		l.flat = [2]bool{}
	case "union", "intersect", "except":
		g.open += 1 - l.chain - l.links
		l.endSegment()
		l.sets++
	}
}

func (g *guardian) tooDeep() *Error {
	return g.refuse(fmt.Sprintf("More than %d operators, casts, joins and brackets hold each other.", g.max))
}

func (g *guardian) refuse(detail string) *Error {
	return &Error{
		Code:     "54001",
		Message:  "stack depth limit exceeded",
		Detail:   detail,
		Hint:     "Use = ANY (ARRAY[…]), a VALUES list, COPY, or several statements.",
		Position: 1 + utf8.RuneCountInString(g.SQL[:g.Start]),
	}
}
