package router

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// Gather runs a statement that needs the rows of several shards together, for an aggregate, an order or a join. The shards give the rows of the scans.
// One shard is sent the rows of all, and runs Text over them: the final step. So only PostgreSQL itself compares, adds and sorts.
//
//	every shard: Scans ──► rows, as text ──► one array for each column ──► Text, on one shard ──► the answer
//
// There is one Scan if the statement's tables are joined by their shard keys. Otherwise there is one for each part of the statement that
// the shards can answer by themselves: see gatherer.
type Gather struct {
	Text
	Scans      []*Scan
	Narrowings []Narrowing // the scans that are read after the others, in this order
	Broadcast  bool        // Text is a Subplan in place of a final step: each of its shards gets all rows
	Writes     bool        // with Broadcast: Text is an UPDATE or DELETE
	Keeps      bool        // with Broadcast: it is one of Broadcasts
	Exceeds    bool        // its texts may need other privileges than the statement: they read the tables below a view, or further columns

	ReadsTables bool // Text reads reference tables, beside the rows of the scans
	Kept

	sql     string         // the statement's text
	tree    *pg.SelectStmt // of Text
	sources []int          // the scan that each source of tree reads

	frame  atomic.Pointer[frame] // of sql, once withCondition has looked
	origin *Gather               // the Gather from which withCondition has made this one, or nil

	// Other forms, or nil:
	merge  *Merge  // spares the final step
	spread *Gather // broadcasts the rows of temporary tables, and gathers no others: see placer.spread
	raw    *Gather // has no averages of parts

	// Broadcasts returns the forms that leave some sharded tables on their shards, and send the other rows there. It plans them at its first call.
	// It may be nil.
	Broadcasts func() []*Gather
}

// setText sets Text, once Scans and sources are complete.
func (f *Gather) setText(sql string, params []int) {
	f.Text, f.ReadsTables = Text{SQL: sql, Params: params}, namesTables(f.tree)
	for i := range f.Scans {
		f.Sources = append(f.Sources, i)
	}
	for number, i := range f.sources {
		f.reads = append(f.reads, sourceRef{number, i, f.Scans[i].hidden})
	}
	if f.Apart() && f.tree != nil {
		f.noteRepeated()
	}
}

// noteRepeated sets Scan.Repeated. A sub-query that shards can answer as a whole has its source directly in FROM, and is not correlated.
func (f *Gather) noteRepeated() {
	sqltree.WalkMessage(f.tree.ProtoReflect(), func(n *pg.Node) {
		query := n.GetSubLink().GetSubselect()
		if n.GetRangeSubselect().GetLateral() {
			query = n.GetRangeSubselect().Subquery
		}
		if from := query.GetSelectStmt().GetFromClause(); len(from) == 1 && strings.HasPrefix(from[0].GetRangeVar().GetRelname(), ownPrefix) {
			return
		}
		sqltree.Walk(query, func(n *pg.Node) {
			v := n.GetRangeVar()
			for number := 0; number < len(f.sources) && v != nil; number++ {
				// A query of WITH may have any source.
				if v.Relname == fmt.Sprintf(sourcePlaceholder, number) || !strings.HasPrefix(v.Relname, ownPrefix) && f.tree.WithClause != nil {
					f.Scans[f.sources[number]].Repeated = true
				}
			}
		})
	})
}

// namesTables reports whether a final step names a relation that is neither a source nor a query of WITH.
func namesTables(final *pg.SelectStmt) bool {
	var names []string
	queries := map[string]bool{}
	sqltree.WalkMessage(final.ProtoReflect(), func(n *pg.Node) {
		if c := n.GetCommonTableExpr(); c != nil {
			queries[c.Ctename] = true
		} else if v := n.GetRangeVar(); v != nil && !strings.HasPrefix(v.Relname, ownPrefix) {
			names = append(names, v.Relname)
		}
	})
	return slices.ContainsFunc(names, func(name string) bool { return !queries[name] })
}

// setMerge adds the form without a final step. m may be nil.
func (f *Gather) setMerge(m *Merge) {
	if f.merge = m; m != nil {
		m.Otherwise = f
	}
}

// root returns the Merge if there is one, unless the proxy is known not to know its order.
func (f *Gather) root() Op {
	if f.merge != nil && !f.merge.Unfit.Load() {
		return f.merge
	}
	return f
}

// Described is what a shard has reported of a Gather or a Merge.
type Described struct {
	Declared []byte // the types of the parameters that the client declared, 4 bytes each
	Params   []byte // those that they have
	Answer   []byte // RowDescription of the statement, the whole message

	Gather  *Gather    // the form that fits the types: see Fit and Form
	Columns [][]Column // of its scans
	Order   Order      // of a Merge
}

