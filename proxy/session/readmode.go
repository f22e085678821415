package session

import (
	"encoding/binary"
	"slices"
	"time"

	"shardproxy/proxy/cluster"
	"shardproxy/proxy/output"
	"shardproxy/router"
	"shardproxy/topology"
)

const readSetting = "shardproxy.read"

// chooseReadMode decides whether the current statement may read from replicas, and sets reads.now. It may if it is the only
// statement of its transaction, or if the transaction is READ ONLY. Its messages are those that the client has sent
// from reads.asked on.
func (s *runner) chooseReadMode(t *router.Template) {
	r := &s.reads
	r.now, r.from, r.goesOn, r.blind = topology.ReadMode{}, output.Never, t.Kind == router.Cursor || t.Kind == router.Close, t.Blind()
	r.common = t.Kind == router.Any && s.parameters.bound == unbound
	if r.failed || s.ignoresHold || s.pooling == cluster.SessionPooling {
		return
	}
	alone := !s.tx.Open && r.asked >= 0 && t.State.Cursor == "" && (len(s.lanes) == 0 || s.replicas.onlyReplicas())
	if !(alone && t.Traits.Replica || s.tx.onlyReads && s.goesOn(t) && !slices.ContainsFunc(s.lanes, func(l *lane) bool { return l.pinned || l.wrote })) {
		return
	}
	mode := t.Traits.Read
	if mode.From == topology.ReadUnset {
		mode = s.replicas.readMode()
	}
	level := s.parameters.modes().isolation
	if mode.From <= topology.ReadPrimary || level == serializable {
		return
	}
	if mode.From == topology.ReadExact && level > readCommitted && s.parameters.takesCuts() { // only primaries can say whether snapshots agree
		return
	}
	if mode.From == topology.ReadExact {
		if r.asked < 0 || t.State.Cursor != "" || !t.Traits.Replica { // later statements would have to stay on the same replica
			return
		}
		r.timed, r.usual = t, time.Duration(t.Habits().Pace.Usual())
		if r.usual < exactLeast {
			return
		}
	}
	r.now = mode
	if r.asked >= 0 && (alone || !slices.ContainsFunc(s.lanes, func(l *lane) bool { return l.begun })) {
		r.from = s.out.Position()
		s.out.Cork()
		r.owed, r.doubt = s.names.owed, append(r.doubt[:0], s.names.doubted...)
	}
}

// pipelineOfOne reports whether a Bind of the unnamed portal is followed only by its Execute, for all rows, and Sync.
// Describe and Close of the portal may be among them. rest is what the client has sent after the Bind.
func pipelineOfOne(rest []byte) bool {
	executed := false
	for len(rest) >= 5 {
		typ, size := rest[0], 1+int(binary.BigEndian.Uint32(rest[1:]))
		if size > len(rest) || size < 5 {
			return false
		}
		body := string(rest[5:size])
		rest = rest[size:]
		switch {
		case typ == 'D' && body == "P\x00" && !executed:
		case typ == 'E' && body == "\x00\x00\x00\x00\x00" && !executed:
			executed = true
		case typ == 'C' && body == "P\x00" && executed:
		case typ == 'S':
			return executed
		default:
			return false
		}
	}
	return false
}

// goesOn reports whether a READ ONLY transaction that reads from replicas can run a statement there.
func (s *runner) goesOn(t *router.Template) bool {
	switch t.Kind {
	case router.Set, router.Show, router.Tx, router.Cursor, router.Close: // these run where the queries have run
		return slices.ContainsFunc(s.lanes, func(l *lane) bool { return l.node != nil })
	}
	return t.Traits.ReplicaGoesOn()
}
