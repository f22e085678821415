package proxy

import (
	"encoding/binary"
	"slices"
	"time"

	"shardproxy/proxy/cluster"
	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/topology"
)

const readSetting = "shardproxy.read"

// chooseReadMode decides whether the current statement may read from replicas, and sets Reads.Now. It may if it is the only
// statement of its transaction, or if the transaction is READ ONLY. Its messages are those that the client has sent
// from Reads.Asked on.
func (s *runner) chooseReadMode(t *router.Template) {
	r := &s.Reads
	r.Now, r.From, r.GoesOn, r.Blind = topology.ReadMode{}, -1, t.Kind == router.Cursor || t.Kind == router.Close, t.Blind()
	r.Common = t.Kind == router.Any && s.Parameters.Bound == session.Unbound
	if r.Failed || s.IgnoresHold || s.Pooling == cluster.SessionPooling {
		return
	}
	alone := !s.Tx.Open && r.Asked >= 0 && t.State.Cursor == "" && (len(s.Lanes) == 0 || s.Replicas.OnlyReplicas())
	if !(alone && t.Traits.Replica || s.Tx.OnlyReads && s.goesOn(t) && !slices.ContainsFunc(s.Lanes, func(l *session.Lane) bool { return l.Pinned || l.Wrote })) {
		return
	}
	mode := t.Traits.Read
	if mode.From == topology.ReadUnset {
		mode = s.Replicas.ReadMode()
	}
	if mode.From <= topology.ReadPrimary || s.Parameters.Serializable() {
		return
	}
	if mode.From == topology.ReadExact {
		if r.Asked < 0 || t.State.Cursor != "" || !t.Traits.Replica { // later statements would have to stay on the same replica
			return
		}
		r.Timed, r.Usual = t, time.Duration(t.Pace.Usual())
		if r.Usual < session.ExactLeast {
			return
		}
	}
	r.Now = mode
	if r.Asked >= 0 && (alone || !slices.ContainsFunc(s.Lanes, func(l *session.Lane) bool { return l.Begun })) {
		r.From, s.Client.Corked = s.Client.Given(), true
		r.Owed, r.Doubt = s.Names.Owed, append(r.Doubt[:0], s.Names.Doubted...)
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
		return slices.ContainsFunc(s.Lanes, func(l *session.Lane) bool { return l.Node != nil })
	}
	return t.Traits.ReplicaGoesOn()
}
