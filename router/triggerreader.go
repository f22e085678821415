package router

import (
	"fmt"
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/script"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// triggerReader reads the function of a trigger for the rows of one table. Each of its statements gets an analysis of its own.
type triggerReader struct {
	*bodyReader
	outer    *reader
	of       *topology.Table
	trigger  *topology.Trigger
	row      *relation // NEW and OLD; nil for a trigger FOR EACH STATEMENT
	deferred []*script.Stmt
	wrote    []*topology.Table // the tables that deferred statements write
	reads    []*topology.Table // the tables that statements on the trigger's shard use
	builds   bool              // a deferred statement so far is SQL that is put together at run time
	sharded  bool              // it uses a sharded table
	ordered  bool              // see rowOrder.matters
	why      *Error
}

// refuse notes why the trigger cannot work. The first reason counts.
func (b *triggerReader) refuse(why, hint string) {
	if b.why == nil {
		b.why = &Error{
			Code: codeNotSupported, Message: fmt.Sprintf("trigger %s of table %s may need rows of other shards: %s", b.r.name, quoteName(b.of.Name), why),
			Hint: hint,
		}
	}
}

func (b *triggerReader) read() {
	p := b.next()
	if b.trigger.Each && b.of.Kind.ByKey() {
		it, _ := p.base(b.of, nil)
		b.row = it.relations[0]
		b.record["new"], b.record["old"] = b.row.columns, b.row.columns
	}
	b.findChanges()
	for i := range b.r.values {
		b.forget(b.r.values[i].sets)
	}
	if when := sqltree.One(b.trigger.When).GetCreateTrigStmt().GetWhenClause(); when != nil {
		b.steps([]step{{queries: []*pg.Node{sqltree.Selecting(when)}}})
	}
	b.steps(b.r.values)
	b.steps(b.r.steps)
	if t := b.outer.t; b.outer.catching != 0 && len(b.deferred)+len(t.Effects.Handled) > 0 {
		t.Routing.handles, t.Effects.Catches = true, t.Effects.Catches || len(b.deferred) > 0
	}
}

// next begins the analysis of a statement.
func (b *triggerReader) next() *placer {
	env := *b.outer.env
	env.Bound = false
	p := newAnalysis(nil, &env, "", nil).placer
	p.schema, p.callPath, p.viewDepth, p.bodies = b.outer.schema, b.outer.callPath, 1, 1
	p.fired, p.calling[b.r.text] = b.outer.fired, new(bool)
	p.catching = b.outer.catching
	p.enter(b.r)
	if b.row != nil {
		p.sharded = append(p.sharded, b.row)
	}
	b.reader = p.reader
	return p
}

// steps reads steps in their order, as bodyReader.run does.
func (b *triggerReader) steps(steps []step) {
	for i := range steps {
		s := &steps[i]
		p := b.next()
		var rows rowset
		for j, n := range s.queries {
			rows = b.query(spreadRows(n, b.of, b.trigger.Passed), s.hidden && j == 0)
		}
		b.judge(p, s)
		b.outer.deferred, b.outer.t.Effects.Reports = append(b.outer.deferred, p.deferred...), b.outer.t.Effects.Reports || p.t.Effects.Reports
		b.outer.t.Effects.addAwaited(p.t.Effects.Awaited...)
		b.ordered = b.ordered || p.t.Effects.order.matters
		b.outer.settles = b.outer.settles || p.settles || len(b.deferred) > 0
		b.outer.t.Effects.Handled = append(b.outer.t.Effects.Handled, p.t.Effects.Handled...)
		b.forget(s.sets)
		b.set(s.into, rows)
		for j, list := range s.lists {
			b.outer.protected(s, j, func() { b.steps(list) })
			b.forget(s.sets)
		}
	}
}

// judge decides whether a step runs where the trigger fires, or is a deferred statement.
func (b *triggerReader) judge(p *placer, s *step) {
	b.sharded = b.sharded || len(p.sharded) > 0
	if b.summarises(p, s) {
		b.outer.undivided = true
		b.outer.alone("trigger " + b.r.name + " computes an aggregate over the rows of the statement")
	}
	switch stays := b.stays(p); {
	case stays && (!s.built || b.of.Kind.OnFirstShard() && b.schema.OnlySingle(b.r.schema)):
		b.reads = append(b.reads, p.t.Tables...)
		b.passAccesses(p.accesses...)
		if s.built || p.t.Effects.Builds {
			b.outer.buildsSQL()
		}
		for _, d := range p.t.Effects.Gives {
			b.outer.t.Effects.addGiven(d)
		}
		if b.builds && len(p.t.Tables) > 0 {
			b.refuse("it uses "+quoteName(p.t.Tables[0].Name)+" behind SQL that it has built, which may have written it", "Move that query to the front.")
		}
	case s.built && s.deferrable == nil:
		b.refuse("it builds the SQL that it runs (EXECUTE … INTO)", "Write the query as it is.")
	case s.built && b.r.paths && slices.ContainsFunc(b.r.path, func(schema string) bool { return schema != "" && !systemSchema(schema) }):
		b.refuse("it builds SQL for a search_path of its own", "Write the names in it with their schema, and SET search_path = '' for the function.")
	case s.built && stays, !s.built && s.deferrable != nil && b.sendable(s):
		if b.trigger.Before && slices.Contains(p.t.Tables, b.of) {
			b.refuse("it uses its own table, which is written by the time that other shards are asked", "Make it a trigger AFTER the event.")
		}
		if b.trigger.Before && !s.built {
			b.awaitKeys(p, s.queries[0])
		}
		b.deferred, b.ordered = append(b.deferred, s.deferrable), b.ordered || s.built || !b.onlyCounts(s.queries[0])
		if b.builds = b.builds || s.built; !s.built {
			write := access{statement: s.queries[0], by: b.r.name, tables: b.writtenBy(p, s.queries[0]), deferred: true, counts: b.onlyCounts(s.queries[0])}
			b.wrote = append(b.wrote, write.tables...)
			b.passAccesses(write)
		}
	case len(p.copies) > 0 && len(s.into) > 0:
		b.refuse("it needs the result of a write of reference table "+quoteName(p.copies[0].Name),
			"Leave RETURNING … INTO out, and put the condition into the next write.")
	case len(p.t.Effects.Reservations) > 0:
		b.refuse("it draws from sequence "+p.t.Effects.Reservations[0].Sequence+", whose numbers are on the first shard",
			"Make nextval() the default of the column, and remove it from the trigger.")
	default:
		b.refuse("a query in it reads rows that may be on other shards", "Add a condition on the shard key to it, such as "+b.condition(p)+".")
		if p.refusal != nil && b.why.Detail == "" {
			b.why.Detail = upper(p.refusal.Message) + "."
		}
	}
}

// passAccesses adds accesses to those of the statement that fires the trigger.
func (b *triggerReader) passAccesses(list ...access) {
	for _, use := range list {
		use.phase = phaseOf(b.trigger)
		b.outer.accesses = append(b.outer.accesses, use)
	}
}

// writtenBy gives the tables that a deferred statement may write: that of a write, and all that a function uses.
func (b *triggerReader) writtenBy(p *placer, n *pg.Node) []*topology.Table {
	target, _ := writes(n)
	if m := n.GetMergeStmt(); m != nil {
		target = m.Relation
	}
	if target == nil || p.writesView {
		return p.t.Tables
	}
	table, _ := b.table(target)
	return []*topology.Table{table}
}

// condition shows the condition that a query needs.
func (b *triggerReader) condition(p *placer) string {
	for _, r := range p.sharded {
		if r != b.row && b.row != nil {
			return keyOf(r) + " = NEW." + identifier(b.of.KeyColumn())
		}
	}
	return "… = NEW.…"
}

// sendable reports whether the proxy can run a statement in place of the body: a write, or a call of a function.
func (b *triggerReader) sendable(s *step) bool {
	reads := func(n *pg.Node) bool {
		return sqltree.Contains(n, func(n *pg.Node) bool { return n.GetRangeVar() != nil })
	}
	if len(s.queries) == 0 || b.parseOnly || slices.ContainsFunc(s.queries[1:], reads) { // EXECUTE … USING has further ones
		return false
	}
	switch v := s.queries[0].GetNode().(type) {
	case *pg.Node_SelectStmt:
		return constantRow(v.SelectStmt)
	case *pg.Node_InsertStmt, *pg.Node_UpdateStmt, *pg.Node_DeleteStmt, *pg.Node_MergeStmt, *pg.Node_NotifyStmt:
		return true
	}
	return false
}

// stays reports whether a statement does the same on the shard of the trigger's row as on one PostgreSQL.
func (b *triggerReader) stays(p *placer) bool {
	locks := strings.Contains(p.firstBy, "_advisory_") // the lock is assumed to guard rows of this shard key
	if b.of.Kind.OnFirstShard() {                      // the first shard has all that is not sharded
		return p.refusal == nil && len(p.copies)+len(p.sharded)+len(p.t.Refusal.Unknown) == 0 && !p.parseOnly && !p.t.Traits.Temporary
	}
	if p.refusal != nil || p.t.Traits.Single || len(p.copies) > 0 || len(p.written) > 0 || p.numbers != nil || p.numberedBy != nil || p.parseOnly ||
		(p.t.Traits.First || p.t.State.Pin) && !locks || p.t.Traits.Temporary || len(p.t.Effects.Reservations) > 0 || len(p.t.Refusal.Unknown) > 0 {
		return false
	}
	p.settle()
	reach := make([]map[*node]bool, len(p.sharded))
	for i, r := range p.sharded {
		reach[i] = reached(r.place())
	}
	return len(reach) == 0 || slices.ContainsFunc(p.sharded, func(r *relation) bool {
		return (r == b.row || slices.Contains(b.trigger.Passed, r.name)) && drivesAll(r, reach)
	})
}

// spreadRows writes NEW.* and OLD.* as columns, and the trigger's table in the place of the names that it has for the rows of a statement.
func spreadRows(n *pg.Node, table *topology.Table, passed []string) *pg.Node {
	columns := func(list []*pg.Node, target bool) []*pg.Node {
		var wide []*pg.Node
		for _, n := range list {
			ref := n.GetColumnRef()
			if target {
				ref = n.GetResTarget().GetVal().GetColumnRef()
			}
			of := sqltree.Names(ref.GetFields())
			if len(ref.GetFields()) != 2 || ref.Fields[1].GetAStar() == nil || of[0] != "new" && of[0] != "old" {
				wide = append(wide, n)
				continue
			}
			for _, c := range table.Columns {
				one := pg.MakeColumnRefNode([]*pg.Node{pg.MakeStrNode(of[0]), pg.MakeStrNode(c.Name)}, -1)
				if target {
					one = pg.MakeResTargetNodeWithVal(one, -1)
				}
				wide = append(wide, one)
			}
		}
		return wide
	}
	n = transformed(n, func(n *pg.Node) (*pg.Node, bool) { return n, false })
	sqltree.Walk(n, func(n *pg.Node) {
		if v := n.GetRangeVar(); v != nil && v.Schemaname == "" && slices.Contains(passed, v.Relname) {
			if v.Alias == nil {
				v.Alias = &pg.Alias{Aliasname: v.Relname}
			}
			v.Schemaname, v.Relname = table.Schema, table.Name
		}
		if s := n.GetSelectStmt(); s != nil {
			s.TargetList = columns(s.TargetList, true)
			for _, row := range s.ValuesLists {
				row.GetList().Items = columns(row.GetList().Items, false)
			}
		}
	})
	return n
}
