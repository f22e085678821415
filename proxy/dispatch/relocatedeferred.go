package dispatch

import (
	"context"
	"slices"
	"strings"

	"shardproxy/proxy/branch"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
)

// PostgreSQL checks a DEFERRABLE constraint at the end of the statement at the earliest. To a shard, a relocation is several statements, and a new row
// arrives before the old one with its values has left. So these constraints are deferred from PrepareMove until FinishMove.

// FinishMove implements execute.Moves.
func (s *statement) FinishMove(ctx context.Context, moves []execute.Move) error {
	return s.stmt.Withhold(s.moving.given, s.setMovedConstraints(ctx, moves, "IMMEDIATE"))
}

// deferrableSQL lists the deferrable unique and exclusion constraints of the tables that follow it: name, full name, and whether it is initially deferred.
const deferrableSQL = `SELECT conname, pg_catalog.format('%s.%I', connamespace::pg_catalog.regnamespace, conname), condeferred FROM pg_catalog.pg_constraint
WHERE condeferrable AND contype IN ('p', 'u', 'x') AND conparentid = 0 AND conrelid IN `

// setMovedConstraints gives a mode to the constraints that PostgreSQL would check at the end of the UPDATE, on the shards of the moves.
func (s *statement) setMovedConstraints(ctx context.Context, moves []execute.Move, mode string) error {
	tables := s.tablesWithDeferrable()
	if tables == nil {
		return nil
	}
	var names []string
	for i, shard := range shardsOfMoves(moves) {
		b, err := s.branches.Use(ctx, shard)
		if err == nil && i == 0 {
			names, err = s.immediateConstraints(b, tables)
		}
		if err != nil || names == nil {
			return err
		}
		b.Execute("SET CONSTRAINTS " + strings.Join(names, ", ") + " " + mode)
		if err := b.Receive(); err != nil {
			return err
		}
	}
	return nil
}

// tablesWithDeferrable returns the SQL for the OID of each table whose rows move, and which may have such a constraint.
func (s *statement) tablesWithDeferrable() (oids []string) {
	op, _ := s.Plan.(*router.Relocate) // no other operator moves rows
	schema, table := s.stmt.Snap.Schema, op.Table
	for _, g := range slices.Concat([]globalindex.Child{{Table: table}}, globalindex.Children(schema, table), s.moving.followers) {
		for _, t := range schema.WithParts(g.Table) {
			if len(t.Exclusions) > 0 || slices.ContainsFunc(t.Uniques, func(u topology.Unique) bool { return u.Late }) {
				oids = append(oids, "pg_catalog.to_regclass("+topology.Literal(t.SQL())+")")
			}
		}
	}
	return oids
}

// immediateConstraints returns the full names of those constraints of deferrableSQL that the transaction has not deferred.
func (s *statement) immediateConstraints(b *branch.Branch, tables []string) (names []string, err error) {
	rows, err := b.Run(deferrableSQL + "(" + strings.Join(tables, ", ") + ")")
	for _, row := range rows {
		if !s.isDeferred(row[0], row[2] == "t") {
			names = append(names, row[1])
		}
	}
	return names, err
}

// isDeferred applies the transaction's SET CONSTRAINTS to the initial mode of a constraint. PostgreSQL does not show the present mode.
func (s *statement) isDeferred(name string, deferred bool) bool {
	s.tx.Has(func(e transaction.Logged) bool {
		t, err := s.cluster.Router.Template(s.stmt.Snap, s.params.Env, e.SQL, new(router.Scratch))
		if err == nil && t.Kind == router.Set && t.Utility.Set.Name == "constraints" {
			if set := &t.Utility.Constraints; len(set.Names) == 0 || slices.Contains(set.Names, name) {
				deferred = set.Deferred
			}
		}
		return false
	})
	return deferred
}
