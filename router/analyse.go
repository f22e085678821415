package router

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	pg "github.com/pganalyze/pg_query_go/v6"
	"github.com/pganalyze/pg_query_go/v6/parser"

	"shardproxy/router/ddl"
	"shardproxy/router/shardkey"
	"shardproxy/router/sqltext"
	"shardproxy/topology"
)

// SQLSTATEs of the router's own refusals.
const (
	codeNotSupported = "0A000"
	codeSyntax       = "42601"
	codeTooComplex   = "54001"
	codeUndefined    = "42704"
	codeSerialize    = "40001"
)

const (
	hintComment = "Name the shard with a comment: /* shardproxy: key=… */"

	maxReferences = 1_000 // references to tables; each use of a view or CTE counts its tables again
	maxViews      = 32    // nested in each other
)

// analysis is one statement being analysed. Its parts stand on each other like the floors of a house: a part knows the parts below it and
// calls them, never one above it. All methods call their receiver a, whichever part they belong to.
//
//	analysis        reads the whole statement, and fills its Template
//	 ├ feeder       INSERT and MERGE whose rows are read on other shards
//	 ├ definer      CREATE, ALTER, DROP and all else that changes the schema, with package ddl
//	 ├ copyReader   COPY
//	 └ placer       where the statement runs, and how the rows of several shards are put together
//	    └ reader    which tables it reads and writes, which columns are equal, which constants limit the shard keys
//	       ├ numbering       the numbers that it takes from sequences
//	       ├ constantReader  constants and parameters as values of shard keys
//	       ├ findings        what speaks against running it in one way or another
//	       ├ catalog         what names mean in the schema
//	       └ statementText   its text and literals
//
// A clause or part with state of its own has a type too: conditionReader, insertReader, callReader; finisher and gatherer for the texts of a
// Gather. A query inside the statement that is planned as a statement by itself gets an analysis of its own: see reader.inner.
type analysis struct {
	*placer
}

func newAnalysis(snap *topology.Snapshot, env *Env, sql string, lits []Literal) *analysis {
	schema := &topology.Schema{}
	if snap != nil && snap.Schema != nil {
		schema = snap.Schema
	}
	text := &statementText{env: env, sql: sql, lits: lits}
	names := &catalog{schema: schema, temporaries: env.Temporaries, path: env.SearchPath, callPath: env.SearchPath}
	found := &findings{statementText: text, t: &Template{}, cacheable: true}
	return &analysis{&placer{reader: &reader{
		statementText: text, catalog: names, findings: found,
		constantReader: &constantReader{statementText: text, catalog: names, params: map[*pg.ParamRef]paramUse{}},
		numbering:      &numbering{statementText: text, catalog: names, findings: found},
		calling:        map[string]*bool{}, fired: map[firing]bool{},
	}}}
}

// analyse makes the Template of one statement. The second result is false where it depends on
// literals that are not part of the plan cache's key.
func analyse(snap *topology.Snapshot, env *Env, sql string, lits []Literal) (*Template, bool, error) {
	tree, newer, err := parse(sql)
	a := newAnalysis(snap, env, sql, lits)
	if err == nil && len(tree.Stmts) == 1 {
		if looks := a.introspect(tree.Stmts[0].Stmt, cmp.Or(newer, sql), env); looks != nil {
			return &Template{Kind: Reject, Refusal: Refusal{Reason: errLooks, Looks: looks}}, true, nil
		}
	}
	hint := sqltext.FindHint(sql, true)
	if hint.Present && hint.Read.From == topology.ReadUnset {
		return analyseHinted(snap, env, sql, lits, hint)
	}
	if err != nil {
		return unparsed(snap, env, sql, err), false, nil
	}
	if newer != "" {
		a.readAs(newer)
		a.cacheable = utf8.ValidString(sql) // the same text in the server's encoding has a plan that can do more
	}
	a.t.Traits.Read = hint.Read
	switch len(tree.Stmts) {
	case 0:
		return &Template{Kind: Any}, false, nil
	case 1:
		a.statement(tree.Stmts[0].Stmt)
		a.drawTotals(tree.Stmts[0].Stmt)
		a.planTry(tree.Stmts[0].Stmt)
		a.planFollowing(tree.Stmts[0].Stmt)
		a.planLockFirst(tree.Stmts[0].Stmt)
		a.planLocalSettings(tree.Stmts[0].Stmt)
		a.t.hintAtChoice()
	default:
		a.reject(&Error{Code: codeSyntax, Message: "cannot insert multiple commands into a prepared statement"})
	}
	return a.t, a.cacheable && len(a.t.Refusal.Unknown) == 0, nil
}

