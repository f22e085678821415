package topology

import (
	"fmt"
	"math/bits"
)

// From a shard key to its owner: the key's value has a hash, key ranges cut the ring of all hashes, and each range belongs
// to one shard.

// hashSeed is PostgreSQL's HASH_PARTITION_SEED, which hash partitioning passes to the extended hash functions. With the
// same seed a shard can check the key hash of a row in plain SQL.
const hashSeed uint64 = 8816678312871386365

// HashInt returns the key hash of an int2, int4 or int8. Equal numbers have the same hash in all three types. On the
// server it is hashint8extended(v, 8816678312871386365).
func HashInt(v int64) KeyHash {
	// The high half is folded in such a way that it has no effect if it only repeats the sign.
	low, high := uint32(v), uint32(uint64(v)>>32)
	if v < 0 {
		high = ^high
	}
	s := newHashState(4)
	s.a += low ^ high
	return s.sum()
}

// HashText returns the key hash of a text or varchar with a deterministic collation, in the server's encoding. On the
// server it is hashtextextended(b, 8816678312871386365).
func HashText[T ~string | ~[]byte](b T) KeyHash { return hashBytes(b) }

// HashUUID returns the key hash of a uuid in network order. On the server it is uuid_hash_extended(u,
// 8816678312871386365).
func HashUUID(u [16]byte) KeyHash { return hashBytes(u[:]) }

// HashChar returns the key hash of a char(n), in which blanks at the end do not count.
func HashChar[T ~string | ~[]byte](b T) KeyHash {
	n := len(b)
	for n > 0 && b[n-1] == ' ' {
		n--
	}
	return hashBytes(b[:n])
}

// HashNumeric returns the key hash of a whole number of type numeric, given by its decimal digits. A sign makes no difference. On the server it is
// hash_numeric_extended(v, 8816678312871386365).
func HashNumeric[T ~string | ~[]byte](digits T) KeyHash { return HashDecimal(digits, len(digits)) }

// NumericNaN is the key hash of NaN and of the infinities of type numeric.
const NumericNaN = KeyHash(hashSeed) ^ 1<<63

// HashDecimal is HashNumeric for any finite number. point is how many digits stand before the decimal point; it may lie outside of them.
func HashDecimal[T ~string | ~[]byte](digits T, point int) KeyHash {
	for len(digits) > 0 && digits[0] == '0' {
		digits, point = digits[1:], point-1
	}
	for len(digits) > 0 && digits[len(digits)-1] == '0' {
		digits = digits[:len(digits)-1]
	}
	if len(digits) == 0 {
		return KeyHash(hashSeed-1) ^ 1<<63
	}
	// The server keeps groups of four digits, counted from the point, as 16 bits each.
	groups := make([]byte, 0, 32)
	weight := (point - 1) >> 2
	for from := point - 4*(weight+1); from < len(digits); from += 4 {
		group := uint16(0)
		for i := from; i < from+4; i++ {
			if group *= 10; i >= 0 && i < len(digits) {
				group += uint16(digits[i] - '0')
			}
		}
		groups = append(groups, byte(group), byte(group>>8))
	}
	return hashBytes(groups) ^ KeyHash(weight)
}

// hashBytes is lookup3 by Bob Jenkins (public domain, 2006) over little-endian words, with PostgreSQL's changes:
// another start value and seed, a shorter mix, and a result of both last words.
func hashBytes[T ~string | ~[]byte](b T) KeyHash {
	s := newHashState(uint32(len(b)))
	i := 0
	for ; len(b)-i >= 12; i += 12 {
		s.a += word(b, i)
		s.b += word(b, i+4)
		s.c += word(b, i+8)
		s.mix()
	}
	// In the last block the lowest byte of c is not used: in lookup3 it stands for the length.
	switch rest := len(b) - i; {
	case rest >= 8:
		s.a += word(b, i)
		s.b += word(b, i+4)
		s.c += tail(b, i+8) << 8
	case rest >= 4:
		s.a += word(b, i)
		s.b += tail(b, i+4)
	default:
		s.a += tail(b, i)
	}
	return s.sum()
}

// word returns the little-endian word b[i:i+4].
func word[T ~string | ~[]byte](b T, i int) uint32 {
	_ = b[i+3]
	return uint32(b[i]) | uint32(b[i+1])<<8 | uint32(b[i+2])<<16 | uint32(b[i+3])<<24
}

// tail returns the little-endian number b[i:], which has at most three bytes.
func tail[T ~string | ~[]byte](b T, i int) uint32 {
	var w uint32
	for shift := 0; i < len(b); i, shift = i+1, shift+8 {
		w |= uint32(b[i]) << shift
	}
	return w
}

// hashState has the three words of lookup3.
type hashState struct{ a, b, c uint32 }

// newHashState begins the hash of a value of size bytes.
func newHashState(size uint32) hashState {
	start := 0x9e3779b9 + 3923095 + size
	s := hashState{a: start + uint32(hashSeed>>32), b: start + uint32(hashSeed&0xffffffff), c: start}
	s.mix()
	return s
}

