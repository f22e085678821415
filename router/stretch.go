package router

import (
	"slices"

	"shardproxy/router/sqltext"
)

// stretcher makes the Template of a statement with a long list from that of its sample: the same statement with a few of the items.
// The analysis judges each cell by its shape, so only the places in the text differ. See docs/decisions/0066-a-plan-holds-for-a-shape.md.
type stretcher struct {
	*sqltext.List
	starts []sqltext.Place // where each item begins in the sample
	end    sqltext.Place   // where the last item ends
	grown  sqltext.Place   // by how much the statement is longer
	unfit  bool            // the sample's plan has a part that cannot be stretched
}

// stretched returns the Template of sql, or nil if the statement needs an analysis of its own.
func stretched(sample *Template, list *sqltext.List, sql string) *Template {
	r, a := &sample.Routing, &sample.across
	if !sample.runsAsRows() || sample.State.Changes() || len(sample.Effects.Reservations)+len(r.meetings) > 0 || r.BySettings != nil || r.calls && list.Calls ||
		a.relocation != nil || a.steps != nil || a.repartition != nil || a.seeking != nil || sample.Kind == Keyed && !r.Combine {
		return nil
	}
	s := newStretcher(list)
	t := &Template{
		Kind: sample.Kind, Traits: sample.Traits, Params: max(sample.Params, list.Params), Tables: sample.Tables,
		Written: sample.Written, Routing: *r, Refusal: sample.Refusal,
		Effects: sample.Effects, State: sample.State, Notices: sample.Notices, Shape: sample.Shape, Following: sample.Following, sample: sample,
		across: across{anchor: s.anchor(a.anchor), try: s.try(a.try), replicated: a.replicated, lockedWrite: a.lockedWrite, query: a.query},
	}
	t.Routing.keys, t.Routing.rows, t.Routing.lookups, t.Refusal.Draws = mapped(r.keys, s.keys), s.keys(r.rows),
		mapped(r.lookups, s.lookup), s.drawing(t.Refusal.Draws)
	if a.gather != nil {
		t.across.gather = a.gather.withCondition(sql, list.Items[0].Start)
	}
	if s.unfit || a.gather != nil && t.across.gather == nil || t.Kind == Insert && len(t.Routing.rows) != len(list.Items) {
		return nil
	}
	return t
}

func newStretcher(list *sqltext.List) *stretcher {
	s, next := &stretcher{List: list}, list.Items[0].From
	for _, i := range list.Sample {
		item := list.Items[i]
		s.starts = append(s.starts, next)
		s.end = sqltext.Place{Token: next.Token + item.To.Token - item.From.Token, Literal: next.Literal + item.To.Literal - item.From.Literal}
		next = sqltext.Place{Token: s.end.Token + 1, Literal: s.end.Literal}
	}
	end := list.Items[len(list.Items)-1].To
	s.grown = sqltext.Place{Token: end.Token - s.end.Token, Literal: end.Literal - s.end.Literal}
	return s
}

func mapped[T any](list []T, f func(T) T) []T {
	list = slices.Clone(list)
	for i := range list {
		list[i] = f(list[i])
	}
	return list
}

// token returns the number in the statement of a token of the sample, which must stand outside of the list.
func (s *stretcher) token(n int32) int32 {
	if n >= s.end.Token {
		return n + s.grown.Token
	}
	s.unfit = s.unfit || n >= s.starts[0].Token
	return n
}

// literal is token for a literal.
func (s *stretcher) literal(n int32) int32 {
	if n >= s.end.Literal {
		return n + s.grown.Literal
	}
	s.unfit = s.unfit || n >= s.starts[0].Literal
	return n
}

func (s keySource) isLiteral() bool { return s.origin == fromLiteral || s.origin == fromArrayLiteral }
func (s keySource) isParam() bool   { return s.origin == fromParam || s.origin == fromArrayParam }

// cellOf returns the sample's item and the column in which a key stands, and the number of literals or parameters before it in that cell.
// item is -1 outside of the list.
func (s *stretcher) cellOf(k keySource) (item, column int, offset int32) {
	for item, whole := range slices.Backward(s.Sample) {
		for column, c := range slices.Backward(s.Cells(whole)) {
			if first := c.Literal - s.Items[whole].From.Literal + s.starts[item].Literal; k.isLiteral() && k.index >= first && k.index < s.end.Literal {
				return item, column, k.index - first
			} else if k.isParam() && c.Param > 0 && k.index+1 >= c.Param && int(k.index) < s.Params {
				return item, column, k.index + 1 - c.Param
			}
		}
	}
	return -1, 0, 0
}

// keys stretches a set in which the keys of a column follow each other.
func (s *stretcher) keys(set keySet) (whole keySet) {
	for i := 0; i < len(set); i++ {
		k := set[i]
		item, column, _ := s.cellOf(k)
		switch first := i - item; {
		case k.setting != nil, item >= 0 && (first < 0 || first+len(s.Sample) > len(set)):
			s.unfit = true
		case item >= 0 && !s.unfit:
			i = first + len(s.Sample) - 1
			whole = s.appendColumn(whole[:len(whole)-item], set[first:i+1], column) // the items before it are NULL
		case k.isLiteral():
			k.index = s.literal(k.index)
			fallthrough
		default:
			whole = append(whole, k)
		}
	}
	return whole
}