// inner begins the analysis of a text that the proxy has written for this statement, and gives its tree. This is the only way back up: the
// text is planned as a statement by itself. Both results are nil where the text cannot be read.
func (a *reader) inner(sql string) (*analysis, *pg.Node) {
	tree, err := pg.Parse(sql)
	if err != nil || len(tree.Stmts) != 1 {
		return nil, nil
	}
	var sc Scratch
	sqltext.Normalise(&sc, sql, a.env.StdStrings, a.env.ID, 0)
	b := newAnalysis(nil, a.env, sql, sc.Literals)
	b.schema = a.schema
	return b, tree.Stmts[0].Stmt
}

// unparsed gives the Template of a text that our grammar cannot read.
func unparsed(snap *topology.Snapshot, env *Env, sql string, err error) *Template {
	e := &Error{Code: codeSyntax, Message: err.Error()}
	if p := new(parser.Error); errors.As(err, &p) {
		e.Message, e.Position = p.Message, p.Cursorpos
	}
	t := &Template{Kind: Syntax, Traits: Traits{Write: true}, Refusal: Refusal{Reason: e}}
	if snap != nil && len(snap.Shards) == 1 || env.Bound {
		t.Refusal.Unread = unread(sql)
	}
	return t
}

// unread gives the Template by which one shard runs a statement of which only the first word is known.
func unread(sql string) *Template {
	t := &Template{Kind: Any, Traits: Traits{Write: true, Returns: true}}
	lx := sqltext.Lexer{SQL: sql, StdStrings: true}
	lx.Next()
	switch strings.ToUpper(sql[lx.Start:lx.Pos]) {
	case "CREATE", "ALTER", "DROP":
		t.Kind, t.Traits.Schema, t.Traits.Returns, t.DDL = All, true, false, &ddl.Change{Fragile: true}
	}
	return t
}

// analyseHinted gives the Template of a statement whose shard a comment names. The statement is still read, for what it does to the session
// and whether it writes; its tables and keys do not decide where it runs.
func analyseHinted(snap *topology.Snapshot, env *Env, sql string, lits []Literal, hint Hint) (*Template, bool, error) {
	t := &Template{Kind: Keyed, Traits: Traits{Write: true, Returns: true}, Refusal: Refusal{Reason: differentShards()}}
	keep := true
	if tree, _, err := parse(sql); err == nil && len(tree.Stmts) == 1 {
		a := newAnalysis(snap, &Env{SearchPath: env.SearchPath, StdStrings: true, Bound: true, Temporaries: env.Temporaries}, sql, lits)
		a.statement(tree.Stmts[0].Stmt)
		switch a.t.Kind {
		case Tx, Set, Show, Discard, Prepare, Execute, Deallocate, Cursor, Close, Listen, Notify, Explain, Copy:
			a = newAnalysis(snap, env, sql, lits) // the statement does not run on one shard, so its routing comment is ignored
			a.statement(tree.Stmts[0].Stmt)
			return a.t, false, nil
		case Reject: // not even a shard by itself could do it
			return a.t, false, nil
		}
		for _, set := range a.t.State.SetConfig {
			if set.Local && set.Name == "" && !env.Bound {
				return &Template{Kind: Reject, Refusal: Refusal{Reason: unclearConfig()}}, false, nil
			}
		}
		keep = a.cacheable
		t.Traits, t.Params, t.Tables, t.State, t.Utility.Copy = a.t.Traits, a.t.Params, a.t.Tables, a.t.State, a.t.Utility.Copy
		t.Traits.First, t.Traits.Private = false, false // the comment chooses the shard
		t.Refusal = Refusal{Reason: t.Refusal.Reason, Unbound: a.t.Refusal.Unbound, Unknown: a.t.Refusal.Unknown, Triggers: a.t.Refusal.Triggers}
		t.Effects = Effects{Reports: a.t.Effects.Reports, Refers: a.t.Effects.Refers, Opaque: a.t.Effects.Opaque, Gives: a.t.Effects.Gives}
		t.Effects.Awaited, t.Effects.Catches = a.t.Effects.Awaited, a.t.Effects.Catches
		t.Effects.Commits, t.Effects.Handled = a.t.Effects.Commits, a.t.Effects.Handled
	}
	t.Routing.strays = true
	switch {
	case !hint.Readable():
		t.Kind = Reject
		t.Refusal.Reason = &Error{
			Code: codeSyntax, Message: "the shardproxy comment cannot be read",
			Hint: "Write /* shardproxy: key=42 */, /* shardproxy: key='text' */, /* shardproxy: shard=name */ or /* shardproxy: read=replica */.",
		}
	case hint.Shard != "":
		t.Routing.shard = strings.Clone(hint.Shard)
	default:
		t.Routing.keys = []keySet{{{origin: fromHash, hash: shardkey.OfHint(hint), wide: !shardkey.IsASCII(hint.Key)}}}
	}
	return t, keep && len(t.Refusal.Unknown) == 0, nil
}

