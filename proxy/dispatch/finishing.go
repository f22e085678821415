package dispatch

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Finishing is one run of a statement by a router.Finish: each shard gives rows, and one shard, first, runs the last
// step over all of them. Where the proxy can merge the rows in order (router.Merge), there is no last step.
type Finishing struct {
	T       *router.Template
	f       *router.Finish
	Shards  []topology.ShardID   // the statement's shards; after placeInputs those of all inputs
	SQL     string               // the client's text
	Bound   *session.BoundPortal // the client's Bind; nil in the simple protocol
	Portal  string               // name of the client's portal, in the extended protocol
	Limit   uint32               // row limit of this Execute, 0 for none
	into    *session.PulledRows  // receives the rows instead of the client; nil: the client gets them
	copied  *copied              // set for COPY (sql) TO STDOUT
	nested  bool                 // it is part of another statement: see Writer.RunNested
	told    bool                 // the client has the RowDescription already
	declare string               // text in front of the query: DECLARE … CURSOR FOR

	// over runs the statement over the collected rows, instead of the last step. nil: the last step runs.
	over func(context.Context, *Finishing) error

	First    *session.Lane           // runs the last step
	params   []byte                  // types of the client's parameters, 4 bytes each, as a shard describes them
	Answer   []byte                  // RowDescription of the statement, the whole message, as a shard describes it
	fields   []wire.Field            // the columns in answer
	columns  [][]router.FinishColumn // columns of each input
	inputs   []session.PulledRows    // rows of each input
	narrowed *narrowed               // set while pullNarrowed reads an input in its narrowed form
	bounds   session.PullBounds
	lanes    []*session.Lane  // backends that may still owe an answer
	tag      string           // command tag of a write
	known    bool             // the types above were kept with the plan by an earlier run: no shard is asked
	Merging  *session.Merging // set if the proxy merges the rows, without a last step
}

// Finisher runs reads over several shards whose rows are merged in order, or whose last step one shard runs over the
// rows of all.
type Finisher struct {
	*session.Core
	several *Several

	merged int // how many statements were merged: each one's portals get a new name
}

// unfinished converts a shard's error about SQL that the proxy made of the client's statement. Errors of class 42
// (syntax, names, types) mean that this way of running the statement does not work, though the statement itself is
// correct: the client is told that it would need rows of several shards. If shards have accepted the same SQL before
// (w.known), a table has changed since, and the client gets the shard's error.
func (w *Finishing) unfinished(err error) error {
	var e *session.ServerError
	switch {
	case !errors.As(err, &e) || !strings.HasPrefix(e.Code, "42"):
		return err
	case !w.known:
		return session.ErrUnfinished(e.Message)
	}
	e.Position = 0
	return err
}

// client gives the client's parameters, and the formats of the result as in Bind: none, which means text, in the simple
// protocol.
func (w *Finishing) client() (b *wire.Bind, formats []byte) {
	if w.Bound == nil {
		return &wire.Bind{}, []byte{0, 0}
	}
	b = &w.Bound.Message
	if formats, _ = b.ResultFormats(); formats == nil {
		formats = []byte{0, 0}
	}
	return b, formats
}

// heads reports whether the client gets the RowDescription with the rows, as in the simple protocol.
func (w *Finishing) heads() bool { return w.Answer[0] == 'T' && (w.Bound == nil || w.Bound.Heads) }

// pulled gives the types of all columns of all inputs.
func (w *Finishing) pulled() []uint32 {
	var types []uint32
	for _, columns := range w.columns {
		for _, c := range columns {
			types = append(types, c.OID)
		}
	}
	return types
}

// asBytes makes columns of bytea travel in binary format, which is half as long as text. COPY and router.Finish.Picks
// need text.
func (w *Finishing) asBytes() {
	raw := w.copied == nil && w.f.Picks() < 0
	w.columns = slices.Clone(w.columns) // the plan may keep them, and other sessions use it
	for i := range w.columns {
		w.columns[i] = slices.Clone(w.columns[i])
		for k := range w.columns[i] {
			w.columns[i][k].Raw = raw && w.columns[i][k].OID == wire.OIDBytea
		}
	}
}

