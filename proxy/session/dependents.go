package session

import (
	"slices"
	"strings"

	"shardproxy/topology"
	"shardproxy/wire"
)

// rewordDependents changes the error of a DROP whose detail names the foreign key from the keys of a table to the table. It names the foreign keys that lead to these
// keys instead, and reports whether it has changed the error.
func (s *conversation) rewordDependents(e *wire.Error) bool {
	if !strings.Contains(e.Detail, topology.HereSuffix+`" depends on `) {
		return false
	}
	schema := s.currentSchema()
	var lines []string
	for line := range strings.SplitSeq(e.Detail, "\n") {
		_, rest, _ := strings.Cut(line, " on table "+topology.IndexSchema+`."`)
		keys, object, ok := strings.Cut(rest, topology.HereSuffix+`" depends on `)
		if !ok {
			lines = append(lines, line)
			continue
		}
		from := len(lines)
		for _, t := range schema.Tables {
			for i := range t.ForeignKeys {
				if parent := schema.ParentOf(&t.ForeignKeys[i]); parent != nil && parent.HoldsKeys() && parent.Name == keys {
					lines = append(lines, "constraint "+t.ForeignKeys[i].Name+" on table "+strings.TrimPrefix(t.Schema+"."+t.Name, "public.")+" depends on "+object)
				}
			}
		}
		slices.Sort(lines[from:])
	}
	e.Detail = strings.Join(lines, "\n")
	return true
}