// appendColumn appends the key of each item. sampled has those of the sample.
func (s *stretcher) appendColumn(whole, sampled keySet, column int) keySet {
	offsets := make([]int32, len(sampled))
	for i, k := range sampled {
		item, in, offset := s.cellOf(k)
		offsets[i], s.unfit = offset, s.unfit || k.origin != fromNull && (item != i || in != column)
	}
	whole = slices.Grow(whole, len(s.Items))
	for item := range s.Items {
		c := s.Cells(item)[column]
		k := sampled[c.Like]
		if k.isLiteral() {
			k.index = c.Literal + offsets[c.Like]
		} else if k.isParam() {
			k.index = c.Param - 1 + offsets[c.Like]
		}
		whole = append(whole, k)
	}
	return whole
}

func (s *stretcher) lookup(l lookup) lookup {
	s.unfit = s.unfit || len(l.hashed) > 0
	l.values = mapped(l.values, s.keys)
	return l
}

func (s *stretcher) anchor(a *anchor) *anchor {
	if a == nil {
		return nil
	}
	own := *a
	own.first, own.last, own.next = s.token(a.first), s.token(a.last), s.anchor(a.next)
	return &own
}

func (s *stretcher) try(t *Try) *Try {
	if t == nil {
		return nil
	}
	own := *t
	if own.keys, own.values = mapped(t.keys, s.keys), mapped(t.values, s.keys); t.finder != nil {
		own.finder = new(s.lookup(*t.finder))
	}
	if t.text != nil {
		s.unfit = s.unfit || s.Params > 0 // the text has their numbers
		own.text = &tryText{condition: s.text(t.text.condition), wide: t.text.wide, splices: mapped(t.text.splices, func(at splice) splice {
			return splice{s.token(at.token), at.behind, s.text(at.sql)}
		})}
	}
	return &own
}

// text stretches SQL that repeats a list of single literals with one shape.
func (s *stretcher) text(m literalSQL) (whole literalSQL) {
	first := int(s.starts[0].Literal)
	uniform := len(s.Sample) == 3 && s.Width == 1 && s.Cells(1)[0].Like+s.Cells(2)[0].Like == 0 && int(s.end.Literal) == first+3
	for i := 0; i < len(m.literals); i++ {
		whole.pieces = append(whole.pieces, m.pieces[i])
		if !uniform || !slices.Equal(m.literals[i:min(i+3, len(m.literals))], []int{first, first + 1, first + 2}) || m.pieces[i+1] != m.pieces[i+2] {
			whole.literals = append(whole.literals, int(s.literal(int32(m.literals[i]))))
			continue
		}
		whole.pieces = append(whole.pieces, slices.Repeat(m.pieces[i+1:i+2], len(s.Items)-1)...)
		for item := range s.Items {
			whole.literals = append(whole.literals, first+item)
		}
		i += 2
	}
	whole.pieces = append(whole.pieces, m.pieces[len(m.literals)])
	return whole
}

// drawing stretches the numbers of new rows, if each row takes the same ones.
func (s *stretcher) drawing(d *Drawing) *Drawing {
	if d == nil {
		return nil
	}
	each := len(d.Draws) / len(s.Sample)
	head := len(d.edits) - len(d.Draws)
	if each == 0 || !d.byTokens || head < 0 {
		s.unfit = true
		return nil
	}
	first := d.edits[head:][:each]
	columns := make([]int, each) // of the word DEFAULT; -1 for a number that is added to the row
	for i, e := range first {
		columns[i] = slices.IndexFunc(s.Cells(0), func(c sqltext.Cell) bool { return int(c.Token) == e.start/2 })
	}
	appendRow := func(edits []drawEdit, item, number int, shift int32) []drawEdit {
		for i, e := range first {
			at := s.Items[item].To.Token - 1
			if columns[i] >= 0 {
				at = s.Cells(item)[columns[i]].Token
			}
			by := 2 * (int(at+shift) - e.start/2)
			e.start, e.end, e.draw = e.start+by, e.end+by, e.draw+number*each
			edits = append(edits, e)
		}
		return edits
	}
	var sampled []drawEdit
	for i, item := range s.Sample {
		sampled = appendRow(sampled, item, i, s.starts[i].Token-s.Items[item].From.Token)
	}
	s.unfit = s.unfit || !slices.Equal(sampled, d.edits[head:])
	own := *d
	own.Draws, own.edits = slices.Repeat(d.Draws[:each], len(s.Items)), slices.Grow(slices.Clip(d.edits[:head]), each*len(s.Items))
	for item := range s.Items {
		own.edits = appendRow(own.edits, item, item, 0)
	}
	return &own
}
