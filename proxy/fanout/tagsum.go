package fanout

import (
	"strconv"

	"shardproxy/wire"
)

// TagSum adds up the command tags of several shards.
type TagSum struct {
	verb    string
	rows    int64
	counted bool // the tag has a number of rows
}

// Add adds the command tag of one shard.
func (t *TagSum) Add(tag string) {
	verb, rows, counted := wire.SplitTag(tag)
	t.verb, t.counted = verb, counted
	t.rows += rows
}

// String returns the command tag for the client.
func (t *TagSum) String() string {
	if !t.counted {
		return t.verb
	}
	return t.verb + " " + strconv.FormatInt(t.rows, 10)
}
