package topology

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"
)

// HandoverLeaseTime takes the place of LeaseTime for a shard that MayHandOver.
const HandoverLeaseTime = 100 * time.Millisecond

// MayHandOver reports whether a shard is the first one, and the next map may be that of a RemoveFirstShard.
func (s *Snapshot) MayHandOver(shard ShardID) bool {
	return shard == 0 && s.Shards[0].State == ShardDraining && len(s.Moving()) == 0
}

// RemoveFirstShard is RemoveShard for the first shard, after the second one has got its sequences and single tables.
type RemoveFirstShard struct {
	Name string
	At   Epoch // the only map that it may change: a later one has let clients use the first shard again
}

func (c RemoveFirstShard) String() string { return "remove shard " + c.Name }

func (c RemoveFirstShard) apply(d *draft) error {
	if d.Epoch != c.At || d.Shards[0].Name != c.Name {
		return errors.New("the map has changed meanwhile")
	}
	if len(d.Moving()) > 0 || d.Rules.Holds() {
		return errors.New("rows are being moved; wait for that, or finish the moves")
	}
	for i := range d.Shards {
		if d.Shards[i].State == ShardJoining {
			return fmt.Errorf("shard %q is being added", d.Shards[i].Name)
		}
	}
	return d.removeShard(0)
}

func (c RemoveFirstShard) encode(dst []byte) []byte {
	return binary.AppendUvarint(appendString(append(dst, kindRemoveFirst), c.Name), uint64(c.At))
}
