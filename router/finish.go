package router

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltext"
	"shardproxy/topology"
)

// Finish runs a SELECT that needs the rows of several shards together, for an aggregate, an order or a join. Each shard gives rows for it
// (Inputs). One shard is sent the rows of all and does the last step over them (Final). So only PostgreSQL itself compares, adds and sorts.
//
//	every shard: Inputs ──► rows, as text ──► one array for each column ──► Final, on one shard ──► the answer
//
// There is one Input where the statement's tables are joined by their shard keys. Otherwise there is one for each part of the statement that
// the shards can answer by themselves: see gatherer.
type Finish struct {
	Inputs      []*Input
	FinalParams []int       // the number (0-based) that each parameter of Final has in the statement; the arrays come behind them
	Merge       *Merge      // spares the last step where it can; or nil
	Spread      *Finish     // a form for a statement with temporary tables that gathers no others, or nil: see placer.spread
	Exceeds     bool        // its texts may need other privileges than the statement: they read the tables below a view, or further columns
	Narrowings  []Narrowing // the inputs that are read after the others, in this order

	sql     string         // the statement's text
	tree    *pg.SelectStmt // of Final
	final   string         // with marks
	write   bool           // Final is an UPDATE or DELETE: see GathersFirst
	sources []int          // which of Inputs each source of Final is
	raw     *Finish        // the same without averages of parts

	described atomic.Pointer[Described]
}

// Described is what a shard has told of a Finish: its parameters, columns and their types. It is kept with the plan, and is lost with it when
// the schema changes.
type Described struct {
	Declared []byte  // the types of the parameters that the client declared, 4 bytes each
	Params   []byte  // those that they have
	Answer   []byte  // RowDescription of the statement, the whole message
	Finish   *Finish // what fits the types (Fit)
	Columns  [][]FinishColumn
}

// Described gives the description that was kept for a client that declares its parameters so, nil if there is none.
func (f *Finish) Described(declared []byte) *Described {
	if d := f.described.Load(); d != nil && bytes.Equal(d.Declared, declared) {
		return d
	}
	return nil
}

// Keep replaces the description that is kept. nil removes it.
func (f *Finish) Keep(d *Described) { f.described.Store(d) }

// Input is what the shards give to the last step of a Finish. It is one of three: groups with partial aggregates, where PostgreSQL's own
// functions can combine these exactly; rows of the result, where the statement has no aggregates; or the columns that the statement uses of
// the rows in FROM.
type Input struct {
	Gives  string // in words
	Params []int  // the number (0-based) that each parameter of Pull has in the statement
	Waits  bool   // with LIMIT: the shards wait for rows that others have locked

	pull     string
	owned    string   // the same, with ownedMarks in the places of conditions on the rows that count
	hashes   []string // SQL of a row's key hash at each of them
	moving   *Error   // set where the text has no place for such a condition: why
	hidden   int      // how many columns of Pull, the last, are only there for the order
	averages []int    // the columns that are sums of an avg

	// Of an input whose rows are locked, and of which no more than the result may stay so: see Picks.
	pick       string
	pickParams []int
	source     int

	// Of an input of a gather: a statement by itself.
	t        *Template
	sql      string
	literals []Literal
}

// Input.Gives of what is often too much to be collected, and need not be in another form of the statement.
const (
	GivesRows   = "rows of the result"
	GivesGroups = "groups with partial aggregates"
)

const givesWhole = "rows of one shard"

// FinishColumn is a column of an Input, as PostgreSQL names its type and collation in SQL.
type FinishColumn struct {
	Name      string
	OID       uint32
	Type      string
	Collation string // "" of a type that has none
	Raw       bool   // its array is one of bytea, not of text
}

// Marks in the texts of a Finish. A statement that has one of them itself is not finished. Those of Final have the number of a
// source, and that of a column from 1.
const (
	finishMark   = "shardproxy_"
	finishRows   = finishMark + "rows" // the pulled rows, in Final
	sourceMark   = finishMark + "source%d_"
	targetsMark  = finishMark + "targets%d_"
	ownedMark    = finishMark + "owned%d_"
	finishColumn = finishMark + "c%d_"
	hiddenColumn = finishMark + "h%d_"
	typeMark     = finishMark + "s%d_t%d_" // the type of a column
	shardMark    = finishMark + "shard"    // in Pull: the number of the shard
	averageMark  = finishMark + "s%d_a%d_" // the type by which the sum of that column is divided
)

// Finishes reports whether a Finish runs the statement where it needs several shards.
func (t *Template) Finishes() bool { return t.across.finish != nil && !t.across.finish.write }

// Gathers reports whether the statement's Finish has parts with shards of their own: see Finish.Gathers.
func (t *Template) Gathers() bool { return t.across.finish != nil && t.across.finish.Gathers() }

