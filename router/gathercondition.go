package router

import (
	"slices"
	"strings"
	"unicode/utf8"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
)

// Most texts of a Template differ only in WHERE, and a Gather with one scan hands WHERE to the shards as it is. So such a text needs no analysis and no
// description: its own condition replaces that of the scan.

// frame is a SELECT around its condition.
type frame struct {
	where    Span   // zero if it has no condition that can be replaced
	literals string // the literals outside of the condition
}

var behindWhere = []string{"group", "having", "window", "order", "limit", "offset", "fetch", "for"}

func frameOf(sql string) (f frame) {
	lx, depth, point, inside := tokensOf(sql), 0, false, false
	var literals []byte
	for lx.advance(); lx.kind != sqltext.TokEnd && !lx.self(';'); lx.advance() {
		switch {
		case lx.kind == sqltext.TokParam: // a literal may decide its type
			return frame{}
		case lx.self('('):
			depth++
		case lx.self(')'):
			depth--
		case depth > 0 || point:
		case lx.is("where"):
			f.where.Start, inside = lx.Pos, true
		case inside:
			inside = !slices.ContainsFunc(behindWhere, lx.is)
		}
		if point = lx.kind == sqltext.TokPoint; inside {
			f.where.End = lx.Pos
		} else if lx.kind.Literal() {
			literals = append(append(literals, sql[lx.Start:lx.Pos]...), 0)
		}
	}
	f.literals = string(literals)
	return f
}

// conditionOf returns the tree of the condition that frameOf finds, nil if that is not the query's whole WHERE.
func conditionOf(sql string) *pg.Node {
	at := frameOf(sql).where
	whole, found := sqltree.One(sql).GetSelectStmt().GetWhereClause(), sqltree.One("SELECT WHERE "+sql[at.Start:at.End]).GetSelectStmt().GetWhereClause()
	if whole == nil || found == nil || !proto.Equal(sqltree.Unlocated(whole), sqltree.Unlocated(found)) {
		return nil
	}
	return sqltree.Unlocated(whole)
}

// handsOn reports whether all forms of the Gather have one scan with this condition.
func (f *Gather) handsOn(where *pg.Node) bool {
	has := func(in *Scan) bool {
		return proto.Equal(where, conditionOf(in.pull)) && (in.owned == "" || proto.Equal(where, conditionOf(in.owned)))
	}
	return where != nil && len(f.Scans) == 1 && !f.Apart() && !f.Broadcast && f.spread == nil && f.Broadcasts == nil && has(f.Scans[0]) &&
		(f.merge == nil || has(f.merge.From)) && (f.raw == nil || f.raw.handsOn(where))
}

// withCondition returns the Gather for another text, nil if that differs in more than its condition. list is the position of a list with another length, or -1.
func (f *Gather) withCondition(sql string, list int) *Gather {
	known := f.frame.Load()
	if known == nil {
		if known = new(frame); f.handsOn(conditionOf(f.sql)) {
			*known = frameOf(f.sql)
		}
		f.frame.Store(known)
	}
	if known.where.End == 0 {
		return nil
	}
	own := frameOf(sql)
	if own.literals != known.literals || own.where.End == 0 || list >= 0 && (list < own.where.Start || list > own.where.End) ||
		strings.Contains(sql, ownPrefix) {
		return nil
	}
	return f.replaceCondition(strings.Clone(sql), own.where)
}

func (f *Gather) replaceCondition(sql string, where Span) *Gather {
	own := &Gather{
		Text: f.Text, Scans: []*Scan{f.Scans[0].replaceCondition(sql, where)}, Exceeds: f.Exceeds, ReadsTables: f.ReadsTables, Kept: Kept{shared: &f.Kept},
		sql: sql, tree: f.tree, sources: f.sources, origin: f,
	}
	if m := f.merge; m != nil {
		own.setMerge(&Merge{
			From: m.From.replaceCondition(sql, where), Keys: m.Keys, Distinct: m.Distinct, Limits: m.Limits, Plain: m.Plain,
			Unfit: m.Unfit, Kept: Kept{shared: &m.Kept},
		})
	}
	if f.raw != nil {
		own.raw = f.raw.replaceCondition(sql, where)
	}
	return own
}

func (in *Scan) replaceCondition(sql string, where Span) *Scan {
	replaced := func(text string) string {
		at := frameOf(text).where
		return text[:at.Start] + sql[where.Start:where.End] + text[at.End:]
	}
	own := *in
	if own.pull, own.before = replaced(in.pull), sql[:where.Start]; in.owned != "" {
		own.owned = replaced(in.owned)
	}
	return &own
}

// Position translates a position in a text of the scan to one in the statement, or to 0. Both count characters from 1.
func (in *Scan) Position(text string, position int) int {
	at := frameOf(text).where
	position -= utf8.RuneCountInString(text[:at.Start])
	if in.before == "" || position < 1 || position > utf8.RuneCountInString(text[at.Start:at.End]) {
		return 0
	}
	return position + utf8.RuneCountInString(in.before)
}

// Form returns the form of the Gather for which a description holds.
func (f *Gather) Form(d *Described) *Gather {
	switch f.origin {
	case nil:
		return d.Gather
	case d.Gather:
		return f
	}
	return f.raw
}