// statement fills the Template of a whole statement.
func (a *analysis) statement(n *pg.Node) {
	a.shortNames(n)
	switch v := n.GetNode().(type) {
	case *pg.Node_SelectStmt:
		if into := selectInto(n); into != nil {
			newDefiner(a.placer).createAs(into)
			break
		}
		if !a.env.Bound && exportsSnapshot(v.SelectStmt) {
			a.t.Kind = Export
			break
		}
		a.top = v.SelectStmt
		a.placeCalls(n)
		a.rows(n)
		a.planSteps(n)
	case *pg.Node_InsertStmt, *pg.Node_UpdateStmt, *pg.Node_DeleteStmt, *pg.Node_MergeStmt:
		a.itself = true
		if n.GetMergeStmt() != nil {
			withSource(n.GetMergeStmt())
		}
		a.placeCalls(n)
		a.rows(n)
		f := repartitioner{placer: a.placer}
		f.planRepartition(n.GetInsertStmt())
		a.blindConflict(n.GetInsertStmt())
		f.planMergeRepartition(n.GetMergeStmt())
		a.planSteps(n)
	case *pg.Node_ExplainStmt:
		if a.explainTimed(v.ExplainStmt) {
			return
		}
		a.utility(n)
	default:
		a.utility(n)
	}
	a.fillTemplate()
}

// rows reads a statement that gives or changes rows, and decides where it runs.
func (a *placer) rows(n *pg.Node) {
	a.t.Traits.Returns = n.GetSelectStmt() != nil
	if constantRow(n.GetSelectStmt()) {
		a.constantTargets = n.GetSelectStmt().TargetList
	}
	a.callers = append(a.callers[:0], n)
	rows := a.query(n, nil, nil, &level{top: true})
	a.result = rows
	switch {
	case a.cursor != "":
		a.t.Kind, a.t.Utility.Name = Cursor, a.cursor
		if len(a.copies) > 0 || len(a.sharded) != 1 && !a.t.Traits.Single || len(a.sharded) > 0 && a.t.Traits.Single {
			a.refuse(&Error{Code: codeNotSupported, Message: "WHERE CURRENT OF is only supported with one table", Hint: hintComment})
		}
	case a.env.Bound:
		a.t.Kind = Any
	case a.insert != nil && len(a.sharded) == 1 && !a.t.Traits.Temporary && !a.t.Traits.Single && len(a.copies) == 0 &&
		!a.t.Traits.First && !a.lockedCopies && a.numberedBy == nil:
		a.t.Kind, a.t.Routing.rows = Insert, a.insert
		if len(a.insert) > 1 {
			a.t.Routing.Several = &Error{Message: "its rows may belong to several shards", Hint: "Insert rows of one shard key at a time."}
		}
		if a.single == "" {
			a.single = a.shuffled
		}
		if len(a.t.Effects.Reservations) > 0 && a.single == "" {
			a.single = "a function in it draws from sequence " + a.t.Effects.Reservations[0].Sequence
		}
		if a.t.Routing.Combine = a.single == ""; !a.t.Routing.Combine {
			a.t.Refusal.Reason = &Error{
				Code: codeNotSupported, Message: "the rows of this statement belong to several shards: " + a.single,
				Hint: "Insert the rows of each shard key by themselves.",
			}
		}
	default:
		before := a.refusal
		a.place(rows, n)
		a.planGatherFirst(n, before)
		a.placeRelocation(n.GetUpdateStmt())
	}
	a.keepConfigOnOneShard()
}

// constantRow reports whether a SELECT gives one row, whatever there is.
func constantRow(s *pg.SelectStmt) bool {
	return s != nil && len(s.FromClause) == 0 && s.WhereClause == nil && s.HavingClause == nil && len(s.GroupClause) == 0 &&
		s.LimitCount == nil && s.LimitOffset == nil && s.Larg == nil && len(s.ValuesLists) == 0
}

