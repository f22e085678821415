package session

import (
	"shardproxy/proxy/branch"
	"shardproxy/proxy/clients"
	"shardproxy/proxy/parameters"
	"shardproxy/proxy/replicas"
	"shardproxy/proxy/sequence"
)

// lastingState is the state of a session that outlives a transaction, if the session holds no backend. By then all other fields have their initial values,
// or are reusable buffers. TestRestingKeepsAll asks for each new field whether it belongs here.
type lastingState struct {
	sessions *Sessions
	values   parameters.Values
	reads    replicas.Lasting
	home     branch.HomeState
	numbers  sequence.History
	prepared map[string]*prepared
	unnamed  *prepared
	parses   uint64
}

// Rest implements clients.Session.
func (s *clientSession) Rest() clients.RestingSession {
	n := s.names
	return &lastingState{s.sessions, s.params.Values, s.reads.Lasting, s.branches.Home.State, s.numbers.History, n.prepared, n.unnamed, n.parses}
}

// Resume implements clients.RestingSession.
func (l *lastingState) Resume(client *clients.Client) clients.Session {
	s := newSession(l.sessions, client)
	s.params.Values, s.reads.Lasting, s.branches.Home.State, s.numbers.History = l.values, l.reads, l.home, l.numbers
	s.names.prepared, s.names.unnamed, s.names.parses = l.prepared, l.unnamed, l.parses
	return s
}
