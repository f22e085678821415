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

// numbering are the numbers that a statement takes from sequences.
type numbering struct {
	*statementText
	*catalog
	*findings
	calls      map[*pg.FuncCall]*callPlace // of sequence functions in the statement's own text
	wholes     map[*pg.FuncCall]bool       // calls that are a whole value of VALUES
	numbers    []string                    // see Effects.Numbers
	drawn      []string                    // sequences from which the first shard draws by itself, for single tables
	setsEach   bool                        // setval is one of the calls
	numberedBy *Error                      // the error for the case that the first shard cannot run the statement
	asked      bool                        // the statement is a query of a Repartition
	drawing    Drawing
	defaults   int  // how many draws are defaults of columns, which depend on no literal
	undrawn    bool // drawing lacks something
}

// DrawVerb is an operation on a sequence.
type DrawVerb uint8

const (
	DrawNext       DrawVerb = iota // nextval, and the default of a column
	DrawCurrent                    // currval
	DrawLast                       // lastval
	DrawSet                        // setval
	DrawDefault                    // the default of a shard key
	DrawComputed                   // a default that takes a number from a sequence in an expression or a function
	DrawPrepared                   // the prepared statements of the session, as JSON
	DrawTotals                     // the sums of sizes or statistics over all shards, as JSON
	DrawPositions                  // the positions of the merged streams, as JSON
	DrawCreateSlot                 // the results of pg_create_logical_replication_slot, as JSON
	DrawDropSlot                   // the same for pg_drop_replication_slot
)

// Draw is one value that must be known before the statement is planned: a number that it takes from a sequence or sets there, or the default
// of a shard key.
type Draw struct {
	Verb     DrawVerb
	Sequence string // as regclass reads it; DrawDefault, DrawComputed: SQL of the default; DrawTotals: a totalsQuery; for slots: a query of the arguments
	Named    string // SQL that gives the sequence where Sequence is "", such as pg_get_serial_sequence('t', 'id')
	Type     uint32 // DrawDefault, DrawComputed: OID of the column's type
	Identity bool   // the sequence belongs to an identity column, and needs no privilege
	Value    string // DrawSet
	Called   bool   // DrawSet: the next number is the one behind Value; DrawPositions: the current position is wanted too
}

// RandomUUID is the only default that the proxy computes itself.
const RandomUUID = "gen_random_uuid()"

// Drawing lists the numbers that a statement takes from sequences, each exactly once, and their places in its text. The statement is a Reject
// until the numbers stand in its text.
type Drawing struct {
	Draws   []Draw // in the order in which PostgreSQL would take them
	Command string // INSERT, UPDATE, DELETE or MERGE, if the statement is one and writes a permanent table
	edits   []drawEdit

	// byTokens says that the edits hold for all texts of the Template. A place is then twice the number of a token, and one more for its end.
	byTokens bool
}

// drawEdit replaces sql[start:end] by before, the number of a draw, and after.
type drawEdit struct {
	start, end    int
	before, after string
	draw          int // -1: no number
}

// Insertion is a change of a text. At is a byte of the old text; there the text became longer by Grown bytes.
type Insertion struct{ At, Grown int }

// Fill gives the text with the numbers in it. number writes each of them.
func (d *Drawing) Fill(sql string, number func(draw int) string) (text string, inserted []Insertion) {
	var b strings.Builder
	b.Grow(len(sql) + 16*len(d.edits))
	from, lx := 0, tokensOf(sql)
	for _, e := range d.edits {
		if d.byTokens {
			e.start = lx.position(e.start)
			e.end = lx.position(e.end)
		}
		b.WriteString(sql[from:e.start])
		n := b.Len()
		b.WriteString(e.before)
		if e.draw >= 0 {
			b.WriteString(number(e.draw))
		}
		b.WriteString(e.after)
		inserted = append(inserted, Insertion{e.end, b.Len() - n - (e.end - e.start)})
		from = e.end
	}
	b.WriteString(sql[from:])
	return b.String(), inserted
}

// draw notes a number that the statement takes, and its place in the text.
func (a *numbering) draw(d Draw, e drawEdit) {
	e.draw = len(a.drawing.Draws)
	a.drawing.Draws = append(a.drawing.Draws, d)
	a.addEdit(e)
}

func (a *numbering) addEdit(e drawEdit) { a.drawing.edits = append(a.drawing.edits, e) }

