package branch

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"shardproxy/changes/slots"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/transaction"
	"shardproxy/shard/marker"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
	"shardproxy/wire"
)

// Schema follows what a transaction changes in the schema: for its own later statements, for other sessions, and for shards that are away.
type Schema struct{ *parts }

// ReadChanged reads the schema as the open transaction has changed it. Only this session plans with it.
func (s *Schema) ReadChanged(ctx context.Context) error {
	return s.ReadSince(ctx, s.cluster.Snapshot().Schema, false)
}

// ReadSince does the work of ReadChanged. known is the schema from before the transaction, so that only the changes are
// read. It is empty if everything is to be read. ours is for inspect.ReadChanges.
func (s *Schema) ReadSince(ctx context.Context, known *topology.Schema, ours bool) error {
	b := s.set.FirstBegun()
	if b == nil {
		return nil
	}
	schema, changes, err := s.readChanges(ctx, b, known, ours)
	if err != nil {
		return err
	}
	before := cmp.Or(s.tx.Own, s.stmt.Snap).Schema
	s.tx.Own, s.tx.Changes = s.stmt.Snap.WithSchema(schema), changes
	if !schema.Streamed || b.Shard != topology.FirstShard {
		return nil
	}
	return s.recordFormer(ctx, b, schema.Recast(before))
}

// impatientReads is how often a read of the schema gives way to a lock and begins again. The next read skips the locked table if it can. The last one waits, so
// that PostgreSQL finds a deadlock.
const impatientReads = 5

// readChanges reads the schema on a branch for ReadSince.
func (s *Schema) readChanges(ctx context.Context, b *Branch, known *topology.Schema, ours bool) (*topology.Schema, *inspect.Changes, error) {
	read := inspect.ReadChanges
	if known.Origin == "" {
		read = inspect.ReadWhole
	}
	batch := inspect.Batch(func(_ context.Context, settings string, queries ...string) ([][][]string, error) {
		return s.Look(b, settings, queries...)
	})
	for range impatientReads {
		schema, changes, err := read(ctx, batch.With("SET LOCAL lock_timeout = '200ms'"), s.cluster.Snapshot().Schema, s.stmt.Snap.Rules, s.tx.Changes, ours)
		var e *lane.ServerError
		passes := errors.Is(err, inspect.ErrDropped) || errors.As(err, &e) && (e.Code == wire.CodeLockNotAvailable || e.Code == wire.CodeInternalError)
		if !passes || b.Conn.Status != 'T' { // XX000 passes, as it says that a table was dropped meanwhile
			return schema, changes, err
		}
	}
	return read(ctx, batch, s.cluster.Snapshot().Schema, s.stmt.Snap.Rules, s.tx.Changes, ours)
}

// recordFormer stores on the first shard the former definitions of some tables, for change streams that have not yet reached the schema change.
func (s *Schema) recordFormer(ctx context.Context, first *Branch, tables []*topology.Table) error {
	if len(tables) == 0 {
		return nil
	}
	if s.tx.Replays() {
		if err := s.set.Join(ctx, s.shardsBeside(s.set.BegunShards())); err != nil {
			return err
		}
	}
	run := func(b *Branch, sql string) ([][]string, error) {
		if err := b.Receive(); err != nil { // the client's statement may still run there, and the caller needs its tag
			return nil, err
		}
		defer func(tag string) { b.Tag = tag }(b.Tag)
		return b.Run(sql)
	}
	until := make(map[string]string)
	for _, b := range s.set.All {
		if !b.Begun {
			continue
		}
		rows, err := run(b, "SELECT "+marker.Marker{Kind: marker.Tables}.Call()+"::pg_catalog.text")
		if err != nil {
			return err
		}
		until[s.client.ShardName(b.Shard)] = rows[0][0]
	}
	_, err := run(first, slots.FormerSQL(tables, until, s.cluster.Schema.Secret()))
	return err
}

// Look runs queries of the catalogs on a branch within the transaction, which they leave as it was. All of them are
// sent at once. For settings see inspect.Batch.
func (s *Schema) Look(b *Branch, settings string, queries ...string) ([][][]string, error) {
	const savepoint = "shardproxy_schema"
	settings = strings.TrimPrefix(settings+"; "+inspect.ReadSettings, "; ")
	if !strings.HasPrefix(b.Conn.Params["server_version"], "14") {
		settings += "; " + inspect.FlushCounts
	}
	b.Query("SAVEPOINT "+savepoint+"; "+settings, lane.QueryHidden)
	for _, sql := range queries {
		b.Ask(s.cluster.Schema.Statement(sql), lane.BindNothing)
	}
	b.Sync() // after an error the server skips everything up to Sync
	b.Query("ROLLBACK TO "+savepoint+"; RELEASE "+savepoint, lane.QueryHidden)
	b.OwnErrors = true // a lock on a catalog can time out there
	defer func() { b.OwnErrors = false }()
	var results [][][]string
	err := b.ReceiveEach(0, func(r lane.Reply) {
		if r == lane.ExecuteHidden {
			results = append(results, b.Rows)
		}
		b.Rows = nil
	})
	return results, err
}

// Current returns the schema of the statement, with the changes that its transaction has made.
func (s *Schema) Current() *topology.Schema {
	if s.tx.Own != nil {
		return s.tx.Own.Schema
	}
	return s.stmt.Snap.Schema
}

// DoAll returns the SQL that runs blocks of PL/pgSQL.
func DoAll(blocks []string) string {
	list := make([]string, len(blocks))
	for i, block := range blocks {
		list[i] = "DO " + backend.Literal(block)
	}
	return strings.Join(list, ";")
}

// ChangeOwn runs blocks of PL/pgSQL that change functions, within a transaction that has changed the schema.
func (s *Schema) ChangeOwn(ctx context.Context, blocks []string) error {
	if s.tx.Replays() {
		s.Record(transaction.Run(DoAll(blocks)))
	}
	for _, b := range s.set.All {
		if b.Begun {
			b.Query(DoAll(blocks), lane.QueryHidden)
		}
	}
	if err := s.set.ReceiveAll(); err != nil {
		return err
	}
	return s.ReadSince(ctx, &topology.Schema{}, false)
}
