package backend

import "strconv"

// ParseUint reads a number that a shard has sent as text. Any other text gives 0.
func ParseUint(s string) uint64 {
	n, _ := strconv.ParseUint(s, 10, 64)
	return n
}

// ParseInt reads a bigint that PostgreSQL has written.
func ParseInt(text string) int64 {
	n, _ := strconv.ParseInt(text, 10, 64)
	return n
}
