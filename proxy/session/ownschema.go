package session

import (
	"cmp"
	"context"
	"strings"

	"shardproxy/changes/slots"
	"shardproxy/shard/mark"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// ReadOwnSchema reads the schema as the open transaction has changed it. Only this session plans with it.
func (s *Control) ReadOwnSchema(ctx context.Context) error {
	return s.readOwn(ctx, s.Cluster.Snapshot().Schema, false)
}

// ReadOwnAgain is ReadOwnSchema after statements of the proxy's own, when the client's have been followed.
func (s *Control) ReadOwnAgain(ctx context.Context) error {
	return s.readOwn(ctx, s.Cluster.Snapshot().Schema, true)
}

// readOwn does the work of ReadOwnSchema. known is the schema from before the transaction, so that only the changes are
// read. It is empty if everything is to be read. ours is for inspect.ReadChanges.
func (s *Control) readOwn(ctx context.Context, known *topology.Schema, ours bool) error {
	l := s.FirstBegun()
	if l == nil {
		return nil
	}
	batch := func(_ context.Context, queries ...string) ([][][]string, error) { return s.look(l, queries) }
	schema, changes, err := inspect.ReadChanges(ctx, batch, known, s.Stmt.Snap.Rules, s.Tx.Changes, ours)
	if err != nil {
		return err
	}
	before := cmp.Or(s.Tx.Own, s.Stmt.Snap).Schema
	s.Tx.Own, s.Tx.Changes = s.Stmt.Snap.WithSchema(schema), changes
	if !schema.Streamed || l.Shard != FirstShard {
		return nil
	}
	return s.recordFormer(l, schema.Recast(before))
}

// recordFormer stores on the first shard what some tables have been until now, for streams of changes that have not come this far.
func (s *Control) recordFormer(first *Lane, tables []*topology.Table) error {
	if len(tables) == 0 {
		return nil
	}
	run := func(l *Lane, sql string) ([][]string, error) {
		if err := s.answers.Receive(l); err != nil { // the client's statement may still run there, and the caller needs its tag
			return nil, err
		}
		defer func(tag string) { l.Tag = tag }(l.Tag)
		return s.answers.Run(l, sql)
	}
	until := make(map[string]string)
	for _, l := range s.Lanes {
		if !l.Begun {
			continue
		}
		rows, err := run(l, "SELECT "+mark.Mark{Kind: mark.Tables}.Call()+"::pg_catalog.text")
		if err != nil {
			return err
		}
		until[s.ShardName(l.Shard)] = rows[0][0]
	}
	_, err := run(first, slots.FormerSQL(tables, until, s.Cluster.Schema.Secret()))
	return err
}

// look runs queries of the catalogs on a lane within the transaction, which they leave as it was. All of them are sent at once.
func (s *Control) look(l *Lane, queries []string) ([][][]string, error) {
	const savepoint = "shardproxy_schema"
	settings := inspect.ReadSettings
	if !strings.HasPrefix(l.Conn.Params["server_version"], "14") {
		settings += "; " + inspect.FlushCounts
	}
	l.Query("SAVEPOINT "+savepoint+"; "+settings, QueryHidden)
	for _, sql := range queries {
		s.answers.Ask(l, s.Cluster.Schema.Statement(sql), BindNothing)
	}
	l.Sync() // after an error the server skips everything up to Sync
	l.Query("ROLLBACK TO "+savepoint+"; RELEASE "+savepoint, QueryHidden)
	var results [][][]string
	err := s.answers.receiveEach(l, func(r Reply) {
		if r == ExecuteHidden {
			results = append(results, l.Rows)
		}
		l.Rows = nil
	})
	return results, err
}
