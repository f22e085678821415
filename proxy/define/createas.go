package define

import (
	"context"
	"strconv"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/session"
	"shardproxy/router/ddl"
	"shardproxy/topology"
	"shardproxy/wire"
)

// createFilled runs CREATE TABLE AS and SELECT INTO in one transaction. Every shard creates the table without rows. Then the schema says how the table is
// sharded, and the rows are inserted like those of any INSERT.
func (s *change) createFilled(ctx context.Context, f *ddl.Filling) error {
	if s.t.Traits.Temporary && len(s.shards) > 1 {
		return wire.Errorf(wire.CodeFeatureNotSupported, "CREATE TABLE AS cannot use temporary tables, as only one shard has them").
			WithHint("Create the table, then fill it with INSERT … SELECT.")
	}
	return s.several.RunSteps(ctx, s.t, s.shards, func() (string, error) {
		name, there, err := s.describeFilling(ctx, f.Table)
		switch {
		case err != nil:
		case there && f.IfNotExists: // PostgreSQL only gives a notice
			return s.runOnAll(ctx, s.sql)
		case !s.t.Traits.Temporary:
			err = s.createEmpty(ctx, name, f.Create)
		default:
			if _, err = s.runOnAll(ctx, f.Create); err == nil {
				err = s.Temporary.Learn(s.shards[0], s.t)
			}
		}
		if err != nil {
			return "", err
		}
		tag, err := s.runNested(ctx, f.Insert)
		_, rows, _ := wire.SplitTag(tag)
		return "SELECT " + strconv.FormatInt(rows, 10), err
	})
}

// createEmpty creates the table without rows, and tells the client of its placement.
func (s *change) createEmpty(ctx context.Context, name topology.TableName, sql string) error {
	s.applied = &ddl.Change{Mark: s.t.DDL.Mark, Create: &ddl.CreateTable{Name: name, Unsure: true}}
	if _, err := s.defineStep(ctx, sql); err != nil {
		return err
	}
	notice, refused := ddl.Placed(s.Stmt.Snap.Schema, name)
	if refused != nil {
		return refused
	}
	if notice != "" && s.Stmt.Snap.Schema.Tables[name].Mark == "" { // placeUnsure has told of a table with a mark
		s.SendNotice(wire.SeverityNotice, "00000", notice)
	}
	return nil
}

// defineStep is define for SQL of the proxy's own. The later steps are planned with the new schema.
func (s *change) defineStep(ctx context.Context, sql string) (string, error) {
	fragments, err := s.fragments(sql)
	if err != nil {
		return "", err
	}
	tag, err := s.define(ctx, fragments)
	if err == nil {
		s.Stmt.Snap = s.Planner.AdoptLatestMap()
	}
	return tag, err
}

// compute makes or refreshes a materialized view over sharded tables, in one transaction over all shards.
func (s *change) compute(ctx context.Context, steps ddl.Computed) error {
	return s.several.RunSteps(ctx, s.t, s.shards, func() (tag string, err error) {
		for i := 0; i < len(steps) && err == nil; i++ {
			s.computes = i < len(steps)-1
			switch step := steps[i]; {
			case !step.Shards:
				_, err = s.runNested(ctx, step.SQL)
			case s.t.Traits.Schema:
				tag, err = s.defineStep(ctx, step.SQL)
			default:
				tag, err = s.runOnAll(ctx, step.SQL)
			}
		}
		return tag, err
	})
}

// describeFilling has a shard parse the statement as the client wrote it. It returns the full name of the new table, and whether a relation of that name
// exists.
func (s *change) describeFilling(ctx context.Context, name topology.TableName) (full topology.TableName, there bool, err error) {
	l, err := s.Backends.Lane(ctx, s.shards[0])
	if err != nil {
		return name, false, err
	}
	original := &backend.Statement{SQL: s.sql}
	if s.bound != nil {
		original = s.bound.Statement
	}
	s.Answers.AskDescription(l, original, session.ParseHidden)
	bind, err := (&wire.Bind{}).With(nil, nil, [][]byte{[]byte(name.Schema), []byte(name.Name)}, session.PlainResult)
	if err != nil {
		return name, false, wire.AsProtocol(err)
	}
	s.Answers.Ask(l, newRelation, bind)
	if err := s.Answers.Receive(l); err != nil {
		return name, false, err
	}
	s.paramTypes = l.Params
	if len(l.Rows) == 1 {
		name.Schema, there = l.Rows[0][0], l.Rows[0][1] == "t"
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
