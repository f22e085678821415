package settings

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"shardproxy/proxy/clients"
	"shardproxy/proxy/parameters"
	"shardproxy/router"
	"shardproxy/router/shardkey"
	"shardproxy/topology"
	"shardproxy/wire"
)

// setOwn runs SET and RESET of the proxy's own parameters: shardproxy.*.
func (s *Keeper) setOwn(ctx context.Context, set *router.SetStmt) error {
	if set.Verb == router.SetDefault || set.Value == "" {
		set = &router.SetStmt{Name: set.Name, Verb: router.SetDefault, Local: set.Local && set.Name == parameters.ReadSetting}
	}
	switch set.Name {
	case parameters.ReadSetting:
		return s.setRead(set)
	case tokenSetting:
		return s.setToken(ctx, set)
	}
	bound := topology.NoShard
	switch {
	case set.Name != "shardproxy.key" && set.Name != "shardproxy.shard":
		return wire.Errorf(wire.CodeUndefinedObject, "unrecognized configuration parameter \"%s\"", set.Name).
			WithHint("There are shardproxy.key, shardproxy.shard, shardproxy.read, shardproxy.snapshot and shardproxy.token.")
	case set.Local:
		return wire.Errorf(wire.CodeFeatureNotSupported, "SET LOCAL of %s is not supported", set.Name).WithHint("Use SET and RESET.")
	case set.Verb == router.SetDefault:
	case set.Name == "shardproxy.shard":
		bound = topology.ShardID(slices.IndexFunc(s.client.Routes.Snap.Shards, func(sh topology.Shard) bool { return sh.Name == set.Value }))
		if bound < 0 {
			return wire.Errorf(wire.CodeInvalidParameterValue, "there is no shard \"%s\"", set.Value).
				WithHint("SHOW SHARDS on database shardproxy lists them.")
		}
	default:
		hint := router.Hint{Present: true, Key: set.Value}
		if s.params.Foreign && !shardkey.IsASCII(hint.Key) {
			return wire.Errorf(wire.CodeFeatureNotSupported, "a key beyond ASCII cannot be hashed in client encoding %s", s.params.ClientEncoding()).
				WithHint("SET client_encoding = 'UTF8'.")
		}
		bound = s.client.Routes.Snap.Owner(shardkey.OfHint(hint))
	}
	if s.tx.Open && len(s.branches.All) > 0 && bound != topology.NoShard && (len(s.branches.All) > 1 || s.branches.All[0].Shard != bound) {
		return wire.Errorf(wire.CodeActiveTransaction, "%s cannot change within a transaction that works on another shard", set.Name)
	}
	s.params.BindTo(bound, set.Name, strings.Clone(set.Value))
	if set.Verb == router.SetDefault {
		s.out.Complete("RESET")
	} else {
		s.out.Complete("SET")
	}
	return nil
}

// ShowsOwn reports whether the proxy itself answers SHOW of a parameter: of its own parameters, and of those that describe the proxy rather than a shard.
func ShowsOwn(name string) bool { return strings.HasPrefix(name, "shardproxy.") || name == "ssl" }

// ShowOwn runs SHOW of a parameter for which ShowsOwn is true.
func (s *Keeper) ShowOwn(name string) error {
	value := ""
	switch {
	case name == s.params.BoundBy.Name:
		value = s.params.BoundBy.Value
	case name == "ssl":
		if value = "off"; s.client.OffersTLS {
			value = "on"
		}
	case name == parameters.ReadSetting:
		value = s.reads.ReadMode().String()
	case name == parameters.SnapshotSetting:
		if value = "exact"; s.params.OwnSnapshots {
			value = "shard"
		}
	case name == tokenSetting:
		value = s.reads.Token()
	case name != "shardproxy.key" && name != "shardproxy.shard":
		return wire.Errorf(wire.CodeUndefinedObject, "unrecognized configuration parameter \"%s\"", name)
	}
	s.fanout.SendColumn(wire.Field{Name: name, Type: wire.OIDText}, "SHOW", value)
	return nil
}

// setRead runs SET and RESET of shardproxy.read. A rollback does not undo it, as with the proxy's other parameters.
func (s *Keeper) setRead(set *router.SetStmt) error {
	tag := "RESET"
	var mode topology.ReadMode
	if set.Verb != router.SetDefault {
		var err error
		if mode, err = topology.ParseReadMode(set.Value); err != nil {
			return wire.Errorf(wire.CodeInvalidParameterValue, "invalid value for parameter \"%s\": %v", parameters.ReadSetting, err)
		}
		tag = "SET"
	} else if set.Local {
		mode, tag = s.reads.DefaultMode(), "SET"
	}
	switch {
	case !set.Local:
		s.reads.Mode, s.tx.Read = mode, topology.ReadMode{}
	case s.tx.Open:
		s.tx.Read = mode
	default:
		s.client.SendNotice(wire.SeverityWarning, wire.CodeNoActiveTransaction, "SET LOCAL can only be used in transaction blocks")
	}
	s.out.Complete(tag)
	return nil
}

// A token lets another session, on any proxy, see what this session has written. It has the epoch and the shards. It needs no times or WAL positions:
// the other session gets the token after the writes, so it reads as if it had just written on these shards itself.
//
//	17/s1/s3    epoch 17, written on s1 and s3
//	17/*        written on any shard
const tokenSetting = "shardproxy.token"

// setToken runs SET shardproxy.token, which lets the session see what another one has written. It waits until this
// proxy has a map at least as new as that of the writes.
func (s *Keeper) setToken(ctx context.Context, set *router.SetStmt) error {
	if set.Verb == router.SetDefault { // nothing to undo: replicas soon have what the token asks for
		s.out.Complete("RESET")
		return nil
	}
	words := strings.Split(set.Value, "/")
	epoch, err := strconv.ParseUint(words[0], 10, 64)
	switch {
	case err != nil:
		return wire.Errorf(wire.CodeInvalidParameterValue, "invalid value for parameter \"%s\": \"%s\"", tokenSetting, set.Value).
			WithHint("SHOW %s gives one, in the session that has written.", tokenSetting)
	case s.tx.Open && (!s.tx.Implicit || len(s.branches.All) > 0):
		return wire.Errorf(wire.CodeActiveTransaction, "%s cannot be set within a transaction", tokenSetting)
	}
	reached := func(snap *topology.Snapshot) bool { return uint64(snap.Epoch) >= epoch }
	if err := s.client.AwaitMap(ctx, clients.MapPatience, reached, topology.Epoch(epoch), false); err != nil {
		return err
	}
	if !reached(s.branches.Map.AdoptLatest()) {
		return wire.Errorf(wire.CodeCannotConnectNow, "the token is of epoch %d of the topology, which has not come to this proxy", epoch).
			WithHint("Try again later.")
	}
	s.reads.RequireShards(words[1:])
	s.out.Complete("SET")
	return nil
}
