package dispatch

import (
	"context"
	"strconv"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// createFilled runs CREATE TABLE AS and SELECT INTO (router.Filling) in one transaction. Every shard creates the table
// without rows. Then the schema says how the table is sharded, and the rows are inserted like those of any INSERT.
func (s *Writer) createFilled(ctx context.Context, t *router.Template, shards []topology.ShardID, sql string, bound *session.BoundPortal) error {
	if t.Temporary && len(shards) > 1 {
		return wire.Errorf(wire.CodeFeatureNotSupported, "CREATE TABLE AS cannot use temporary tables, as only one shard has them").
			WithHint("Create the table, then fill it with INSERT … SELECT.")
	}
	w := &Finishing{T: t, SQL: sql, Bound: bound}
	return s.inSteps(ctx, w, shards, func() (string, error) { return s.fill(ctx, w, shards) })
}

// fill does the steps of createFilled within the transaction, and gives the command tag.
func (s *Writer) fill(ctx context.Context, w *Finishing, shards []topology.ShardID) (string, error) {
	name, there, err := s.describeFilling(ctx, w, shards[0])
	if err != nil {
		return "", err
	}
	f := w.T.Filling
	create, skips := f.Create, there && f.IfNotExists
	if skips {
		create = w.SQL // with IF NOT EXISTS: PostgreSQL only gives a notice
	}
	bound, err := s.withParams(w, create)
	if err != nil {
		return "", err
	}
	parts, err := s.several.parts(w.T, shards, create, bound)
	if err != nil {
		return "", err
	}
	if skips {
		return s.several.onAll(ctx, parts, nil)
	}
	if w.T.Temporary {
		return s.fillTemporary(ctx, w, parts)
	}
	s.Stmt.Mark = w.T.Mark
	if _, err := s.several.defineTable(ctx, &router.CreateTable{Name: name, Unsure: true}, parts); err != nil {
		return "", err
	}
	s.Stmt.Snap = s.Planner.AdoptLatestMap()
	notice, refused := router.Placed(s.Stmt.Snap.Schema, name)
	if refused != nil {
		return "", refused
	}
	if notice != "" && s.Stmt.Snap.Schema.Tables[name].Mark == "" { // placeUnsure has told of a table with a mark
		s.SendNotice(wire.SeverityNotice, "00000", notice)
	}
	return s.insertFilling(ctx, w)
}

// fillTemporary makes a temporary table, and fills it.
func (s *Writer) fillTemporary(ctx context.Context, w *Finishing, parts []Part) (string, error) {
	if _, err := s.several.onAll(ctx, parts, nil); err != nil {
		return "", err
	}
	if err := s.Temporary.Learn(w.First.Shard, w.T); err != nil {
		return "", err
	}
	return s.insertFilling(ctx, w)
}

// insertFilling inserts the rows of the query into the new table, and gives the command tag.
func (s *Writer) insertFilling(ctx context.Context, w *Finishing) (string, error) {
	bound, err := s.withParams(w, w.T.Filling.Insert)
	if err != nil {
		return "", err
	}
	tag, err := s.writeOwn(ctx, bound)
	if err != nil {
		return "", err
	}
	_, rows, _ := wire.SplitTag(tag)
	return "SELECT " + strconv.FormatInt(rows, 10), nil
}

// describeFilling has a shard parse the statement as the client wrote it. It gives the full name of the new table, and
// whether a relation of that name exists.
func (s *Writer) describeFilling(ctx context.Context, w *Finishing, first topology.ShardID) (name topology.TableName, there bool, err error) {
	if w.First, err = s.Backends.Lane(ctx, first); err != nil {
		return name, false, err
	}
	original := &backend.Statement{SQL: w.SQL}
	if w.Bound != nil {
		original = w.Bound.Statement
	}
	s.Answers.AskDescription(w.First, original, session.ParseHidden)
	name = w.T.Filling.Table
	bind, err := (&wire.Bind{}).With(nil, nil, [][]byte{[]byte(name.Schema), []byte(name.Name)}, session.PlainResult)
	if err != nil {
		return name, false, AsProtocol(err)
	}
	s.Answers.Ask(w.First, newRelation, bind)
	if err := s.Answers.Receive(w.First); err != nil {
		return name, false, err
	}
	w.params = w.First.Params
	if len(w.First.Rows) == 1 {
		name.Schema, there = w.First.Rows[0][0], w.First.Rows[0][1] == "t"
	}
	return name, there, nil
}

// newRelation asks in which schema a new relation would be created that a statement calls $1.$2, and whether it exists.
// $1 is "" if the statement names no schema.
var newRelation = &backend.Statement{
	Name: backend.StatementPrefix + "new", Types: []byte{0, 0, 0, wire.OIDText, 0, 0, 0, wire.OIDText},
	SQL: `SELECT n.s, pg_catalog.to_regclass(pg_catalog.format('%I.%I', n.s, $2)) IS NOT NULL
		FROM (SELECT COALESCE(NULLIF($1, ''), pg_catalog.current_schema()::pg_catalog.text) AS s) AS n`,
}

// withParams binds SQL of the proxy's own with all parameters of the client's statement.
func (s *Writer) withParams(w *Finishing, sql string) (*session.BoundPortal, error) {
	q := &router.Query{SQL: sql}
	for i := range len(w.params) / 4 {
		q.Params = append(q.Params, i)
	}
	client, _ := w.client()
	return s.finisher.boundQuery(q, &session.BoundPortal{Message: *client}, w.params)
}
