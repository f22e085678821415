package router

import (
	"slices"
	"strconv"
	"strings"

	"shardproxy/router/sqltext"
)

// Arm is one query of a Union.
type Arm struct {
	Text         // its Params do not have the values
	Values  bool // behind Params it takes the values of a narrowed scan
	Columns []Column
}

// Union returns one query with the rows of several, so that one snapshot serves all. A row has the number of its arm, and then the columns of all arms: those
// of the other arms are NULL. Behind its Params the query takes the values of each narrowed arm.
func Union(arms []Arm) Text {
	var union Text
	for _, arm := range arms {
		union.Params = append(union.Params, arm.Params...)
	}
	slices.Sort(union.Params)
	union.Params = slices.Compact(union.Params)

	var sql strings.Builder
	count := len(union.Params)
	for i, arm := range arms {
		numbers := make([]int, len(arm.Params), len(arm.Params)+1)
		for k, p := range arm.Params {
			numbers[k], _ = slices.BinarySearch(union.Params, p)
		}
		if arm.Values {
			numbers = append(numbers, count)
			count++
		}
		if i > 0 {
			sql.WriteString(" UNION ALL ")
		}
		sql.WriteString("SELECT " + strconv.Itoa(i))
		writeNulls(&sql, arms[:i])
		sql.WriteString(", q.*")
		writeNulls(&sql, arms[i+1:])
		sql.WriteString(" FROM (")
		writeRenumbered(&sql, arm.SQL, numbers)
		sql.WriteString(") AS q")
	}
	union.SQL = sql.String()
	return union
}

// writeNulls writes a NULL for each column of some arms. PostgreSQL would take two without a type for texts.
func writeNulls(sql *strings.Builder, arms []Arm) {
	for _, arm := range arms {
		for _, c := range arm.Columns {
			sql.WriteString(", NULL::" + c.Type)
		}
	}
}

// writeRenumbered writes a text that the proxy has made, with other numbers (0-based) for its parameters.
func writeRenumbered(sql *strings.Builder, text string, numbers []int) {
	lx, written := sqltext.Lexer{SQL: text, StdStrings: true}, 0
	for token := lx.Next(); token != sqltext.TokEnd; token = lx.Next() {
		if token != sqltext.TokParam {
			continue
		}
		if n, err := strconv.Atoi(text[lx.Start+1 : lx.Pos]); err == nil && 0 < n && n <= len(numbers) {
			sql.WriteString(text[written:lx.Start] + "$" + strconv.Itoa(numbers[n-1]+1))
			written = lx.Pos
		}
	}
	sql.WriteString(text[written:])
}
