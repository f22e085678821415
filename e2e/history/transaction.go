package history

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// List is the key of a list.
type List int64

// Lists holds the numbers of some lists.
type Lists map[List][]int64

// Outcome is what the client was told of a transaction.
type Outcome uint8

// The final lists decide an Unknown outcome.
const (
	Aborted Outcome = iota
	Committed
	Unknown
)

// Statement is one read of any number of lists, or else one append.
type Statement struct {
	Read   Lists // nil for an append
	List   List
	Number int64 // no other append has it
}

// Transaction has all appends that the client has sent, and all reads that were answered, in their order.
type Transaction struct {
	Name       string
	Statements []Statement
	Outcome    Outcome
}

// String gives the name and the statements. Of a list that was read it gives the length and the last number.
func (t *Transaction) String() string {
	var statements []string
	for _, s := range t.Statements {
		text := fmt.Sprintf("append %d to list %d", s.Number, s.List)
		if s.Read != nil {
			text = "read"
		}
		for _, list := range slices.Sorted(maps.Keys(s.Read)) {
			numbers := s.Read[list]
			text += fmt.Sprintf(" %d:%d%v", list, len(numbers), numbers[max(0, len(numbers)-1):])
		}
		statements = append(statements, text)
	}
	return fmt.Sprintf("%s (%s)", t.Name, strings.Join(statements, "; "))
}
