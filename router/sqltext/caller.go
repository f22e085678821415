package sqltext

import (
	"strconv"
	"strings"
)

// The keys by which sqlcommenter names the span that has sent a statement: /*traceparent='…',tracestate='…'*/.
const (
	parentKey = "traceparent='"
	stateKey  = "tracestate='"
)

// FindCaller returns where the values of traceparent and tracestate are in the first comment that has the former. A
// span is empty if there is no such value.
func FindCaller(sql string, stdStrings bool) (parent, state Span) {
	if !strings.Contains(sql, parentKey) {
		return Span{}, Span{}
	}
	lx := Lexer{SQL: sql, StdStrings: stdStrings}
	for {
		from := lx.Pos
		tok := lx.Next()
		if parent = valueOf(sql[:lx.Start], from, parentKey); parent.End > 0 { // only blanks and comments are between tokens
			return parent, valueOf(sql[:lx.Start], from, stateKey)
		}
		if tok == TokEnd {
			return Span{}, Span{}
		}
	}
}

// valueOf finds the value of a key in text[from:]. A value is ASCII, and cannot begin or end a comment.
func valueOf(text string, from int, key string) Span {
	_, value, _ := strings.Cut(text[from:], key)
	size := strings.IndexFunc(value, func(c rune) bool { return c <= ' ' || c > '~' || strings.ContainsRune("'*/", c) })
	if size <= 0 || value[size] != '\'' {
		return Span{}
	}
	return Span{len(text) - len(value), len(text) - len(value) + size}
}

// WithoutCaller returns the statement with zeros in place of the values of FindCaller, so that it is the same for all
// callers. Positions in the text stay as they are.
func WithoutCaller(sql string, stdStrings bool) string {
	parent, state := FindCaller(sql, stdStrings)
	for _, s := range []Span{parent, state} {
		if s.End > 0 {
			sql = sql[:s.Start] + strings.Repeat("0", s.End-s.Start) + sql[s.End:]
		}
	}
	return sql
}

// Outline returns the first word of a statement in upper case, and its Shape. The shape of a statement that is not
// Plannable is only that word: its values may be words, as in SET app.user = alice.
func Outline(sql string, stdStrings bool) (word, shape string) {
	params := 0
	lx := Lexer{SQL: sql, StdStrings: stdStrings}
	for tok := lx.Next(); tok != TokEnd; tok = lx.Next() {
		switch text := sql[lx.Start:lx.Pos]; {
		case tok == TokWord && word == "":
			word = strings.Clone(strings.ToUpper(text[:min(len(text), len("CHECKPOINT"))])) // no command has a longer name
		case tok == TokParam:
			n, _ := strconv.Atoi(text[1:])
			params = max(params, n)
		}
	}
	if !Plannable(sql, stdStrings) {
		return word, word
	}
	return word, Shape(sql, stdStrings, params)
}
