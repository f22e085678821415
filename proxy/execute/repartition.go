package execute

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/rowbuf"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// repartitioning is one execution of a router.Repartition. The rows of its query are the only source.
type repartitioning struct {
	*executor
	op   *router.Repartition
	keys *rowbuf.Buffer // the shard keys, converted to the type of the table's key; nil: the rows need no conversion
	row  rowParams
}

// partition is the rows that one shard writes.
type partition struct {
	rowbuf.Buffer
	numbers []int // the place of each row in the query's result, from 0
}

// repartition runs a router.Repartition.
func (x *executor) repartition(ctx context.Context, op *router.Repartition, out *Sink) (string, error) {
	if state := x.shards.State(); state.Snap.AnyHeld() && !state.IgnoresHold { // the rows may have any key
		return "", router.Held
	}
	x.params = x.client().Types
	query, _, err := x.nest(ctx, op.From, nil, asText)
	if err != nil {
		return "", err
	}
	r := &repartitioning{executor: x, op: op}
	spool := x.shards.Spool()
	defer spool.Close()
	return x.transact(ctx, Needs{Template: query.Template, Shards: query.Shards, Writes: true}, func() (tag string, err error) {
		if err := r.describeWrite(ctx, out); err != nil {
			return "", err
		}
		bounds := x.bounds
		if op.Paged {
			bounds.Spool = spool
		}
		r.sources, r.columns = make([]rowbuf.Buffer, 1), make([][]router.Column, 1)
		if _, err := r.collectSubplan(ctx, 0, op.From, asText, &bounds); err != nil {
			return "", err
		}
		rows, columns, written := r.sources[0], r.columns[0], int64(0)
		for page, err := range rows.Pages() {
			if err == nil {
				r.sources[0], r.columns[0], r.bounds = *page, columns, x.shards.State().Bounds
				tag, err = r.writePage(ctx, out)
			}
			if err != nil || !rows.Spooled() {
				return tag, err
			}
			_, count, _ := wire.SplitTag(tag)
			written += count
		}
		return "INSERT 0 " + strconv.FormatInt(written, 10), nil
	})
}

// writePage writes the rows of the source, with the numbers that they take from sequences.
func (r *repartitioning) writePage(ctx context.Context, out *Sink) (string, error) {
	if len(r.op.Draws) > 0 {
		numbers, err := r.shards.Number(ctx, r.first, r.op.Draws, &r.sources[0])
		if err != nil {
			return "", err
		}
		r.columns[0] = slices.Concat(r.columns[0], numbers)
	}
	partitions, err := r.partition(ctx)
	if err != nil {
		return "", err
	}
	return r.write(ctx, partitions, out)
}

// partition gives each row to the shard that owns its key. For a reference table every shard gets all rows. If the query has no rows, its first shard
// runs the statement all the same, so that the table's triggers fire.
func (r *repartitioning) partition(ctx context.Context) (map[topology.ShardID]*partition, error) {
	rows, partitions := &r.sources[0], map[topology.ShardID]*partition{}
	var whole []topology.ShardID
	switch {
	case r.op.Broadcasts():
		whole = r.Shards
	case r.op.Single():
		whole = []topology.ShardID{0}
	case r.op.Stays(), rows.Rows == 0:
		whole = []topology.ShardID{r.first}
	}
	for _, shard := range whole {
		partitions[shard] = &partition{Buffer: *rows.Clone()}
	}
	if whole != nil {
		return partitions, nil
	}
	r.row = rowParams{client: r.client(), given: r.op.Given(), columns: r.columns[0], converted: -1}
	if err := r.convertKeys(ctx); err != nil {
		return nil, err
	}
	var placed []topology.ShardID
	if r.shards.State().Entries.ByRow && rows.Rows > 1 && len(r.Template.Effects.Conflicts) > 0 {
		var err error
		if placed, err = r.placeRows(ctx); err != nil {
			return nil, err
		}
	}
	for {
		clear(partitions)
		err := r.route(partitions, placed)
		if !r.needsLookUp(err) {
			rows.Columns = nil
			return partitions, err
		}
		if _, err := r.shards.LookUp(ctx); err != nil { // for ON CONFLICT. A conflict with an uncommitted row shows later, when the entry is written
			return nil, err
		}
	}
}

