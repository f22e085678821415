package router

import (
	"strconv"
	"strings"

	"shardproxy/router/sqltext"
)

// insertText is what one pass over the text of an INSERT … VALUES finds.
type insertText struct {
	rows   []Span // with their parentheses
	params []paramSpan
}

// paramSpan is a parameter in a text.
type paramSpan struct {
	Span
	number int // 0-based
}

// readInsert reads the text of a statement for the INSERT whose table stands behind from. That may be in WITH.
func readInsert(a *Args, from int) *insertText {
	lx := sqltext.Lexer{SQL: a.SQL, StdStrings: a.stdStrings(), Pos: from}
	found, rows := &insertText{}, rowFinder{into: from > 0}
	for tok := lx.Next(); tok != sqltext.TokEnd; tok = lx.Next() {
		if tok == sqltext.TokParam {
			found.addParam(&lx)
		}
		if !rows.ended {
			rows.take(&lx, tok)
		}
	}
	found.rows = rows.rows
	return found
}

// readParams finds the parameters in a statement that the proxy has written.
func readParams(sql string) []paramSpan {
	lx, found := sqltext.Lexer{SQL: sql, StdStrings: true}, insertText{}
	for tok := lx.Next(); tok != sqltext.TokEnd; tok = lx.Next() {
		if tok == sqltext.TokParam {
			found.addParam(&lx)
		}
	}
	return found.params
}

func (t *insertText) addParam(lx *sqltext.Lexer) {
	if number, err := strconv.Atoi(lx.SQL[lx.Start+1 : lx.Pos]); err == nil {
		t.params = append(t.params, paramSpan{Span{Start: lx.Start, End: lx.Pos}, number - 1})
	}
}

// stdStrings reports whether the literals were read with standard_conforming_strings on.
func (a *Args) stdStrings() bool {
	for _, l := range a.Literals {
		if a.SQL[l.Start] == '\'' {
			return l.Kind != sqltext.Escape
		}
	}
	return true
}

// rowFinder finds the rows of INSERT … VALUES among the tokens of the statement: they follow the first word VALUES that stands outside of
// parentheses and is not itself a name. The parentheses of INSERT INTO t (VALUES …) do not count.
type rowFinder struct {
	rows   []Span
	ended  bool // no more rows follow
	inRows bool
	begun  bool // the last token is VALUES
	name   bool // the last token says that a name follows
	depth  int  // of parentheses
	start  int  // the position of the outermost open parenthesis
	into   bool // the table of the INSERT stands before
	opened int  // parentheses that open directly before the next token
	inner  bool // the last token is VALUES, directly behind all parentheses that are open
}

// take reads the next token.
func (f *rowFinder) take(lx *sqltext.Lexer, tok sqltext.Token) {
	c := lx.SQL[lx.Start]
	opens := tok == sqltext.TokSelf && c == '('
	if opens && f.inner {
		f.depth, f.begun = 0, true
	}
	f.inner = f.into && f.opened > 0 && f.opened == f.depth && tok == sqltext.TokWord && strings.EqualFold(lx.SQL[lx.Start:lx.Pos], "values")
	if f.opened++; !opens {
		f.opened = 0
	}
	switch {
	case opens:
		f.inRows = f.inRows || f.begun
		if f.depth == 0 {
			f.start = lx.Start
		}
		f.depth++
	case tok == sqltext.TokSelf && c == ')':
		if f.depth--; f.depth == 0 && f.inRows {
			f.rows = append(f.rows, Span{Start: f.start, End: lx.Pos})
		}
		f.ended = f.depth < 0 // the INSERT is in WITH
	case f.depth > 0:
	case f.inRows && tok == sqltext.TokSelf && c == ',':
	case f.inRows:
		f.ended = true
	case f.begun:
		f.begun = false
	}
	if f.depth != 0 || f.inRows {
		return
	}
	word := ""
	if tok == sqltext.TokWord {
		word = strings.ToLower(lx.SQL[lx.Start:lx.Pos])
	}
	f.begun = word == "values" && !f.name
	f.into = f.into || word == "into"
	f.name = tok == sqltext.TokPoint || tok == sqltext.TokSelf && c == ',' || word == "into" || word == "as" || word == "with" || word == "recursive"
}
