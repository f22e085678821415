package topology

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
)

// A snapshot or a delta has this form in bytes:
//
//	'S' or 'D' | version | body | CRC-32C of all before it, little endian
//
// Numbers are varints. In a snapshot, a name is written as the length of the beginning that it shares with the name
// before it, followed by the rest. A range is written as its length, because it starts where the one before it ends. So
// 100,000 shards with 300,000 nodes take a few MB.
const (
	snapshotMagic = 'S'
	deltaMagic    = 'D'
	encodeVersion = 2 // version 1 had no moves
	crcSize       = 4
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// ErrDamaged says that bytes do not have the content that their checksum promises.
var ErrDamaged = errors.New("the data is damaged")

// Encode returns s without its schema. DecodeSnapshot reads it.
func (s *Snapshot) Encode() []byte {
	dst := make([]byte, 0, 64+len(s.Shards)*64+len(s.ranges)*9)
	dst = append(dst, snapshotMagic, encodeVersion)
	dst = appendString(dst, s.Cluster)
	dst = binary.AppendUvarint(dst, uint64(s.Epoch))
	dst = binary.LittleEndian.AppendUint64(dst, s.sum)
	dst = appendRules(dst, &s.Rules)
	dst = s.appendShards(dst)
	dst = s.appendRanges(dst)
	dst = binary.AppendUvarint(dst, uint64(len(s.moving)))
	for i := range s.moving {
		dst = s.moving[i].append(dst)
	}
	return appendCRC(dst)
}

func (s *Snapshot) appendShards(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(s.Shards)))
	name, last := "", Node{}
	for i := range s.Shards {
		shard := &s.Shards[i]
		dst = appendShared(dst, name, shard.Name)
		name = shard.Name
		dst = append(dst, byte(shard.State))
		dst = binary.AppendUvarint(dst, uint64(len(shard.Nodes)))
		for j := range shard.Nodes {
			dst = appendNodeAfter(dst, &last, &shard.Nodes[j])
			last = shard.Nodes[j]
		}
	}
	return dst
}

// These are flags of a node in a snapshot.
const (
	nodeReplica byte = 1 << iota
	nodeSamePort
	nodeSameDatabase
	nodeFlags = nodeReplica | nodeSamePort | nodeSameDatabase
)

// appendNodeAfter writes how n differs from the node before it.
func appendNodeAfter(dst []byte, last, n *Node) []byte {
	flags := byte(n.Role) & nodeReplica
	if n.Port == last.Port {
		flags |= nodeSamePort
	}
	if n.Database == last.Database {
		flags |= nodeSameDatabase
	}
	dst = append(dst, flags)
	dst = appendShared(dst, last.Host, n.Host)
	if flags&nodeSamePort == 0 {
		dst = binary.AppendUvarint(dst, uint64(n.Port))
	}
	if flags&nodeSameDatabase == 0 {
		dst = appendShared(dst, last.Database, n.Database)
	}
	return dst
}

// appendShared writes the length of the beginning that s shares with last, and the rest of s.
func appendShared(dst []byte, last, s string) []byte {
	n := 0
	for n < len(last) && n < len(s) && last[n] == s[n] {
		n++
	}
	dst = binary.AppendUvarint(dst, uint64(n))
	return appendString(dst, s[n:])
}

func (s *Snapshot) appendRanges(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(s.ranges)))
	last := ShardID(0)
	for _, r := range s.ranges {
		dst = binary.AppendUvarint(dst, uint64(r.End-r.Start)) // 0 if the range is the whole ring
		dst = binary.AppendVarint(dst, int64(r.Shard-last))
		last = r.Shard
	}
	return dst
}

// DecodeSnapshot reads the bytes of Encode, and checks the content as New does. The snapshot does not share memory with
// data.
func DecodeSnapshot(data []byte) (*Snapshot, error) {
	s, err := decodeSnapshot(data)
	if err != nil {
		return nil, fmt.Errorf("decoding a snapshot: %w", err)
	}
	return s, nil
}

