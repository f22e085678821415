package branch

import (
	"slices"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/lane"
	"shardproxy/shard/globalindex"
	"shardproxy/wire"
)

// PushAll is Push for several branches, whose shards then work at the same time. Receive reports a failure.
func (s *Set) PushAll(branches []*Branch) {
	streams := make([]*wire.Stream, 0, len(branches))
	for _, b := range branches {
		if b.ReadyToPush() {
			streams = append(streams, b.Conn.Stream)
		}
	}
	wire.FlushTogether(streams)
	for _, stream := range streams {
		_ = stream.Flush()
	}
}

// SyncAll sends Sync to some branches at the same time, and reads all that they owe. It returns the first error.
func (s *Set) SyncAll(branches []*Branch) (failed error) {
	for _, b := range branches {
		b.Sync()
	}
	s.PushAll(branches)
	for _, b := range branches {
		if err := b.Receive(); failed == nil {
			failed = err
		}
	}
	return failed
}

// exchange sends the output of branches at the same time, and reads all that they owe. The client gets only the first error, which is returned.
func (s *Set) exchange(branches []*Branch) (failed error) {
	s.PushAll(branches)
	for _, b := range branches {
		if err := b.Receive(); err != nil && failed == nil {
			failed = err
			defer s.out.Mute()()
		}
	}
	return failed
}

// ReceiveAll reads all answers that the session's branches owe. At most one branch owes an answer that the client sees.
func (s *Set) ReceiveAll() error {
	var failed error
	for i := 0; i < len(s.All); i++ {
		b := s.All[i]
		if err := b.Receive(); err != nil && failed == nil {
			failed = err
		}
		if i < len(s.All) && s.All[i] != b {
			i--
		}
	}
	return failed
}

// ReceiveOthers reads the answers of all branches but b, so that the client gets them before those of b.
func (s *Set) ReceiveOthers(b *Branch) error {
	if len(s.All) == 1 {
		return nil
	}
	for _, other := range slices.Clone(s.All) {
		if other != b {
			if err := other.Receive(); err != nil {
				return err
			}
		}
	}
	return nil
}

// OnBegun runs SQL of the proxy's own on all backends of the transaction, at the same time and in one round trip.
func (s *Set) OnBegun(statements ...string) error {
	if len(statements) == 0 {
		return nil
	}
	s.SendBegun(strings.Join(statements, ";"))
	return s.ReceiveAll()
}

// SendBegun is OnBegun without waiting for the answers.
func (s *Set) SendBegun(sql string) {
	for _, b := range s.All {
		if b.Begun {
			b.Start(sql)
		}
	}
}

// Caller returns the builder of the session's calls to the shards' functions for entries and keys.
func (s *Set) Caller() globalindex.Caller {
	return globalindex.Caller{Secret: s.cluster.Schema.Secret(), Foreign: s.params.Foreign}
}

// Call is Ask for a call of globalindex.Caller. The statement has no name:
// a function of the client could replace a named one by DEALLOCATE and PREPARE, and so get the proof, or make up the answer.
func (b *Branch) Call(call globalindex.Call) error {
	bind, err := (&wire.Bind{}).With(nil, nil, call.Params, lane.PlainResult)
	if err == nil {
		b.Ask(&backend.Statement{SQL: call.SQL}, bind)
	}
	return err
}
