package proxy

import (
	"context"
	"strings"

	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// readOwnSchema reads the schema as the open transaction has changed it. Only this session plans with it.
func (s *control) readOwnSchema(ctx context.Context) error {
	return s.readOwn(ctx, s.cluster.Snapshot().Schema, false)
}

// readOwnAgain is readOwnSchema after statements of the proxy's own, when the client's have been followed.
func (s *control) readOwnAgain(ctx context.Context) error {
	return s.readOwn(ctx, s.cluster.Snapshot().Schema, true)
}

// readOwn does the work of readOwnSchema. known is the schema from before the transaction, so that only the changes are
// read. It is empty if everything is to be read. ours is for inspect.ReadChanges.
func (s *control) readOwn(ctx context.Context, known *topology.Schema, ours bool) error {
	l := s.firstBegun()
	if l == nil {
		return nil
	}
	batch := func(_ context.Context, queries ...string) ([][][]string, error) { return s.look(l, queries) }
	schema, changes, err := inspect.ReadChanges(ctx, batch, known, s.stmt.snap.Rules, s.tx.changes, ours)
	if err != nil {
		return err
	}
	s.tx.own, s.tx.changes = s.stmt.snap.WithSchema(schema), changes
	return nil
}

// look runs queries of the catalogs on a lane within the transaction, which they leave as it was. All of them are sent at once.
func (s *control) look(l *lane, queries []string) ([][][]string, error) {
	const mark = "shardproxy_schema"
	settings := inspect.ReadSettings
	if !strings.HasPrefix(l.be.Params["server_version"], "14") {
		settings += "; " + inspect.FlushCounts
	}
	l.query("SAVEPOINT "+mark+"; "+settings, queryHidden)
	for _, sql := range queries {
		s.answers.ask(l, s.cluster.schema.statement(sql), bindNothing)
	}
	l.sync() // after an error the server skips everything up to Sync
	l.query("ROLLBACK TO "+mark+"; RELEASE "+mark, queryHidden)
	var results [][][]string
	err := s.answers.receiveEach(l, func(r reply) {
		if r == executeHidden {
			results = append(results, l.rows)
		}
		l.rows = nil
	})
	return results, err
}

// firstBegun gives the backend on the first of the shards that take part in the transaction, nil if there is none. What is known of the schema is what the
// first shard of all has.
func (s *conversation) firstBegun() *lane {
	var first *lane
	for _, l := range s.lanes {
		if l.begun && (first == nil || l.shard < first.shard) {
			first = l
		}
	}
	return first
}

// changedSchema is called after a change of the schema. It has later statements of the same transaction planned with the new schema.
func (s *runner) changedSchema(ctx context.Context) error {
	s.tx.schemaChanged = true
	read := s.stmt.ownRead
	s.stmt.ownRead = false // a portal that is executed later may change the schema, too
	if read || !s.tx.open {
		return nil
	}
	return s.control.readOwnSchema(ctx)
}
