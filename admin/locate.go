package admin

import (
	"context"

	"shardproxy/admin/form"
	"shardproxy/router/shardkey"
	"shardproxy/topology"
	"shardproxy/wire"
)

// readLocate reads LOCATE. The key is hashed with the type of the table's shard key.
func readLocate(a *arguments) (reply, *wire.Error) {
	key := take[form.Locate](a).Key
	return func(_ context.Context, s *session) ([][]any, *wire.Error) {
		return locate(s.console.src.Snapshot(), key.Table, key.Value)
	}, a.done()
}

// placed is the position of a key in the map.
type placed struct {
	table *topology.Table
	hash  topology.KeyHash
	in    topology.KeyRange
}

// placeKey finds the key range that a key is in.
func placeKey(snap *topology.Snapshot, name topology.TableName, key string) (p placed, refused *wire.Error) {
	t := snap.Schema.Tables[name]
	switch {
	case t == nil:
		return p, wire.Errorf(wire.CodeUndefinedTable, "there is no table %v", name).WithHint("SHOW TABLES lists them.")
	case t.Kind.Replicated():
		return p, wire.Errorf(wire.CodeInvalidParameterValue, "%v is a reference table: every shard has all of its rows", name)
	case t.Kind.OnFirstShard():
		return p, wire.Errorf(wire.CodeInvalidParameterValue, "%v is a single table: shard %s has all of its rows", name, snap.Shards[0].Name)
	case t.Colocation != nil:
		return p, wire.Errorf(wire.CodeInvalidParameterValue, "the rows of %v are where those of %v are to which they refer", name, t.Colocation.Table).
			WithHint("Name that table and its shard key.")
	case t.KeyType == topology.KeyNone:
		return p, wire.Errorf(wire.CodeInvalidParameterValue, "%v has no shard key", name).WithHint("SHOW TABLES tells why.")
	}
	h, ok := hashKey(t.KeyType, key)
	if !ok {
		return p, wire.Errorf(wire.CodeInvalidTextRepresentation, "%q is not a key of type %v, as %v.%s is", key, t.KeyType, name, t.KeyColumn())
	}
	at, _ := topology.RangeAt(snap.Ranges(), h)
	return placed{t, h, snap.Ranges()[at]}, nil
}

func locate(snap *topology.Snapshot, name topology.TableName, key string) ([][]any, *wire.Error) {
	p, refused := placeKey(snap, name, key)
	if refused != nil {
		return nil, refused
	}
	t, h, r := p.table, p.hash, p.in
	var end any
	if r.End != 0 {
		end = hashText(r.End)
	}
	shard := snap.Shards[r.Shard]
	var node any
	if len(shard.Nodes) > 0 {
		node = shard.Nodes[0].String()
	}
	return [][]any{{name.String(), t.KeyColumn(), t.KeyType.String(), h.Signed(), hashText(h), hashText(r.Start), end, shard.Name, node}}, nil
}

// hashKey hashes a key that was typed. It returns false if the text is not a key of this type.
func hashKey(t topology.KeyType, key string) (topology.KeyHash, bool) {
	hash, state := shardkey.HashInput(t, []byte(key), shardkey.Use{})
	return hash, state == shardkey.OK
}
