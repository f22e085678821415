package changes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"shardproxy/router"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/wire"
)

// A consumer runs SQL to find the published tables, and to copy their rows before it reads the stream. It must see what the stream shows: no tables of
// shardproxy, no copies of rows that move, and reference tables on the first shard only.

// notOwn returns the condition that a column does not name a schema of shardproxy.
func notOwn(column string) string {
	return column + " NOT IN ('" + strings.Join(topology.OwnSchemas(), "', '") + "')"
}

// confine rewrites a client's SQL for its shards. If that is not possible, the result raises an error, so that the transaction fails as a whole.
func (s *session) confine(ctx context.Context, sql string) router.Confined {
	reloaded := false
	c, err := router.Confine(sql, func(name topology.TableName, rows string) (router.Confinement, error) {
		if found, ok, err := s.confineCatalog(ctx, name, rows); ok {
			return found, err
		}
		schema := s.cluster.Snapshot().Schema
		t, err := find(schema, name)
		if t == nil && err == nil && !reloaded { // another proxy may just have made it
			reloaded, err = true, reloadSchema(ctx, s.cluster)
			if schema = s.cluster.Snapshot().Schema; err == nil {
				t, err = find(schema, name)
			}
		}
		if t == nil {
			return router.Confinement{}, err
		}
		return s.confineTable(schema, t, rows)
	})
	if c.Shared = c.Shared && s.Shard == ""; err == nil && c.Shared && (c.Control || s.links[0].status != 'I') {
		err = wire.Errorf(wire.CodeFeatureNotSupported, "a replication connection cannot run this statement in a transaction, or beside SET").
			WithHint("Send it by itself, or use an ordinary connection.")
	}
	if err == nil && s.Shard == "" && c.Spread && !c.Scan {
		err = wire.Errorf(wire.CodeFeatureNotSupported, "over all shards, a replication connection can only list the rows of a table").
			WithHint("Use COPY or SELECT of one table, without functions, order or limit. Or use an ordinary connection.")
	}
	if err == nil {
		err = c.NameDatabase(s.Database)
	}
	if err == nil {
		return c
	}
	e := clientError(err)
	if refused, ok := errors.AsType[*router.Error](err); ok {
		e = &wire.Error{Code: refused.Code, Message: refused.Message}
	}
	raise := fmt.Sprintf("BEGIN RAISE USING ERRCODE = '%s', MESSAGE = %s, HINT = %s; END", e.Code, topology.Literal(e.Message), topology.Literal(e.Hint))
	return router.Confined{SQL: "DO " + topology.Literal(raise)}
}

// confineCatalog returns false for a table that does not belong to PostgreSQL.
func (s *session) confineCatalog(ctx context.Context, name topology.TableName, rows string) (c router.Confinement, ok bool, err error) {
	if name.Schema != "pg_catalog" && (name.Schema != "" || !strings.HasPrefix(name.Name, "pg_")) {
		return c, name.Schema == "information_schema", nil
	}
	switch name.Name {
	case "pg_namespace":
		c.Where = notOwn(rows + ".nspname")
	case "pg_publication_tables":
		c.Where = notOwn(rows + ".schemaname")
	case "pg_replication_slots": // consumers look for the name of the database by which they have connected
		positions := "{}"
		if s.Shard == "" {
			positions, err = s.server.Positions(ctx, false)
		}
		c.Instead = "SELECT r.* FROM pg_catalog.pg_replication_slots s, pg_catalog.jsonb_populate_record(s, pg_catalog.jsonb_build_object('database', " +
			topology.Literal(s.Database) + ") || COALESCE(" + topology.Literal(positions) +
			"::pg_catalog.jsonb -> 'slots' -> s.slot_name::pg_catalog.text, '{}'))" +
			" r WHERE s.database = pg_catalog.current_database()"
	}
	return c, true, err
}

// find returns the table of a name, nil if there is none. The proxy does not follow the search_path of such a session.
func find(schema *topology.Schema, name topology.TableName) (found *topology.Table, err error) {
	if name.Schema != "" {
		return schema.Tables[name], nil
	}
	for _, t := range schema.Tables {
		if t.Name != name.Name || topology.IsOwnSchema(t.Schema) {
			continue
		}
		if found != nil {
			return nil, wire.Errorf("42P09", "table name \"%s\" is ambiguous", name.Name).WithHint("Write its schema.")
		}
		found = t
	}
	return found, nil
}