func decodeSnapshot(data []byte) (*Snapshot, error) {
	d, err := openFrame(data, snapshotMagic)
	if err != nil {
		return nil, err
	}
	c := Content{Cluster: d.text(), Epoch: Epoch(d.uvarint())}
	sum := d.uint64()
	c.Rules = d.rules()
	c.Shards = d.shards()
	c.Ranges = d.ranges()
	if data[1] > 1 {
		c.Moving = make([]Moving, d.count(MovingMax, 20))
		for i := range c.Moving {
			c.Moving[i] = d.moving()
		}
	}
	if err := d.end(); err != nil {
		return nil, err
	}
	s, err := newSnapshot(c)
	if err != nil {
		return nil, err
	}
	if s.sum != sum {
		return nil, fmt.Errorf("%w: its content has the checksum %016x, not %016x", ErrDamaged, s.sum, sum)
	}
	return s, nil
}

// Delta leads from one epoch to the next.
type Delta struct {
	Epoch    Epoch  // after the change
	Checksum uint64 // of the snapshot after the change
	Change   Change
}

// Delta returns the delta for the change c, which has made s.
func (s *Snapshot) Delta(c Change) Delta { return Delta{Epoch: s.Epoch, Checksum: s.sum, Change: c} }

// ErrOutOfStep says that a delta does not continue the present snapshot. The whole map must be fetched.
var ErrOutOfStep = errors.New("the delta does not fit the snapshot")

// Follow applies a delta. The error is ErrOutOfStep if the delta is not for the next epoch, or if the result differs
// from that of the proxy that made the delta.
func (s *Snapshot) Follow(d Delta) (*Snapshot, error) {
	if d.Epoch != s.Epoch+1 {
		return nil, fmt.Errorf("%w: it leads to epoch %d, the snapshot is of epoch %d", ErrOutOfStep, d.Epoch, s.Epoch)
	}
	next, err := s.Apply(d.Change)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrOutOfStep, err)
	}
	if next.sum != d.Checksum {
		return nil, fmt.Errorf("%w: at epoch %d its checksum is %016x, ours is %016x", ErrOutOfStep, d.Epoch, d.Checksum, next.sum)
	}
	return next, nil
}

// Encode returns the delta in bytes, some 40 for a range. DecodeDelta reads them.
func (d Delta) Encode() []byte {
	dst := binary.AppendUvarint([]byte{deltaMagic, encodeVersion}, uint64(d.Epoch))
	dst = binary.LittleEndian.AppendUint64(dst, d.Checksum)
	return appendCRC(d.Change.encode(dst))
}

// DecodeDelta reads the bytes of Encode. It does not check whether the change is possible: Apply does.
func DecodeDelta(data []byte) (Delta, error) {
	r, err := openFrame(data, deltaMagic)
	if err == nil {
		d := Delta{Epoch: Epoch(r.uvarint()), Checksum: r.uint64(), Change: r.change()}
		if err = r.end(); err == nil {
			return d, nil
		}
	}
	return Delta{}, fmt.Errorf("decoding a delta: %w", err)
}

func appendCRC(dst []byte) []byte {
	return binary.LittleEndian.AppendUint32(dst, crc32.Checksum(dst, castagnoli))
}

// openFrame checks the frame around a body, and returns the body.
func openFrame(data []byte, magic byte) (*decoder, error) {
	if len(data) < 2+crcSize || data[0] != magic {
		return nil, fmt.Errorf("%w: it is too short or something else", ErrDamaged)
	}
	body, crc := data[:len(data)-crcSize], binary.LittleEndian.Uint32(data[len(data)-crcSize:])
	if crc32.Checksum(body, castagnoli) != crc {
		return nil, fmt.Errorf("%w: the CRC is wrong", ErrDamaged)
	}
	if data[1] == 0 || data[1] > encodeVersion {
		return nil, fmt.Errorf("its format is version %d, and versions up to %d are known: another shardproxy is older or newer than this one",
			data[1], encodeVersion)
	}
	return &decoder{rest: body[2:]}, nil
}
