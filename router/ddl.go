package router

import (
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/topology"
)

// accessShare is PostgreSQL's number of the weakest table lock, ACCESS SHARE.
const accessShare = 1

// definer reads statements that define objects, or maintain them.
type definer struct {
	*placer
	strays []*pg.Constraint // new foreign keys that may lead to rows of other shards
}

// ownSchema holds what the proxies have on each shard for themselves.
const ownSchema = "shardproxy"

// ddl reads a statement that defines objects, or maintains them. It runs on every shard, so that all
// have the same schema.
func (a *definer) ddl(n *pg.Node) {
	t := a.t
	t.Kind, t.Write, t.Schema = All, true, true
	defer a.eventTriggers(n) // by then it is known whether the statement is about roles or databases, which fire none
	if a.definesTemporary(n) || a.definesUnshared(n) {
		return
	}
	switch v := n.GetNode().(type) {
	case *pg.Node_CreateStmt:
		a.createTable(v.CreateStmt)
	case *pg.Node_AlterTableStmt:
		a.alterTable(v.AlterTableStmt)
		a.ownView(v.AlterTableStmt)
	case *pg.Node_RenameStmt:
		a.rename(v.RenameStmt)
	case *pg.Node_AlterObjectSchemaStmt:
		a.moveToSchema(v.AlterObjectSchemaStmt)
	case *pg.Node_IndexStmt:
		a.index(v.IndexStmt)
	case *pg.Node_CreateTableAsStmt:
		a.createAs(v.CreateTableAsStmt)
	case *pg.Node_RefreshMatViewStmt:
		a.refresh(v.RefreshMatViewStmt)
	case *pg.Node_CreateTrigStmt:
		a.createTrigger(v.CreateTrigStmt)
	case *pg.Node_DropStmt:
		a.drop(v.DropStmt)
	case *pg.Node_TruncateStmt:
		t.Schema = false
		a.tables(v.TruncateStmt.Relations, true)
		a.truncateKeys(v.TruncateStmt)
	case *pg.Node_LockStmt:
		t.Schema, t.Block = false, true
		own := func(n *pg.Node) bool { return n.GetRangeVar().GetSchemaname() == ownSchema }
		if slices.ContainsFunc(v.LockStmt.Relations, own) && v.LockStmt.Mode == accessShare {
			// pg_dump locks what one shard has told it of. Other shards may lack some of the proxies' tables, such as the progress of moves. One shard is enough:
			// who changes or drops a table needs the locks of all.
			t.Kind = Any
		} else {
			a.tables(v.LockStmt.Relations, false)
		}
	case *pg.Node_VacuumStmt, *pg.Node_ClusterStmt:
		t.Kind, t.Schema = AllBare, false
	case *pg.Node_ReindexStmt: // an invalid unique index gets valid, and then needs entries
		t.Kind, t.Schema, t.Spans = AllBare, a.schema.Indexed, a.schema.Indexed
		if v.ReindexStmt.Kind == pg.ReindexObjectType_REINDEX_OBJECT_INDEX {
			t.Index = v.ReindexStmt.Relation.GetRelname()
		}
	case *pg.Node_CreateSchemaStmt:
		if len(v.CreateSchemaStmt.SchemaElts) > 0 {
			a.refuse(&Error{Code: codeNotSupported, Message: "CREATE SCHEMA with objects in it is not supported", Hint: "Create the schema, then each object."})
		}
	case *pg.Node_RuleStmt:
		a.refuse(&Error{Code: codeNotSupported, Message: "rules are not supported: they would rewrite statements behind the proxy's back", Hint: "Use a trigger or a view."})
	case *pg.Node_CreatePolicyStmt:
		a.sees("the policy", v.CreatePolicyStmt.Table, v.CreatePolicyStmt.Qual, v.CreatePolicyStmt.WithCheck)
	case *pg.Node_AlterPolicyStmt:
		a.sees("the policy", v.AlterPolicyStmt.Table, v.AlterPolicyStmt.Qual, v.AlterPolicyStmt.WithCheck)
	case *pg.Node_DoStmt:
		a.do(v.DoStmt)
	case *pg.Node_CallStmt:
		a.runs(func(sc *scope) { a.expression(&pg.Node{Node: &pg.Node_FuncCall{FuncCall: v.CallStmt.Funccall}}, sc) })
	case *pg.Node_LoadStmt:
		a.unbound("LOAD changes one server process")
		t.Schema = false
	default:
		a.otherDefinition(n)
	}
}

// sees refuses expressions that are computed for each row of a table, and need rows of other shards than that of this row: each shard would only find its own.
func (a *definer) sees(what string, table *pg.RangeVar, expressions ...*pg.Node) {
	for _, n := range expressions {
		if n == nil {
			continue
		}
		sql, ok := deparsed(selecting(n))
		if of, _ := a.table(table); of != nil && ok && !a.rowWork().staysWith(of, strings.TrimPrefix(sql, "SELECT "), "") {
			a.refuse(alone(what, hintAlone))
		}
	}
}

