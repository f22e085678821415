package sqltext

import (
	"strconv"
	"strings"
)

const (
	// ListMin is the number of items from which on a list is long. A shorter one has a plan for its length, which is found without an allocation.
	ListMin = 32

	sampleMin     = 3  // items: a first, a last, and one between
	cellTokensMax = 64 // bounds how often the tokens of nested lists are read
)

// List is a long list of values or rows in a statement: that of VALUES, IN or ARRAY.
// It has no sub-query, and each of its parameters stands once in the statement.
type List struct {
	Items  []Item
	Width  int   // cells of each item; a value is one cell
	Sample []int // some items, in order. In each column they have all shapes of cells
	Calls  bool  // a cell may call a function
	Params int   // the highest $n in the list

	cells []Cell
}

// Place is a place in a statement, by the number of tokens and of literals before it.
type Place struct{ Token, Literal int32 }

// Item is a value, or a row with its parentheses.
type Item struct {
	Span
	From, To Place
}

// Cell is a value of an Item. Two cells have the same shape if they differ only in the values of literals and the numbers of parameters.
type Cell struct {
	Place
	Param int32 // its first $n, 0 if it has none. Further ones have the next numbers
	Like  int32 // the item of List.Sample whose cell has the same shape, as an index of that slice
}

// Cells returns the cells of an item.
func (l *List) Cells(item int) []Cell { return l.cells[item*l.Width:][:l.Width] }

// Shortened returns the statement with the items of Sample only.
func (l *List) Shortened(sql string) string {
	kept := make([]string, len(l.Sample))
	for i, item := range l.Sample {
		kept[i] = sql[l.Items[item].Start:l.Items[item].End]
	}
	return sql[:l.Items[0].Start] + strings.Join(kept, ", ") + sql[l.Items[len(l.Items)-1].End:]
}

// FindList returns the first long list of a statement with standard strings, or nil. literals are those of Normalise.
func FindList(sql string, literals []Literal) (found *List) {
	commas := strings.Count(sql, ",")
	if commas < ListMin-1 {
		return nil
	}
	r := listReader{Lexer: Lexer{SQL: sql, StdStrings: true}, literals: literals, room: make([]Cell, 0, min(commas+1, len(literals)+ListMin))}
	var outside []int
	lowest := 0
	for r.tok = r.Next(); r.tok != TokEnd; {
		word, named := r.keyword(), r.tok == TokPoint
		if r.tok == TokParam {
			outside = append(outside, r.param())
		}
		if r.advance(); named {
			r.advance()
		}
		if found != nil || word != wordValues && word != wordIn && word != wordArray {
			continue
		}
		if ahead := r; ahead.read(word) {
			r, found, lowest = ahead, ahead.list, ahead.lowest
		}
	}
	for _, n := range outside {
		if found != nil && n >= lowest && n <= found.Params {
			return nil
		}
	}
	if r.at.Token > maxTotal {
		return nil
	}
	return found
}

const (
	wordIn       = 'i' | 'n'<<8
	wordCast     = 'c' | 'a'<<8 | 's'<<16 | 't'<<24
	wordArray    = 'a' | 'r'<<8 | 'r'<<16 | 'a'<<24 | 'y'<<32
	wordTable    = 't' | 'a'<<8 | 'b'<<16 | 'l'<<24 | 'e'<<32
	wordCoalesce = 'c' | 'o'<<8 | 'a'<<16 | 'l'<<24 | 'e'<<32 | 's'<<40 | 'c'<<48 | 'e'<<56
)

// listReader reads a List. Its methods return false for anything else.
type listReader struct {
	Lexer
	tok      Token
	at       Place // of tok
	literals []Literal
	room     []Cell

	list    *List
	lowest  int // of its parameters
	columns []shapes
	shape   []byte
	novel   bool // the item belongs to the sample
}

// shapes has Cell.Like for the shapes of a column.
type shapes struct {
	all  map[string]int32
	last []byte // spares most look-ups
	like int32
}

func (r *listReader) advance() {
	if r.at.Token++; r.tok.Literal() {
		r.at.Literal++
	}
	r.tok = r.Next()
}

