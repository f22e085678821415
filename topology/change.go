package topology

import (
	"fmt"
	"strings"
)

// Change is one edit of the map. It names shards, nodes and borders of ranges, but never a ShardID. So it can be stored
// and sent, and every proxy can apply it to the snapshot of the epoch before. String describes the change for people.
type Change interface {
	fmt.Stringer
	apply(d *draft) error
	encode(dst []byte) []byte // the kind and the fields
}

// AddShard adds a shard that owns nothing yet.
type AddShard struct{ Shard Shard }

// RemoveShard removes a shard that owns nothing any more.
type RemoveShard struct{ Name string }

// SetShardState drains a shard, or ends the draining.
type SetShardState struct {
	Name  string
	State ShardState
}

// AddNode adds a replica to a shard.
type AddNode struct {
	Shard string
	Node  Node
}

// RemoveNode removes a replica from a shard. The role of Node does not matter.
type RemoveNode struct {
	Shard string
	Node  Node
}

// SetPrimary makes a node of a shard its primary, and the primary a replica. The role of Node does not matter.
type SetPrimary struct {
	Shard string
	Node  Node
}

// SetTable sets the rule of one table. The table is sharded by Column, or it is a Reference table. With neither, the
// rule is removed: then the rules for columns and for unlisted tables decide.
type SetTable struct {
	Table     TableName
	Column    string
	Reference bool
}

// SetRules replaces all rules.
type SetRules struct{ Rules KeyRules }

// MoveRange gives [Start, End) to a shard. End == 0 is the end of the ring. The ranges are cut at these two borders.
// Neighbours that then have the same owner are joined.
type MoveRange struct {
	Start, End KeyHash
	Shard      string
}

// SplitRange cuts the range that contains At. The two parts can then be moved, watched and counted separately.
type SplitRange struct{ At KeyHash }

// MergeRange joins the two ranges that meet at At. Both must have the same owner.
type MergeRange struct{ At KeyHash }

// Batch has several changes, at most BatchMax, that make one epoch. Either all are made, or none.
type Batch []Change

// BatchMax bounds how long each proxy works on a batch: some seconds if there are 100,000 shards.
const BatchMax = 10_000

func (c AddShard) String() string {
	nodes := make([]string, len(c.Shard.Nodes))
	for i, n := range c.Shard.Nodes {
		nodes[i] = fmt.Sprintf("%v %v", n.Role, n)
	}
	verb := "add"
	if c.Shard.State == ShardJoining {
		verb = "begin to add"
	}
	return fmt.Sprintf("%s shard %s (%s)", verb, c.Shard.Name, strings.Join(nodes, ", "))
}

func (c RemoveShard) String() string { return "remove shard " + c.Name }

func (c SetShardState) String() string {
	switch c.State {
	case ShardActive:
		return "activate shard " + c.Name
	case ShardDraining:
		return "drain shard " + c.Name
	}
	return fmt.Sprintf("set shard %s to state %v", c.Name, c.State)
}

func (c AddNode) String() string {
	return fmt.Sprintf("add %v %v to shard %s", c.Node.Role, c.Node, c.Shard)
}

func (c RemoveNode) String() string {
	return fmt.Sprintf("remove node %v from shard %s", c.Node, c.Shard)
}

func (c SetPrimary) String() string {
	return fmt.Sprintf("make %v the primary of shard %s", c.Node, c.Shard)
}

func (c SetTable) String() string {
	switch {
	case c.Column == SingleKey:
		return fmt.Sprintf("keep the rows of %v on the first shard", c.Table)
	case c.Column != "":
		return fmt.Sprintf("shard table %v by %s", c.Table, c.Column)
	case c.Reference:
		return fmt.Sprintf("make %v a reference table", c.Table)
	}
	return fmt.Sprintf("remove the rule of table %v", c.Table)
}

func (c SetRules) String() string {
	return fmt.Sprintf("set the rules of all tables: %d sharded, %d reference, %d columns",
		len(c.Rules.Explicit), len(c.Rules.Reference), len(c.Rules.Columns))
}

func (c MoveRange) String() string {
	end := "end of the ring"
	if c.End != 0 {
		end = hexHash(c.End)
	}
	return fmt.Sprintf("move [%016x, %s) to shard %s", uint64(c.Start), end, c.Shard)
}

func (c SplitRange) String() string { return fmt.Sprintf("split at %016x", uint64(c.At)) }
func (c MergeRange) String() string { return fmt.Sprintf("merge at %016x", uint64(c.At)) }

// textMax is how many changes of a batch String lists.
const textMax = 10

func (c Batch) String() string {
	var b strings.Builder
	for i, change := range c {
		if i == textMax {
			fmt.Fprintf(&b, "; and %d more", len(c)-i)
			break
		}
		if i > 0 {
			b.WriteString("; ")
		}
		fmt.Fprint(&b, change)
	}
	return b.String()
}
