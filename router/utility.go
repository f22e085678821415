package router

import (
	"slices"
	"strconv"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// utility reads a statement that is not SELECT, INSERT, UPDATE, DELETE or MERGE.
func (a *analysis) utility(n *pg.Node) {
	t := a.t
	switch v := n.GetNode().(type) {
	case *pg.Node_TransactionStmt:
		a.transaction(v.TransactionStmt)
	case *pg.Node_VariableSetStmt:
		a.set(v.VariableSetStmt)
	case *pg.Node_VariableShowStmt:
		t.Kind, t.Traits.Returns = Show, true
		t.Utility.Set.Name = settingName(v.VariableShowStmt.Name)
	case *pg.Node_ConstraintsSetStmt:
		t.Kind = Set
		t.Utility.Set = SetStmt{Verb: SetTransaction, Name: "constraints"}
		t.Utility.Constraints = ConstraintsStmt{Deferred: v.ConstraintsSetStmt.Deferred, Entries: a.deferrable(v.ConstraintsSetStmt.Constraints)}
		for _, n := range v.ConstraintsSetStmt.Constraints {
			t.Utility.Constraints.Names = append(t.Utility.Constraints.Names, n.GetRangeVar().GetRelname())
		}
	case *pg.Node_DiscardStmt:
		t.Kind = Discard
		t.Utility.Name = strings.TrimPrefix(v.DiscardStmt.Target.String(), "DISCARD_")
	case *pg.Node_PrepareStmt:
		a.prepare(v.PrepareStmt)
	case *pg.Node_ExecuteStmt:
		a.execute(v.ExecuteStmt)
	case *pg.Node_DeallocateStmt:
		t.Kind, t.Utility.Name = Deallocate, v.DeallocateStmt.Name
	case *pg.Node_DeclareCursorStmt:
		a.declare(v.DeclareCursorStmt)
	case *pg.Node_FetchStmt:
		t.Kind, t.Utility.Name, t.Traits.Returns = Cursor, v.FetchStmt.Portalname, !v.FetchStmt.Ismove
	case *pg.Node_ClosePortalStmt:
		t.Kind, t.Utility.Name = Close, v.ClosePortalStmt.Portalname
	case *pg.Node_ListenStmt:
		t.Kind, t.Utility.Name = Listen, v.ListenStmt.Conditionname
	case *pg.Node_UnlistenStmt:
		t.Kind, t.Utility.Name = Listen, v.UnlistenStmt.Conditionname
	case *pg.Node_NotifyStmt:
		t.Kind, t.Utility.Name, t.Traits.Write, t.Traits.First = Notify, v.NotifyStmt.Conditionname, true, true
	case *pg.Node_ExplainStmt:
		a.explain(v.ExplainStmt)
	case *pg.Node_CopyStmt:
		(&copyReader{a.placer}).copyStmt(v.CopyStmt)
	default:
		newDefiner(a.placer).definition(n)
	}
}

// deferrable gives the tables of entries of the DEFERRABLE constraints with these names, or of all if there is no name. As in PostgreSQL, a name
// means the constraints in the first schema that has any of it.
func (a *analysis) deferrable(names []*pg.Node) (entries []string) {
	in := func(schema, name string) (found []string) {
		for _, t := range a.schema.Tables {
			for i := range t.Uniques {
				u := &t.Uniques[i]
				if !u.Late || name != "" && (t.Schema != schema || u.Name != name) {
					continue
				}
				for _, x := range append(a.schema.PartIndexes(t, u), topology.PartIndex{Table: t, Unique: u}) {
					if e := a.schema.FillingEntries(x.Table, x.Unique); e != nil {
						found = append(found, e.Name)
					}
				}
			}
		}
		return found
	}
	if len(names) == 0 {
		entries = in("", "")
	}
	for _, n := range names {
		path := a.path
		if schema := n.GetRangeVar().GetSchemaname(); schema != "" {
			path = []string{schema}
		}
		for _, schema := range path {
			if found := in(schema, n.GetRangeVar().GetRelname()); found != nil {
				entries = append(entries, found...)
				break
			}
		}
	}
	slices.Sort(entries)
	return slices.Compact(entries)
}

func (a *analysis) transaction(s *pg.TransactionStmt) {
	t := a.t
	t.Kind = Tx
	t.Utility.Tx = TxStmt{Name: s.SavepointName, Chain: s.Chain}
	switch s.Kind {
	case pg.TransactionStmtKind_TRANS_STMT_BEGIN, pg.TransactionStmtKind_TRANS_STMT_START:
		t.Utility.Tx.Verb = Begin
		for _, mode := range modes(s.Options) {
			t.Utility.Tx.Read = t.Utility.Tx.Read && !strings.HasPrefix(mode, "transaction_read_only") || mode == "transaction_read_only=on"
		}
	case pg.TransactionStmtKind_TRANS_STMT_COMMIT:
		t.Utility.Tx.Verb = Commit
	case pg.TransactionStmtKind_TRANS_STMT_ROLLBACK:
		t.Utility.Tx.Verb = Rollback
	case pg.TransactionStmtKind_TRANS_STMT_SAVEPOINT:
		t.Utility.Tx.Verb = Savepoint
	case pg.TransactionStmtKind_TRANS_STMT_RELEASE:
		t.Utility.Tx.Verb = Release
	case pg.TransactionStmtKind_TRANS_STMT_ROLLBACK_TO:
		t.Utility.Tx.Verb = RollbackTo
	default:
		if s.Kind == pg.TransactionStmtKind_TRANS_STMT_PREPARE {
			t.Utility.Tx.Verb = PrepareTransaction
		}
		a.reject(&Error{
			Code: codeNotSupported, Message: "PREPARE TRANSACTION, COMMIT PREPARED and ROLLBACK PREPARED are not supported",
			Hint: "The proxy itself commits in two phases where a transaction wrote on several shards.",
		})
	}
}

// modes are the transaction modes in a list of DefElem, as NAME=value.
func modes(options []*pg.Node) (list []string) {
	for _, n := range options {
		d := n.GetDefElem()
		c := d.GetArg().GetAConst()
		switch {
		case c == nil:
			list = append(list, d.GetDefname())
		case c.GetSval() != nil:
			list = append(list, d.Defname+"="+c.GetSval().Sval)
		case d.Defname == "transaction_read_only", d.Defname == "transaction_deferrable":
			value := "off"
			if c.GetIval().GetIval() != 0 || c.GetBoolval().GetBoolval() {
				value = "on"
			}
			list = append(list, d.Defname+"="+value)
		}
	}
	return list
}

func (a *analysis) set(s *pg.VariableSetStmt) {
	t := a.t
	t.Kind = Set
	t.Utility.Set = SetStmt{Name: settingName(s.Name), Local: s.IsLocal}
	switch s.Kind {
	case pg.VariableSetKind_VAR_SET_VALUE:
		t.Utility.Set.Verb = SetValue
		t.Utility.Set.Values = settingValues(s.Args)
		if len(s.Args) == 1 && len(t.Utility.Set.Values) == 1 {
			t.Utility.Set.Value = t.Utility.Set.Values[0]
		}
		if e := SkipsTriggers(t.Utility.Set.Name, t.Utility.Set.Value); e != nil {
			a.reject(e)
		}
	case pg.VariableSetKind_VAR_SET_DEFAULT, pg.VariableSetKind_VAR_RESET:
		t.Utility.Set.Verb = SetDefault
	case pg.VariableSetKind_VAR_RESET_ALL:
		t.Utility.Set.Verb = SetResetAll
	case pg.VariableSetKind_VAR_SET_MULTI:
		t.Utility.Set.Verb = SetTransaction
		switch s.Name {
		case "TRANSACTION":
		case "SESSION CHARACTERISTICS":
			t.Utility.Set.Verb = SetCharacteristic
		default:
			t.Utility.Set.Value = s.Args[0].GetAConst().GetSval().GetSval()
			return
		}
		t.Utility.Set.Values = modes(s.Args)
		for _, mode := range t.Utility.Set.Values {
			if strings.HasPrefix(mode, "transaction_read_only") {
				t.Utility.Tx.Read = mode == "transaction_read_only=on"
			}
		}
	default:
		a.reject(&Error{Code: codeSyntax, Message: "SET … FROM CURRENT is only for functions"})
	}
}

// SkipsTriggers returns the refusal of a setting with which no trigger fires: other shards would not hear of unique values, and any shard would take any row.
func SkipsTriggers(name, value string) *Error {
	if name != "session_replication_role" || !strings.EqualFold(value, "replica") {
		return nil
	}
	return &Error{
		Code: codeNotSupported, Message: "session_replication_role = replica is not supported: it also disables what keeps unique values over all shards",
		Hint: "To write without your triggers, use ALTER TABLE … DISABLE TRIGGER USER. " +
			"To write rows before those to which they refer, use DEFERRABLE foreign keys and SET CONSTRAINTS ALL DEFERRED.",
	}
}

// exportsSnapshot reports whether a query is SELECT pg_export_snapshot(), and nothing else.
func exportsSnapshot(s *pg.SelectStmt) bool {
	if len(s.TargetList) != 1 || len(s.FromClause) > 0 || s.WhereClause != nil || s.WithClause != nil {
		return false
	}
	call := s.TargetList[0].GetResTarget().GetVal().GetFuncCall()
	names := call.GetFuncname()
	return len(names) > 0 && names[len(names)-1].GetString_().GetSval() == "pg_export_snapshot" &&
		(len(names) == 1 || names[0].GetString_().GetSval() == "pg_catalog") && len(call.Args) == 0
}

// settingName is the name of a setting in lower case: PostgreSQL compares them so.
func settingName(name string) string { return strings.ToLower(name) }

// settingValues are the literals and identifiers of a list, nil where it holds something else.
func settingValues(args []*pg.Node) (values []string) {
	for _, n := range args {
		switch v := n.GetAConst().GetVal().(type) {
		case *pg.A_Const_Sval:
			values = append(values, v.Sval.Sval)
		case *pg.A_Const_Ival:
			values = append(values, strconv.Itoa(int(v.Ival.Ival)))
		case *pg.A_Const_Fval:
			values = append(values, v.Fval.Fval)
		case *pg.A_Const_Boolval:
			values = append(values, strconv.FormatBool(v.Boolval.Boolval))
		default:
			return nil
		}
	}
	return values
}

// declare reads DECLARE CURSOR: a SELECT that stays open to the end of its transaction, or, WITH HOLD, until it is closed.
func (a *analysis) declare(s *pg.DeclareCursorStmt) {
	const withHold = 0x0020 // CURSOR_OPT_HOLD of parsenodes.h
	a.top = s.Query.GetSelectStmt()
	a.rows(s.Query)
	a.t.Traits.Returns = false
	a.later("a cursor")
	a.t.State.Cursor, a.t.State.WithHold = s.Portalname, s.Options&withHold != 0
	if len(a.t.Effects.Reservations) > 0 {
		a.refuse(&Error{
			Code: codeNotSupported, Message: "a function that takes numbers from a sequence cannot be called by a cursor: it would run later",
			Hint: "Call it in a SELECT of its own.",
		})
	}
	if a.t.State.WithHold && a.settles {
		a.reject(&Error{
			Code: codeNotSupported, Message: "a cursor WITH HOLD cannot change unique values or foreign keys: its function would run during COMMIT",
			Hint: "Leave WITH HOLD out, or call the function in a SELECT of its own.",
		})
	}
	if a.t.Traits.Block = !a.t.State.WithHold; a.t.State.WithHold {
		a.primary(heldCursor)
	}
	if a.cursorGathers(s.Query) {
		return
	}
	if a.t.Kind == Scatter {
		a.refuse(&Error{Code: codeNotSupported, Message: "a cursor over several shards that locks or writes is not supported", Hint: a.advice()})
	}
	a.oneShard("a cursor over several shards that locks or writes is not supported")
}

// cursorGathers reports whether a Gather puts the rows of a cursor over several shards together, on the shard that has the cursor.
func (a *analysis) cursorGathers(query *pg.Node) bool {
	t := a.t
	locks := sqltree.Contains(query, func(n *pg.Node) bool { return n.GetLockingClause() != nil }) // when a row is fetched
	switch {
	case t.across.gather != nil || !t.Routing.Combine || t.Traits.Write ||
		t.Kind != Scatter && (t.Kind != Keyed || len(t.Routing.keys) == 1 && !t.Routing.keys[0].many()):
	case a.union != nil:
		a.gather()
	case a.last != nil:
		t.across.gather, _ = a.newFinalStepper().rows()
	}
	if t.across.gather == nil || t.Traits.Write || locks {
		t.across.gather = nil
		return false
	}
	lx := sqltext.Lexer{SQL: a.sql, StdStrings: a.env.StdStrings}
	for tok := lx.Next(); tok != sqltext.TokEnd && (tok != sqltext.TokWord || !strings.EqualFold(a.sql[lx.Start:lx.Pos], "for")); tok = lx.Next() {
	}
	t.Utility.Prepare.Body = sqltext.Trim(a.sql, lx.Pos, a.end())
	return true
}

// prepare takes PREPARE name (types) AS body apart by its text.
func (a *analysis) prepare(s *pg.PrepareStmt) {
	t := a.t
	t.Kind, t.Utility.Prepare.Name = Prepare, s.Name
	lx := sqltext.Lexer{SQL: a.sql, StdStrings: true}
	lx.Next() // PREPARE
	lx.Next()
	t.Utility.Prepare.NameSpan = Span{Start: lx.Start, End: lx.Pos}
	if len(s.Argtypes) > 0 {
		t.Utility.Prepare.Types = a.typeList(&lx)
	}
	lx.Next() // AS
	t.Utility.Prepare.Body = sqltext.Trim(a.sql, lx.Pos, a.end())
}

// typeList reads the declared types of PREPARE, as they are written.
func (a *statementText) typeList(lx *sqltext.Lexer) (types []string) {
	lx.Next() // (
	from, depth := lx.Pos, 0
	for tok := lx.Next(); tok != sqltext.TokEnd; tok = lx.Next() {
		if tok != sqltext.TokSelf {
			continue
		}
		switch c := a.sql[lx.Start]; {
		case c == '(' || c == '[':
			depth++
		case depth > 0 && (c == ')' || c == ']'):
			depth--
		case depth == 0 && (c == ',' || c == ')'):
			types = append(types, strings.TrimSpace(a.sql[from:lx.Start]))
			from = lx.Pos
			if c == ')' {
				return types
			}
		}
	}
	return types
}

func (a *analysis) execute(s *pg.ExecuteStmt) {
	t := a.t
	t.Kind, t.Traits.Returns, t.Traits.Write = Execute, true, true
	t.Utility.Prepare.Name = s.Name
	lx := sqltext.Lexer{SQL: a.sql, StdStrings: true}
	lx.Next() // EXECUTE
	lx.Next()
	t.Utility.Prepare.NameSpan = Span{Start: lx.Start, End: lx.Pos}
	for _, n := range s.Params {
		t.Utility.Prepare.Arguments = append(t.Utility.Prepare.Arguments, argument(n))
		a.expression(n, &scope{level: &level{top: true}})
	}
	// Any shard must be able to evaluate the arguments.
	if len(a.sharded) > 0 || len(a.copies) > 0 || len(t.Effects.Reservations) > 0 || t.Effects.Reports || t.Effects.Refers || t.Traits.Single {
		a.refuse(&Error{
			Code: codeNotSupported, Message: "a function in an argument of EXECUTE reads or writes rows of a certain shard",
			Hint: "Call the function first, and give EXECUTE its result.",
		})
	}
}

// argument reads an argument of EXECUTE. A cast may change the text (char(3)), so only those to
// types that keep it count as known.
func argument(n *pg.Node) Argument {
	if c := n.GetTypeCast(); c != nil {
		if name, array := typeName(c.TypeName); array || keyTypeNamed(name) == 0 {
			return Argument{}
		}
		n = c.Arg
	}
	c := n.GetAConst()
	if c == nil {
		return Argument{}
	}
	if c.Isnull {
		return Argument{Known: true, Null: true}
	}
	if values := settingValues([]*pg.Node{n}); len(values) == 1 {
		return Argument{Known: true, Value: values[0]}
	}
	return Argument{}
}
