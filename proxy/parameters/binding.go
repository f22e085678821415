package parameters

import (
	"shardproxy/proxy/backend"
	"shardproxy/router"
	"shardproxy/router/shardkey"
	"shardproxy/topology"
)

// IsBound reports whether SET shardproxy.key or shardproxy.shard has bound the session to a shard.
func (s *Parameters) IsBound() bool { return s.Bound != topology.NoShard }

// BindTo binds the session to a shard, or with topology.NoShard to none. setting and value are those of the SET.
func (s *Parameters) BindTo(shard topology.ShardID, setting, value string) {
	s.Bound, s.BoundBy = shard, backend.Setting{Name: setting, Value: value}
	s.Apply(s.Settings)
}

// BoundKey returns the shard key to which the session is bound, if there is one.
func (s *Parameters) BoundKey() (topology.KeyHash, bool) {
	if !s.IsBound() || s.BoundBy.Name != "shardproxy.key" {
		return 0, false
	}
	return shardkey.OfHint(router.Hint{Key: s.BoundBy.Value}), true
}

// Rebind finds the session's shard in another map. It returns the name of the shard if that map lacks it, and else "".
func (s *Parameters) Rebind(now *topology.Snapshot) (lost string) {
	if key, ok := s.BoundKey(); ok {
		s.Bound = now.Owner(key)
	} else if s.IsBound() {
		id, there := now.ShardByName(s.BoundBy.Value)
		if !there {
			return s.BoundBy.Value
		}
		s.Bound = id
	}
	return ""
}
