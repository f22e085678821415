package router

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/router/sqltree"
)

// lastStep is a SELECT that gives the statement's own rows: what it does with the rows of FROM and WHERE can become a step of its own.
type lastStep struct {
	s      *pg.SelectStmt
	scope  *scope
	drives []*relation
	why    string

	guarded []*relation // tables of drives whose places in the text are known: one, or one for each arm of a UNION ALL
	roots   []*relation // tables of drives that all others follow
}

// finalStepper writes the two texts of a Gather: the fragment, for every shard, and the final step.
type finalStepper struct {
	a         *placer
	s         *pg.SelectStmt
	sc        *scope
	source    int        // the number of the source that its rows are in Final
	collected []*pg.Node // the expressions of the fragment's columns, without duplicates
	index     map[string]int
	why       string // why there is no such Gather, "" as long as there is one
}

// planFinalStep gives the statement a Gather if its rows of several shards are needed together. With a Gather only FROM and WHERE run on several
// shards, so it returns what is known of these. Without one it returns rows, with the reason.
func (a *placer) planFinalStep(rows rowset, reach []map[*node]bool) rowset {
	if a.last == nil || a.single != "" || len(a.t.Refusal.Unknown) > 0 || driver(rows.drives, reach) != nil && !a.pieces {
		return rows
	}
	root := a.findDriver(reach)
	if root == nil {
		if a.last.why != "" {
			rows.why = a.last.why
		}
		return rows
	}
	a.last.roots = slices.DeleteFunc(slices.Clone(a.last.drives), func(r *relation) bool { return !drivesAll(r, reach) })
	var why string
	if a.t.across.gather, why = a.makeFinalStep(); a.t.across.gather == nil {
		rows.why = why
		a.cacheable = a.cacheable && len(a.lits) == 0 // another literal may be the number of another column
		return rows
	}
	rows.drives = []*relation{root}
	return rows
}

// findDriver finds a table that drives FROM and WHERE and that all others follow, nil if there is none. It also notes the places where the
// text can take a condition that leaves out rows of such tables.
func (a *placer) findDriver(reach []map[*node]bool) *relation {
	a.last.guarded = places(a.last.drives, reach, func(r *relation) bool { return r.spot != nil })
	return driver(a.last.drives, reach)
}

// makeFinalStep makes the Gather of the statement, or says why there is none.
func (a *placer) makeFinalStep() (f *Gather, why string) {
	s := a.last.s
	grouped := isGrouped(s, a.last.scope.level)
	switch {
	case a.t.Traits.Write || a.t.Traits.First || a.t.State.CallsSetConfig() || a.t.State.Pin:
		return nil, "it does more than to read"
	case !a.rewritable():
		return nil, "its text cannot be written anew"
	case sqltree.Contains(s.LimitCount, isSubLink) || sqltree.Contains(s.LimitOffset, isSubLink):
		return nil, "LIMIT and OFFSET with a sub-query"
	case a.locks && (len(s.LockingClause) == 0 || s.LimitOffset != nil || s.LimitCount != nil && failsLocked(s) && !a.locksOne(s)):
		return nil, "rows that are not in the result would be locked"
	case grouped || a.last.scope.level.windows != nil:
		if slices.ContainsFunc(a.last.roots, func(r *relation) bool { return a.groupsWhole(r, s, a.last.scope) }) {
			if f, _ = a.newFinalStepper().rows(); f != nil {
				f.setMerge(a.newFinalStepper().merge())
				return f, ""
			}
		}
		if a.visits != "" {
			return nil, a.visits + " finds the rows that it reads on their own shard only"
		}
		if !grouped {
			return a.newFinalStepper().raw()
		}
		if f, _ = a.newFinalStepper().groups(); f == nil {
			return a.newFinalStepper().raw()
		}
		if len(f.Scans[0].averages) > 0 {
			f.raw, why = a.newFinalStepper().raw()
		}
		if f.raw == nil && slices.ContainsFunc(f.Scans[0].averages, func(s summed) bool { return s.variance }) {
			return nil, why // a variance of floats would be refused, although a gather of the parts can give it
		}
		return f, ""
	}
	if f, why = a.newFinalStepper().rows(); f != nil && !a.locks {
		f.setMerge(a.newFinalStepper().merge())
	}
	return f, why
}

func (a *placer) newFinalStepper() *finalStepper {
	b := &finalStepper{a: a, s: a.last.s, sc: a.last.scope, index: map[string]int{}}
	if a.part != nil {
		b.source = a.part.source
	}
	return b
}

func (b *finalStepper) refuse(why string) {
	if b.why == "" {
		b.why = why
	}
}

// key gives a text that is the same for two expressions just when they are equal, and so give the same value for a row.
func (b *finalStepper) key(n *pg.Node) string {
	n = sqltree.Unlocated(n)
	strip := func(n *pg.Node) (*pg.Node, bool) {
		if c := n.GetColumnRef(); c != nil && len(c.Fields) == 2 && len(b.sc.items) == 1 && len(b.sc.items[0].relations) == 1 {
			c.Fields = c.Fields[1:] // there is only one table
		}
		return n, false
	}
	strip(n)
	sqltree.Transform(n.ProtoReflect(), strip)
	text, err := proto.MarshalOptions{Deterministic: true}.Marshal(n)
	if err != nil {
		b.refuse("an expression could not be read")
	}
	return string(text)
}