// attachDrawing gives the Template its Drawing if only the missing numbers stand against the statement.
func (a *numbering) attachDrawing() {
	if len(a.drawing.edits) == 0 || a.refusal == nil || a.refusal != a.drawRefusal || a.undrawn || a.t.Kind != Reject {
		return
	}
	reads := func(d Draw) bool { return d.Verb == DrawCurrent || d.Verb == DrawLast || readsNumber(d.Sequence) }
	if len(a.t.Effects.Reservations) > 0 && slices.ContainsFunc(a.drawing.Draws, reads) {
		return // a function of the statement may draw before
	}
	slices.SortStableFunc(a.drawing.edits, func(x, y drawEdit) int { return x.start - y.start })
	lx := sqltext.Lexer{SQL: a.sql, StdStrings: true}
	lx.Next()
	if word := strings.ToUpper(a.sql[lx.Start:lx.Pos]); slices.Contains([]string{"INSERT", "UPDATE", "DELETE", "MERGE"}, word) && !a.t.Traits.Temporary {
		a.drawing.Command = word
	}
	d := a.drawing
	if a.t.Refusal.Draws = &d; a.defaults == len(d.Draws) && a.defaults > 0 && a.env.StdStrings && !a.newer {
		d.countTokens(a.sql)
	}
	a.cacheable = a.cacheable && d.byTokens
}

// countTokens sets byTokens, if each edit begins and ends at a token.
func (d *Drawing) countTokens(sql string) {
	lx, fits := tokensOf(sql), true
	place := func(at int, end bool) int {
		for lx.kind != sqltext.TokEnd && (lx.Pos < at || lx.Pos == at && !end) {
			lx.advance()
		}
		if lx.Pos == at && end {
			return 2*int(lx.number) + 1
		}
		fits = fits && lx.Start == at
		return 2 * int(lx.number)
	}
	last := -1 // the end of the last token that is replaced
	edits := mapped(d.edits, func(e drawEdit) drawEdit {
		start := place(e.start, e.start == last && !strings.HasPrefix(sql[last:], ")"))
		replaces := e.end > e.start
		if replaces {
			last = e.end
		}
		e.start, e.end = start, start
		if replaces {
			e.end = place(last, true)
		}
		return e
	})
	if fits {
		d.edits, d.byTokens = edits, true
	}
}

// position advances to a place of Drawing.byTokens, and returns its byte.
func (t *tokens) position(place int) int {
	for int(t.number) < place/2 {
		t.advance()
	}
	if place%2 == 1 {
		return t.Pos
	}
	return t.Start
}

// awaitsNumbers reports whether the statement is refused only until it is planned again, with numbers of sequences in its text.
func (a *numbering) awaitsNumbers() bool {
	return a.refusal != nil && a.refusal == a.drawRefusal && !a.undrawn && len(a.drawing.Draws) > 0
}

// sequenceCall reads a call of nextval or a function like it. Either the number replaces the call in the text (callPlace), or the first shard
// makes the call (numbering.numbers).
func (a *numbering) sequenceCall(f *pg.FuncCall, name string) {
	e := &Error{
		Code:    codeNotSupported,
		Message: name + "() is not supported here: each shard would call it for its own rows",
		Hint:    "Take the numbers by a SELECT of its own, and give them in the statement.",
	}
	place := a.calls[f]
	switch {
	case a.bodies > 0 && a.reserved(f, name):
	case a.numbers != nil && a.viewDepth == 0 && place != nil:
		a.diverge("function " + name + " gives something else each time")
		a.numberedBy = e
	case place == nil || a.numbers != nil:
		a.t.Traits.Write, a.undrawn = true, true
		a.refuse(e)
	case place.drawn: // in a CTE that is read twice
	default:
		a.t.Traits.Write, place.drawn = true, true
		d, _ := a.sequenceDraw(f, name)
		end := a.endOf(int(f.Location))
		edit := drawEdit{start: int(f.Location), end: end, after: "::bigint"}
		if place.alias == end {
			edit.after += " AS " + name
		}
		a.draw(d, edit)
		if place.alias > end {
			a.addEdit(drawEdit{start: place.alias, end: place.alias, before: " AS " + name, draw: -1})
		}
		a.refuseDraw(e)
	}
}

