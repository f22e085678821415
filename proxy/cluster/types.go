package cluster

import (
	"bytes"
	"context"
	"encoding/binary"
	"slices"
	"strconv"
	"sync"

	"shardproxy/internal/timelimit"
	"shardproxy/proxy/backend"
	"shardproxy/topology"
	"shardproxy/wire"
)

// SameDescription compares descriptions as PostgreSQL does: the names, types and type modifiers of the columns, and the
// types of the parameters. The OIDs of types that users have created differ between shards, so these types are compared
// by name.
func (t *OwnTypes) SameDescription(snap *topology.Snapshot, a, b *backend.Description) bool {
	if bytes.Equal(a.Params, b.Params) && bytes.Equal(a.Columns, b.Columns) {
		return true
	}
	var own [][2]ownType
	sameType := func(x, y uint32) bool {
		if x != y && x >= wire.OIDFirstOwn && y >= wire.OIDFirstOwn {
			own = append(own, [2]ownType{{a.Shard, x}, {b.Shard, y}})
			return true
		}
		return x == y
	}
	same := len(a.Params) == len(b.Params)
	for i := 0; same && i < len(a.Params); i += 4 {
		same = sameType(binary.BigEndian.Uint32(a.Params[i:]), binary.BigEndian.Uint32(b.Params[i:]))
	}
	return same && wire.SameColumns(a.Columns, b.Columns, sameType) && (len(own) == 0 || t.same(snap, own))
}

// OwnTypes knows the names of types that users have created.
type OwnTypes struct {
	service *backend.Service

	mu    sync.Mutex // guards names
	names map[ownType]string
}

// ownType is the OID of such a type on a shard.
type ownType struct {
	shard string
	oid   uint32
}

const ownTypesMax = 100_000

// same reports whether the two types of each pair have the same name. If names differ they are read again, because a type keeps its OID when it is renamed.
// A type without a name was made by a transaction that is open or was rolled back. It counts as equal, as such a transaction makes the same type on all shards.
func (t *OwnTypes) same(snap *topology.Snapshot, pairs [][2]ownType) bool {
	for _, anew := range []bool{false, true} {
		if !slices.ContainsFunc(pairs, func(p [2]ownType) bool {
			a, known := t.name(snap, p[0], anew)
			b, known2 := t.name(snap, p[1], anew)
			return !known || !known2 || a != b && a != "" && b != ""
		}) {
			return true
		}
	}
	return false
}

// Learn reads the names of the types in a description now, because later the shard may be away, or the type dropped.
func (t *OwnTypes) Learn(snap *topology.Snapshot, d *backend.Description) {
	wire.SameColumns(d.Columns, d.Columns, func(oid, _ uint32) bool {
		if oid >= wire.OIDFirstOwn {
			t.name(snap, ownType{d.Shard, oid}, false)
		}
		return true
	})
}

// name gives the name of a type; its last name if it was dropped; "" if no transaction but the one that made it can see
// it. known is false if the shard does not answer. anew reads the name again.
func (t *OwnTypes) name(snap *topology.Snapshot, of ownType, anew bool) (name string, known bool) {
	t.mu.Lock()
	name, known = t.names[of]
	t.mu.Unlock()
	shard, ok := snap.ShardByName(of.shard)
	if known && !anew || !ok {
		return name, known
	}
	ctx, cancel := context.WithTimeout(context.Background(), timelimit.Of(backend.ServiceTime))
	defer cancel()
	const sql = "SELECT typnamespace::pg_catalog.regnamespace::pg_catalog.text || '.' || typname FROM pg_catalog.pg_type WHERE oid = "
	var rows [][]string
	err := t.service.On(ctx, &snap.Shards[shard], func(c *backend.Conn) (err error) {
		rows, err = c.Rows(ctx, sql+strconv.FormatUint(uint64(of.oid), 10))
		return err
	})
	if err != nil || len(rows) != 1 {
		return name, err == nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.names == nil || len(t.names) >= ownTypesMax {
		t.names = make(map[ownType]string)
	}
	t.names[of] = rows[0][0]
	return rows[0][0], true
}
