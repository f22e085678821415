package router

import (
	"unicode/utf8"

	"shardproxy/router/sqltext"
	"shardproxy/topology"
)

// anchor is the place in a statement's text where rows that count on another shard are left out. It is a reference to a sharded table whose
// rows each give their own rows of the result, and whose key all other sharded tables follow (see driver). A row of the other tables matters
// only together with a row of the anchor that has its key. So they need no condition of their own.
//
// The place is counted in tokens, as two texts of one Template have literals of different lengths.
type anchor struct {
	std         bool // standard_conforming_strings, when the tokens were counted
	first, last int32
	cut         anchorCut
	before      string // the text to insert before the token first
	after       string // … and behind the token last; the condition follows, and then tail
	tail        string
	hash        string  // SQL of a row's key hash
	refusal     *Error  // set where the text has no such place: why
	next        *anchor // the anchor of an earlier arm of the same UNION ALL
}

// anchorCut says which part of the text is replaced.
type anchorCut uint8

const (
	cutNone  anchorCut = iota
	cutFirst           // the token first
	cutAll             // first to last
)

// Owned is the text of a statement for a shard on which some rows do not count, as another shard owns their keys. It leaves these rows out.
type Owned struct {
	SQL   string
	from  string // the client's text
	edits [2]edit
	below *Owned // with several anchors: the Owned whose SQL is the text in from
}

// edit is one change of a text, in bytes.
type edit struct{ at, cut, added int }

// Owned gives the text that a shard is sent which may hold rows of the ranges foreign. These rows count on another shard, so the text leaves
// them out. It is for statements of kind Keyed, Scatter and Copy that run on several shards. The text takes the same parameters as sql and
// gives the same columns. Without foreign ranges it is sql itself.
func (t *Template) Owned(sql string, foreign []topology.KeyRange) (Owned, *Error) {
	o := Owned{SQL: sql}
	if len(foreign) == 0 {
		return o, nil
	}
	for at := t.across.anchor; at != nil; at = at.next {
		next, err := at.rewrite(o.SQL, foreign)
		if err != nil {
			return Owned{}, err
		}
		if o.Changed() {
			below := o
			next.below = &below
		}
		o = next
	}
	return o, nil
}

// Changed reports whether the text differs from the client's.
func (o *Owned) Changed() bool { return o.edits != [2]edit{} }

// Guarded reports whether Owned would change the statement's text for a shard with foreign rows. The error says why it cannot.
func (t *Template) Guarded() (bool, *Error) {
	if t.across.anchor == nil {
		return false, nil
	}
	return true, t.across.anchor.refusal
}

func (a *anchor) rewrite(sql string, foreign []topology.KeyRange) (Owned, *Error) {
	if a.refusal != nil {
		return Owned{}, a.refusal
	}
	first, last, ok := a.find(sql)
	if !ok {
		return Owned{}, &Error{Code: "XX000", Message: "the tables of the statement were not found again in its text"}
	}
	o := Owned{from: sql}
	o.edits[0] = edit{at: first.Start, added: len(a.before)}
	o.edits[1] = edit{at: last.End}
	kept := sql[first.Start:last.End]
	switch a.cut {
	case cutFirst:
		o.edits[0].cut = first.End - first.Start
		kept = sql[first.End:last.End]
	case cutAll:
		o.edits[1] = edit{at: first.Start, cut: len(kept)}
		kept = ""
	}
	text := make([]byte, 0, len(sql)+len(a.before)+len(a.after)+len(a.hash)+128+42*len(foreign))
	text = append(append(text, sql[:first.Start]...), a.before...)
	text = append(text, kept...)
	from := len(text)
	text = append(append(text, a.after...), '(')
	text = topology.AppendInRanges(text, a.hash, foreign)
	text = append(append(text, ") IS NOT TRUE"...), a.tail...) // a NULL key belongs to no other shard
	o.edits[1].added = len(text) - from
	o.SQL = string(append(text, sql[last.End:]...))
	return o, nil
}

// find gives the spans of the tokens first and last.
func (a *anchor) find(sql string) (first, last Span, ok bool) {
	lx := sqltext.Lexer{SQL: sql, StdStrings: a.std}
	for i := int32(0); i <= a.last; i++ {
		if lx.Next() == sqltext.TokEnd {
			return first, last, false
		}
		if i == a.first {
			first = Span{Start: lx.Start, End: lx.Pos}
		}
	}
	return first, Span{Start: lx.Start, End: lx.Pos}, true
}

// Position translates a position in SQL to one in the client's text. Both are counted in characters from 1. A character that the proxy has
// added becomes the place where it was added.
func (o *Owned) Position(p int) int {
	if !o.Changed() || p <= 0 {
		return p
	}
	at := len(o.SQL) // in bytes
	for i := range o.SQL {
		if p--; p == 0 {
			at = i
			break
		}
	}
	shift := 0
	for _, e := range o.edits {
		start := e.at + shift
		if at < start {
			break
		}
		if at < start+e.added {
			at, shift = e.at, 0
			break
		}
		shift += e.added - e.cut
	}
	p = utf8.RuneCountInString(o.from[:min(max(at-shift, 0), len(o.from))]) + 1
	if o.below != nil {
		return o.below.Position(p)
	}
	return p
}
