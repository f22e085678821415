package router

import (
	"cmp"
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/router/sqltree"
)

// A replication slot of the merged stream is a slot on each shard, and its positions belong to no server. So the session has package changes answer the
// functions for both, and one shard then runs the query with the answers as JSON.

const (
	createSlot  = "pg_create_logical_replication_slot"
	dropSlot    = "pg_drop_replication_slot"
	emitMessage = "pg_logical_emit_message"
	slotsView   = "pg_replication_slots"
)

var (
	positionFunctions = wordSet("pg_current_wal_lsn pg_current_wal_insert_lsn pg_current_wal_flush_lsn")

	// serverPositions give or take positions in the WAL of one server.
	serverPositions = wordSet(
		"pg_stat_replication pg_stat_get_wal_senders pg_get_replication_slots pg_walfile_name pg_walfile_name_offset pg_control_checkpoint")

	slotParameters = map[string][]string{createSlot: {"slot_name", "plugin", "temporary", "twophase", "failover"}, dropSlot: {""}}
)

func calledBuiltin(n *pg.Node) string { return builtinOperator(n.GetFuncCall().GetFuncname()) }

func callsForPosition(n *pg.Node) bool {
	return positionFunctions[calledBuiltin(n)] && len(n.GetFuncCall().Args) == 0
}

func usesServerPositions(n *pg.Node) bool {
	name := sqltree.Last(sqltree.Names(n.GetFuncCall().GetFuncname())) // slotsView is a function for a session that may read no views
	return serverPositions[name] || name == slotsView || serverPositions[n.GetRangeVar().GetRelname()]
}

// drawPosition replaces a call of pg_current_wal_lsn, or of a function like it.
func (a *analysis) drawPosition(f *pg.FuncCall) {
	name := builtinOperator(f.Funcname)
	a.drawOnce(Draw{Verb: DrawPositions, Called: true}, drawEdit{
		start: int(f.Location), end: a.endOf(int(f.Location)), before: "CAST((SELECT COALESCE((",
		after: "::pg_catalog.jsonb ->> 'now')::pg_catalog.pg_lsn, pg_catalog." + name + "()) AS " + name +
			" FROM (SELECT) AS " + totalAlias + ") AS pg_catalog.pg_lsn)",
	})
}

// drawSlots replaces pg_replication_slots. If the statement has the current position too, the slots of the server itself keep their distance to that position.
func (a *analysis) drawSlots(v *pg.RangeVar, current bool) {
	others := "NULL"
	if current {
		const shift = " + COALESCE((j ->> 'now')::pg_catalog.pg_lsn - pg_catalog.pg_current_wal_lsn(), 0)"
		others = "pg_catalog.jsonb_build_object('restart_lsn', x.restart_lsn" + shift + ", 'confirmed_flush_lsn', x.confirmed_flush_lsn" + shift + ")"
	}
	a.drawColumns(v, Draw{Verb: DrawPositions, Called: current}, "COALESCE(j -> 'slots' -> x.slot_name::pg_catalog.text, "+others+") FROM CAST(",
		" AS pg_catalog.jsonb) AS j)")
}

// drawSlotCall reads a query that creates or drops replication slots. It leaves the query refused, unless the call is its only column, or all of its FROM.
func (a *analysis) drawSlotCall(n *pg.Node) {
	isCall := func(n *pg.Node) bool { return slotParameters[calledBuiltin(n)] != nil }
	if a.t.Kind != Reject || n.GetSelectStmt() == nil || !a.env.StdStrings || a.newer || !sqltree.Contains(n, isCall) {
		return
	}
	call, arguments, answer := splitSlotCall(proto.CloneOf(n.GetSelectStmt()))
	if call == nil {
		return
	}
	if arguments.TargetList = slotArguments(call); arguments.TargetList == nil {
		return
	}
	query, _ := deparse(arguments)
	text, _ := deparse(answer)
	for _, sql := range []string{query, text} {
		b, tree := a.inner(sql)
		if b == nil {
			return
		}
		if b.statement(tree); b.t.Kind != Any || b.t.Traits.Write || b.t.Traits.Temporary || sql == text && b.t.Params > 0 {
			return
		}
	}
	d := Draw{Verb: DrawCreateSlot, Sequence: query}
	if builtinOperator(call.Funcname) == dropSlot {
		d.Verb = DrawDropSlot
	}
	before, after, _ := strings.Cut(text, slotResults)
	// The CTE is never run. It gives the client's parameters their types.
	a.draw(d, drawEdit{end: len(a.sql), before: "WITH " + totalAlias + " AS (" + query + ") " + before, after: after})
	a.drawRefusal = a.refusal
	a.attachDrawing()
}