// route fills partitions. placed has the shards, if the rows have found them one by one. router.LookUp says that entries are missing for some rows.
func (r *repartitioning) route(partitions map[topology.ShardID]*partition, placed []topology.ShardID) (unknown error) {
	snap, args, next := r.shards.State().Snap, r.rowArgs(), r.rowReader()
	var shards []topology.ShardID
	for number := range r.sources[0].Rows {
		next()
		var refused *router.Error
		if placed != nil {
			shards = append(shards[:0], placed[number])
		} else if shards, refused = r.op.Route(snap, args, shards[:0]); refused == router.LookUp {
			unknown = refused
			continue
		} else if refused != nil {
			return refused
		}
		p := partitions[shards[0]]
		if p == nil {
			p = &partition{}
			partitions[shards[0]] = p
		}
		p.Append(r.row.values...)
		p.numbers = append(p.numbers, number)
	}
	return unknown
}

// placeRows finds the shards of the rows by Conflicts.PlaceRows.
func (r *repartitioning) placeRows(ctx context.Context) ([]topology.ShardID, error) {
	args, next, at := r.rowArgs(), r.rowReader(), -1
	return r.shards.PlaceRows(ctx, r.sources[0].Rows, func(number int) (Fragment, error) {
		if number > at {
			at = number
			next()
		}
		shards, refused := r.op.Route(r.shards.State().Snap, args, nil)
		if refused != nil {
			return Fragment{}, refused
		}
		var alone rowbuf.Buffer
		alone.Append(r.row.values...)
		return r.fragment(shards[0], &r.op.Text, alone.Arrays(len(r.columns[0])), r.formats())
	})
}

// rowArgs returns the arguments by which r.row finds its shard.
func (r *repartitioning) rowArgs() *router.Args {
	args := r.routeArgs(&r.row)
	args.IgnoresHold = true
	return args
}

// rowReader returns a function that makes the next row r.row.
func (r *repartitioning) rowReader() func() {
	left := slices.Clone(r.sources[0].Columns)
	var keys []byte
	if r.row.values = make([][]byte, len(left)); r.keys != nil {
		keys = r.keys.Columns[0]
	}
	return func() {
		for i := range left {
			r.row.values[i] = rowbuf.Element(&left[i])
		}
		if r.keys != nil {
			r.row.key = rowbuf.Element(&keys)
		}
	}
}

// convertKeys has a shard convert the keys of the rows to the type of the table's shard key, since a key is hashed as the table stores it.
func (r *repartitioning) convertKeys(ctx context.Context) error {
	columns := r.columns[0]
	i, of := r.op.Key()
	if i < 0 || i >= len(columns) || topology.KeyTypeOf(columns[i].OID) == of {
		return nil
	}
	if r.op.From.Compared { // MERGE compares the value before it is converted
		return wire.Errorf(wire.CodeFeatureNotSupported, "column \"%s\" of the source has another type than the shard key", columns[i].Name).
			WithHint("Cast it to the type of the shard key.")
	}
	bind, err := (&wire.Bind{}).With(nil, nil, r.sources[0].Project(i, i+1).Arrays(1), asText)
	if err != nil {
		return wire.AsProtocol(err)
	}
	convert := &backend.Statement{SQL: "SELECT v::" + columns[i].Type + "::" + of.Type() + " FROM pg_catalog.unnest($1::pg_catalog.text[]) AS u(v)"}
	r.keys, r.row.converted, r.row.keyOID = &rowbuf.Buffer{Bounds: &r.bounds}, i, topology.BuiltinType(strings.TrimPrefix(of.Type(), "pg_catalog."))
	return r.shards.Collect(ctx, []Fragment{{Shard: r.first, Prepared: convert, Bind: bind, Restore: NoPosition, Into: r.keys}})
}

