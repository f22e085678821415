package topology

import (
	"fmt"
	"time"
)

// KeyHash is the hash of a shard key. It is PostgreSQL's extended hash with the sign bit flipped, so that the order of
// the unsigned numbers is the order of PostgreSQL's signed result. All key hashes together are the ring, which is cut
// into key ranges.
type KeyHash uint64

// Epoch is the number of a snapshot. It only grows.
type Epoch uint64

// LeaseTime is how long a proxy may read from a shard by its map before it must ask the shard whether its fence is for
// a later map. After a move, the old shard keeps the rows for longer than that. LeaseTime is the same for all proxies
// of a cluster, so it is not an option.
const LeaseTime = 5 * time.Second

// HoldTime is the longest time that a proxy keeps work for a held range waiting. Normally a hold lasts some tens of
// milliseconds. After two seconds the coordinator of the move takes it back.
const HoldTime = 5 * time.Second

// JoinTime is how long statements for all shards may have to wait for a shard that is being added.
const JoinTime = 14 * time.Second

// ShardID is an index into Snapshot.Shards. It is only valid for one snapshot.
type ShardID int32

// KeyRange is a range [Start, End) of key hashes that one shard owns. End == 0 stands for the end of the ring, which no
// KeyHash can express.
type KeyRange struct {
	Start, End KeyHash
	Shard      ShardID
}

func (r KeyRange) String() string {
	return fmt.Sprintf("[%016x,%016x)", uint64(r.Start), uint64(r.End))
}

// Signed returns h as PostgreSQL's functions, such as hashint8extended, return it.
func (h KeyHash) Signed() int64 { return int64(uint64(h) ^ 1<<63) }

// FromSigned is the reverse of Signed.
func FromSigned(h int64) KeyHash { return KeyHash(uint64(h) ^ 1<<63) }

// EqualRanges cuts the ring into n ranges. Their sizes differ by at most one. Range i belongs to shard i. n is at least
// 0.
func EqualRanges(n int) []KeyRange {
	ranges := make([]KeyRange, n)
	for i := range ranges {
		ranges[i] = KeyRange{Start: cut(i, n), End: cut(i+1, n), Shard: ShardID(i)}
	}
	return ranges
}

// cut returns i/n of the ring. For the whole ring it returns 0.
func cut(i, n int) KeyHash {
	if i == n {
		return 0
	}
	// This is i * 2^64 / n without overflow: the quotient and the remainder of 2^64 / n, each times i.
	q := ^uint64(0) / uint64(n)
	r := ^uint64(0)%uint64(n) + 1
	if r == uint64(n) {
		q, r = q+1, 0
	}
	return KeyHash(uint64(i)*q + uint64(i)*r/uint64(n))
}

// AppendJoined appends r to sorted ranges. If r begins at the end of the last one, it extends that one instead, whatever their shards are.
func AppendJoined(ranges []KeyRange, r KeyRange) []KeyRange {
	if n := len(ranges); n > 0 && ranges[n-1].End == r.Start && r.Start != 0 {
		ranges[n-1].End = r.End
		return ranges
	}
	return append(ranges, r)
}
