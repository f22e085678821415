package router

import (
	"slices"

	"shardproxy/router/sqltext"
	"shardproxy/topology"
)

// The proxy shards tables unasked (topology.Chooser). If that choice is the reason for a refusal, the session takes it back: see proxy/session/revoke.go.

// Revocable returns the tables that a statement may use, and whose placement is a choice of the proxy. Child tables come before their parents.
func Revocable(schema *topology.Schema, env *Env, t *Template, sql string) (list []*topology.Table) {
	if env.Bound || t.DDL != nil && t.DDL.Placement != nil && !t.DDL.Placement.Runs || lex(sql, true).word(0) == "explain" {
		return nil
	}
	r := newReach(schema, env, func(*lexed) {})
	r.statement(sql, false)
	r.unnamed(false)
	for table := range r.tables {
		for table.Whole != nil {
			table = table.Whole
		}
		if schema.Revocable(table) && !slices.Contains(list, table) {
			list = append(list, table)
		}
	}
	slices.SortFunc(list, func(a, b *topology.Table) int { return a.Compare(b.TableName) })
	slices.SortStableFunc(list, func(a, b *topology.Table) int { return len(schema.Children(a)) - len(schema.Children(b)) })
	return list
}

// ToRevoke returns as few of some Revocable tables as must lose their placements, so that a refused statement runs. It returns nil if that does not help.
func (r *Router) ToRevoke(snap *topology.Snapshot, env *Env, sql string, tables []*topology.Table) []*topology.Table {
	helps := func(tables []*topology.Table) bool {
		if len(tables) == 0 {
			return false
		}
		var sc Scratch
		sqltext.Normalise(&sc, sql, env.StdStrings, env.ID, 0)
		t, _, err := r.plan(snap.WithSchema(snap.Schema.Revoked(tables)), env, sql, &sc)
		return err == nil && t.acceptsAnyValues()
	}
	for i := range tables {
		if helps(tables[i : i+1]) {
			return tables[i : i+1]
		}
	}
	if len(tables) < 2 || !helps(tables) {
		return nil
	}
	for i := len(tables) - 1; i >= 0; i-- {
		if fewer := slices.Delete(slices.Clone(tables), i, i+1); helps(fewer) {
			tables = fewer
		}
	}
	return tables
}

// Refused reports whether the statement cannot run, whatever its values are.
func (t *Template) Refused() bool {
	return t.Kind == Reject && t.Refusal.Reason != nil && t.Refusal.Draws == nil && t.Refusal.Looks == nil
}

// acceptsAnyValues reports whether the statement is not refused, wherever its keys lead.
func (t *Template) acceptsAnyValues() bool {
	switch r := &t.Routing; t.Kind {
	case Keyed:
		return r.Combine || r.OrScript || len(r.keys) == 1 && len(r.keys[0]) == 1 && slices.Contains([]keyOrigin{fromLiteral, fromParam}, r.keys[0][0].origin)
	case Insert:
		return r.Combine || len(r.rows) == 1
	}
	return t.Kind != Syntax && !t.Refused()
}

// Revocation returns the statement that takes back the proxy's choice for a table, with its Template.
func Revocation(snap *topology.Snapshot, env *Env, table *topology.Table) (t *Template, sql string, err error) {
	sql = snap.Schema.ByRules(table).AlterTable(table.SQL())
	if t, _, err = analyse(snap, env, sql, nil); err == nil && t.DDL != nil && t.DDL.Placement != nil {
		t.DDL.Placement.Revokes = true
	}
	return t, sql, err
}
