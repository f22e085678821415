package session

import (
	"shardproxy/proxy/backend"
	"shardproxy/shard/globalindex"
	"shardproxy/wire"
)

// caller returns what writes the session's calls for entries and keys.
func (s *answers) caller() globalindex.Caller {
	return globalindex.Caller{Secret: s.cluster.Schema.Secret(), Foreign: s.parameters.foreign}
}

// call is Ask for such a call. The statement has no name: a function of the client could replace a named one by DEALLOCATE and PREPARE, and so get the proof, or
// make up the answer.
func (s *answers) call(l *lane, call globalindex.Call) error {
	bind, err := (&wire.Bind{}).With(nil, nil, call.Params, plainResult)
	if err == nil {
		s.ask(l, &backend.Statement{SQL: call.SQL}, bind)
	}
	return err
}