// mergeFormats gives the result formats for the shards, as in Bind: binary for the sort keys, which stand first, and
// then those that the client wants.
func (w *Finishing) mergeFormats() ([]byte, error) {
	fields, err := wire.RowDescription(w.Answer[5:])
	if err != nil {
		return nil, AsProtocol(err)
	}
	_, given := w.client()
	n, keys := int(binary.BigEndian.Uint16(given)), len(w.f.Merge.Keys)
	if n > 1 && n != len(fields) {
		return nil, wire.Errorf(wire.CodeProtocolViolation, "bind message has %d result formats but query has %d columns", n, len(fields))
	}
	formats := binary.BigEndian.AppendUint16(nil, uint16(keys+len(fields)))
	for range keys {
		formats = append(formats, 0, 1)
	}
	return appendFormats(formats, given, len(fields)), nil
}

// statementOf makes a statement for SQL of the proxy's own. It is interned, so that backends keep it prepared, if keep
// is set and the client's statement is interned too.
func (s *Finisher) statementOf(w *Finishing, sql string, types []byte, keep bool) *backend.Statement {
	if keep && w.Bound != nil && w.Bound.Statement.Name != "" && !w.T.Traits.Temporary {
		return s.Cluster.Statements.Intern(sql, types, s.Stmt.Snap.Schema.Version, s.Parameters.Reading)
	}
	return &backend.Statement{SQL: sql, Types: types}
}

// placeInputs finds the shards of each input, and sets w.shards to all of them. w.first stays as it is, also when
// another Finish is placed later.
func (s *Finisher) placeInputs(w *Finishing) error {
	w.inputs = make([]session.PulledRows, len(w.f.Inputs))
	args := router.Args{SQL: w.SQL, Foreign: s.Parameters.Foreign, IgnoresHold: s.IgnoresHold, Entries: &s.Stmt.Entries}
	if w.Bound != nil {
		args.Params = &w.Bound.Message
	}
	of := w.Shards
	var all []topology.ShardID
	for i, in := range w.f.Inputs {
		shards, refused := in.Shards(s.Stmt.Snap, &args, of)
		if refused != nil {
			return refused
		}
		if in.Temporary() {
			shards = []topology.ShardID{s.Backends.AnyShard()}
		}
		if slices.ContainsFunc(s.narrowings(w.f), func(n router.Narrowing) bool { return n.Input == i }) {
			if err := s.CheckEpochs(shards); err != nil { // pullNarrowed picks some of them when it is too late to plan anew
				return err
			}
			shards = nil
		}
		w.inputs[i] = session.PulledRows{Shards: shards, Gives: in.Gives, Bounds: &w.bounds}
		all = append(all, shards...)
	}
	if w.T.Traits.First {
		all = append(all, session.SequenceHome)
	}
	if w.T.Traits.Temporary {
		all = append(all, s.Backends.AnyShard())
	}
	slices.Sort(all)
	w.Shards = slices.Compact(all)
	return nil
}

// pullText gives the SQL by which a shard returns its rows of an input. keep reports whether that is the same SQL for
// every shard and map, so that it is worth interning.
func (s *Finisher) pullText(in *router.Input, shard topology.ShardID) (sql string, keep bool, err error) {
	foreign := s.Stmt.Snap.ForeignOf(s.Cluster.Snapshot(), shard)
	sql, refused := in.Pull(foreign)
	if refused != nil {
		return "", false, refused
	}
	own := router.OnShard(sql, int(shard))
	return own, len(foreign) == 0 && own == sql, nil
}

// typesOf gives the types of the statement's parameters with these numbers (0-based), for SQL that is sent to any
// shard.
func (s *Finisher) typesOf(w *Finishing, numbers []int) []byte {
	return session.Portable(subset(w.params, numbers))
}

// noPosition removes the position from an error: it is one in SQL of the proxy's own, which the client does not have.
func noPosition(e *wire.Error) { e.Position = 0 }

// appendFormats appends the format of each column to formats. client has the client's formats as in Bind: one for each
// column, one for all, or none, which means text.
func appendFormats(formats, client []byte, columns int) []byte {
	for i := range columns {
		switch binary.BigEndian.Uint16(client) {
		case 0:
			formats = append(formats, 0, 0)
		case 1:
			formats = append(formats, client[2:4]...)
		default:
			formats = append(formats, client[min(2+2*i, len(client)-2):][:2]...)
		}
	}
	return formats
}

// formatsWithText gives result formats, as in Bind: those of the client for its columns, and text for one more column
// behind them.
func formatsWithText(client []byte, columns int) []byte {
	formats := binary.BigEndian.AppendUint16(nil, uint16(columns+1))
	return append(appendFormats(formats, client, columns), 0, 0)
}