// write has each shard write its partition. The rows of RETURNING come in the order of the query's rows, if each of those gives one.
func (r *repartitioning) write(ctx context.Context, partitions map[topology.ShardID]*partition, out *Sink) (string, error) {
	b := Batch{Order: ErrorsFirst, Writes: !r.op.Private(), Reads: r.op.Reads(), Guessed: r.op.MergesByEntries()}
	if r.op.Broadcasts() {
		b.Order = MustAgree
	}
	runs, err := r.inRowOrder(partitions)
	if err != nil {
		return "", err
	}
	state := r.shards.State()
	for _, shard := range slices.Sorted(maps.Keys(partitions)) {
		if b.Guessed && state.IgnoresEntries {
			return "", router.Unmet()
		}
		if b.Guessed && len(state.copiesOn(shard)) > 0 {
			return "", wire.Errorf(wire.CodeSerializationFailure, "MERGE by a unique value could match the copy of a row").
				WithHint("Key ranges are moving. Use INSERT … ON CONFLICT, or run the transaction again when the move has ended (shardctl finish).")
		}
		p := partitions[shard]
		f, err := r.fragment(shard, &r.op.Text, p.Arrays(len(r.columns[0])), r.formats())
		if err != nil {
			return "", err
		}
		if r.Template.Traits.Returns && r.op.Each {
			f.Rows = p.numbers
		}
		b.Fragments = append(b.Fragments, f)
	}
	if runs != nil {
		if r.op.Upserts() { // only within one statement does PostgreSQL refuse to update a row twice
			runs[0].Trial = b.Fragments
		}
		b.Fragments, b.Order = runs, InTurn
	}
	return r.shards.Send(ctx, b, out)
}

// inRowOrder returns a fragment for each run of neighbouring rows on one shard, in the order of the query's rows.
// It returns nil if no trigger needs that order.
func (r *repartitioning) inRowOrder(partitions map[topology.ShardID]*partition) (fragments []Fragment, err error) {
	if !r.Template.Effects.KeepsRowOrder() || len(partitions) < 2 || !r.op.InsertsByKey() {
		return nil, nil
	}
	for shard, p := range partitions {
		left, values := slices.Clone(p.Columns), make([][]byte, len(p.Columns))
		var run partition
		for i, number := range p.numbers {
			for column := range left {
				values[column] = rowbuf.Element(&left[column])
			}
			run.Append(values...)
			if run.numbers = append(run.numbers, number); i+1 < len(p.numbers) && p.numbers[i+1] == number+1 {
				continue
			}
			f, err := r.fragment(shard, &r.op.Text, run.Arrays(len(r.columns[0])), r.formats())
			if err != nil {
				return nil, err
			}
			f.Rows, run = run.numbers, partition{}
			fragments = append(fragments, f)
		}
	}
	slices.SortFunc(fragments, func(a, b Fragment) int { return a.Rows[0] - b.Rows[0] })
	return fragments, nil
}

// rowParams are the parameters by which one row finds its shard: those of the statement, and then the columns of the row.
type rowParams struct {
	client  *wire.Bind
	given   int // how many parameters the statement has
	columns []router.Column
	values  [][]byte // elements, as rowbuf has them

	converted int // the column whose value is replaced by key, -1 for none
	key       []byte
	keyOID    uint32
}

func (p *rowParams) Param(i int) (value []byte, binary, null, ok bool) {
	if i < p.given {
		return p.client.Param(i)
	}
	if i -= p.given; i >= len(p.values) {
		return nil, false, false, false
	}
	if value = p.values[i]; i == p.converted {
		value = p.key
	}
	return value[4:], false, rowbuf.IsNull(value), true
}

func (p *rowParams) ParamType(i int) uint32 {
	switch i -= p.given; {
	case i < 0:
		return p.client.ParamType(i + p.given)
	case i == p.converted:
		return p.keyOID
	case i < len(p.columns):
		return p.columns[i].OID
	}
	return 0
}
