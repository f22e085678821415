package copyin

import (
	"context"

	"shardproxy/router"
	"shardproxy/router/copydata"
	"shardproxy/topology"
)

// Load is one COPY of a client. Each row of a sharded table goes to the shard of its key. Other rows go to all shards that store the table.
type Load struct {
	Options
	stmt    *router.CopyStmt
	session Session
	rows    *copydata.Splitter // nil: all shards get the data as it arrives
	targets []*target          // of the current piece

	unnumbered, unplaced heldRows
	row                  []byte   // buffer for a row with its numbers
	values               []string // buffer for these numbers, and the times

	lines int // how many lines of the client's data were sent, without the header
}

// Options are what a Load knows of its session.
type Options struct {
	SafeEncoding bool     // see copydata.SafeEncoding
	Foreign      bool     // the data has another encoding than the server
	Ordered      bool     // see router.Effects.KeepsRowOrder
	Times        []string // the values for copydata.Layout.Times
}

// Session runs the COPY on the shards, within one transaction.
type Session interface {
	// FirstShards returns the shards on which the COPY begins: one for a sharded table, else all that store the table.
	FirstShards() ([]topology.ShardID, error)
	// Begin starts the COPY on a shard. With inOrder, the work of its triggers must follow that of the earlier pieces.
	Begin(ctx context.Context, shard topology.ShardID, inOrder bool) (Shard, error)
	// End ends the COPY on all shards, and waits for their answers.
	End() error
	Draw(ctx context.Context, d *router.Drawing) ([]string, error)
	// Owner returns the shard of a key.
	Owner(key topology.KeyHash) topology.ShardID
	// Owners looks up the shards of the parents with these keys.
	Owners(ctx context.Context, keys []topology.KeyHash) ([]topology.ShardID, error)
}

// Shard takes the data of a COPY that has begun.
type Shard interface {
	// Rows sends data. It returns the shard's error if the shard has ended the COPY.
	Rows(data []byte) error
	// Frame sends the header or the trailer.
	Frame(data []byte)
}

type target struct {
	Shard
	id        topology.ShardID
	hasHeader bool
	lines     lineNumbers
}

// New returns a Load that has not begun.
func New(stmt *router.CopyStmt, session Session, o Options) *Load {
	in := &Load{Options: o, stmt: stmt, session: session}
	if in.splits() || len(stmt.Drawn) > 0 || len(stmt.Fixed) > 0 && stmt.Format != copydata.Binary && o.SafeEncoding {
		in.rows = copydata.NewSplitter(&stmt.Layout)
		in.rows.Foreign = o.Foreign
	}
	return in
}

// Begin starts the COPY on its first shards.
func (in *Load) Begin(ctx context.Context) error {
	shards, err := in.session.FirstShards()
	for i := 0; i < len(shards) && err == nil; i++ {
		_, err = in.begin(ctx, shards[i], false)
	}
	return err
}

// Write takes data of the client, which may end within a row.
func (in *Load) Write(ctx context.Context, data []byte) error {
	if in.rows == nil {
		return in.putAll(data)
	}
	return in.rows.Feed(data, func(key topology.KeyHash, row []byte) error { return in.take(ctx, key, row) })
}

// Finish sends the rows that still wait. End must follow.
func (in *Load) Finish(ctx context.Context) error {
	if in.rows == nil {
		return nil
	}
	if err := in.rows.Finish(func(key topology.KeyHash, row []byte) error { return in.take(ctx, key, row) }); err != nil {
		return err
	}
	if err := in.number(ctx); err != nil {
		return err
	}
	return in.place(ctx)
}

// End ends the current piece on all its shards.
func (in *Load) End() error {
	for _, to := range in.targets {
		if in.putHeader(to); in.rows != nil && len(in.rows.Trailer()) > 0 {
			to.Frame(in.rows.Trailer())
		}
	}
	err := in.session.End()
	in.targets = nil
	return err
}

func (in *Load) splits() bool { return in.stmt.Table.Kind.ByKey() }

func (in *Load) begin(ctx context.Context, id topology.ShardID, inOrder bool) (*target, error) {
	shard, err := in.session.Begin(ctx, id, inOrder)
	if err != nil {
		return nil, err
	}
	to := &target{Shard: shard, id: id}
	in.targets = append(in.targets, to)
	return to, nil
}

func (in *Load) targetOn(id topology.ShardID) *target {
	for _, to := range in.targets {
		if to.id == id {
			return to
		}
	}
	return nil
}

// sendTo sends a row of a sharded table.
func (in *Load) sendTo(ctx context.Context, id topology.ShardID, row []byte) (err error) {
	to := in.targetOn(id)
	if to == nil {
		if in.Ordered {
			if err := in.End(); err != nil {
				return err
			}
		}
		if to, err = in.begin(ctx, id, in.Ordered); err != nil {
			return err
		}
	}
	in.noteLines(to, row)
	in.putHeader(to)
	return to.Rows(row)
}

func (in *Load) putAll(data []byte) error {
	for _, to := range in.targets {
		in.putHeader(to)
		if err := to.Rows(data); err != nil {
			return err
		}
	}
	return nil
}

func (in *Load) putHeader(to *target) {
	if !to.hasHeader && in.rows != nil && len(in.rows.Header()) > 0 {
		to.Frame(in.rows.Header())
	}
	to.hasHeader = true
}
