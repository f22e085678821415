package dispatch

import (
	"encoding/binary"

	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/wire"
)

// rowParams are the parameters by which router.Feed.Route finds the shard of one row: those of the client's statement,
// and then the columns of the row.
type rowParams struct {
	client  *wire.Bind
	given   int // how many parameters the client's statement has
	columns []router.FinishColumn
	values  [][]byte // the columns' values, each with 4 bytes of length in front

	converted int    // the column whose value is replaced by key, -1 for none
	key       []byte // with 4 bytes of length in front
	keyOID    uint32
}

func (r *rowParams) Param(i int) (value []byte, binaryFormat, null, ok bool) {
	if i < r.given {
		return r.client.Param(i)
	}
	if i -= r.given; i >= len(r.values) {
		return nil, false, false, false
	}
	value = r.values[i]
	if i == r.converted {
		value = r.key
	}
	return value[4:], false, int32(binary.BigEndian.Uint32(value)) < 0, true
}

func (r *rowParams) ParamType(i int) uint32 {
	switch i -= r.given; {
	case i < 0:
		return r.client.ParamType(i + r.given)
	case i == r.converted:
		return r.keyOID
	case i < len(r.columns):
		return r.columns[i].OID
	}
	return 0
}

// next takes the next row from the columns, and its key from keys, unless that is nil.
func (r *rowParams) next(columns [][]byte, keys *[]byte) {
	for i := range columns {
		r.values[i] = session.Element(&columns[i])
	}
	if *keys != nil {
		r.key = session.Element(keys)
	}
}
