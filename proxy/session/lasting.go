package session

import (
	"time"

	"shardproxy/proxy/cluster"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Identity is what a session gets at its login.
type Identity struct {
	ID          uint64
	User        *cluster.User
	Key         wire.CancelKey
	Started     time.Time
	Application string           // application_name of the startup message
	Preferred   topology.ShardID // the shard for statements that any shard can answer
	Pooling     cluster.PoolMode
	TLS         bool
	OffersTLS   bool
}

// Lasting is the state of a Core that outlives a transaction, if the session holds no backend. All else is as in a new Core by then, or is only memory to use
// again. A field that shares the life of the session must be listed here: TestRestingKeepsAll asks for each new one.
type Lasting struct {
	Identity
	Requested int64 // see Conversation

	routes     *cluster.Routes
	round      uint64
	messages   string
	parameters Parameters
	base, mode topology.ReadMode
	seen       Seen
	prepared   map[string]*Prepared
	unnamed    *Prepared
	parses     uint64
}

// Lasting returns the state for Resume. s must not be used afterwards.
func (s *Core) Lasting() Lasting {
	l := Lasting{
		Identity: s.Identity, Requested: s.Requested.Load(), routes: s.Routes, round: s.Round.Load(), messages: s.messages, parameters: s.Parameters,
		base: s.Reads.Base, mode: s.Reads.Mode, seen: s.Reads.Seen, prepared: s.Names.Prepared, unnamed: s.Names.Unnamed, parses: s.Names.Parses,
	}
	l.parameters.Conversation = nil
	return l
}

// Resume makes a Core that has just been assembled go on as an earlier one, whose client has been silent since some time.
func (s *Core) Resume(l *Lasting, since time.Time) {
	s.Identity, s.Routes, s.messages, s.Parameters = l.Identity, l.routes, l.messages, l.parameters
	s.Parameters.Conversation = &s.Conversation
	s.Requested.Store(l.Requested)
	s.Round.Store(l.round)
	s.Reads.Base, s.Reads.Mode, s.Reads.Seen = l.base, l.mode, l.seen
	s.Names.Prepared, s.Names.Unnamed, s.Names.Parses = l.prepared, l.unnamed, l.parses
	s.Presence.Seen = Sight{Round: l.round, Since: since}
}
