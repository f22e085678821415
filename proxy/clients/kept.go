package clients

import "strings"

// Kept says which state keeps a session on its backend.
type Kept uint8

const (
	KeepsState   Kept = 1 << iota // advisory locks, LISTEN and the like: up to DISCARD ALL
	KeepsCursors                  // cursors WITH HOLD
	KeepsObjects                  // temporary objects
)

func (k Kept) String() string {
	var list []string
	for i, name := range []string{"locks or LISTEN", "cursors", "temporary tables"} {
		if k&(1<<i) != 0 {
			list = append(list, name)
		}
	}
	return strings.Join(list, ", ")
}
