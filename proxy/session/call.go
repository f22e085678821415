package session

import (
	"shardproxy/proxy/backend"
	"shardproxy/shard/globalindex"
	"shardproxy/wire"
)

// Caller returns what writes the session's calls for entries and keys.
func (s *Answers) Caller() globalindex.Caller {
	return globalindex.Caller{Secret: s.Cluster.Schema.Secret(), Foreign: s.parameters.Foreign}
}

// Call is Ask for such a call. The statement has no name: a function of the client could replace a named one by DEALLOCATE and PREPARE, and so get the proof, or
// make up the answer.
func (s *Answers) Call(l *Lane, call globalindex.Call) error {
	bind, err := (&wire.Bind{}).With(nil, nil, call.Params, PlainResult)
	if err == nil {
		s.Ask(l, &backend.Statement{SQL: call.SQL}, bind)
	}
	return err
}
