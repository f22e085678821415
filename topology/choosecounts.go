package topology

import (
	"slices"
	"strings"
)

// Logs and counters are written by requests that otherwise only read. As a reference table, each would make such a request write on all shards.
var (
	countingEndings  = []string{"log", "history", "audit", "statistic", "stat", "counter", "metric"}
	countingPrefixes = []string{"analytics", "statistics", "stats"} // as Django names the tables of one application
)

// countingKey returns the shard key for a log or a table of counters that has no link, "" for any other table. Counters with one row for each product
// are found by that product, so a unique column that refers to something goes before the table's own key.
func countingKey(t *Table, fit []Column) string {
	name := singular(t.Name)
	prefix, _, _ := strings.Cut(name, "_")
	counts := slices.Contains(countingEndings, lastWord(name)) || slices.Contains(countingPrefixes, prefix) && !isList(t)
	if !counts || strings.Contains(name, "migration") || strings.Contains(name, "schema") { // tools lock such a history, and write it rarely
		return ""
	}
	for _, column := range fit {
		if alone := []string{column.Name}; column.NotNull && stem(column.Name) != "" && t.HasUnique(alone) {
			return column.Name
		}
	}
	return ownKey(t, fit)
}