// reserved reports whether a call in the body of a function draws from a sequence whose numbers its shard can be given,
// or gives again what the function has drawn.
func (a *numbering) reserved(f *pg.FuncCall, name string) bool {
	if name == "lastval" {
		return len(a.t.Effects.Reservations) > 0
	}
	text, ok := regclass(f.Args[0])
	if !ok || name == "setval" {
		return false
	}
	sequence := a.sequenceNamed(text)
	if name == "nextval" {
		a.reserve(Draw{Sequence: sequence})
	}
	return slices.ContainsFunc(a.t.Effects.Reservations, func(l *Reservation) bool { return l.Sequence == sequence })
}

// setsByRows reports whether the final step of the statement calls setval once, with a value that it finds in tables: SELECT setval('s',
// max(id)) FROM t.
func (a *numbering) setsByRows(f *pg.FuncCall) bool {
	if a.top == nil || len(a.top.GroupClause) > 0 ||
		!slices.ContainsFunc(a.top.TargetList, func(t *pg.Node) bool { return t.GetResTarget().GetVal().GetFuncCall() == f }) {
		return false
	}
	return slices.ContainsFunc(f.Args, func(arg *pg.Node) bool {
		return sqltree.Contains(arg, func(n *pg.Node) bool {
			return constantRow(a.top) && isSubLink(n) || n.GetFuncCall() != nil && a.isAggregate(n.GetFuncCall())
		})
	})
}

// placeSetting makes the first shard run the final step of a statement that sets a sequence. The final step runs on the first of the shards that
// have a part in it, so all shards must have one.
func (a *placer) placeSetting() {
	a.primary("it sets a sequence")
	a.t.Effects.Sets = true
	everywhere := func(in *Scan) bool { return in.t == nil || in.t.Kind == Scatter }
	switch f := a.t.across.gather; {
	case a.t.Kind == Any:
		a.t.Traits.First = true
	case a.t.Kind != Scatter || f == nil || !slices.ContainsFunc(f.Scans, everywhere):
		a.refuse(&Error{
			Code: codeNotSupported, Message: "setval() with rows of some shards only is not supported", Hint: "Take the number by a SELECT of its own.",
		})
	}
}

// sequenceDraw reads the arguments of a sequence function. ok is false where they are not known before the statement runs.
func (a *numbering) sequenceDraw(f *pg.FuncCall, name string) (d Draw, ok bool) {
	if name == "lastval" {
		return Draw{Verb: DrawLast}, len(f.Args) == 0
	}
	if len(f.Args) == 0 {
		return d, false
	}
	if text, ok := regclass(f.Args[0]); ok {
		d.Sequence = a.sequenceNamed(text)
	} else if d.Named = a.fixedArgument(f); d.Named == "" {
		return d, false
	}
	switch {
	case name == "nextval" && len(f.Args) == 1:
		return d, true
	case name == "currval" && len(f.Args) == 1:
		d.Verb = DrawCurrent
		return d, true
	case name == "setval" && (len(f.Args) == 2 || len(f.Args) == 3):
		d.Verb, d.Called = DrawSet, true
		if len(f.Args) == 3 {
			c := f.Args[2].GetAConst()
			if c.GetBoolval() == nil {
				return d, false
			}
			d.Called = c.GetBoolval().GetBoolval()
		}
		d.Value, ok = integer(f.Args[1])
		return d, ok
	}
	return d, false
}

// regclass reads the literal name of a sequence.
func regclass(n *pg.Node) (string, bool) {
	if cast := n.GetTypeCast(); cast != nil && sqltree.Last(sqltree.Names(cast.TypeName.GetNames())) == "regclass" {
		n = cast.Arg
	}
	text := n.GetAConst().GetSval()
	return text.GetSval(), text != nil
}

// fixedArgument gives the SQL of a call's first argument, such as pg_get_serial_sequence('t', 'id'). It gives "" where the argument may have
// another value for each row.
func (a *numbering) fixedArgument(f *pg.FuncCall) string {
	if sqltree.Contains(f.Args[0], func(n *pg.Node) bool {
		fn := a.schema.Functions[sqltree.Last(sqltree.Names(n.GetFuncCall().GetFuncname()))]
		return n.GetColumnRef() != nil || n.GetParamRef() != nil || isSubLink(n) ||
			n.GetFuncCall() != nil && (!fn.Builtin || fn.Volatility == topology.Volatile)
	}) {
		return ""
	}
	lx := sqltext.Lexer{SQL: a.sql, StdStrings: a.env.StdStrings, Pos: int(f.Location)}
	depth, start := 0, 0
	for tok := lx.Next(); tok != sqltext.TokEnd; tok = lx.Next() {
		if tok != sqltext.TokSelf {
			continue
		}
		switch c := a.sql[lx.Start]; {
		case c == '(' || c == '[':
			if depth++; depth == 1 {
				start = lx.Pos
			}
		case depth == 1 && (c == ')' || c == ','):
			return a.sql[start:lx.Start]
		case c == ')' || c == ']':
			depth--
		}
	}
	return ""
}

