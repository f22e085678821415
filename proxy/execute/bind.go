package execute

import (
	"context"
	"encoding/binary"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/rowbuf"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// The parameters of a router.Text are some of the statement's own, followed by one array for each column of collected rows.

// asText is the list of result formats that asks for text.
var asText = []byte{0, 0}

// client returns the statement's parameters: none in the simple protocol.
func (x *executor) client() *wire.Bind {
	if x.Bind == nil {
		return &wire.Bind{}
	}
	return x.Bind
}

// formats returns the result formats that the statement asks for, as in Bind.
func (x *executor) formats() []byte {
	if x.Bind != nil {
		if formats, _ := x.Bind.ResultFormats(); formats != nil {
			return formats
		}
	}
	return asText
}

// prepare returns a text as a statement with its parameter types. arrays is the number of its array parameters.
func (x *executor) prepare(text *router.Text, arrays int) *backend.Statement {
	types := wire.Portable(subset(x.params, text.Params))
	for _, source := range text.Sources {
		for _, c := range x.columns[source] {
			oid := uint32(wire.OIDTextArray)
			if arrays--; c.Raw {
				oid = wire.OIDByteaArray
			}
			types = binary.BigEndian.AppendUint32(types, oid)
		}
	}
	for range arrays {
		types = binary.BigEndian.AppendUint32(types, wire.OIDTextArray)
	}
	return &backend.Statement{SQL: text.Fill(x.columns, nil), Types: types}
}

// fragment binds a text for a shard.
func (x *executor) fragment(shard topology.ShardID, text *router.Text, arrays [][]byte, formats []byte) (Fragment, error) {
	bind, err := x.client().With(nil, text.Params, arrays, formats)
	if err != nil {
		return Fragment{}, wire.AsProtocol(err)
	}
	return Fragment{Shard: shard, Prepared: x.prepare(text, len(arrays)), Bind: bind, Restore: NoPosition}, nil
}

// arrays returns the rows of a text's sources as arrays.
func (x *executor) arrays(text *router.Text) (arrays [][]byte) {
	for _, source := range text.Sources {
		of := x.sources[source].Clone().Arrays(len(x.columns[source]))
		for i, c := range x.columns[source] {
			if c.Raw {
				binary.BigEndian.PutUint32(of[i][8:], wire.OIDBytea) // behind the number of dimensions and the flag for NULLs
			}
		}
		arrays = append(arrays, of...)
	}
	return arrays
}

// nest plans a subplan as a statement by itself.
func (x *executor) nest(ctx context.Context, sub *router.Subplan, arrays [][]byte, formats []byte) (*Statement, Shards, error) {
	q, err := NewNested(x.prepare(&sub.Text, len(arrays)), x.client(), sub.Params, arrays, formats)
	if err != nil {
		return nil, nil, err
	}
	q.Planned, q.Query = sub.Planned, !sub.Writes
	return x.shards.Nest(ctx, q)
}

// runNested runs a subplan by the same operators as if the client had sent it. A Gather finds the shards of its scans before it sends anything. If it
// cannot, it is planned anew: without look-ups, or without values that the proxy cannot hash.
func (x *executor) runNested(ctx context.Context, sub *router.Subplan, arrays [][]byte, formats []byte, out *Sink) (string, error) {
	for plans := 1; ; plans++ {
		st, shards, err := x.nest(ctx, sub, arrays, formats)
		if err != nil {
			return "", err
		}
		tag, err := Run(ctx, shards, st, out)
		if err != error(router.LookUp) || plans == plansMax || !gathers(st.Plan) {
			return tag, err
		}
		if _, err := shards.LookUp(ctx); err != nil {
			return "", err
		}
		sub = new(*sub)
		sub.Planned = nil
	}
}

// plansMax limits how often runNested plans a subplan: once, then without look-ups, and without values that cannot be hashed.
const plansMax = 3

func gathers(op router.Op) bool {
	switch op.(type) {
	case *router.Gather, *router.Merge:
		return true
	}
	return false
}

// NewNested binds a statement to the parameters of outer with the numbers in params, and to arrays behind them.
func NewNested(prepared *backend.Statement, outer *wire.Bind, params []int, arrays [][]byte, formats []byte) (Nested, error) {
	body, err := outer.With([]byte{0, 0}, params, arrays, formats) // behind two empty names
	var bind wire.Bind
	if err == nil {
		bind, err = wire.ParseBind(body)
	}
	if err != nil {
		return Nested{}, wire.AsProtocol(err)
	}
	bind.Types = prepared.Types
	return Nested{Prepared: prepared, Bind: &bind}, nil
}

// ask runs a fragment with few rows, and returns them as texts. NULL is "".
func (x *executor) ask(ctx context.Context, f Fragment) ([][]string, error) {
	defer x.step(unlisted)()
	f.Into = rowbuf.Small()
	if err := x.shards.Collect(ctx, []Fragment{f}); err != nil {
		return nil, err
	}
	return f.Into.Strings(), nil
}

// askText is ask for a text without arrays.
func (x *executor) askText(ctx context.Context, shard topology.ShardID, text *router.Text, reused bool) ([][]string, error) {
	f, err := x.fragment(shard, text, nil, asText)
	if err != nil {
		return nil, err
	}
	f.Reused = reused
	return x.ask(ctx, f)
}

// subset returns the types, 4 bytes each, of the parameters with these numbers (0-based); 0 for a parameter without a declared type.
func subset(types []byte, params []int) (of []byte) {
	for _, i := range params {
		if 4*i+4 <= len(types) {
			of = append(of, types[4*i:4*i+4]...)
		} else {
			of = append(of, 0, 0, 0, 0)
		}
	}
	return of
}

// appendFormats appends one format for each column. client has the formats as in Bind: one for each column, one for all, or none for text.
func appendFormats(formats, client []byte, columns int) []byte {
	for i := range columns {
		if binary.BigEndian.Uint16(client) == 0 {
			formats = append(formats, 0, 0)
		} else {
			formats = append(formats, client[min(2+2*i, len(client)-2):][:2]...)
		}
	}
	return formats
}
