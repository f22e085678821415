package sqltext

import (
	"strconv"
	"strings"
)

const (
	shapeMax = 500 // bytes: enough to recognise a statement, and little beside its plan
	// Cut ends a shape that was too long.
	Cut = "…"
)

// Shape returns a statement as it may be shown to operators: without comments, and with a parameter in place of each
// literal. params is the highest $n that the statement has already.
func Shape(sql string, stdStrings bool, params int) string {
	var b strings.Builder
	lx := Lexer{SQL: sql, StdStrings: stdStrings}
	for tok := lx.Next(); tok != TokEnd; tok = lx.Next() {
		text := sql[lx.Start:lx.Pos]
		if text == ";" {
			continue
		}
		if tok.Literal() || tok == tokJunk || tok == TokOpen {
			params++
			text = "$" + strconv.Itoa(params)
		}
		if lx.blank && b.Len() > 0 {
			b.WriteByte(' ')
		}
		if b.Len()+len(text) > shapeMax {
			b.WriteString(Cut)
			break
		}
		b.WriteString(text)
	}
	return strings.ToValidUTF8(b.String(), "\uFFFD")
}
