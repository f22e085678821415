package define

import (
	"context"
	"fmt"
	"strconv"

	"shardproxy/proxy/backend"
	"shardproxy/router/ddl"
	"shardproxy/topology"
	"shardproxy/wire"
)

// createFilled runs CREATE TABLE AS and SELECT INTO in one transaction. Every shard creates the table without rows. Then the schema says how the table is
// sharded, and the rows are inserted like those of any INSERT.
func (s *change) createFilled(ctx context.Context, f *ddl.Filling) error {
	return s.Transact(ctx, s.shards, false, func() (string, error) {
		name, there, err := s.describeFilling(ctx, f.Table)
		switch {
		case err != nil:
		case there && f.IfNotExists: // PostgreSQL only gives a notice
			return s.RunInstead(ctx, []topology.ShardID{s.describingShard()}, s.sql, nil)
		case s.t.Traits.Schema:
			err = s.createEmpty(ctx, name, f.Create)
		default:
			if _, err = s.RunInstead(ctx, s.shards, f.Create, nil); err == nil {
				err = s.NoteTemporary(s.shards[0])
			}
		}
		if err != nil || f.Insert == "" {
			return "CREATE TABLE AS", err
		}
		tag, err := s.RunNested(ctx, f.Insert)
		_, rows, _ := wire.SplitTag(tag)
		return "SELECT " + strconv.FormatInt(rows, 10), err
	})
}

// createEmpty creates the table without rows, and tells the client of its placement.
func (s *change) createEmpty(ctx context.Context, name topology.TableName, sql string) error {
	s.applied = &ddl.Change{PlacementComment: s.t.DDL.PlacementComment, Create: &ddl.CreateTable{Name: name, Unsure: true}}
	if _, err := s.defineStep(ctx, sql); err != nil {
		return err
	}
	notice, refused := ddl.Placed(s.planned(), name)
	if refused != nil {
		return refused
	}
	if t := s.planned().Tables[name]; t != nil && t.Chosen() {
		s.Notice(ddl.ChoiceNotice(s.planned(), t))
	} else if notice != "" && t.PlacementComment == "" { // for a table with a placement comment, placeUnsure has sent the notice
		s.Notice(notice)
	}
	return nil
}

// defineStep is define for SQL of the proxy's own. The later steps are planned with the new schema.
func (s *change) defineStep(ctx context.Context, sql string) (string, error) {
	tag, err := s.define(ctx, s.RunInstead, sql)
	if err == nil {
		s.PlanAnew()
	}
	return tag, err
}

// compute makes or refreshes a materialized view over sharded tables, in one transaction over all shards.
func (s *change) compute(ctx context.Context, steps ddl.Computed) error {
	return s.Transact(ctx, s.shards, false, func() (tag string, err error) {
		err = s.Describe(ctx, s.describingShard(), s.sql) // an error then has its position in the client's text
		for i := 0; i < len(steps) && err == nil; i++ {
			s.computes = i < len(steps)-1
			switch step := steps[i]; {
			case !step.Shards:
				_, err = s.RunNested(ctx, step.SQL)
			case s.t.Traits.Schema:
				tag, err = s.defineStep(ctx, step.SQL)
			default:
				tag, err = s.RunInstead(ctx, s.shards, step.SQL, nil)
			}
		}
		return tag, err
	})
}

// describeFilling has a shard parse the statement as the client wrote it. It returns the full name of the new table, and whether a relation of that name
// exists.
func (s *change) describeFilling(ctx context.Context, name topology.TableName) (full topology.TableName, there bool, err error) {
	if err := s.Describe(ctx, s.describingShard(), s.sql); err != nil {
		return name, false, err
	}
	rows, err := s.Query(ctx, s.shards[0], fmt.Sprintf(newRelation, backend.Literal(name.Schema), backend.Literal(name.Name)))
	if len(rows) == 1 {
		name.Schema, there = rows[0][0], rows[0][1] == "t"
	}
	return name, there, err
}

// newRelation asks in which schema a new relation would be created, and whether it exists.
// The arguments are the schema that the statement names, or an empty text, and the name.
const newRelation = `SELECT n.s, pg_catalog.to_regclass(pg_catalog.format('%%I.%%I', n.s, %[2]s::pg_catalog.text)) IS NOT NULL
FROM (SELECT COALESCE(NULLIF(%[1]s::pg_catalog.text, ''), pg_catalog.current_schema()::pg_catalog.text) AS s) AS n`
