package session

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"shardproxy/changes/slots"
	"shardproxy/shard/marker"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
	"shardproxy/wire"
)

// readOwnSchema reads the schema as the open transaction has changed it. Only this session plans with it.
func (s *control) readOwnSchema(ctx context.Context) error {
	return s.readOwn(ctx, s.cluster.Snapshot().Schema, false)
}

// readOwn does the work of readOwnSchema. known is the schema from before the transaction, so that only the changes are
// read. It is empty if everything is to be read. ours is for inspect.ReadChanges.
func (s *control) readOwn(ctx context.Context, known *topology.Schema, ours bool) error {
	l := s.firstBegun()
	if l == nil {
		return nil
	}
	schema, changes, err := s.readChanges(ctx, l, known, ours)
	if err != nil {
		return err
	}
	before := cmp.Or(s.tx.own, s.stmt.snap).Schema
	s.tx.own, s.tx.changes = s.stmt.snap.WithSchema(schema), changes
	if !schema.Streamed || l.shard != firstShard {
		return nil
	}
	return s.recordFormer(ctx, l, schema.Recast(before))
}

// impatientReads is how often a read of the schema gives way to a lock and begins again. The next read skips the locked table if it can. The last one waits, so
// that PostgreSQL finds a deadlock.
const impatientReads = 5

// readChanges reads the schema on a lane for readOwn.
func (s *control) readChanges(ctx context.Context, l *lane, known *topology.Schema, ours bool) (*topology.Schema, *inspect.Changes, error) {
	read := inspect.ReadChanges
	if known.Origin == "" {
		read = inspect.ReadWhole
	}
	batch := inspect.Batch(func(_ context.Context, settings string, queries ...string) ([][][]string, error) {
		return s.look(l, settings, queries...)
	})
	for range impatientReads {
		schema, changes, err := read(ctx, batch.With("SET LOCAL lock_timeout = '200ms'"), s.cluster.Snapshot().Schema, s.stmt.snap.Rules, s.tx.changes, ours)
		var e *serverError
		if !errors.As(err, &e) || l.conn.Status != 'T' || e.Code != "55P03" && e.Code != wire.CodeInternalError { // XX000: a table was dropped meanwhile
			return schema, changes, err
		}
	}
	return read(ctx, batch, s.cluster.Snapshot().Schema, s.stmt.snap.Rules, s.tx.changes, ours)
}

// recordFormer stores on the first shard the former definitions of some tables, for change streams that have not yet reached the schema change.
func (s *control) recordFormer(ctx context.Context, first *lane, tables []*topology.Table) error {
	if len(tables) == 0 {
		return nil
	}
	if s.tx.Replays() {
		if err := s.backends.join(ctx, s.shardsBeside(s.begunShards())); err != nil {
			return err
		}
	}
	run := func(l *lane, sql string) ([][]string, error) {
		if err := s.answers.receive(l); err != nil { // the client's statement may still run there, and the caller needs its tag
			return nil, err
		}
		defer func(tag string) { l.tag = tag }(l.tag)
		return s.answers.run(l, sql)
	}
	until := make(map[string]string)
	for _, l := range s.lanes {
		if !l.begun {
			continue
		}
		rows, err := run(l, "SELECT "+marker.Marker{Kind: marker.Tables}.Call()+"::pg_catalog.text")
		if err != nil {
			return err
		}
		until[s.shardName(l.shard)] = rows[0][0]
	}
	_, err := run(first, slots.FormerSQL(tables, until, s.cluster.Schema.Secret()))
	return err
}

// look runs queries of the catalogs on a lane within the transaction, which they leave as it was. All of them are sent at once. For settings see inspect.Batch.
func (s *control) look(l *lane, settings string, queries ...string) ([][][]string, error) {
	const savepoint = "shardproxy_schema"
	settings = strings.TrimPrefix(settings+"; "+inspect.ReadSettings, "; ")
	if !strings.HasPrefix(l.conn.Params["server_version"], "14") {
		settings += "; " + inspect.FlushCounts
	}
	l.query("SAVEPOINT "+savepoint+"; "+settings, queryHidden)
	for _, sql := range queries {
		s.answers.ask(l, s.cluster.Schema.Statement(sql), bindNothing)
	}
	l.sync() // after an error the server skips everything up to Sync
	l.query("ROLLBACK TO "+savepoint+"; RELEASE "+savepoint, queryHidden)
	var results [][][]string
	err := s.answers.receiveEach(l, 0, func(r reply) {
		if r == executeHidden {
			results = append(results, l.rows)
		}
		l.rows = nil
	})
	return results, err
}
