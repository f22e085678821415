package dispatch

import (
	"context"
	"encoding/binary"
	"math"
	"slices"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// feeding is one run of an INSERT … SELECT or MERGE by a router.Feed: the query's rows are read from the shards, and
// each row is written on the shard that owns its key.
type feeding struct {
	t     *router.Template
	f     *router.Feed
	sql   string               // the client's text
	bound *session.BoundPortal // the client's Bind; in the simple protocol one without parameters
	types []byte               // types of the client's parameters, 4 bytes each, as a shard describes them
	head  []byte               // RowDescription of RETURNING, the whole message
	heads bool                 // the client gets head with the rows

	first   topology.ShardID      // the first shard of the query
	columns []router.FinishColumn // columns of rows
	rows    *session.PulledRows   // the query's rows, and behind their columns the numbers from sequences
}

// runFeed runs a statement by a router.Feed, in one transaction over all shards.
func (s *Writer) runFeed(ctx context.Context, statement *Finishing) error {
	bound := statement.Bound
	if bound == nil {
		bound = &session.BoundPortal{Statement: &backend.Statement{SQL: statement.SQL}}
	}
	if !statement.nested {
		s.Stmt.Unanswered = s.Client.Given()
	}
	w, shards, err := s.feedingOf(ctx, statement.T, statement.SQL, bound)
	if err != nil {
		return err
	}
	w.heads = !s.Extended && !statement.nested
	return s.transact(ctx, statement, nil, func() (string, error) {
		tag, err := s.feed(ctx, w, shards)
		if statement.nested {
			return tag, err
		}
		return tag, s.several.EndOwn(ctx, err)
	})
}

// feedingOf plans a statement that runFeed runs, and claims the shards of its query.
func (s *Writer) feedingOf(ctx context.Context, t *router.Template, sql string, bound *session.BoundPortal) (*feeding, []topology.ShardID, error) {
	w := &feeding{t: t, sql: sql, bound: bound}
	var refused *router.Error
	if w.f, refused = s.Cluster.Router.Feed(s.Stmt.Snap, s.Parameters.Env, t, sql); refused != nil {
		return nil, nil, refused
	}
	if err := s.Planner.HeldKeys(); err != nil { // the rows may have any key
		return nil, nil, err
	}
	query, err := Rebind(w.f.Query.SQL, &bound.Message, w.f.Query.Params, bound.Message.Types)
	if err != nil {
		return nil, nil, err
	}
	var shards []topology.ShardID
	err = s.Planner.LookedUp(ctx, func() (err error) {
		shards, err = s.finisher.shardsOfQuery(w.f.Query, &query.Message)
		return err
	})
	if err != nil {
		return nil, nil, err
	}
	w.first = s.Backends.FirstOf(t, shards)
	return w, shards, s.several.claimAll(ctx, w.f.Query.Template, shards, true)
}

// feed reads the rows of the query and writes them. The transaction is open already.
func (s *Writer) feed(ctx context.Context, w *feeding, shards []topology.ShardID) (string, error) {
	l, err := s.Backends.Lane(ctx, w.first)
	if err != nil {
		return "", err
	}
	s.Answers.AskDescription(l, w.bound.Statement, session.ParseHidden)
	if err := s.Answers.Receive(l); err != nil { // an error in the client's own text
		return "", err
	}
	w.types, w.head = l.Params, l.Described
	query, err := Rebind(w.f.Query.SQL, &w.bound.Message, w.f.Query.Params, w.types)
	if err != nil {
		return "", err
	}
	var fields []wire.Field
	if w.rows, fields, err = s.finisher.selectRows(ctx, w.f.Query, query, shards); err != nil {
		return "", err
	}
	if err := s.several.LearnNumbers(w.f.Query.Template); err != nil {
		return "", err
	}
	var collated []int
	if w.columns, collated, err = s.Answers.TypedColumns(l, fields); err != nil {
		return "", err
	}
	if w.f.Compares() {
		if err := s.collate(l, w.columns, collated, query); err != nil {
			return "", err
		}
	}
	if err := s.number(ctx, w); err != nil {
		return "", err
	}
	parts, err := s.allot(ctx, w)
	if err != nil {
		return "", err
	}
	targets := make([]topology.ShardID, len(parts))
	for i, a := range parts {
		targets[i] = a.shard
	}
	if err := s.Quota.CheckBudget(targets); err != nil {
		return "", err
	}
	return s.several.readingAlike(ctx, w.f.Reads(), targets, func() (string, error) { return s.put(ctx, w, parts) })
}

// collate adds the collations to those columns of a query whose numbers are in collated, for a statement that compares their values.
func (s *Writer) collate(l *session.Lane, columns []router.FinishColumn, collated []int, query *session.BoundPortal) error {
	if len(collated) == 0 {
		return nil
	}
	s.Answers.Ask(l, &backend.Statement{SQL: router.Collations(query.Statement.SQL, len(columns), collated), Types: query.Statement.Types}, query.Message.Rest)
	if err := s.Answers.Receive(l); err != nil {
		return err
	}
	for k, i := range collated {
		if columns[i].Collation = l.Rows[0][k]; columns[i].Collation == "" {
			return session.ErrUnfinished("the collation of a column is not known")
		}
	}
	return nil
}

// numberedAtOnce is the number of rows for which numbers are drawn from sequences by one request.
const numberedAtOnce = 10_000

// number draws the numbers that the rows take from sequences, and adds them to the rows as further columns.
func (s *Writer) number(ctx context.Context, w *feeding) error {
	draws := w.f.Draws
	if len(draws) == 0 {
		return nil
	}
	columns := make([][]byte, len(draws))
	for left := w.rows.Rows; left > 0; left -= numberedAtOnce {
		numbers, err := s.sequences.Draw(ctx, &router.Drawing{Draws: slices.Repeat(draws, min(left, numberedAtOnce))})
		if err != nil {
			return err
		}
		for i, text := range numbers {
			c := &columns[i%len(draws)]
			if text == DrawnNull {
				*c = binary.BigEndian.AppendUint32(*c, math.MaxUint32) // a length of -1
				continue
			}
			*c = append(binary.BigEndian.AppendUint32(*c, uint32(len(text))), text...)
		}
	}
	w.rows.Columns = append(w.rows.Columns, columns...)
	for i, d := range draws {
		c := router.FinishColumn{Name: router.NumberName(i), OID: ParameterType(d)}
		shard, oid := w.first, c.OID
		if oid == 0 {
			shard, oid = session.SequenceHome, d.Type // an OID of that shard
		}
		l, err := s.Backends.Lane(ctx, shard)
		if err != nil {
			return err
		}
		types, err := s.Answers.TypesNamed(l, []uint32{oid})
		if err != nil {
			return err
		}
		c.Type = types[oid].Name
		w.columns = append(w.columns, c)
	}
	return nil
}

// allotted holds the rows that one shard is to write.
type allotted struct {
	session.PulledRows
	shard   topology.ShardID
	numbers []int // the place of each row in the query's result, from 0
}

// allot gives each row to the shard that owns its key; for a reference table every shard gets all rows. If the query
// has no rows, its first shard runs the statement all the same, so that the table's triggers fire.
func (s *Writer) allot(ctx context.Context, w *feeding) ([]*allotted, error) {
	if w.f.Copies() {
		shards, err := s.Planner.AllShards()
		if err != nil {
			return nil, err
		}
		var list []*allotted
		for _, shard := range shards {
			list = append(list, &allotted{PulledRows: *w.rows, shard: shard})
		}
		return list, nil
	}
	if w.f.Stays() {
		numbers := make([]int, w.rows.Rows)
		for i := range numbers {
			numbers[i] = i
		}
		shard := w.first
		if w.f.Single() {
			shard = session.SequenceHome
		}
		return []*allotted{{PulledRows: *w.rows, shard: shard, numbers: numbers}}, nil
	}
	row := rowParams{client: &w.bound.Message, given: w.f.Given(), columns: w.columns, values: make([][]byte, len(w.columns))}
	keys, err := s.keysOf(ctx, w, &row)
	if err != nil {
		return nil, err
	}
	var placed []topology.ShardID
	if s.Stmt.Entries.ByRow && w.rows.Rows > 1 && len(w.t.Effects.Conflicts) > 0 {
		if placed, err = s.placeFed(ctx, w, &row, keys); err != nil {
			return nil, err
		}
	}
	of, err := s.allotRows(w, &row, keys, placed)
	for session.LooksUp(err) && !s.Stmt.Entries.Unclear { // with ON CONFLICT: for all rows at once. What is not committed yet is met when its entry is written
		if err := s.Planner.LookUp(ctx); err != nil {
			return nil, err
		}
		of, err = s.allotRows(w, &row, keys, nil)
	}
	if err != nil {
		return nil, err
	}
	w.rows.Columns = nil
	if len(of) == 0 {
		of[w.first] = &allotted{shard: w.first}
	}
	list := make([]*allotted, 0, len(of))
	for _, a := range of {
		list = append(list, a)
	}
	slices.SortFunc(list, func(a, b *allotted) int { return int(a.shard - b.shard) })
	if w.f.MergesByEntries() {
		return list, s.checkMatches(list)
	}
	return list, nil
}

// checkMatches is for a MERGE whose rows have found their shards by entries. It gives an error if a row could miss its match, or match a copy.
func (s *Writer) checkMatches(list []*allotted) error {
	s.Stmt.Guessed = true
	if s.Parameters.Env.Asks {
		return session.ErrUnmet()
	}
	if slices.ContainsFunc(list, func(a *allotted) bool { return s.HasCopies(a.shard) }) {
		return wire.Errorf(wire.CodeSerializationFailure, "MERGE by a unique value could match the copy of a row").
			WithHint("Key ranges are moving. Use INSERT … ON CONFLICT, or run the transaction again when the move has ended (shardctl finish).")
	}
	return nil
}

// allotRows finds the shard of each row. keys are the shard keys, nil if the rows have them as the table stores them. placed are the
// shards, if the rows have found them one by one.
func (s *Writer) allotRows(w *feeding, row *rowParams, keys []byte, placed []topology.ShardID) (map[topology.ShardID]*allotted, error) {
	left := slices.Clone(w.rows.Columns)
	of := map[topology.ShardID]*allotted{}
	args := router.Args{Params: row, Foreign: s.Parameters.Foreign, IgnoresHold: true, Entries: &s.Stmt.Entries}
	var unknown error
	for number := range w.rows.Rows {
		row.next(left, &keys)
		var refused *router.Error
		if placed != nil {
			s.Stmt.Shards = append(s.Stmt.Shards[:0], placed[number])
		} else if s.Stmt.Shards, refused = w.f.Route(s.Stmt.Snap, &args, s.Stmt.Shards[:0]); refused == router.LookUp {
			unknown = refused
			continue
		} else if refused != nil {
			return nil, refused
		}
		a := of[s.Stmt.Shards[0]]
		if a == nil {
			a = &allotted{shard: s.Stmt.Shards[0]}
			of[a.shard] = a
		}
		a.Append(row.values...)
		a.numbers = append(a.numbers, number)
	}
	return of, unknown
}

// keysOf has a shard convert the keys of the rows to the type of the table's shard key, since a key is hashed as the
// table stores it. keys is nil if the types are the same.
func (s *Writer) keysOf(ctx context.Context, w *feeding, row *rowParams) (keys []byte, err error) {
	row.converted = -1
	column, of := w.f.Key()
	if column < 0 || column >= len(w.columns) || w.rows.Rows == 0 || topology.KeyTypeOf(w.columns[column].OID) == of {
		return nil, nil
	}
	if w.f.Compares() { // MERGE compares the value before it is converted
		return nil, wire.Errorf(wire.CodeFeatureNotSupported, "column \"%s\" of the source has another type than the shard key", w.columns[column].Name).
			WithHint("Cast it to the type of the shard key.")
	}
	l, err := s.Backends.Lane(ctx, w.first)
	if err != nil {
		return nil, err
	}
	one := session.PulledRows{Columns: [][]byte{w.rows.Columns[column]}, Rows: w.rows.Rows}
	into := &session.PulledRows{Bounds: w.rows.Bounds}
	st := &backend.Statement{SQL: "SELECT v::" + w.columns[column].Type + "::" + of.Type() + " FROM pg_catalog.unnest($1::pg_catalog.text[]) AS u(v)"}
	rest, err := (&wire.Bind{}).With(nil, nil, one.Arrays(1), []byte{0, 0})
	if err != nil {
		return nil, AsProtocol(err)
	}
	if err := s.several.sendOwn(l, Part{statement: st, bind: rest, Restore: noPosition}, into); err != nil {
		return nil, err
	}
	if err = s.several.drainOwn(l); err != nil || into.Rows != w.rows.Rows {
		return nil, err
	}
	row.converted, row.keyOID = column, topology.BuiltinType(strings.TrimPrefix(of.Type(), "pg_catalog."))
	return into.Columns[0], nil
}

// put writes the rows on their shards. The client gets the rows of RETURNING in the order of the query's rows, if each
// of those gives one; else shard by shard.
func (s *Writer) put(ctx context.Context, w *feeding, list []*allotted) (string, error) {
	lanes, err := s.putAll(ctx, w, list)
	if err != nil {
		return "", err
	}
	for i, l := range lanes { // an error of any shard comes before the first row
		if _, err := s.several.nextRow(l); err != nil {
			return "", s.several.abandon(lanes[i:], s.several.onShard(l.Shard, err))
		}
	}
	if w.heads && w.t.Traits.Returns {
		s.Client.Write(w.head)
	}
	if w.f.Copies() {
		tag, err := s.several.gather(lanes[:1])
		if err != nil {
			return "", s.several.abandon(lanes[1:], err)
		}
		return tag, s.several.checkAgreement(lanes[0], lanes[0].Tag, lanes[1:])
	}
	if !w.t.Traits.Returns || !w.f.Each {
		return s.several.gather(lanes)
	}
	owner := make([]*session.Lane, w.rows.Rows)
	for i, a := range list {
		for _, n := range a.numbers {
			owner[n] = lanes[i]
		}
	}
	for _, l := range owner {
		if err := s.several.passRow(l); err != nil {
			return "", s.several.abandon(lanes, err)
		}
	}
	return s.several.gather(lanes)
}

// putAll sends each shard its rows, and does not wait for the answers. Only for a reference table it waits for the
// first shard.
func (s *Writer) putAll(ctx context.Context, w *feeding, list []*allotted) (lanes []*session.Lane, err error) {
	for i, a := range list {
		p, err := w.part(a)
		if err != nil {
			return nil, s.several.abandon(lanes, err)
		}
		l, err := s.several.dispatch(ctx, p, !w.f.Private(), false, i == 0 || !w.f.Copies())
		if err != nil {
			return nil, s.several.abandon(lanes, err)
		}
		lanes = append(lanes, l)
		if i > 0 || !w.f.Copies() {
			continue
		}
		if _, err := s.several.nextRow(l); err != nil { // the locks on the first shard put concurrent writers in the same order on all shards
			return nil, s.several.abandon(lanes, err)
		}
	}
	return lanes, nil
}

// part gives what a shard is sent to write its rows.
func (w *feeding) part(a *allotted) (Part, error) {
	formats, _ := w.bound.Message.ResultFormats()
	if formats == nil {
		formats = []byte{0, 0}
	}
	a.Columns = slices.Clone(a.Columns) // arrays removes the columns, and for a reference table all shards share them
	rest, err := w.bound.Message.With(nil, w.f.Params, a.Arrays(len(w.columns)), formats)
	if err != nil {
		return Part{}, AsProtocol(err)
	}
	types := withArrays(session.Portable(subset(w.types, w.f.Params)), len(w.columns))
	return Part{Shard: a.shard, statement: &backend.Statement{SQL: w.f.Text(w.columns), Types: types}, bind: rest, Restore: noPosition}, nil
}
