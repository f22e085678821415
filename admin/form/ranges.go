package form

import (
	"math"
	"strconv"
	"strings"

	"shardproxy/topology"
)

const (
	aShard = "the name of the shard"
	aRange = "the first hash of a range"
)

// Split cuts a shard or a range in parts.
type Split struct {
	Shard  string
	Range  *Hash // its first hash; nil: a shard is split
	At     *Hash // where the second part begins; nil: the parts are equal
	Into   *int  // number of parts; nil: two
	BySize bool
	To     []string // shards for the parts after the first; none: nothing moves
}

// Name implements Command.
func (c *Split) Name() string { return "SPLIT" }

// Arguments implements Command.
func (c *Split) Arguments(f Form) {
	switch {
	case f.Word("SHARD", c.Range == nil):
		f.Text(aShard, &c.Shard)
	case f.Word("RANGE", c.Range != nil):
		f.Hash(aRange, made(&c.Range))
	default:
		f.Missing("SHARD or RANGE")
	}
	switch {
	case f.Word("AT", c.At != nil):
		f.Hash("a hash", made(&c.At))
	case f.Word("INTO", c.Into != nil):
		f.Number("the number of parts", &c.Into, 2, math.MaxInt, "which is 2 or more")
	}
	f.BySize(&c.BySize)
	if f.Word("TO", len(c.To) > 0) {
		f.Names("the name of a shard", &c.To)
	}
}

// made returns *p, after allocating it if it is nil.
func made(p **Hash) *Hash {
	if *p == nil {
		*p = new(Hash)
	}
	return *p
}

// MoveRange moves a key range.
type MoveRange struct {
	Range Hash // its first hash
	To    string
}

// Name implements Command.
func (c *MoveRange) Name() string { return "MOVE RANGE" }

// Arguments implements Command.
func (c *MoveRange) Arguments(f Form) {
	f.Hash(aRange, &c.Range)
	to(f, &c.To)
}

func to(f Form, shard *string) {
	if !f.Word("TO", true) {
		f.Missing("TO shard")
	}
	f.Text(aShard, shard)
}

// Key is the value of a table's shard key.
type Key struct {
	Table topology.TableName
	Value string
}

func (k *Key) arguments(f Form) {
	f.Table(&k.Table)
	f.Text("the key", &k.Value)
}

// MoveKey moves the key range that a key is in.
type MoveKey struct {
	Key Key
	To  string
}

// Name implements Command.
func (c *MoveKey) Name() string { return "MOVE KEY" }

// Arguments implements Command.
func (c *MoveKey) Arguments(f Form) {
	c.Key.arguments(f)
	to(f, &c.To)
}

// Isolate gives one key a range of its own.
type Isolate struct {
	Key Key
	To  string
}

// Name implements Command.
func (c *Isolate) Name() string { return "ISOLATE" }

// Arguments implements Command.
func (c *Isolate) Arguments(f Form) {
	c.Key.arguments(f)
	to(f, &c.To)
}

// Merge joins a range and the one before it.
type Merge struct{ Range Hash }

// Name implements Command.
func (c *Merge) Name() string { return "MERGE RANGE" }

// Arguments implements Command.
func (c *Merge) Arguments(f Form) { f.Hash(aRange, &c.Range) }

// Rebalance gives each shard its share.
type Rebalance struct {
	Consistent bool    // use consistent hashing, and ignore BySize and Tolerance
	Slots      *int    // of consistent hashing; nil: the default
	BySize     bool    // the shares are equal in bytes, not in keys
	Tolerance  float64 // 0: the default
}

// Name implements Command.
func (c *Rebalance) Name() string { return "REBALANCE" }

// Arguments implements Command.
func (c *Rebalance) Arguments(f Form) {
	if c.Consistent = f.Word("CONSISTENT", c.Consistent); c.Consistent {
		if f.Word("SLOTS", c.Slots != nil) {
			f.Number("the number of slots", &c.Slots, 1, topology.SlotsMax, "which is "+strconv.Itoa(topology.SlotsMax)+" at most")
		}
		return
	}
	f.BySize(&c.BySize)
	if f.Word("TOLERANCE", c.Tolerance != 0) {
		f.Tolerance(&c.Tolerance)
	}
}

// Drain moves all ranges of a shard to the other shards.
type Drain struct{ Shard string }

// Name implements Command.
func (c *Drain) Name() string { return "DRAIN SHARD" }

// Arguments implements Command.
func (c *Drain) Arguments(f Form) { f.Text(aShard, &c.Shard) }

// Order tells a move what to do, or all moves from and to a shard.
type Order struct {
	Order string // as rebalance.Order gives it, such as "abort"
	Move  int64  // 0: the moves of Shard
	Shard string
}

// Name implements Command.
func (c *Order) Name() string { return "MOVE " + strings.ToUpper(c.Order) }

// Arguments implements Command.
func (c *Order) Arguments(f Form) {
	if f.Word("SHARD", c.Shard != "") {
		f.Text(aShard, &c.Shard)
		return
	}
	f.Move(&c.Move)
}