// runs places CALL or DO by what the code does that it runs.
func (a *definer) runs(read func(*scope)) {
	a.t.Schema = a.env.Bound // then it may also define objects
	read(&scope{level: &level{top: true}})
	switch {
	case a.env.Bound:
		a.t.Kind = Any
	case a.refusal == nil:
		a.place(rowset{}, nil)
	}
}

// otherDefinition reads the statements about objects that belong to a whole server, which may hold several shards.
func (a *definer) otherDefinition(n *pg.Node) {
	switch v := n.GetNode().(type) {
	case *pg.Node_AlterRoleSetStmt:
		a.t.Database = v.AlterRoleSetStmt.Database
		a.t.Kind, a.t.Schema, a.t.Name = AllBare, false, "ALTER ROLE … SET" // two shards of one server would wait for each other within a transaction
	case *pg.Node_AlterDatabaseSetStmt:
		a.t.Database = v.AlterDatabaseSetStmt.Dbname
		a.t.Kind, a.t.Schema, a.t.Name = AllBare, false, "ALTER DATABASE … SET"
	case *pg.Node_CreateRoleStmt, *pg.Node_AlterRoleStmt, *pg.Node_DropRoleStmt, *pg.Node_GrantRoleStmt:
		a.t.Schema, a.t.Roles = false, true
	case *pg.Node_CreatedbStmt, *pg.Node_AlterDatabaseStmt, *pg.Node_AlterDatabaseRefreshCollStmt, *pg.Node_DropdbStmt,
		*pg.Node_CreateTableSpaceStmt, *pg.Node_DropTableSpaceStmt, *pg.Node_AlterTableSpaceOptionsStmt,
		*pg.Node_AlterSystemStmt, *pg.Node_CheckPointStmt,
		*pg.Node_CreateSubscriptionStmt, *pg.Node_AlterSubscriptionStmt, *pg.Node_DropSubscriptionStmt:
		a.serverWide()
	case *pg.Node_GrantStmt:
		a.shared(v.GrantStmt.Objtype, v.GrantStmt.Objects...)
	case *pg.Node_CommentStmt:
		a.shared(v.CommentStmt.Objtype, v.CommentStmt.Object)
		a.commentOnKey(v.CommentStmt)
	case *pg.Node_SecLabelStmt:
		a.shared(v.SecLabelStmt.Objtype, v.SecLabelStmt.Object)
	case *pg.Node_AlterOwnerStmt:
		a.shared(v.AlterOwnerStmt.ObjectType, v.AlterOwnerStmt.Object)
	}
}

// shared reads a statement about objects that may belong to a whole server.
func (a *definer) shared(kind pg.ObjectType, objects ...*pg.Node) {
	switch kind {
	case pg.ObjectType_OBJECT_ROLE:
		a.t.Schema, a.t.Roles = false, true
	case pg.ObjectType_OBJECT_DATABASE:
		if len(objects) != 1 {
			a.serverWide()
			return
		}
		a.t.Schema, a.t.Database = false, objects[0].GetString_().GetSval()
	case pg.ObjectType_OBJECT_TABLESPACE, pg.ObjectType_OBJECT_SUBSCRIPTION, pg.ObjectType_OBJECT_PARAMETER_ACL, pg.ObjectType_OBJECT_LARGEOBJECT:
		a.serverWide()
	}
}

func (a *definer) serverWide() {
	a.t.Kind, a.t.Schema = Any, false
	a.refuse(&Error{
		Code: codeNotSupported, Message: "this statement acts on a whole server, of which several shards may be",
		Hint: "Run it on each node's server.",
	})
}

// tables mentions the tables of TRUNCATE and LOCK.
func (a *definer) tables(list []*pg.Node, truncate bool) {
	for _, n := range list {
		if table, known := a.table(n.GetRangeVar()); table != nil {
			a.mention(table)
			if truncate && table.Kind == topology.Other {
				a.elsewhere(table)
			}
			if truncate && a.env.Bound && a.schema.HasIndexes(table) {
				a.reject(&Error{
					Code: codeNotSupported, Message: "TRUNCATE of " + quoteName(table.Name) + " on one shard would leave its unique values on others",
					Hint: "Use DELETE, or TRUNCATE it on all shards.",
				})
			}
		} else if !known {
			a.t.Unknown = append(a.t.Unknown, n.GetRangeVar().GetRelname())
		}
	}
}

