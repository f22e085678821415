package firing

import (
	"slices"
	"strings"

	"shardproxy/topology"
)

// IsStatementTrigger reports whether the outermost line of a context names a function that a statement on tables only fires FOR EACH STATEMENT.
// A trigger with transition tables does not count: on each shard it speaks of other rows.
func IsStatementTrigger(schema *topology.Schema, tables []*topology.Table, context string) (is bool) {
	context = context[strings.LastIndexByte(context, '\n')+1:]
	if !strings.Contains(context, "()") || !schema.Fires() {
		return false
	}
	var reached []*topology.Table
	for _, table := range schema.Referring(tables) {
		reached = append(reached, schema.WithParts(table)...)
	}
	for _, table := range schema.Special() {
		if len(reached) > 0 && !slices.Contains(reached, table) {
			continue
		}
		for _, t := range table.Fires {
			if !namesFunction(context, t.Function.Name) {
				continue
			}
			if t.Each || len(t.Passed) > 0 {
				return false
			}
			is = true
		}
	}
	return is
}

// namesFunction reports whether a line of a context, such as "PL/pgSQL function audit.log() line 3 at RAISE", names a function without arguments.
func namesFunction(context, name string) bool {
	signature, _, _ := strings.Cut(context, "()")
	return strings.HasSuffix(signature, " "+name) || strings.HasSuffix(signature, "."+name) || strings.HasSuffix(signature, topology.Identifier(name))
}
