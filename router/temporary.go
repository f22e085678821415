package router

import (
	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// definesTemporary reads a statement that makes, changes or drops temporary objects, or maintains them. It returns false for all others.
//
// PostgreSQL itself does all of it, on the backend that has the session's temporary objects.
func (a *definer) definesTemporary(n *pg.Node) bool {
	t := a.t
	if topology.IsTemporary(objectSchema(n)) {
		t.Kind, t.Traits.Schema, t.Traits.Temporary, t.State.AltersTemporary = Any, false, true, true
		return true
	}
	if made, commit := newObject(n); made != nil {
		if !a.makesTemporary(made) && (n.GetViewStmt() == nil || !a.readsTemporary(n.GetViewStmt().Query)) {
			return false
		}
		t.State.DropsAtCommit = commit == pg.OnCommitAction_ONCOMMIT_DROP
	} else {
		some, all := a.changesTemporary(n)
		if !some {
			return false
		}
		if !all {
			a.refuse(&Error{Code: codeNotSupported, Message: "the statement names temporary objects and others", Hint: "Write a statement for each."})
			return true
		}
	}
	t.Kind, t.Traits.Schema, t.Traits.Temporary = Any, false, true
	switch n.GetNode().(type) {
	case *pg.Node_TruncateStmt, *pg.Node_LockStmt, *pg.Node_VacuumStmt, *pg.Node_ReindexStmt, *pg.Node_ClusterStmt:
	default:
		t.State.AltersTemporary = !n.GetCreateStmt().GetIfNotExists() || a.temporary(n.GetCreateStmt().Relation) == nil // else nothing is made
	}
	return true
}

// objectSchema gives the schema in the name of a function or type that a statement is about, "" if it names none.
func objectSchema(n *pg.Node) string {
	var name []*pg.Node
	switch v := n.GetNode().(type) {
	case *pg.Node_CreateFunctionStmt:
		name = v.CreateFunctionStmt.Funcname
	case *pg.Node_AlterFunctionStmt:
		name = v.AlterFunctionStmt.Func.GetObjname()
	case *pg.Node_CreateEnumStmt:
		name = v.CreateEnumStmt.TypeName
	case *pg.Node_AlterEnumStmt:
		name = v.AlterEnumStmt.TypeName
	case *pg.Node_CreateRangeStmt:
		name = v.CreateRangeStmt.TypeName
	case *pg.Node_CreateDomainStmt:
		name = v.CreateDomainStmt.Domainname
	case *pg.Node_AlterDomainStmt:
		name = v.AlterDomainStmt.TypeName
	case *pg.Node_DefineStmt:
		name = v.DefineStmt.Defnames
	case *pg.Node_CompositeTypeStmt:
		return v.CompositeTypeStmt.Typevar.GetSchemaname()
	case *pg.Node_DropStmt:
		first := v.DropStmt.Objects[0]
		if name = first.GetTypeName().GetNames(); name == nil {
			name = first.GetObjectWithArgs().GetObjname()
		}
	}
	if parts := sqltree.Names(name); len(parts) > 1 {
		return parts[0]
	}
	return ""
}

// newObject gives the name of the relation that a statement creates, nil if it creates none, and what becomes of its rows at COMMIT. CREATE TABLE
// AS is read by createAs.
func newObject(n *pg.Node) (*pg.RangeVar, pg.OnCommitAction) {
	switch v := n.GetNode().(type) {
	case *pg.Node_CreateStmt:
		return v.CreateStmt.Relation, v.CreateStmt.Oncommit
	case *pg.Node_ViewStmt:
		return v.ViewStmt.View, 0
	case *pg.Node_CreateSeqStmt:
		return v.CreateSeqStmt.Sequence, 0
	}
	return nil, 0
}

// makesTemporary reports whether a new relation of this name is temporary.
func (a *catalog) makesTemporary(v *pg.RangeVar) bool {
	first := v.Schemaname == "" && len(a.path) > 0 && topology.IsTemporary(a.path[0])
	return v.Relpersistence == "t" || topology.IsTemporary(v.Schemaname) || first
}

// readsTemporary reports whether a query names a temporary object. A view of it is then temporary, too.
func (a *catalog) readsTemporary(query *pg.Node) bool {
	return sqltree.Contains(query, func(n *pg.Node) bool { return n.GetRangeVar() != nil && a.temporary(n.GetRangeVar()) != nil })
}

// changesTemporary reports whether some or all of the relations that a statement changes or maintains are temporary.
func (a *catalog) changesTemporary(n *pg.Node) (some, all bool) {
	if a.temporaries == nil {
		return false, false
	}
	all = true
	for _, v := range changed(n) {
		is := a.temporary(v) != nil
		some, all = some || is, all && is
	}
	return some, all
}

// changed gives the relations that a statement changes or maintains.
func changed(n *pg.Node) (list []*pg.RangeVar) {
	each := func(nodes []*pg.Node) []*pg.RangeVar {
		for _, n := range nodes {
			if v := n.GetVacuumRelation(); v != nil {
				list = append(list, v.Relation)
			} else if n.GetRangeVar() != nil {
				list = append(list, n.GetRangeVar())
			}
		}
		return list
	}
	one := func(v *pg.RangeVar) []*pg.RangeVar {
		if v == nil {
			return nil
		}
		return []*pg.RangeVar{v}
	}
	switch v := n.GetNode().(type) {
	case *pg.Node_AlterTableStmt:
		return one(v.AlterTableStmt.Relation)
	case *pg.Node_RenameStmt:
		return one(v.RenameStmt.Relation)
	case *pg.Node_AlterObjectSchemaStmt:
		return one(v.AlterObjectSchemaStmt.Relation)
	case *pg.Node_AlterSeqStmt:
		return one(v.AlterSeqStmt.Sequence)
	case *pg.Node_IndexStmt:
		return one(v.IndexStmt.Relation)
	case *pg.Node_CreateTrigStmt:
		return one(v.CreateTrigStmt.Relation)
	case *pg.Node_RuleStmt:
		return one(v.RuleStmt.Relation)
	case *pg.Node_ReindexStmt:
		return one(v.ReindexStmt.Relation)
	case *pg.Node_ClusterStmt:
		return one(v.ClusterStmt.Relation)
	case *pg.Node_TruncateStmt:
		return each(v.TruncateStmt.Relations)
	case *pg.Node_LockStmt:
		return each(v.LockStmt.Relations)
	case *pg.Node_VacuumStmt:
		return each(v.VacuumStmt.Rels)
	case *pg.Node_CreateStatsStmt:
		return each(v.CreateStatsStmt.Relations)
	case *pg.Node_GrantStmt:
		return each(v.GrantStmt.Objects)
	case *pg.Node_CommentStmt:
		return each([]*pg.Node{namedObject(v.CommentStmt.Objtype, v.CommentStmt.Object)})
	case *pg.Node_DropStmt:
		for _, n := range v.DropStmt.Objects {
			each([]*pg.Node{namedObject(v.DropStmt.RemoveType, n)})
		}
	}
	return list
}

// namedObject gives the relation that a list of names stands for. A column, trigger, rule or constraint is one of a relation. It gives nil for what is
// none.
func namedObject(kind pg.ObjectType, n *pg.Node) *pg.Node {
	parts := sqltree.Names(n.GetList().GetItems())
	switch kind {
	case pg.ObjectType_OBJECT_TABLE, pg.ObjectType_OBJECT_VIEW, pg.ObjectType_OBJECT_SEQUENCE, pg.ObjectType_OBJECT_INDEX:
	case pg.ObjectType_OBJECT_COLUMN, pg.ObjectType_OBJECT_TRIGGER, pg.ObjectType_OBJECT_RULE, pg.ObjectType_OBJECT_TABCONSTRAINT:
		parts = parts[:max(len(parts)-1, 0)]
	default:
		return nil
	}
	if len(parts) == 0 {
		return nil
	}
	v := &pg.RangeVar{Relname: sqltree.Last(parts)}
	if len(parts) > 1 {
		v.Schemaname = parts[len(parts)-2]
	}
	return &pg.Node{Node: &pg.Node_RangeVar{RangeVar: v}}
}

// lateTemporaries reports whether a change of temporary tables may fail at COMMIT, or change others by a trigger.
func (a *catalog) lateTemporaries() bool {
	if a.temporaries == nil {
		return false
	}
	for _, o := range a.temporaries.Objects {
		if o.Triggers {
			return true
		}
	}
	return a.temporaries.Late
}

// createTemporaryAs reads CREATE TEMPORARY TABLE AS and SELECT INTO TEMPORARY. The backend that has the temporary objects runs it as it is, if it
// can run the query by itself. Otherwise the table is filled as by INSERT … SELECT.
func (a *definer) createTemporaryAs(s *pg.CreateTableAsStmt) {
	t := a.t
	t.Kind, t.Traits.Schema, t.Traits.Temporary, t.State.AltersTemporary = Any, false, true, true
	t.State.DropsAtCommit = s.Into.OnCommit == pg.OnCommitAction_ONCOMMIT_DROP
	if s.Query.GetSelectStmt() == nil { // EXECUTE, of a statement whose name on the backend is another one
		a.refuse(&Error{Code: codeNotSupported, Message: "CREATE TABLE AS EXECUTE is not supported", Hint: "Write the query itself."})
		return
	}
	t.Traits.Temporary = false
	a.query(s.Query, nil, nil, &level{top: true})
	a.later("CREATE TABLE AS")
	t.Traits.Temporary, t.Traits.Returns = true, false
	if s.Into.SkipData || a.env.Bound ||
		a.refusal == nil && len(a.sharded) == 0 && len(a.copies) == 0 && !t.Traits.First && !t.Traits.Single && !t.Effects.Opaque {
		if s.Into.SkipData {
			a.refusal, t.Refusal.Reason = nil, nil
		}
		t.Kind = Any
		return
	}
	if t.State.CallsSetConfig() {
		return
	}
	s = proto.Clone(s).(*pg.CreateTableAsStmt)
	s.Into.Rel.Schemaname, s.Into.Rel.Relpersistence = topology.TemporarySchema, "t"
	a.fill(s)
	t.Kind, t.Traits.Write, t.Traits.Single = Any, true, false
}
