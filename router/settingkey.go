package router

import (
	"fmt"
	"slices"
	"strconv"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/shardkey"
	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// In user_id = current_setting('app.user')::int, the shard key is a value of the session. One shard computes it before the statement is routed. That costs a
// round trip, so a statement is only planned with such keys if it would otherwise reach all shards, or be refused.

// settingQuery asks for a shard key that settings give. Each row has a possible key as text, whether that is NULL, and the OID of its type.
// A row without a type says that any key is possible.
type settingQuery struct {
	sql      string  // with a literalPlaceholder for each literal of the statement
	literals []int32 // their numbers
}

// settingColumns returns the columns of a settingQuery for an expression.
func settingColumns(e string) string {
	return fmt.Sprintf("CAST(%s AS pg_catalog.text), (%[1]s) IS NULL, CAST(pg_catalog.pg_typeof(%[1]s) AS pg_catalog.oid)", e)
}

// bySettings plans a statement again, with keys from settings. It returns t, perhaps with Routing.BySettings, or a plan in place of t's refusal.
func bySettings(t *Template, snap *topology.Snapshot, env *Env, sql string, lits []Literal) (_ *Template, cacheable bool) {
	refused := t.Kind == Reject && t.Refusal.Draws == nil && t.Refusal.Looks == nil
	if hint := sqltext.FindHint(sql, true); t.Kind != Scatter && !refused || hint.Present && hint.Read.From == topology.ReadUnset || t.State.Residue != nil {
		return t, true
	}
	n := sqltree.One(sql)
	if n.GetSelectStmt() == nil && !isWrite(n) && n.GetCallStmt() == nil {
		return t, true
	}
	a := newAnalysis(snap, env, sql, lits)
	a.takesSettings = true
	a.statement(n)
	own := a.t
	if own.Kind != Keyed || !own.Routing.ReadsSettings() || own.DDL != nil || own.State.Changes() ||
		own.across.relocation != nil || len(own.Refusal.Unknown) > 0 {
		return t, true
	}
	a.oneShard("its rows are on several shards")
	own.across.gather, own.across.steps, own.across.repartition, own.Routing.Several = nil, nil, nil, nil
	if refused {
		own.Traits.Read, own.Refusal.Reason = t.Traits.Read, t.Refusal.Reason
		a.planFollowing(n)
		noteResidue(own, snap.Schema, env, sql, false)
		return own, a.cacheable
	}
	if len(own.Routing.Indexes())+len(own.Effects.Conflicts) == 0 && t.across.repartition == nil && t.across.steps == nil {
		t.Routing.BySettings = own
	}
	return t, a.cacheable
}

// ReadsSettings reports whether a key of the statement comes from settings.
func (r *Routing) ReadsSettings() bool {
	return slices.ContainsFunc(slices.Concat(r.sources()...), func(s keySource) bool { return s.origin == fromSetting })
}

// settingKey reads n as a key of type t that settings give.
func (a *constantReader) settingKey(n *pg.Node, t topology.KeyType) (keySource, bool) {
	e := a.settingExpression(n)
	if e == nil || t == topology.KeyNone {
		return keySource{}, false
	}
	return a.keyBy(settingQuery{"SELECT " + settingColumns(e.sql), e.literals}, t), true
}

// settingType returns the type of a call that may give a key from settings.
func (a *constantReader) settingType(f *pg.FuncCall) topology.KeyType {
	name := sqltree.Names(f.Funcname)
	if list := a.routines(a.schema.Functions[sqltree.Last(name)], name); len(list) > 0 {
		returns, _ := typeName(list[0].returns)
		return keyTypeNamed(returns)
	}
	return topology.KeyText
}

// keyBy returns the key that a query gives. Equal queries give equal keys.
func (a *constantReader) keyBy(q settingQuery, t topology.KeyType) keySource {
	i := slices.IndexFunc(a.settings, func(other *settingQuery) bool { return other.sql == q.sql })
	if i < 0 {
		i, a.settings = len(a.settings), append(a.settings, &q)
	}
	return keySource{origin: fromSetting, keyType: t, index: int32(i), setting: a.settings[i]}
}

// storedKey is settingKey for an expression of the schema.
func (a *constantReader) storedKey(n *pg.Node, t topology.KeyType) (keySource, bool) {
	a.viewDepth++
	defer func() { a.viewDepth-- }()
	return a.settingKey(n, t)
}

// triggerKey returns the shard key that a BEFORE trigger gives a new row from settings.
// If the trigger gives another key after all, the shard's fence refuses the row.
func (a *reader) triggerKey(table *topology.Table) (key keySource, found bool) {
	differs := func(n *pg.Node) bool { // between the rows without a key
		return n.GetFuncCall() != nil || n.GetColumnRef() != nil && columnName(n) != "tg_op" && columnName(n) != "new."+table.KeyColumn()
	}
	var search func(steps []step)
	search = func(steps []step) {
		for i := 0; i < len(steps) && !found; i++ {
			if s := &steps[i]; len(s.queries) == 1 && slices.Equal(s.into, []string{"new" + fieldSeparator + table.KeyColumn()}) {
				value := onlyValue(s.queries[0])
				if either := value.GetCoalesceExpr().GetArgs(); len(either) == 2 && columnName(either[0]) == "new."+table.KeyColumn() {
					value = either[1]
				}
				key, found = a.storedKey(value, table.KeyType)
			}
			for _, list := range steps[i].lists {
				if !slices.ContainsFunc(steps[i].queries, func(n *pg.Node) bool { return sqltree.Contains(n, differs) }) {
					search(list)
				}
			}
		}
	}
	fired, _ := table.Fired(topology.OnInsert)
	for _, t := range fired {
		if fn := a.schema.Routine(t.Function); t.Rows && fn != nil {
			r, path, callPath := readRoutine(fn.Definition), a.path, a.callPath
			a.enter(r)
			search(r.steps)
			a.path, a.callPath = path, callPath
		}
	}
	return key, found
}

// hashSetting is hash1 for a key from settings. If no shard has answered yet, it notes the query in Entries.Unset.
func (s *keySource) hashSetting(a *Args) (hash topology.KeyHash, state shardkey.State) {
	if a.Entries == nil {
		return 0, shardkey.Unknown
	}
	sql := withLiterals(s.setting.sql, s.setting.literals, a)
	rows, known := a.Entries.Settings[sql]
	if !known {
		if !slices.Contains(a.Entries.Unset, sql) && (!a.Foreign || shardkey.IsASCII(sql)) {
			a.Entries.Unset = append(a.Entries.Unset, sql)
		}
		return 0, shardkey.Unknown
	}
	state = shardkey.IsNull
	for _, row := range rows {
		oid, _ := strconv.ParseUint(row[2], 10, 32)
		of := topology.KeyTypeOf(uint32(oid))
		if of != s.keyType && (of != topology.KeyText || arrayTypes[s.keyType] == "") || a.Foreign && !shardkey.IsASCII(row[0]) { // see keyAsText
			return 0, shardkey.Unknown
		}
		if row[1] == "t" {
			continue
		}
		one, read := shardkey.HashInput(s.keyType, []byte(row[0]), s.use)
		if read != shardkey.OK || state == shardkey.OK && one != hash {
			return 0, shardkey.Unknown
		}
		hash, state = one, shardkey.OK
	}
	return hash, state
}

// keyAsText returns the column in user_id::text, or else n. An integer, text or uuid whose text is equal to a setting has the value that the setting spells.
func keyAsText(n *pg.Node, t topology.KeyType) *pg.Node {
	if name, array := typeName(n.GetTypeCast().GetTypeName()); name == "text" && !array && arrayTypes[t] != "" {
		return n.GetTypeCast().Arg
	}
	return n
}

// equalAsText takes the fact of user_id::text = setting.
func (a *conditionReader) equalAsText(column, value *pg.Node) {
	if !a.takesSettings {
		return
	}
	if c, ok := a.scope.resolve(column.GetTypeCast().GetArg()); ok && c.removable(a.filtered) && keyAsText(column, c.node.keyType) != column {
		if s, ok := a.settingKey(value, c.node.keyType); ok {
			c.node.among = append(c.node.among, keySet{s})
		}
	}
}
