package router

import (
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"shardproxy/topology"
)

// Piece is the part of an INSERT … VALUES that one shard runs.
type Piece struct {
	Shard  topology.ShardID
	SQL    string
	Params []int // the number (0-based) that each of its parameters had in the whole statement; nil in the simple protocol
	Rows   []int // the numbers (0-based) of its rows in the whole statement, ascending

	origin origin
}

// origin is the text that a Piece was cut from.
type origin struct {
	whole     string    // the whole statement
	stretches []stretch // of whole, in the order in which they are in SQL
}

// stretch is a part of a text that is in another one as it is: from on there, at here, in bytes.
type stretch struct{ at, from int }

// Position translates a position in SQL to one in the whole statement. Both are counted in characters from 1.
func (p *Piece) Position(position int) int {
	at, o := 0, &p.origin
	for at = range p.SQL {
		if position--; position <= 0 {
			break
		}
	}
	i := len(o.stretches) - 1
	for i > 0 && o.stretches[i].at > at {
		i--
	}
	s := o.stretches[i]
	return utf8.RuneCountInString(o.whole[:min(s.from+at-s.at, len(o.whole))]) + 1
}

// InTurn reports whether the pieces of an Insert must run one after another, so that their rows come in the right order.
func (t *Template) InTurn() bool { return t.Routing.inTurn || t.Effects.KeepsRowOrder() }

// LocksInTurn reports whether the statement may wait for locks of rows. The proxy then visits its shards in the order of the map,
// each when the one before has its locks. So two statements that name the same rows cannot wait for each other.
func (t *Template) LocksInTurn() bool {
	return t.Traits.Write && (t.Kind == Keyed || t.Kind == Scatter && !t.Routing.skips) || t.Routing.upserts
}

// SkipsLocked reports whether the statement passes over rows that others have locked.
func (t *Template) SkipsLocked() bool { return t.Routing.skips }

// Split cuts an Insert whose rows belong to several shards (see Route) into one statement for each shard, in ascending order of shards. Each
// has the text outside of the rows. A statement that runs InTurn has one piece for each run of neighbouring rows on the same shard.
func (t *Template) Split(snap *topology.Snapshot, a *Args) ([]Piece, *Error) {
	text, err := t.rowsIn(a)
	if err != nil {
		return nil, err
	}
	var pieces []Piece
	a.Keys.Reset()
	a.Keys.More = t.Routing.strays
	a.Entries.placeAnew()
	for i := range t.Routing.rows {
		shard, err := t.RouteRow(snap, a, i)
		if err != nil {
			return nil, err
		}
		at, found := slices.BinarySearchFunc(pieces, shard, byShard)
		if t.InTurn() {
			at = len(pieces)
			if found = at > 0 && pieces[at-1].Shard == shard; found {
				at--
			}
		}
		if !found {
			pieces = slices.Insert(pieces, at, Piece{Shard: shard})
		}
		pieces[at].Rows = append(pieces[at].Rows, i)
	}
	for i := range pieces {
		pieces[i].write(a, text)
	}
	return pieces, nil
}

// Joined gives one piece for each shard, if pieces that run InTurn could update a row twice: PostgreSQL refuses that only within one statement.
func (t *Template) Joined(a *Args, pieces []Piece) (joined []Piece) {
	if !t.InTurn() || !t.Routing.upserts {
		return nil
	}
	for _, p := range pieces {
		at, found := slices.BinarySearchFunc(joined, p.Shard, byShard)
		if !found {
			joined = slices.Insert(joined, at, Piece{Shard: p.Shard})
		}
		joined[at].Rows = append(joined[at].Rows, p.Rows...)
	}
	if len(joined) == len(pieces) {
		return nil
	}
	text := readInsert(a, 0)
	for i := range joined {
		joined[i].write(a, text)
	}
	return joined
}

func byShard(p Piece, s topology.ShardID) int { return int(p.Shard - s) }

// Singly cuts an Insert into one statement for each row. RouteRow gives their shards.
func (t *Template) Singly(a *Args) ([]Piece, *Error) {
	text, err := t.rowsIn(a)
	if err != nil {
		return nil, err
	}
	pieces := make([]Piece, len(t.Routing.rows))
	for i := range pieces {
		pieces[i].Rows = []int{i}
		pieces[i].write(a, text)
	}
	return pieces, nil
}

// RouteRow gives the shard of one row of an Insert, from 0.
func (t *Template) RouteRow(snap *topology.Snapshot, a *Args, row int) (topology.ShardID, *Error) {
	if a.Entries != nil && a.Entries.Placed != nil {
		a.Keys.More = true
		return a.Entries.Placed[row], nil
	}
	one, err := t.routeSet(snap, a, t.Routing.rows[row:row+1], nil, 0)
	if err != nil || len(one) == 0 {
		return 0, err
	}
	return one[0], nil
}

// rowsIn finds the rows in the text of an Insert that is to be cut.
func (t *Template) rowsIn(a *Args) (*insertText, *Error) {
	text := readInsert(a, 0)
	if t.Kind != Insert || len(text.rows) != len(t.Routing.rows) {
		return nil, &Error{Code: "XX000", Message: "the rows of INSERT were not found again in its text"}
	}
	if !t.Routing.Combine {
		return nil, t.Refusal.Reason
	}
	return text, nil
}

// write fills the piece's text and parameters.
func (p *Piece) write(a *Args, text *insertText) {
	w := pieceWriter{sql: a.SQL, found: text.params}
	w.copy(0, text.rows[0].Start)
	for i, row := range p.Rows {
		if i > 0 {
			w.text.WriteString(", ")
		}
		w.copy(text.rows[row].Start, text.rows[row].End)
	}
	w.copy(text.rows[len(text.rows)-1].End, len(a.SQL))
	p.SQL, p.origin = w.text.String(), origin{a.SQL, w.stretches}
	if a.Params != nil {
		p.Params = w.params
	}
}

// pieceWriter copies stretches of a statement and numbers its parameters anew, in the order in
// which they come.
type pieceWriter struct {
	sql       string
	found     []paramSpan // all parameters of sql, in order
	text      strings.Builder
	params    []int // the number (0-based) that each parameter of text has in sql
	highest   int   // of params
	stretches []stretch
}

// copy appends sql[start:end].
func (w *pieceWriter) copy(start, end int) {
	w.stretches = append(w.stretches, stretch{w.text.Len(), start})
	next, _ := slices.BinarySearchFunc(w.found, start, func(p paramSpan, start int) int { return p.Start - start })
	for _, p := range w.found[next:] {
		if p.Start >= end {
			break
		}
		at := -1
		if p.number <= w.highest {
			at = slices.Index(w.params, p.number)
		}
		if at < 0 {
			at, w.highest = len(w.params), max(w.highest, p.number)
			w.params = append(w.params, p.number)
		}
		w.text.WriteString(w.sql[start:p.Start])
		w.text.WriteByte('$')
		w.text.WriteString(strconv.Itoa(at + 1))
		start = p.End
		w.stretches = append(w.stretches, stretch{w.text.Len(), start})
	}
	w.text.WriteString(w.sql[start:end])
}