// Kept keeps a description with a plan, which is lost when the schema changes.
type Kept struct {
	described atomic.Pointer[Described]
	shared    *Kept // keeps it instead, if not nil
}

// Described gives the description that was kept for a client that declares its parameters so, nil if there is none.
func (k *Kept) Described(declared []byte) *Described {
	if d := cmp.Or(k.shared, k).described.Load(); d != nil && bytes.Equal(d.Declared, declared) {
		return d
	}
	return nil
}

// Keep replaces the description that is kept. nil removes it.
func (k *Kept) Keep(d *Described) {
	if d != nil && d.Gather != nil {
		d.Gather = cmp.Or(d.Gather.origin, d.Gather)
	}
	cmp.Or(k.shared, k).described.Store(d)
}

// Scan is what the shards give to the final step of a Gather. It is one of three: groups with partial aggregates, where PostgreSQL's own
// functions can combine these exactly; rows of the result, where the statement has no aggregates; or the columns that the statement uses of
// the rows in FROM.
type Scan struct {
	Gives  string // in words
	Params []int  // the number (0-based) that each parameter of the fragment has in the statement
	Waits  bool   // with LIMIT: the shards wait for rows that others have locked

	Repeated bool // the Text of its Gather may read its rows again for each row of another query
	By       *By  // with Gather.Keeps: each row matters on one shard only; nil: on all

	pull     string
	before   string   // the statement up to its condition, if pull has that as the client wrote it
	owned    string   // the same, with ownedPlaceholders in the places of conditions on the rows that count
	hashes   []string // SQL of a row's key hash at each of them
	moving   *Error   // set where the text has no place for such a condition: why
	hidden   int      // how many columns of the fragment, the last, are only there for the order
	averages []summed // the columns that are sums of an avg or a variance

	// Of an input whose rows are locked, and of which no more than the result may stay so: see Gather.Pick.
	pick       string
	pickParams []int
	source     int

	// Of an input of a gather: a statement by itself.
	t        *Template
	sql      string
	literals []Literal
}

// Values of Scan.Gives for results that are often too large to collect, and that a rewritten statement could avoid.
const (
	GivesRows   = "rows of the result"
	GivesGroups = "groups with partial aggregates"
)

const givesWhole = "rows of one shard"

// hasQueryColumns reports whether a scan's first columns are those of its query.
func (in *Scan) hasQueryColumns() bool {
	return in.Gives == GivesRows || in.Gives == givesWhole || in.Gives == givesPartials
}

// hasFinalStep reports whether a Gather reads the rows of the statement, if it needs several shards.
func (t *Template) hasFinalStep() bool { return t.across.gather != nil && !t.across.gather.Writes }

// gathersApart reports whether the statement has a Gather that is Apart.
func (t *Template) gathersApart() bool { return t.across.gather != nil && t.across.gather.Apart() }

func (*Gather) forText(p *planning) (Op, *Error) { return p.gather() }
func (*Merge) forText(p *planning) (Op, *Error)  { return p.gather() }

var errPieces = &Error{
	Code: codeNotSupported, Message: "the rows of this statement, which runs on several shards, cannot be taken in pieces",
	Hint: "Fetch all rows at once, or add a condition on the shard key.",
}

// gather returns the form of the text's Gather that fits its use.
func (p *planning) gather() (Op, *Error) {
	if a := &p.t.across; p.Pieces && (a.steps != nil || a.gather != nil && a.gather.Writes || p.t.Utility.Explain.Plans != 0) {
		return nil, errPieces
	}
	f, refused := p.gatherOfText()
	switch {
	case refused != nil:
		return nil, refused
	case f.spread != nil && !p.Pieces && !p.Copied && p.t.State.Cursor == "": // otherwise one shard has to hold the result
		return f.spread, nil
	}
	return f.root(), nil
}

// gatherOfText returns the Gather with the text's literals. A statement that needs none gets one, too, so that a client can fetch its rows in pieces.
func (p *planning) gatherOfText() (*Gather, *Error) {
	needless := p.t.across.gather == nil
	known := cmp.Or(p.t.across.gather, p.t.across.pieces.Load())
	if known != nil && known.sql == p.sql {
		return known, nil
	}
	if known != nil && known.origin == nil {
		if own := known.withCondition(p.sql, -1); own != nil {
			return own, nil
		}
	}
	own, err := p.anew(needless)
	switch {
	case needless && (err != nil || own.gather == nil):
		return nil, errPieces
	case err != nil || own.gather == nil:
		return nil, cmp.Or(err, errOtherPlan)
	}
	if m := own.gather.merge; m != nil && known != nil && known.merge != nil {
		m.Unfit = known.merge.Unfit
	}
	if needless && p.t.across.pieces.Swap(own.gather) == nil {
		p.router.cache.weighAgain(p.t)
	}
	return own.gather, nil
}