// slotResults stands for the value of the Draw.
const slotResults = "'" + ownPrefix + "slots'"

// splitSlotCall returns the call in s, a query that has a row for each time that the call is made, and the query for the client. It changes s.
func splitSlotCall(s *pg.SelectStmt) (call *pg.FuncCall, arguments, answer *pg.SelectStmt) {
	const results = " FROM pg_catalog.json_to_recordset(" + slotResults + "::pg_catalog.json) AS r(slot_name pg_catalog.name, lsn pg_catalog.pg_lsn)"
	const nothing = "CASE WHEN slot_name IS NOT NULL THEN ''::pg_catalog.void END"
	if s.WithClause != nil || s.LimitOffset != nil || len(s.DistinctClause)+len(s.GroupClause) > 0 {
		return nil, nil, nil
	}
	if len(s.TargetList) == 1 {
		target := s.TargetList[0].GetResTarget()
		if name := calledBuiltin(target.Val); slotParameters[name] != nil {
			value := map[string]string{createSlot: "CASE WHEN slot_name IS NOT NULL THEN r END", dropSlot: nothing}[name]
			return target.Val.GetFuncCall(), s, selectOf("SELECT " + value + " AS " + identifier(cmp.Or(target.Name, name)) + results)
		}
	}
	if len(s.FromClause) != 1 || s.WhereClause != nil || s.HavingClause != nil || s.LimitCount != nil { // with these, PostgreSQL may not make the call
		return nil, nil, nil
	}
	from := s.FromClause[0].GetRangeFunction()
	if len(from.GetFunctions()) != 1 || from.Ordinality || from.Coldeflist != nil {
		return nil, nil, nil
	}
	function := from.Functions[0].GetList().Items[0]
	name := calledBuiltin(function)
	if slotParameters[name] == nil {
		return nil, nil, nil
	}
	alias := cmp.Or(from.Alias, &pg.Alias{Aliasname: name})
	columns := map[string]string{createSlot: "*", dropSlot: nothing + " AS " + identifier(alias.Aliasname)}[name]
	s.FromClause = selectOf("SELECT FROM (SELECT " + columns + results + ") AS r").FromClause
	s.FromClause[0].GetRangeSubselect().Alias = alias
	return function.GetFuncCall(), selectOf("SELECT"), s
}

// slotArguments returns one target: a JSON array with a value for each of the slotParameters. It returns nil if the arguments do not fit these.
func slotArguments(call *pg.FuncCall) []*pg.Node {
	names := slotParameters[builtinOperator(call.Funcname)]
	targets := selectOf("SELECT pg_catalog.json_build_array(x::pg_catalog.name, x::pg_catalog.name, false::boolean, false::boolean, false::boolean)").TargetList
	array := targets[0].GetResTarget().Val.GetFuncCall()
	array.Args = array.Args[:len(names)]
	required := min(2, len(names))
	for i, value := range call.Args {
		if named := value.GetNamedArgExpr(); named != nil {
			i, value = slices.Index(names, named.Name), named.Arg
		}
		if i < 0 || i >= len(names) {
			return nil
		}
		if array.Args[i].GetTypeCast().Arg = value; i < 2 {
			required--
		}
	}
	if required != 0 {
		return nil
	}
	return targets
}

// concernsAllShards reports whether a node changes a publication, or calls a function for consumers of changes.
func concernsAllShards(n *pg.Node) bool {
	name := calledBuiltin(n)
	objects := []pg.ObjectType{n.GetDropStmt().GetRemoveType(), n.GetRenameStmt().GetRenameType(), n.GetAlterOwnerStmt().GetObjectType()}
	return slotParameters[name] != nil || name == emitMessage || callsForPosition(n) ||
		n.GetCreatePublicationStmt() != nil || n.GetAlterPublicationStmt() != nil || slices.Contains(objects, pg.ObjectType_OBJECT_PUBLICATION)
}
