package session

import (
	"time"

	"shardproxy/proxy/cluster"
	"shardproxy/topology"
	"shardproxy/wire"
)

// identity is what a session gets at its login.
type identity struct {
	id          uint64
	user        *cluster.User
	key         wire.CancelKey
	started     time.Time
	application string // application_name of the startup message
	home        home
	pooling     cluster.PoolMode
	tls         bool
	offersTLS   bool
}

// lastingState is the state of a core that outlives a transaction, if the session holds no backend. By then all other fields have their initial values, or are
// reusable buffers. A field that shares the life of the session must be listed here: TestRestingKeepsAll asks for each new one.
type lastingState struct {
	identity
	requested int64 // see conversation.requested

	routes     *cluster.Routes
	round      uint64
	messages   string
	parameters parameters
	base, mode topology.ReadMode
	seen       seen
	prepared   map[string]*prepared
	unnamed    *prepared
	parses     uint64
}

// lasting returns the state for resume. s must not be used afterwards.
func (s *core) lasting() lastingState {
	l := lastingState{
		identity: s.identity, requested: s.requested.Load(), routes: s.routes, round: s.round.Load(), messages: s.messages, parameters: s.parameters,
		base: s.reads.base, mode: s.reads.mode, seen: s.reads.seen, prepared: s.names.prepared, unnamed: s.names.unnamed, parses: s.names.parses,
	}
	l.parameters.conversation = nil
	return l
}

// resume restores the state of a resting client in a core that has just been assembled.
func (s *core) resume(l *lastingState, since time.Time) {
	s.identity, s.routes, s.messages, s.parameters = l.identity, l.routes, l.messages, l.parameters
	s.parameters.conversation = &s.conversation
	s.requested.Store(l.requested)
	s.round.Store(l.round)
	s.reads.base, s.reads.mode, s.reads.seen = l.base, l.mode, l.seen
	s.names.prepared, s.names.unnamed, s.names.parses = l.prepared, l.unnamed, l.parses
	s.presence.seen = sight{round: l.round, since: since}
}