// column makes expression n a column of the fragment, and gives the name of that column in the final step.
func (b *finalStepper) column(n *pg.Node) *pg.Node { return collectedColumn(b.add(n)) }

func collectedColumn(i int) *pg.Node {
	return exprOf(rowsAlias+"."+columnAlias, i+1)
}

func (b *finalStepper) add(n *pg.Node) int {
	k := b.key(n)
	i, ok := b.index[k]
	if !ok {
		i = len(b.collected)
		b.index[k] = i
		b.collected = append(b.collected, n)
	}
	return i
}

// pull gives the query that each shard runs: the collected columns of the rows in FROM and WHERE.
func (b *finalStepper) pull() *pg.SelectStmt {
	s := proto.Clone(b.s).(*pg.SelectStmt)
	s.TargetList = make([]*pg.Node, len(b.collected))
	for i, n := range b.collected {
		s.TargetList[i] = pg.MakeResTargetNodeWithNameAndVal(fmt.Sprintf(columnAlias, i+1), proto.Clone(n).(*pg.Node), 0)
	}
	s.DistinctClause, s.GroupClause, s.HavingClause, s.WindowClause, s.SortClause = nil, nil, nil, nil, nil
	s.LimitCount, s.LimitOffset, s.LimitOption, s.GroupDistinct = nil, nil, pg.LimitOption_LIMIT_OPTION_DEFAULT, false
	return s
}

// last gives the statement as the final step runs it, over the collected rows.
func (b *finalStepper) last() *pg.SelectStmt {
	s := proto.Clone(b.s).(*pg.SelectStmt)
	s.WithClause, s.WhereClause, s.LockingClause = nil, nil, nil
	s.FromClause = selectOf(fmt.Sprintf("SELECT FROM "+sourcePlaceholder+" AS "+rowsAlias, b.source)).FromClause
	return s
}

// texts writes both queries.
func (b *finalStepper) texts(in *Scan, pull, final *pg.SelectStmt) (*Gather, string) {
	f := &Gather{Scans: []*Scan{in}, sql: b.a.sql, tree: proto.Clone(final).(*pg.SelectStmt), sources: []int{0}}
	in.Params = renumber(pull)
	in.pull = b.text(pull)
	params := renumber(final)
	f.setText(b.text(final), params)
	if b.a.last.guarded == nil && len(b.a.sharded) > 0 {
		in.moving = b.a.unguarded()
	}
	for i, r := range b.a.last.guarded {
		if slices.ContainsFunc(b.a.last.guarded[:i], func(other *relation) bool { return other.spot.v == r.spot.v }) {
			continue // a CTE that is read twice
		}
		b.guard(pull, r.spot, len(in.hashes))
		in.hashes = append(in.hashes, b.a.schema.HashSQL(r.table, identifier(r.spot.name)+"."+identifier(r.spot.column)))
	}
	if in.hashes != nil {
		in.owned = b.text(pull)
	}
	if b.why != "" {
		return nil, b.why
	}
	return f, ""
}

// text writes a query. It must read as the same query again.
func (b *finalStepper) text(s *pg.SelectStmt) string {
	sql, ok := deparse(s)
	if !ok {
		b.refuse("its text cannot be written anew")
	}
	return sql
}

// guard adds to the table at a spot the condition that leaves out rows which count elsewhere.
func (b *finalStepper) guard(s *pg.SelectStmt, at *spot, number int) {
	found := false
	sqltree.Transform(s.ProtoReflect(), func(n *pg.Node) (*pg.Node, bool) {
		v := n.GetRangeVar()
		if v == nil || v.Location != at.v.Location || v.Relname != at.v.Relname {
			return n, false
		}
		found = true
		join := selectOf("SELECT FROM t" + joinNothing + fmt.Sprintf(ownedPlaceholder, number)).FromClause[0]
		join.GetJoinExpr().Larg = n
		return join, true
	})
	if !found {
		b.refuse("its tables were not found again in its text")
	}
}

