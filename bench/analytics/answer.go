package main

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// answer is the result of a query, with values in PostgreSQL's text format.
type answer struct {
	columns []column
	rows    []row
}

type column struct {
	name     string
	oid      uint32
	modifier int32
}

// row has quoted values, and NULL without quotes.
type row []string

func newRow(values [][]byte) row {
	r := make(row, len(values))
	for i, value := range values {
		if r[i] = "NULL"; value != nil {
			r[i] = strconv.Quote(string(value))
		}
	}
	return r
}

func (r row) String() string { return strings.Join(r, ", ") }

var (
	finalOrder = regexp.MustCompile(`ORDER BY\s+([^()]+)$`)
	finalLimit = regexp.MustCompile(`LIMIT\s+(\d+)[;\s]*$`)
)

// withTies returns the query that also has the rows that tie with the last row within its LIMIT.
func (q query) withTies() string {
	return finalLimit.ReplaceAllString(q.sql, "FETCH FIRST $1 ROWS WITH TIES")
}

// sortColumns returns the positions of the columns in the final ORDER BY, which must name columns of the result.
func (q query) sortColumns(columns []column) (positions []int, err error) {
	order := finalOrder.FindStringSubmatch(q.sql)
	if order == nil {
		return nil, nil
	}
	for item := range strings.SplitSeq(order[1], ",") {
		name := strings.TrimSuffix(strings.Fields(item)[0], ";")
		i := slices.IndexFunc(columns, func(c column) bool { return c.name == name })
		if i < 0 {
			return nil, fmt.Errorf("ORDER BY %s names no column of the result", name)
		}
		positions = append(positions, i)
	}
	return positions, nil
}

// compare returns the first difference between got and want. Rows that tie may come in any order, and each row must be one of candidates:
// the rows of want, or those of withTies.
func (q query) compare(got, want answer, candidates []row) error {
	if !slices.Equal(got.columns, want.columns) {
		return fmt.Errorf("the columns are %v, want %v", got.columns, want.columns)
	}
	if len(got.rows) != len(want.rows) {
		return fmt.Errorf("%d rows, want %d", len(got.rows), len(want.rows))
	}
	sorted, err := q.sortColumns(want.columns)
	if err != nil {
		return err
	}
	unused := make(map[string]int)
	for _, r := range candidates {
		unused[r.String()]++
	}
	for i, r := range got.rows {
		unused[r.String()]--
		if unused[r.String()] < 0 || slices.ContainsFunc(sorted, func(c int) bool { return r[c] != want.rows[i][c] }) {
			return fmt.Errorf("row %d is (%v), want (%v)", i+1, r, want.rows[i])
		}
	}
	return nil
}