// fillTemplate turns the findings into the Template's kind, and fills what depends on the whole statement.
func (a *analysis) fillTemplate() {
	t := a.t
	a.refuseOldPolicyValues()
	t.Traits.Write, t.Following.Waits = t.Traits.Write || a.locks, t.Following.Waits || a.locks
	t.Routing.skips = a.locks && a.top != nil && len(a.top.LockingClause) > 0 && skipsLocked(a.top)
	t.Routing.strays = t.Routing.strays || t.Traits.Write && slices.ContainsFunc(t.Tables, func(table *topology.Table) bool { return table.Triggers })
	switch {
	case a.parseOnly && !a.env.Bound:
		t.Kind = Syntax
		if t.Refusal.Reason = a.refusal; t.Refusal.Reason == nil {
			t.Refusal.Reason = &Error{Code: codeNotSupported, Message: "the proxy does not know what this statement writes", Hint: hintComment}
		}
	case a.refusal != nil && a.unknownTable != "":
		t.Kind, t.Refusal.Reason = Syntax, a.refusal
	case a.refusal != nil:
		t.Kind, t.Refusal.Reason = Reject, a.refusal
	}
	if t.Refusal.Reason != nil && t.Refusal.Reason.Code == codeNotSupported && a.ungathered != "" {
		explained := *t.Refusal.Reason
		explained.Detail, t.Refusal.Reason = upper(a.ungathered)+".", &explained
	}
	if t.Kind == Reject && a.attribute != "" && a.visits != "" && t.Refusal.Reason.Code == codeNotSupported {
		hinted := *t.Refusal.Reason
		hinted.Hint, t.Refusal.Reason = hintAttribute(a.attribute)+" "+hinted.Hint, &hinted
	}
	if t.Kind == 0 { // refused, but for the session being bound
		t.Kind = Any
	}
	if t.Kind == Reject || t.Kind == Syntax {
		t.Routing.keys, t.Routing.rows, t.Routing.lookups, t.Routing.meetings = nil, nil, nil, nil
		t.Routing.Combine, t.across.anchor, t.across.gather, t.across.relocation, t.across.replicated, t.across.steps = false, nil, nil, nil, nil, nil
	}
	t.Routing.nullKey, t.Refusal.Triggers = a.nullKey, a.deferred
	t.Traits.Private = t.Traits.Temporary && (t.Kind == Any || t.Kind == Copy && len(t.Utility.Copy.Draws) == 0) &&
		!t.Traits.First && !t.Effects.Opaque && !a.lateTemporaries()
	if !a.env.Bound {
		t.Effects.Numbers, t.Effects.SetsNumbers = append(a.numbers, a.drawn...), a.setsEach
		for _, l := range t.Effects.Reservations {
			t.Effects.Numbers = append(t.Effects.Numbers, l.Sequence)
			// Other arguments may need fewer numbers than Reservation.Usual, which leaves a gap.
			a.cacheable = a.cacheable && (len(a.lits) == 0 || t.Routing.Combine)
		}
	} else {
		t.Effects.Reservations = nil // the client has asked for the sequences of that shard
	}
	a.readCatalogOfFirst()
	a.attachDrawing()
	if a.ends {
		a.planCommits()
	}
	a.noteMixedParams(a.t)
	a.judgeReplica()
}

// view reads a view as the query that it is. v names it in the statement, and may be nil.
func (a *reader) view(v *pg.RangeVar, table *topology.Table) rowset {
	a.mention(table)
	rows := rowset{open: true}
	tree, err := pg.Parse(table.Definition)
	if err != nil || len(tree.Stmts) != 1 || a.viewDepth == maxViews {
		a.refuse(&Error{Code: codeNotSupported, Message: "the definition of view " + quoteName(table.Name) + " cannot be analysed", Hint: hintComment})
		return rows
	}
	before, leave := len(a.sharded), a.enterDefinition(!table.Invoker)
	rows = a.query(a.readings.definition(v, tree.Stmts[0].Stmt), nil, nil, &level{})
	leave()
	if table.Stored && len(a.sharded) > before {
		a.refuse(&Error{
			Code:    codeNotSupported,
			Message: "materialized view " + quoteName(table.Name) + " holds the rows of one shard only", Hint: hintComment,
		})
	}
	if len(rows.columns) != len(table.Columns) || rows.open {
		return rowset{open: true, why: rows.why}
	}
	for i := range rows.columns {
		rows.columns[i].name = table.Columns[i].Name
	}
	return rows
}

// enterDefinition prepares for SQL that the schema holds, in which all names have their schema. asOwner says that it runs with the rights of its owner.
func (a *reader) enterDefinition(asOwner bool) (leave func()) {
	path, was := a.path, a.asOwner
	a.path, a.asOwner = nil, was || asOwner
	a.viewDepth++
	return func() { a.path, a.asOwner, a.viewDepth = path, was, a.viewDepth-1 }
}

// quoteName is a name as it stands in PostgreSQL's messages.
func quoteName(name string) string { return `"` + name + `"` }

func upper(s string) string {
	if s == "" {
		return s
	}
	return strings.ToUpper(s[:1]) + s[1:]
}

func columnNumber(i int) string { return fmt.Sprintf("column%d", i+1) }