// truncateKeys adds the tables of keys that stand for a table in the foreign keys of others: so these keep it from being truncated, or are truncated
// with it.
func (a *definer) truncateKeys(s *pg.TruncateStmt) {
	var tables []*topology.Table
	for _, n := range s.Relations {
		if table, _ := a.table(n.GetRangeVar()); table != nil {
			tables = append(tables, table)
		}
	}
	if s.Behavior == pg.DropBehavior_DROP_CASCADE {
		tables = a.schema.Referring(tables)
	}
	named := len(s.Relations)
	for _, table := range tables {
		a.fireTruncate(table)
		for _, keys := range a.schema.KeysOf(table) {
			v := &pg.RangeVar{Schemaname: keys.Schema, Relname: keys.Name, Inh: true, Relpersistence: "p"}
			s.Relations = append(s.Relations, &pg.Node{Node: &pg.Node_RangeVar{RangeVar: v}})
		}
	}
	if len(s.Relations) > named {
		a.instead(&pg.Node{Node: &pg.Node_TruncateStmt{TruncateStmt: s}})
	}
}

// fireTruncate refuses a TRUNCATE that fires a trigger which does more than to look at the statement: it fires on every shard.
func (a *definer) fireTruncate(table *topology.Table) {
	for _, part := range a.schema.WithParts(table) {
		list, _ := part.Fired(topology.OnTruncate)
		for i := range list {
			if !a.setsRowOnly(&list[i]) {
				a.refuse(&Error{
					Code: codeNotSupported, Message: "trigger function " + quoteName(list[i].Function.Name) + " would run on every shard for TRUNCATE of " + quoteName(part.Name),
					Hint: "Use DELETE, or disable the trigger.",
				})
			}
		}
	}
}

// dropKeys is truncateKeys for DROP TABLE.
func (a *definer) dropKeys(s *pg.DropStmt) {
	list := s.Objects
	for _, n := range list {
		parts := names(n.GetList().GetItems())
		v := &pg.RangeVar{Relname: last(parts)}
		if len(parts) > 1 {
			v.Schemaname = parts[len(parts)-2]
		}
		if table, _ := a.table(v); table != nil {
			for _, keys := range a.schema.KeysOf(table) {
				s.Objects = append(s.Objects, pg.MakeListNode([]*pg.Node{pg.MakeStrNode(keys.Schema), pg.MakeStrNode(keys.Name)}))
				if view := a.schema.Tables[topology.TableName{Schema: keys.Schema, Name: keys.Name + topology.ChangeSuffix}]; view != nil { // without the right, DROP TABLE gives the error
					a.t.Frees = append(a.t.Frees, "DO "+topology.Literal("BEGIN DROP VIEW IF EXISTS "+view.SQL()+"; EXCEPTION WHEN insufficient_privilege THEN NULL; END"))
				}
			}
		}
	}
	if len(s.Objects) > len(list) {
		if len(list) == 1 {
			a.t.Name = last(names(list[0].GetList().GetItems()))
		}
		a.instead(&pg.Node{Node: &pg.Node_DropStmt{DropStmt: s}})
	}
}

func (a *definer) drop(s *pg.DropStmt) {
	a.shared(s.RemoveType)
	if s.RemoveType == pg.ObjectType_OBJECT_TABLE {
		a.dropKeys(s)
	}
	if s.Concurrent {
		a.t.Kind, a.t.Spans = AllBare, a.schema.HasEntries()
	}
}

// index reads CREATE INDEX.
func (a *definer) index(s *pg.IndexStmt) {
	if s.Concurrent {
		a.t.Kind = AllBare
	}
	finds := !s.Unique && strings.HasSuffix(s.Idxname, topology.LookUpSuffix)
	a.t.Schema = s.Unique || finds // topology.Schema holds nothing of the others
	table, _ := a.table(s.Relation)
	if table == nil {
		return
	}
	a.mention(table)
	if !a.t.Schema || table.Kind != topology.Sharded || table.Key < 0 {
		return
	}
	var columns []string
	for _, n := range s.IndexParams {
		columns = append(columns, n.GetIndexElem().GetName())
	}
	hasKey := func(u topology.Unique) bool { return u.Primary && !u.Late }
	if finds && (!a.schema.Indexed || table.Partitioned || table.Whole != nil || !slices.ContainsFunc(table.Uniques, hasKey)) {
		a.t.Notices = append(a.t.Notices, "index "+quoteName(s.Idxname)+" is no global index: that needs a table with a primary key and without partitions, and shardctl unique build")
		return
	}
	if s.Concurrent && a.schema.Indexed && !slices.Contains(columns, table.KeyColumn()) {
		a.t.Spans, a.t.Index = true, s.Idxname
		return
	}
	a.uniqueness(&definition{name: table.TableName, key: table.KeyColumn()}, columns)
}

// uniqueness warns of a unique constraint that each shard can only check for itself.
func (a *definer) uniqueness(d *definition, columns []string) {
	if slices.Contains(columns, d.key) || a.schema.Indexed {
		return
	}
	a.t.Notices = append(a.t.Notices, "uniqueness on "+quoteName(d.name.Name)+" is checked on each shard by itself, as the shard key "+quoteName(d.key)+" is not part of it")
}