// rows makes the Gather of a statement each of whose result rows comes from one shard. The shards give these rows, and the final step sorts,
// limits or compares them.
func (b *finalStepper) rows() (*Gather, string) {
	f := &Scan{Gives: GivesRows}
	pull := proto.Clone(b.s).(*pg.SelectStmt)
	final := b.last()
	final.TargetList = selectOf(fmt.Sprintf("SELECT "+targetsPlaceholder, b.source)).TargetList
	final.GroupClause, final.HavingClause, final.WindowClause, final.GroupDistinct = nil, nil, nil, false
	plain := len(b.s.DistinctClause) > 0 && !distinctOn(b.s)
	if plain {
		for i := range b.s.TargetList {
			b.settledTarget(i)
		}
	}
	hidden := func(n *pg.Node) *pg.Node {
		k := b.key(n)
		for i, t := range b.s.TargetList {
			if isStar(t) {
				break
			}
			if b.key(t.GetResTarget().Val) == k {
				b.settledTarget(i)
				return collectedColumn(i)
			}
		}
		if !b.a.settledEverywhere(n, true) {
			b.refuse("the order depends on what differs between shards")
		}
		i, ok := b.index[k]
		if !ok {
			i = len(b.collected)
			b.index[k] = i
			b.collected = append(b.collected, n)
			pull.TargetList = append(pull.TargetList, pg.MakeResTargetNodeWithNameAndVal(fmt.Sprintf(hiddenColumn, i+1), proto.Clone(n).(*pg.Node), 0))
		}
		return exprOf(rowsAlias+"."+hiddenColumn, i+1)
	}
	b.orders(final, true, hidden)
	f.hidden = len(b.collected)
	if b.firstRows(pull); b.s.LimitCount == nil && !distinctOn(b.s) {
		pull.SortClause = nil
	}
	picks := b.a.locks && b.s.LimitCount != nil && !b.a.locksOne(b.s)
	if picks {
		f.hidden++
		pull.TargetList = append(pull.TargetList,
			pg.MakeResTargetNodeWithNameAndVal(fmt.Sprintf(hiddenColumn, f.hidden), exprOf("'"+shardPlaceholder+"'::pg_catalog.text"), 0))
	}
	finish, why := b.texts(f, pull, final)
	if finish == nil || !picks {
		return finish, why
	}
	final.TargetList = append(final.TargetList, selectOf("SELECT "+rowsAlias+"."+fmt.Sprintf(hiddenColumn, f.hidden)+" AS "+shardPlaceholder).TargetList...)
	f.pickParams, f.source, f.Waits = finish.Params, b.source, !skipsLocked(b.s)
	f.pick = "SELECT p." + shardPlaceholder + " FROM (" + b.text(final) + ") AS p" // the order may be that of a column by its name
	return finish, b.why
}

// skipsLocked reports whether a SELECT passes over rows that others have locked, instead of waiting for them.
func skipsLocked(s *pg.SelectStmt) bool {
	return !slices.ContainsFunc(s.LockingClause, func(n *pg.Node) bool {
		return n.GetLockingClause().WaitPolicy != pg.LockWaitPolicy_LockWaitSkip
	})
}

// failsLocked reports whether a SELECT fails if others have locked one of its rows.
func failsLocked(s *pg.SelectStmt) bool {
	return slices.ContainsFunc(s.LockingClause, func(n *pg.Node) bool {
		return n.GetLockingClause().WaitPolicy == pg.LockWaitPolicy_LockWaitError
	})
}

// locksOne reports whether the conditions of a SELECT leave at most one row, so that it locks no more than its result has.
func (a *placer) locksOne(s *pg.SelectStmt) bool {
	return len(s.FromClause) == 1 && s.WithClause == nil && a.fixed(s.FromClause[0], conjuncts(s.WhereClause))
}

// firstRows limits the rows that a shard gives to those that the result may need.
func (b *finalStepper) firstRows(pull *pg.SelectStmt) {
	pull.LimitOffset = nil
	switch {
	case b.s.LimitCount == nil:
		pull.LimitOption = pg.LimitOption_LIMIT_OPTION_DEFAULT
	case b.s.LimitOffset != nil:
		pull.LimitCount = replaced(exprOf("LEAST($1::pg_catalog.int8::pg_catalog.numeric + "+
			"COALESCE($2::pg_catalog.int8::pg_catalog.numeric, 0), 9223372036854775807)::pg_catalog.int8"), b.s.LimitCount, b.s.LimitOffset)
	}
}

// replaced puts nodes in the place of the parameters of n.
func replaced(n *pg.Node, nodes ...*pg.Node) *pg.Node {
	return transformed(n, func(n *pg.Node) (*pg.Node, bool) {
		if p := n.GetParamRef(); p != nil {
			return proto.Clone(nodes[p.Number-1]).(*pg.Node), true
		}
		return n, false
	})
}

// record reports whether name may stand for a whole row that has no type of its own, so that its text cannot be read again.
func (b *finalStepper) record(name string) bool {
	if _, _, found := b.sc.unqualified(name); found == one {
		return false
	}
	return slices.ContainsFunc(b.sc.items, func(it *item) bool {
		return slices.ContainsFunc(it.relations, func(r *relation) bool { return r.name == name && r.table == nil })
	})
}

// positions writes a GROUP BY of targets by their numbers. list counts them from 0.
func positions(list []int) []*pg.Node {
	if len(list) == 0 {
		return nil
	}
	list = slices.Clone(list)
	slices.Sort(list)
	numbers := make([]string, 0, len(list))
	for _, i := range slices.Compact(list) {
		numbers = append(numbers, strconv.Itoa(i+1))
	}
	return selectOf("SELECT GROUP BY " + strings.Join(numbers, ", ")).GroupClause
}
