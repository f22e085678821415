package gossip

import (
	"encoding/binary"
	"errors"
	"hash/fnv"
	"math/rand/v2"
	"time"

	"shardproxy/topology"
)

// These are the messages of this package in UDP. Each starts with its type and the tag of the cluster.
const (
	kindNews   byte = iota + 1 // record of the sender, kind, payload; peers forward it unchanged
	kindAsk                    // record, nonce, wanted epoch, the last stamp that the sender has from the receiver
	kindAnswer                 // record, nonce (0: this proxy's map now has the wanted epoch)
	kindItem                   // health items, up to the end of the message
)

// newsSchema is the kind of news that say that tables have changed. The kinds of a handler are below 128.
const newsSchema = 128

// protocolVersion is part of the metadata of each peer. A peer with another version is refused.
const protocolVersion = 2

var errFormat = errors.New("gossip: malformed message")

// record is what a peer says about itself. Of two records of one peer, the one with the higher stamp counts.
type record struct {
	name    string
	stamp   uint64 // microseconds since 1970; if the clock has not gone forward since the last stamp, one more than that
	state   MapState
	schema  uint64 // stamp of the latest change of tables that the peer knows of; 0: there was none since it started
	leaving bool
}

// clusterTag returns a hash of the cluster's name. By it a proxy recognises packets of another cluster.
// These may come if that cluster uses an address that this one had before.
func clusterTag(cluster string) uint32 {
	h := fnv.New32a()
	_, _ = h.Write([]byte(cluster))
	return h.Sum32()
}

// nextStamp returns the time as a stamp, or last+1 if the clock has not gone forward since last.
func nextStamp(last uint64) uint64 { return max(uint64(time.Now().UnixMicro()), last+1) }

// randomUpTo returns a random duration from [0, d). It returns 0 if d is 0.
func randomUpTo(d time.Duration) time.Duration {
	if d <= 0 {
		return 0
	}
	return rand.N(d)
}

func appendText(dst []byte, s string) []byte { return append(append(dst, byte(len(s))), s...) }

func (r *record) append(dst []byte) []byte {
	dst = appendText(dst, r.name)
	dst = binary.BigEndian.AppendUint64(dst, r.stamp)
	dst = binary.BigEndian.AppendUint64(dst, uint64(r.state.Epoch))
	dst = binary.BigEndian.AppendUint64(dst, r.state.Checksum)
	dst = binary.BigEndian.AppendUint64(dst, r.schema)
	flags := byte(0)
	if r.leaving {
		flags = 1
	}
	return append(dst, flags)
}

func messageHead(kind byte, tag uint32, rec *record) []byte {
	dst := make([]byte, 0, 128)
	dst = binary.BigEndian.AppendUint32(append(dst, kind), tag)
	return rec.append(dst)
}

func newsMessage(tag uint32, rec record, kind byte, payload []byte) []byte {
	return append(append(messageHead(kindNews, tag, &rec), kind), payload...)
}

func askMessage(tag uint32, rec record, q question) []byte {
	dst := messageHead(kindAsk, tag, &rec)
	dst = binary.BigEndian.AppendUint64(dst, q.nonce)
	dst = binary.BigEndian.AppendUint64(dst, uint64(q.wanted))
	return binary.BigEndian.AppendUint64(dst, q.heard)
}

func answerMessage(tag uint32, rec record, nonce uint64) []byte {
	return binary.BigEndian.AppendUint64(messageHead(kindAnswer, tag, &rec), nonce)
}

// messageReader reads a message field by field. If a field is missing, bad is set, and all further fields are zero.
type messageReader struct {
	b   []byte
	bad bool
}

func (r *messageReader) take(n int) []byte {
	if r.bad || len(r.b) < n {
		r.b, r.bad = nil, true
		return nil
	}
	v := r.b[:n]
	r.b = r.b[n:]
	return v
}

func (r *messageReader) byte() byte {
	if b := r.take(1); b != nil {
		return b[0]
	}
	return 0
}

func (r *messageReader) uint16() uint16 {
	if b := r.take(2); b != nil {
		return binary.BigEndian.Uint16(b)
	}
	return 0
}

func (r *messageReader) uint32() uint32 {
	if b := r.take(4); b != nil {
		return binary.BigEndian.Uint32(b)
	}
	return 0
}

func (r *messageReader) uint64() uint64 {
	if b := r.take(8); b != nil {
		return binary.BigEndian.Uint64(b)
	}
	return 0
}

func (r *messageReader) text() string { return string(r.take(int(r.byte()))) }

func (r *messageReader) record() record {
	rec := record{name: r.text(), stamp: r.uint64()}
	rec.state = MapState{Epoch: topology.Epoch(r.uint64()), Checksum: r.uint64()}
	rec.schema = r.uint64()
	rec.leaving = r.byte()&1 != 0
	if rec.name == "" || len(rec.name) > nameMax {
		r.bad = true
	}
	return rec
}
