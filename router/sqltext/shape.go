package sqltext

import (
	"math"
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
	return shape(sql, stdStrings, params, shapeMax)
}

// WholeShape is Shape without a limit, so that the result can be planned.
func WholeShape(sql string, stdStrings bool) string {
	params, lx := 0, Lexer{SQL: sql, StdStrings: stdStrings}
	for tok := lx.Next(); tok != TokEnd; tok = lx.Next() {
		if sql[lx.Start] == '$' {
			n, _ := strconv.Atoi(sql[lx.Start+1 : lx.Pos]) // 0 for a text in dollar quotes
			params = max(params, n)
		}
	}
	return shape(sql, stdStrings, params, math.MaxInt)
}

func shape(sql string, stdStrings bool, params, bytesMax int) string {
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
		if b.Len()+len(text) > bytesMax {
			b.WriteString(Cut)
			break
		}
		b.WriteString(text)
	}
	return strings.ToValidUTF8(b.String(), "\uFFFD")
}