func (r *listReader) is(c byte) bool { return r.tok == TokSelf && r.SQL[r.Start] == c }

func (r *listReader) take(c byte) bool {
	found := r.is(c)
	if found {
		r.advance()
	}
	return found
}

func (r *listReader) keyword() uint64 {
	if r.tok != TokWord || r.Pos-r.Start > 8 {
		return 0
	}
	return packed(r.SQL, r.Start, r.Pos)
}

func (r *listReader) param() int {
	n, _ := strconv.ParseUint(r.SQL[r.Start+1:r.Pos], 10, 24) // the largest number if it is too large
	return int(n)
}

// read reads the list behind a word.
func (r *listReader) read(word uint64) bool {
	if word == wordIn && !r.take('(') || word == wordArray && !r.take('[') || word == wordValues && !r.is('(') {
		return false
	}
	r.list = &List{cells: r.room}
	for rows, more := r.is('('), true; more; more = r.take(',') {
		if !r.item(rows) {
			return false
		}
	}
	return len(r.list.Items) >= ListMin && 2*len(r.list.Sample) < len(r.list.Items) && (word == wordValues || r.is(')') || r.is(']'))
}

func (r *listReader) item(row bool) bool {
	l, item, width := r.list, Item{Span: Span{Start: r.Start}, From: r.at}, 0
	if r.novel = len(l.Items) < sampleMin; row && !r.take('(') {
		return false
	}
	for more := true; more; more = row && r.take(',') {
		if item.End = r.cell(width); item.End == 0 {
			return false
		}
		width++
	}
	if row {
		item.End = r.Pos
	}
	if row && !r.take(')') || l.Width != 0 && l.Width != width {
		return false
	}
	if item.To, l.Width = r.at, width; r.novel {
		l.Sample = append(l.Sample, len(l.Items))
	}
	if l.Items = append(l.Items, item); len(l.Items) == ListMin {
		l.Items = append(make([]Item, 0, cap(l.cells)/width), l.Items...)
	}
	return true
}

// cell returns the end of the cell, or 0.
func (r *listReader) cell(column int) (end int) {
	c, named := Cell{Place: r.at}, false
	r.shape = r.shape[:0]
	for depth := 0; depth > 0 || !r.is(',') && !r.is(')') && !r.is(']'); r.advance() {
		if !r.addToken(&c) || r.at.Token-c.Token > cellTokensMax {
			return 0
		}
		if r.is('(') || r.is('[') {
			depth, r.list.Calls = depth+1, r.list.Calls || named
		} else if r.is(')') || r.is(']') {
			depth--
		}
		word := r.keyword()
		end, named = r.Pos, r.tok == TokQuoted || r.tok == TokWord && word != wordCast && word != wordCoalesce && word != wordArray
	}
	if column == len(r.columns) {
		r.columns = append(r.columns, shapes{all: map[string]int32{}})
	}
	seen := &r.columns[column]
	if string(seen.last) != string(r.shape) {
		if _, known := seen.all[string(r.shape)]; !known {
			seen.all[string(r.shape)], r.novel = int32(len(r.list.Sample)), true
		}
		seen.last, seen.like = append(seen.last[:0], r.shape...), seen.all[string(r.shape)]
	}
	c.Like = seen.like
	r.list.cells = append(r.list.cells, c)
	return end
}

// addToken adds the current token to the shape of a cell.
func (r *listReader) addToken(c *Cell) bool {
	r.shape = append(r.shape, byte(r.tok))
	switch r.tok {
	case tokInteger, tokDecimal, tokString, tokEscape, tokDollar, tokBit, tokHex, TokNational:
		return !r.literals[r.at.Literal].Kept
	case TokParam:
		n, before := r.param(), r.list.Params
		if r.list.Params = n; before == 0 {
			r.lowest = n
		}
		if c.Param != 0 {
			return n == before+1
		}
		c.Param = int32(n)
		return n > before
	case TokWord, TokQuoted, TokOperator, tokCast, TokSelf:
		r.shape = append(r.shape, r.SQL[r.Start:r.Pos]...)
		word := r.keyword()
		return word != wordSelect && word != wordValues && word != wordTable && word != wordIn && word != wordInterval && !r.is(';')
	}
	return false
}