// Finish gives the texts for a statement whose Template Finishes. It also gives them for a statement whose rows the proxy could merge, so that
// a client can fetch these in pieces. The texts hold the statement's literals, so they are made anew for a statement with other literals.
func (r *Router) Finish(snap *topology.Snapshot, env *Env, t *Template, sql string) (*Finish, *Error) {
	known := t.across.finish
	if known == nil {
		known = t.across.pieces.Load()
	}
	if known != nil && known.sql == sql {
		return known, nil
	}
	own, err := anew(snap, env, sql, t.across.finish == nil)
	switch {
	case t.across.finish == nil && (err != nil || own.across.finish == nil):
		return nil, &Error{
			Code: codeNotSupported, Message: "the rows of this statement, which runs on several shards, cannot be taken in pieces",
			Hint: "Fetch all rows at once, or add a condition on the shard key.",
		}
	case err != nil || own.across.finish == nil:
		return nil, otherPlan(err)
	case t.across.finish == nil:
		if t.across.pieces.Swap(own.across.finish) == nil {
			r.cache.weighAgain(t)
		}
	}
	if m := own.across.finish.Merge; m != nil && known != nil && known.Merge != nil {
		m.Unfit = known.Merge.Unfit
	}
	return own.across.finish, nil
}

// anew plans a text by itself, with its own literals. With pieces it makes a Finish also where the rows need no last step.
func anew(snap *topology.Snapshot, env *Env, sql string, pieces bool) (*Template, *Error) {
	var sc Scratch
	sqltext.Normalise(&sc, sql, env.StdStrings, env.ID, schemaVersion(snap))
	tree, err := pg.Parse(sql)
	if err != nil || len(tree.Stmts) != 1 {
		return nil, &Error{Code: "XX000", Message: "the statement could not be read again"}
	}
	a := newAnalysis(snap, env, strings.Clone(sql), sc.Literals)
	a.pieces = pieces
	a.statement(tree.Stmts[0].Stmt)
	return a.t, a.t.Refusal.Reason
}

// otherPlan gives err. Without one it gives an internal error: a text must have the same plan as the others of its Template.
func otherPlan(err *Error) *Error {
	if err == nil {
		err = &Error{Code: "XX000", Message: "the statement has another plan than before"}
	}
	return err
}

// Pull gives the text for a shard that may hold rows of the ranges foreign. These rows count on another shard, so the text leaves them out.
func (in *Input) Pull(foreign []topology.KeyRange) (string, *Error) {
	if len(foreign) == 0 || len(in.hashes) == 0 && in.moving == nil {
		return in.pull, nil
	}
	if in.moving != nil {
		return "", in.moving
	}
	marks := make([]string, 0, 2*len(in.hashes))
	for i, hash := range in.hashes {
		condition := append(make([]byte, 0, 128+42*len(foreign)), '(')
		condition = append(topology.AppendInRanges(condition, hash, foreign), ") IS NOT TRUE"...) // a NULL key belongs to no other shard
		marks = append(marks, fmt.Sprintf(ownedMark, i), string(condition))
	}
	return strings.NewReplacer(marks...).Replace(in.owned), nil
}

// Temporary reports whether one backend has all rows: those of the session's temporary tables, or of reference tables.
func (in *Input) Temporary() bool { return in.t != nil && in.t.Kind == Any && !in.t.Traits.Single }

