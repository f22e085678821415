package router

import (
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltext"
	"shardproxy/topology"
)

// Op is an operator of a plan, with the operators below it. It says how several shards run a statement. Package execute runs it, and EXPLAIN (SHARDPROXY)
// prints it. Operators are values that sessions share.
//
//	Run                              each shard runs the statement as it is written
//	Gather      ─► Scan …            the rows of the scans are collected; one shard runs a text over them, or they are broadcast
//	Merge       ─► Scan, or Gather   the proxy merges rows that come in order
//	Steps       ─► Subplan …         one subplan after another, each with the rows of earlier ones
//	Repartition ─► Subplan           each row of the subplan is written on the shard of its key
//	Replicate                        one shard writes a reference table, and the others get the rows
//	Relocate                         an UPDATE brings rows to the shards of their new keys
//	Upsert                           the rows of INSERT … ON CONFLICT first find the rows that they meet
//
// A Subplan is planned as a statement by itself, so any operator may stand below it.
type Op interface {
	// forText returns the operator for another text of the same Template: the texts of operators have the statement's literals.
	forText(p *planning) (Op, *Error)
	// explain adds the operator's lines, and those of the operators below it.
	explain(e *Explanation)
	// Name says how the statement runs, in the words of EXPLAIN (SHARDPROXY).
	Name() string
}

// Run has each shard run the statement as it is written. Of an INSERT, each gets its own rows.
type Run struct{}

// Upsert is Run for an INSERT … ON CONFLICT whose rows may meet rows of other shards than those of their keys. Without ByRow, see Seek.
type Upsert struct {
	// ByRow says that rows went to wrong shards (Entries.ByRow). Which row a new row meets may depend on the rows before it, and on values that only a
	// shard can compute. So a trial inserts them one by one.
	ByRow bool
}

// Subplan is a part of a statement that is planned and run as a statement by itself.
type Subplan struct {
	Text
	Writes  bool
	Planned *Planned // nil: it is planned when the types of its sources are known

	Shape    *Text  // a SELECT with the same columns, which is never run; nil: no other text uses its rows
	Compared bool   // its values may be compared, so their collations matter
	Gives    string // a description of its rows
}

// Planned is a text with its Template.
type Planned struct {
	Template *Template
	SQL      string
	Literals []Literal
}

// Use holds the facts of one execution on which the choice of a plan depends.
type Use struct {
	Shards  int // how many the statement's keys lead to
	Entries *Entries
	Pieces  bool // the client fetches the rows in pieces
	Copied  bool // the rows are the data of COPY
}

// Root returns the operator for the text that t was made of. It is the only place that chooses among operators.
func (t *Template) Root(shards int, entries *Entries) Op {
	switch a := &t.across; {
	case a.steps != nil:
		return a.steps
	case a.gather != nil:
		return a.gather.root()
	case t.movesRows(shards):
		return &Relocate{Table: a.relocation.table}
	case a.replicated != nil:
		return &Replicate{Table: a.replicated}
	case a.repartition != nil:
		return a.repartition
	case t.placesByRow(entries), t.seeks():
		return Upsert{ByRow: t.placesByRow(entries)}
	}
	return Run{}
}

// FitsOneShard reports whether the one shard to which a statement's keys lead can run it as it is written. bound says that the session has chosen the shard.
func (t *Template) FitsOneShard(snap *topology.Snapshot, entries *Entries, bound bool) bool {
	switch {
	case t.placesByRow(entries), t.seeks() && len(snap.Shards) > 1:
		return false
	case bound, t.Kind == Keyed && !t.Traits.Write:
		return true
	}
	return (!t.Traits.Schema || t.Kind != All) && !t.DDL.Rewritten() && !t.movesRows(1) && (t.Kind == Keyed || t.across.repartition == nil)
}

// planning is one call of Router.Plan.
type planning struct {
	Use
	router *Router
	snap   *topology.Snapshot
	env    *Env
	t      *Template
	sql    string
}

// Plan returns the plan by which several shards run sql, whose Template is t.
func (r *Router) Plan(snap *topology.Snapshot, env *Env, t *Template, sql string, use Use) (Op, *Error) {
	p := &planning{use, r, snap, env, t, sql}
	if use.Pieces {
		return p.gather()
	}
	if use.Copied && t.Traits.Write && t.across.steps == nil { // the shards write first, and one of them then makes the data
		return &Steps{List: []*Subplan{{Text: Text{SQL: sql}, Writes: true, Gives: "rows of the statement"}}}, nil
	}
	return t.Root(use.Shards, use.Entries).forText(p)
}

// anew returns the operators of the text, by an analysis with its own literals. With pieces it makes a Gather also if the rows need no final step.
func (p *planning) anew(pieces bool) (*across, *Error) {
	var sc Scratch
	sqltext.Normalise(&sc, p.sql, p.env.StdStrings, p.env.ID, schemaVersion(p.snap))
	n, err := p.parse()
	if err != nil {
		return nil, err
	}
	a := newAnalysis(p.snap, p.env, strings.Clone(p.sql), sc.Literals)
	a.pieces = pieces
	a.statement(n)
	return &a.t.across, a.t.Refusal.Reason
}

func (p *planning) parse() (*pg.Node, *Error) {
	tree, err := pg.Parse(p.sql)
	if err != nil || len(tree.Stmts) != 1 {
		return nil, &Error{Code: "XX000", Message: "the statement could not be read again"}
	}
	return tree.Stmts[0].Stmt, nil
}

// errOtherPlan is for a text that has another plan than the others of its Template.
var errOtherPlan = &Error{Code: "XX000", Message: "the statement has another plan than before"}

func (op Run) forText(*planning) (Op, *Error)    { return op, nil }
func (op Upsert) forText(*planning) (Op, *Error) { return op, nil }

// NotCombinable refuses a statement whose result cannot be computed from the rows of several shards.
func NotCombinable(why string) *Error {
	return &Error{
		Code: codeNotSupported, Message: "this statement would need rows of several shards: " + why,
		Hint: "EXPLAIN (SHARDPROXY) shows how it would be run. Add a condition on the shard key, or write it in a simpler way.",
	}
}

// Unmet is the error of an INSERT … ON CONFLICT that has not found the shards of its rows, and cannot run again.
func Unmet() *Error {
	return &Error{
		Code: "40001", Message: "another transaction has written a row with the same unique value at the same time",
		Hint: "Run the transaction again. If the statement returns more than 1 MB, insert fewer rows at a time.",
	}
}
