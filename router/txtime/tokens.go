package txtime

import (
	"slices"
	"strings"

	"shardproxy/router/sqltext"
)

type token struct {
	sqltext.Span
	kind sqltext.Token
	last int // the token that closes this bracket; for any other token, the token itself
}

// tokens is a text that is cut into tokens. A position outside of the list matches no word.
type tokens struct {
	sql  string
	list []token
}

// lex returns no tokens if the brackets do not match: a shard reports that error.
func lex(sql string, stdStrings bool) tokens {
	var list []token
	var open []int
	lx := sqltext.Lexer{SQL: sql, StdStrings: stdStrings}
	for kind := lx.Next(); kind != sqltext.TokEnd; kind = lx.Next() {
		switch sql[lx.Start] {
		case '(', '[':
			open = append(open, len(list))
		case ')', ']':
			if len(open) == 0 {
				return tokens{}
			}
			list[open[len(open)-1]].last, open = len(list), open[:len(open)-1]
		}
		list = append(list, token{sqltext.Span{Start: lx.Start, End: lx.Pos}, kind, len(list)})
	}
	if len(open) > 0 {
		return tokens{}
	}
	return tokens{sql, list}
}

func (t *tokens) text(i int) string {
	if i < 0 || i >= len(t.list) {
		return ""
	}
	return t.sql[t.list[i].Start:t.list[i].End]
}

// is reports whether token i is one of these keywords or signs. Behind a point, a keyword is a name.
func (t *tokens) is(i int, words ...string) bool {
	text := t.text(i)
	return slices.ContainsFunc(words, func(word string) bool { return len(word) == len(text) && strings.EqualFold(word, text) }) && t.text(i-1) != "."
}

// name returns token i as PostgreSQL stores a name, or "" if the token is no name.
func (t *tokens) name(i int) string {
	switch text := t.text(i); {
	case text == "":
	case t.list[i].kind == sqltext.TokWord:
		lower := []byte(text)
		for k := range lower {
			lower[k] = sqltext.Lower(lower[k])
		}
		return string(lower)
	case t.list[i].kind == sqltext.TokQuoted:
		return strings.ReplaceAll(text[1:len(text)-1], `""`, `"`)
	}
	return ""
}

// qualified reads a name that may have a schema, and returns the position behind the name.
func (t *tokens) qualified(i int) (schema, name string, end int) {
	for t.is(i+1, ".") {
		schema, i = t.name(i), i+2
	}
	return schema, t.name(i), i + 1
}

// find returns the first of these words from token i on, outside of inner brackets. Without such a word, find returns the end of the bracket or statement.
func (t *tokens) find(i int, words ...string) int {
	for ; i < len(t.list) && !t.is(i, ")", "]", ";"); i = t.list[i].last + 1 {
		if t.is(i, words...) && t.beginsClause(i) {
			break
		}
	}
	return i
}

// beginsClause reports false for a keyword that is a label, or a part of IS DISTINCT FROM, DISTINCT ON or WITHIN GROUP.
func (t *tokens) beginsClause(i int) bool {
	return t.is(i, "select", "values") || !t.is(i-1, "as", "distinct", "within")
}

// items returns the first token of each item in a list with commas, which stands from token i up to token end.
func (t *tokens) items(i, end int) (starts []int) {
	for ; i < end; i = t.find(i, ",") + 1 {
		starts = append(starts, i)
	}
	return starts
}

// itemsIn is items for the bracket at token i.
func (t *tokens) itemsIn(i int) []int { return t.items(i+1, t.list[i].last) }