// Shards gives the shards that have rows for the input, in ascending order. of are the shards of the statement. An input that is a part by
// itself has those of its own keys.
func (in *Input) Shards(snap *topology.Snapshot, args *Args, of []topology.ShardID) ([]topology.ShardID, *Error) {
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

// Gathers reports whether each input is a part of the statement that is planned by itself and has its own shards.
func (f *Finish) Gathers() bool { return f.Inputs[0].t != nil }

// Keyless gives the sharded tables for which the statement gives no shard key, so that it needs the rows of all shards.
func (t *Template) Keyless() []*topology.Table {
	var tables []*topology.Table
	switch {
	case t.across.finish != nil && t.across.finish.Gathers():
		for _, in := range t.across.finish.Inputs {
			if in.t.Kind == Scatter {
				tables = append(tables, in.t.Tables...)
			}
		}
	case t.Kind == Scatter || t.Kind == Copy && !t.Utility.Copy.From:
		tables = slices.Clone(t.Tables)
	}
	return slices.DeleteFunc(tables, func(table *topology.Table) bool { return table.Kind != topology.Sharded })
}

// Fit gives the form of the Finish that is exact for input columns of these types: f itself, or one without averages of parts, or nil.
func (f *Finish) Fit(columns [][]uint32) *Finish {
	for i, in := range f.Inputs {
		for _, k := range in.averages {
			if k < len(columns[i]) && averageDivisor[columns[i][k]] == "" {
				return f.raw
			}
		}
	}
	return f
}

// averageDivisor is the type of the count by which PostgreSQL's avg divides a sum of a type. float4 is missing: its sum
// has less digits than that of avg.
var averageDivisor = map[uint32]string{20: "pg_catalog.numeric", 1700: "pg_catalog.numeric", 701: "pg_catalog.float8", 1186: "pg_catalog.float8"}

// Final gives the text of the last step for inputs with these columns. Its parameters are those of the statement, then one array for each
// column: all columns of the first input, then those of the second, and so on.
func (f *Finish) Final(columns [][]FinishColumn) string {
	return f.FinalOf(columns, func(i int) string { return "$" + strconv.Itoa(len(f.FinalParams)+i+1) })
}

// FinalOf gives Final with a text of the caller's in the place of each array. i counts all arrays from 0.
func (f *Finish) FinalOf(columns [][]FinishColumn, array func(i int) string) string {
	first := make([]int, len(columns)+1) // the number of each input's first array
	for i := range columns {
		first[i+1] = first[i] + len(columns[i])
	}
	var marks []string
	for source, i := range f.sources {
		marks = append(marks, sourceMarks(source, columns[i], f.Inputs[i].hidden, func(k int) string { return array(first[i] + k) })...)
	}
	return strings.NewReplacer(marks...).Replace(f.final)
}

// Picks gives the number of an input for which each shard locks as many rows as the whole result has, so that some must be released: see
// Input.Pick. It gives -1 if there is none.
func (f *Finish) Picks() int {
	return slices.IndexFunc(f.Inputs, func(in *Input) bool { return in.pick != "" })
}

// Pick gives a query that says which of the locked rows belong to the result. For each row of the result it gives the number of its shard. It
// takes the client's parameters of the numbers in params, and behind them the input's columns as arrays.
func (in *Input) Pick(columns []FinishColumn) (sql string, params []int) {
	array := func(i int) string { return "$" + strconv.Itoa(len(in.pickParams)+i+1) }
	marks := sourceMarks(in.source, columns, in.hidden, array)
	return strings.NewReplacer(marks...).Replace(in.pick), in.pickParams
}

// OnShard gives a text of Pull with the number of the shard that it is sent to.
func OnShard(pull string, number int) string {
	return strings.Replace(pull, shardMark, strconv.Itoa(number), 1)
}

// sourceMarks gives the marks of a source, each followed by the text that replaces it. array writes the array of a column.
func sourceMarks(number int, columns []FinishColumn, hidden int, array func(column int) string) (marks []string) {
	var source, list, from, values strings.Builder
	shown := len(columns) - hidden
	for i, c := range columns {
		name := fmt.Sprintf(finishColumn, i+1)
		if i >= shown {
			name = fmt.Sprintf(hiddenColumn, i-shown+1)
		} else {
			comma(&list, i).WriteString(finishRows + "." + name + " AS " + identifier(c.Name))
		}
		value := "v" + strconv.Itoa(i)
		comma(&source, i).WriteString("u." + value + "::" + c.Type)
		if c.Collation != "" {
			source.WriteString(" COLLATE " + c.Collation)
		}
		source.WriteString(" AS " + name)
		elements := "text"
		if c.Raw {
			elements = "bytea"
		}
		comma(&from, i).WriteString("pg_catalog.unnest(" + array(i) + "::pg_catalog." + elements + "[])")
		comma(&values, i).WriteString(value)
		marks = append(marks, fmt.Sprintf(typeMark, number, i+1), c.Type, fmt.Sprintf(averageMark, number, i+1), averageDivisor[c.OID])
	}
	return append(marks, fmt.Sprintf(targetsMark, number), list.String(), fmt.Sprintf(sourceMark, number),
		"(SELECT "+source.String()+" FROM ROWS FROM ("+from.String()+") AS u("+values.String()+"))")
}

// Collations gives a query for the collations of some columns of pull, which is a text of Pull with so many columns. The answer is one row
// with the values for FinishColumn.Collation, NULL where a collation is not known. The query takes the parameters of pull and reads none of
// its rows.
func Collations(pull string, columns int, of []int) string {
	var list, all strings.Builder
	for i := range columns {
		comma(&all, i).WriteString("v" + strconv.Itoa(i))
	}
	for i, c := range of {
		comma(&list, i).WriteString("pg_catalog.pg_collation_for(q.v" + strconv.Itoa(c) + ")")
	}
	return "SELECT " + list.String() + " FROM (SELECT) AS one LEFT JOIN (" + pull + ") AS q(" + all.String() + ") ON false"
}

// comma writes a comma before every member of a list but the first.
func comma(b *strings.Builder, i int) *strings.Builder {
	if i > 0 {
		b.WriteString(", ")
	}
	return b
}

// FinalText is Final as EXPLAIN shows it, before the types are known.
func (f *Finish) FinalText() string {
	var marks []string
	for source, i := range f.sources {
		name := "pulled"
		if len(f.Inputs) > 1 {
			name += strconv.Itoa(i + 1)
		}
		marks = append(marks, fmt.Sprintf(sourceMark, source), name, fmt.Sprintf(targetsMark, source), "*")
	}
	return strings.NewReplacer(marks...).Replace(f.final)
}
