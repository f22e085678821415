package router

import (
	"slices"

	"shardproxy/router/copydata"
)

// CopyStmt is COPY … FROM STDIN or TO STDOUT of a table or query, taken apart. Its Table is nil for COPY (query) TO.
type CopyStmt struct {
	copydata.Layout
	Query    Span   // the query's place in the text, where it is to be planned by itself: it needs several shards
	From     bool   // FROM STDIN
	Encoding string // of the data, "" for the session's client_encoding
	// Nowhere: the shard key is not copied, is NOT NULL and has no default. No row can be stored, which any
	// one shard will say of the first one.
	Nowhere bool

	Finder *Finder // FROM STDIN: finds the rows with which the new ones are co-located, nil if these are placed by their shard key alone

	Draws []Draw // FROM STDIN: the numbers of sequences for the columns Layout.Drawn
	list  int    // where the list of columns begins

	omitted    []int  // FROM STDIN: the columns that take their defaults, if the proxy can add values to the rows
	TimesQuery string // gives a row for each of Layout.Times: the value, and whether it is NULL
}

// Computes reports whether the rows need defaults that a shard has to compute.
func (c *CopyStmt) Computes() bool {
	return slices.ContainsFunc(c.Draws, func(d Draw) bool { return d.Verb != DrawNext && d.Sequence != RandomUUID })
}

// Filled is the text of a COPY of which the shards are given the numbers of sequences too.
func (c *CopyStmt) Filled(sql string) string {
	if len(c.Drawn) == 0 {
		return sql
	}
	list := ""
	for _, i := range c.Drawn {
		list += identifier(c.Table.Columns[i].Name) + ", "
	}
	return sql[:c.list] + list + sql[c.list:]
}