// mix spreads every bit of the state over the whole state. It is reversible.
func (s *hashState) mix() {
	a, b, c := s.a, s.b, s.c
	a = (a - c) ^ bits.RotateLeft32(c, 4)
	c += b
	b = (b - a) ^ bits.RotateLeft32(a, 6)
	a += c
	c = (c - b) ^ bits.RotateLeft32(b, 8)
	b += a
	a = (a - c) ^ bits.RotateLeft32(c, 16)
	c += b
	b = (b - a) ^ bits.RotateLeft32(a, 19)
	a += c
	c = (c - b) ^ bits.RotateLeft32(b, 4)
	b += a
	s.a, s.b, s.c = a, b, c
}

// sum mixes for the last time and returns the hash. It is the server's result with the sign bit flipped, so that the
// order of the unsigned numbers is the order of the server's signed numbers.
func (s *hashState) sum() KeyHash {
	a, b, c := s.a, s.b, s.c
	c = (c ^ b) - bits.RotateLeft32(b, 14)
	a = (a ^ c) - bits.RotateLeft32(c, 11)
	b = (b ^ a) - bits.RotateLeft32(a, 25)
	c = (c ^ b) - bits.RotateLeft32(b, 16)
	a = (a ^ c) - bits.RotateLeft32(c, 4)
	b = (b ^ a) - bits.RotateLeft32(a, 14)
	c = (c ^ b) - bits.RotateLeft32(b, 24)
	return KeyHash(uint64(b)<<32|uint64(c)) ^ 1<<63
}

// index checks the ranges, and makes the lists that Owner needs.
func (s *Snapshot) index() error {
	s.starts, s.owners = make([]KeyHash, len(s.ranges)), make([]ShardID, len(s.ranges))
	next := KeyHash(0)
	for i, r := range s.ranges {
		if r.Start != next || (i > 0 && r.Start == 0) {
			return fmt.Errorf("range %d %v does not start at %016x, where the one before it ends", i, r, uint64(next))
		}
		if r.End <= r.Start && (r.End != 0 || i != len(s.ranges)-1) {
			return fmt.Errorf("range %d %v is empty or ends the ring too early", i, r)
		}
		if r.Shard < 0 || int(r.Shard) >= len(s.Shards) {
			return fmt.Errorf("range %d %v names unknown shard %d", i, r, r.Shard)
		}
		next = r.End
		s.starts[i], s.owners[i] = r.Start, r.Shard
	}
	if next != 0 {
		return fmt.Errorf("the last range ends at %016x, not at the end of the ring", uint64(next))
	}
	s.cells()
	return s.indexMoving()
}

// cells cuts the ring into equal cells, at least as many as there are ranges. So Owner only searches the few ranges
// that meet in one cell.
func (s *Snapshot) cells() {
	bits := uint(1)
	for 1<<bits < len(s.starts) {
		bits++
	}
	s.shift = 64 - bits
	s.radix = make([]uint32, 1<<bits+1)
	i := 0
	for cell := range 1 << bits {
		first := KeyHash(cell) << s.shift
		for i+1 < len(s.starts) && s.starts[i+1] <= first {
			i++
		}
		s.radix[cell] = uint32(i)
	}
	s.radix[1<<bits] = uint32(len(s.starts) - 1)
}

// Owner returns the shard that owns h. It does not allocate or lock.
func (s *Snapshot) Owner(h KeyHash) ShardID {
	cell := uint64(h) >> s.shift
	lo, hi := s.radix[cell], s.radix[cell+1]
	for lo < hi {
		mid := (lo + hi + 1) / 2
		if s.starts[mid] <= h {
			lo = mid
		} else {
			hi = mid - 1
		}
	}
	return s.owners[lo]
}

// Held reports whether new work for h must wait for the next map. It does not allocate or lock.
func (s *Snapshot) Held(h KeyHash) bool {
	return s.movings != nil && inRanges(s.movings.held, h)
}

// AnyHeld reports whether any key is held. Then a statement for all keys must wait.
func (s *Snapshot) AnyHeld() bool { return s.movings != nil && len(s.movings.held) > 0 }

// ReceivesHeld reports whether held keys are about to go to a shard. Its fence may take writes for them already, which a rollback of the cutover would lose.
func (s *Snapshot) ReceivesHeld(shard ShardID) bool {
	for _, m := range s.Moving() {
		if name := s.Shards[shard].Name; m.Hold != 0 && (m.Source == name || m.Target == name) && s.Owner(m.Ranges[0].Start) != shard {
			return true
		}
	}
	return false
}

// inRanges reports whether one of ranges, which are in order, contains h.
func inRanges(ranges []KeyRange, h KeyHash) bool {
	i, _ := RangeAt(ranges, h)
	return i >= 0 && h <= ranges[i].End-1
}

// RangeAt returns the index of the last range that begins at or below h, -1 if there is none, and whether it begins at h. The
// ranges are in order. Where they cover the ring, it is the range that contains h.
func RangeAt(ranges []KeyRange, h KeyHash) (i int, begins bool) {
	lo, hi := 0, len(ranges)
	for lo < hi {
		mid := (lo + hi) / 2
		if ranges[mid].Start <= h {
			lo = mid + 1
		} else {
			hi = mid
		}
	}
	return lo - 1, lo > 0 && ranges[lo-1].Start == h
}

// Stamp returns the epoch with which work is stamped that was planned with s. During a hold it is higher than Epoch: it
// is the epoch of the map that follows. Work for keys that are not held is also right by that map.
func (s *Snapshot) Stamp() Epoch {
	if s.movings == nil {
		return s.Epoch
	}
	return max(s.Epoch, s.movings.stamp)
}