// integer reads a literal integer.
func integer(n *pg.Node) (text string, ok bool) {
	if e := n.GetAExpr(); e != nil && e.Lexpr == nil && len(e.Name) == 1 && e.Name[0].GetString_().GetSval() == "-" {
		text, ok = integer(e.Rexpr)
		return "-" + text, ok && text[0] != '-'
	}
	c := n.GetAConst()
	switch {
	case c.GetIval() != nil:
		return strconv.Itoa(int(c.GetIval().Ival)), true
	case c.GetFval() != nil:
		_, err := strconv.ParseInt(c.GetFval().Fval, 10, 64)
		return c.GetFval().Fval, err == nil
	}
	return "", false
}

// ofTemporary reports whether a call of a sequence function is one for a temporary sequence, which PostgreSQL runs as it is.
func (a *numbering) ofTemporary(f *pg.FuncCall) bool {
	if a.temporaries == nil || len(f.Args) == 0 || !sequenceFunctions[sqltree.Last(sqltree.Names(f.Funcname))] {
		return false
	}
	parts := nameParts(a.sequenceOf(f))
	v := &pg.RangeVar{Relname: sqltree.Last(parts)}
	if len(parts) == 2 {
		v.Schemaname = parts[0]
	}
	return len(parts) <= 2 && a.temporary(v) != nil
}

// sequenceOf gives the name of the sequence in a call, or that of its table in pg_get_serial_sequence; "" if it is not known.
func (a *numbering) sequenceOf(f *pg.FuncCall) string {
	of := f.Args[0]
	if call := of.GetFuncCall(); call != nil && len(call.Args) > 0 && sqltree.Last(sqltree.Names(call.Funcname)) == "pg_get_serial_sequence" {
		of = call.Args[0]
	}
	text, _ := regclass(of)
	return text
}

// nameParts takes a name apart as regclass does.
func nameParts(text string) []string {
	parts := strings.Split(text, ".")
	for i, part := range parts {
		if parts[i] = strings.ToLower(part); strings.HasPrefix(part, `"`) {
			parts[i] = strings.ReplaceAll(strings.Trim(part, `"`), `""`, `"`)
		}
	}
	return parts
}

// sequenceNamed gives the sequence that a text stands for as a regclass. It gives the text itself where no sequence is known; a shard then
// reports the error.
func (a *numbering) sequenceNamed(text string) string {
	parts := nameParts(text)
	schemas := a.path
	if len(parts) == 2 {
		schemas = parts[:1]
	}
	if len(parts) > 2 {
		return text
	}
	for _, schema := range schemas {
		name := topology.TableName{Schema: schema, Name: parts[len(parts)-1]}
		if t, ok := a.schema.Tables[name]; ok && t.Kind == topology.Other {
			return name.SQL()
		}
	}
	a.unknown(&pg.RangeVar{Schemaname: strings.Join(parts[:len(parts)-1], ""), Relname: parts[len(parts)-1]})
	return text
}

// drawCall draws the value of a call that gives the shard key of a new row, such as gen_random_uuid(). It returns false for other calls.
func (a *numbering) drawCall(f *pg.FuncCall, table *topology.Table) bool {
	if f == nil || !a.wholes[f] {
		return false
	}
	name := sqltree.Last(sqltree.Names(f.Funcname))
	fn := a.schema.Functions[name]
	known := fn.Builtin && fn.Volatility != topology.Stable || harmlessExtension[name] // whose value does not depend on the session
	if !known || sequenceFunctions[name] || slices.ContainsFunc(f.Args, func(n *pg.Node) bool { return n.GetAConst() == nil }) {
		return false
	}
	start, end := int(f.Location), a.endOf(int(f.Location))
	a.draw(Draw{Verb: DrawDefault, Sequence: a.sql[start:end], Type: table.Columns[table.Key].Type}, drawEdit{start: start, end: end})
	return true
}
