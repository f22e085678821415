package session

import (
	"shardproxy/proxy/backend"
	"shardproxy/shard/globalindex"
	"shardproxy/wire"
)

// caller returns the builder of the session's calls to the shards' functions for entries and keys.
func (s *answers) caller() globalindex.Caller {
	return globalindex.Caller{Secret: s.cluster.Schema.Secret(), Foreign: s.parameters.foreign}
}

// call is ask for a call of globalindex.Caller. The statement has no name:
// a function of the client could replace a named one by DEALLOCATE and PREPARE, and so get the proof, or make up the answer.
func (s *answers) call(l *lane, call globalindex.Call) error {
	bind, err := (&wire.Bind{}).With(nil, nil, call.Params, plainResult)
	if err == nil {
		s.ask(l, &backend.Statement{SQL: call.SQL}, bind)
	}
	return err
}
