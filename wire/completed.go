package wire

import (
	"strings"
	"sync/atomic"

	"shardproxy/internal/weight"
)

// Tally counts statements.
type Tally struct {
	Statements atomic.Int64
	Cost       atomic.Int64 // the sum of their weights: see TagWeight
}

// tagBytes is how many bytes of a CommandComplete, head included, TagWeight needs.
const tagBytes = headSize + len("PREPARE ")

// endsStatement reports whether a server ends a statement with a message of this type.
func endsStatement(typ byte) bool { return typ == 'C' || typ == 'E' }

// count adds to Completed if m ends a statement. m has at least the first tagBytes of a message, or all of it.
func (s *Stream) count(m []byte) {
	if s.Completed == nil || !endsStatement(m[0]) {
		return
	}
	cost := int64(weight.Read)
	if m[0] == 'C' {
		cost = TagWeight(string(m[headSize:min(len(m), tagBytes)]))
	}
	if cost > 0 {
		s.Completed.Statements.Add(1)
		s.Completed.Cost.Add(cost)
	}
}

// TagWeight returns the weight of a statement by the beginning of its command tag. BEGIN, START TRANSACTION, COMMIT and SET have none.
func TagWeight(tag string) int64 {
	verb, _, more := strings.Cut(strings.TrimSuffix(tag, "\x00"), " ")
	if more && (verb == "PREPARE" || verb == "COMMIT") {
		return weight.Phase
	}
	switch verb {
	case "BEGIN", "START", "COMMIT", "SET":
		return 0
	case "INSERT", "UPDATE", "DELETE", "MERGE":
		return weight.Write
	}
	return weight.Read
}