func (s *session) confineTable(schema *topology.Schema, t *topology.Table, rows string) (router.Confinement, error) {
	c := router.Confinement{Spread: t.Kind.ByKey()}
	switch {
	case t.Kind == topology.View || t.Problem != "":
		return c, wire.Errorf(wire.CodeFeatureNotSupported, "\"%s\" cannot be read by a connection for changes", t.Name).WithHint("Use an ordinary connection.")
	case t.FirstOnly() && !s.links[0].first:
		c.Where = "false"
	case c.Spread:
		c.Where = "coalesce(" + fence.OwnedAtSnapshot(schema.HashSQL(t, rows+"."+topology.Identifier(t.KeyColumn()))) + ", true)"
	}
	for _, column := range t.Columns {
		if !column.Generated {
			c.Columns = append(c.Columns, column.Name)
		}
	}
	return c, nil
}

// runSQL answers SQL on a replication connection. Without a named shard, the first shard answers, unless all are needed.
func (s *session) runSQL(ctx context.Context, sql string) error {
	c := s.confine(ctx, sql)
	if c.Shared {
		return s.whileThere(ctx, func(ctx context.Context) error { return s.runOrdinary(ctx, sql) })
	}
	if c.Spread && len(s.links) > 1 {
		return s.scan(c)
	}
	err := s.links[0].exchange(c.SQL, s.out.Write)
	if others := s.links[1:]; c.Control {
		failed := each(others, func(i int) error { return others[i].exchange(c.SQL, func([]byte) {}) })
		if _, refused := failed.(*wire.Error); failed != nil && (err == nil || !refused) {
			return &linkError{"other than the first", failed} // the shards would differ from now on
		}
	}
	return err
}

// In binary COPY, the first CopyData begins with a header, and the last one is a trailer or ends with it.
const binaryHeader, binaryTrailer = 19, "\xff\xff"

// scan joins the rows of all shards end to end.
func (s *session) scan(c router.Confined) error {
	var verb string
	var total int64
	for i, l := range s.links {
		begun := false
		err := l.exchange(c.SQL, func(m []byte) {
			switch body := m[5:]; {
			case m[0] == 'C':
				tag, _, _ := wire.String(slices.Clone(body))
				var rows int64
				verb, rows, _ = wire.SplitTag(tag)
				total += rows
			case m[0] == 'c', i > 0 && (m[0] == 'T' || m[0] == 'H'):
			case m[0] == 'd' && c.Binary:
				if !begun {
					if begun = true; i == 0 {
						s.out.Write(wire.AppendCopyData(nil, body[:binaryHeader]))
					}
					body = body[binaryHeader:]
				}
				if string(body) != binaryTrailer {
					s.out.Write(wire.AppendCopyData(nil, body))
				}
			default:
				s.out.Write(m)
			}
			if s.out.Err() != nil {
				_ = l.Conn.Close() // the client has gone
			}
		})
		if err != nil {
			return err
		}
	}
	if c.Binary {
		s.out.Write(wire.AppendCopyData(nil, []byte(binaryTrailer)))
	}
	if verb == "COPY" {
		s.out.Write(wire.AppendEmpty(nil, 'c'))
	}
	s.out.Write(wire.AppendCommandComplete(nil, fmt.Sprintf("%s %d", verb, total)))
	return nil
}

// relay serves a client that does not replicate: it passes all messages on, in both protocols, and confines their SQL.
func (s *session) relay(ctx context.Context) error {
	l := s.links[0]
	var failed error
	answered := make(chan struct{})
	go func() {
		_, failed = l.stream.Forward(s.out, new(wire.Types))
		close(answered)
		_ = s.in.Conn().SetReadDeadline(time.Unix(1, 0))
	}()
	err := s.relayRequests(ctx, wire.NewStream(l.Conn))
	select {
	case <-answered:
		return l.lost(failed)
	default:
		_ = l.Conn.SetReadDeadline(time.Unix(1, 0))
		<-answered
		return err
	}
}

func (s *session) relayRequests(ctx context.Context, shard *wire.Stream) error {
	for {
		m, err := s.in.Next(s.cluster.Live().MessageBytes)
		if err != nil {
			return err
		}
		switch m[0] {
		case 'X':
			return io.EOF
		case 'Q':
			sql, err := wire.QueryText(m[5:])
			if err != nil {
				return err
			}
			m = wire.AppendQuery(nil, s.confine(ctx, sql).SQL)
		case 'P':
			p, err := wire.ParseParse(m[5:])
			if err != nil {
				return err
			}
			m = wire.AppendParse(nil, p.Name, s.confine(ctx, p.SQL).SQL, p.Types)
		}
		if shard.Write(m); !s.in.Whole() && shard.Flush() != nil {
			return s.links[0].lost(shard.Err())
		}
	}
}