// Fragment gives the text for a shard that may hold rows of the ranges foreign. These rows count on another shard, so the text leaves them out.
func (in *Scan) Fragment(foreign []topology.KeyRange) (string, *Error) {
	if len(foreign) == 0 || len(in.hashes) == 0 && in.moving == nil {
		return in.pull, nil
	}
	if in.moving != nil {
		return "", in.moving
	}
	replacements := make([]string, 0, 2*len(in.hashes))
	for i, hash := range in.hashes {
		condition := append(make([]byte, 0, 128+42*len(foreign)), '(')
		condition = append(topology.AppendInRanges(condition, hash, foreign), ") IS NOT TRUE"...) // a NULL key belongs to no other shard
		replacements = append(replacements, fmt.Sprintf(ownedPlaceholder, i), string(condition))
	}
	return strings.NewReplacer(replacements...).Replace(in.owned), nil
}

// Text returns the text for a shard. same reports whether it is the same for every shard and map. See Fragment for foreign.
func (in *Scan) Text(shard topology.ShardID, foreign []topology.KeyRange) (text Text, same bool, refused *Error) {
	sql, refused := in.Fragment(foreign)
	if in.pick != "" {
		sql = strings.Replace(sql, shardPlaceholder, strconv.Itoa(int(shard)), 1)
	}
	return Text{SQL: sql, Params: in.Params}, len(foreign) == 0 && in.pick == "", refused
}

// NeedsTables reports whether a form of Broadcasts only works with its sources in tables.
func (f *Gather) NeedsTables() bool {
	return slices.ContainsFunc(f.Scans, func(in *Scan) bool { return in.By != nil && in.By.Shards })
}

// Scatters reports whether a scan that is a part by itself has no keys.
func (in *Scan) Scatters() bool { return in.t != nil && in.t.Kind == Scatter }

// OnAnyShard reports whether one backend has all rows: those of the session's temporary tables, or of reference tables.
func (in *Scan) OnAnyShard() bool { return in.t != nil && in.t.Kind == Any && !in.t.Traits.Single }

// Shards gives the shards that have rows for the input, in ascending order. of are the shards of the statement. An input that is a part by
// itself has those of its own keys.
func (in *Scan) Shards(snap *topology.Snapshot, args *Args, of []topology.ShardID) ([]topology.ShardID, *Error) {
	switch {
	case in.t == nil:
		return of, nil
	case in.t.Traits.Single:
		return []topology.ShardID{0}, nil
	case in.t.Kind == Keyed:
		own := *args
		own.SQL, own.Literals = in.sql, in.literals
		return in.t.Route(snap, &own, nil)
	}
	all := make([]topology.ShardID, len(snap.Shards))
	for i := range all {
		all[i] = topology.ShardID(i)
	}
	return all, nil
}

// Apart reports whether each scan is a part of the statement that is planned by itself and has its own shards.
func (f *Gather) Apart() bool { return f.Scans[0].t != nil }

// Keyless gives the sharded tables for which the statement gives no shard key, so that it needs the rows of all shards.
func (t *Template) Keyless() []*topology.Table {
	var tables []*topology.Table
	switch {
	case t.gathersApart():
		for _, in := range t.across.gather.Scans {
			if in.t.Kind == Scatter {
				tables = append(tables, in.t.Tables...)
			}
		}
	case t.Kind == Scatter || t.Kind == Copy && !t.Utility.Copy.From:
		tables = slices.Clone(t.Tables)
	}
	return slices.DeleteFunc(tables, func(table *topology.Table) bool { return !table.Kind.ByKey() })
}

// Fit gives the form of the Gather that is exact for input columns of these types: f itself, or one without averages of parts, or nil.
func (f *Gather) Fit(columns [][]uint32) *Gather {
	for i, in := range f.Scans {
		for _, sum := range in.averages {
			if sum.column < len(columns[i]) && !sum.fits(columns[i][sum.column]) {
				return f.raw
			}
		}
	}
	return f
}

// averageDivisor is the type of the count by which PostgreSQL's avg divides a sum of a type. float4 is missing: its sum
// has less digits than that of avg.
var averageDivisor = map[uint32]string{20: "pg_catalog.numeric", 1700: "pg_catalog.numeric", 701: "pg_catalog.float8", 1186: "pg_catalog.float8"}

// Pick returns the number of a scan for which each shard locks as many rows as the whole result has, -1 if there is none. The text says which of the locked
// rows belong to the result: for each of these it gives the number of its shard.
func (f *Gather) Pick() (int, Text) {
	for i, in := range f.Scans {
		if in.pick != "" {
			return i, Text{SQL: in.pick, Params: in.pickParams, Sources: []int{i}, reads: []sourceRef{{in.source, i, in.hidden}}}
		}
	}
	return -1, Text{}
}
