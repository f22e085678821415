package define

import (
	"context"
	"slices"
	"strings"

	"shardproxy/router/ddl"
	"shardproxy/shard/fence"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// placing is one change of the placement of a table, whose child tables follow it. All is in one transaction over all shards.
//
//	begin    count the rows
//	loosen   remove what ties the rows to their shards: fences, entries, foreign keys, tables of keys
//	settle   for each table, parents first: send each row to its new shard, and make all that anew by the same means as for new tables
//	finish
type placing struct {
	*change
	tables []*placed // the table, and then its children, each behind its parent
	links  []*link
	hide   []string // see showAllRows
	empty  bool     // no table has rows
}

// placed is a table of a placing.
type placed struct {
	*topology.Table // as it was before
	rows            int64
	moved, settled  bool
}

// place gives a table another placement. Its child tables follow it. alone says that no foreign keys lead from the table or to it, and that clients may still
// read it: then its rows are moved before readers have to wait. An empty table costs about as much as a new one.
func (s *change) place(ctx context.Context, name topology.TableName, to topology.Placement, alone bool) error {
	p, err := s.beginPlacing(ctx, name, to, alone)
	if err != nil {
		return err
	}
	if first := p.tables[0]; alone {
		next, _, err := p.next(first, to)
		if err != nil {
			return err
		}
		if err := p.move(ctx, first, next); err != nil {
			return err
		}
		if err := s.excludeReaders(ctx, name); err != nil {
			return err
		}
	}
	if err := p.loosen(&to); err != nil {
		return err
	}
	if err := p.settle(ctx, p.tables[0], to); err != nil {
		return err
	}
	return p.finish(ctx, "its parent is sharded")
}

func (s *change) beginPlacing(ctx context.Context, name topology.TableName, to topology.Placement, alone bool) (p *placing, err error) {
	schema := s.own()
	tables := append([]*topology.Table{schema.Tables[name]}, schema.Children(schema.Tables[name])...)
	used := slices.Concat(schema.WithParts(tables[0]), tables[1:])
	p = &placing{change: s, links: linksOf(schema, used)}
	for _, l := range p.links {
		if l.loose && !s.wasUnchecked(l.table, l.key.Name) { // the statement has just added it, and may have left the check for later
			l.loose = s.applied.NotValid
		}
		used = append(used, l.table, l.parent)
		// The key hash of a child row is that of a row in an ancestor table.
		for t := l.parent; t.Colocation != nil && to.Parent+tables[0].Placement().Parent != ""; {
			t = schema.Tables[t.Colocation.Table]
			used = append(used, t)
		}
	}
	if !alone {
		names := make([]string, len(tables))
		for i, t := range tables {
			names[i] = t.SQL()
		}
		if err := s.OnShards("LOCK TABLE " + strings.Join(names, ", ")); err != nil {
			return nil, err
		}
	}
	if p.hide, err = s.showAllRows(used); err != nil {
		return nil, err
	}
	for _, t := range tables {
		if err := s.involveIfFilled(ctx, t); err != nil {
			return nil, err
		}
	}
	counts, err := s.countRows(tables)
	if err != nil {
		return nil, err
	}
	for i, t := range tables {
		p.tables = append(p.tables, &placed{Table: t, rows: counts[i]})
	}
	if p.empty = slices.Max(counts) == 0; p.empty {
		return p, nil
	}
	return p, s.InvolveAll(ctx)
}

// wasUnchecked reports whether a foreign key was there before the statement, and was NOT VALID.
func (s *change) wasUnchecked(t *topology.Table, name string) bool {
	was := s.before.Tables[t.TableName]
	if s.applied.Renamed != nil && t.TableName == s.applied.Renames {
		was = s.applied.Renamed
	}
	return was != nil && !slices.Contains(s.applied.Drops, name) &&
		slices.ContainsFunc(was.ForeignKeys, func(f topology.ForeignKey) bool { return f.Name == name && f.Unchecked })
}

// member returns the table of the placing that is t, or of which t is a partition. It returns nil for other tables.
func (p *placing) member(t *topology.Table) *placed {
	for _, m := range p.tables {
		if m.TableName == t.TableName || slices.Contains(m.Parts, t.TableName) {
			return m
		}
	}
	return nil
}

// loosen lets the rows be on any shard. The child tables count as reference tables until they are settled. to is the new placement of the first table; if it is
// nil, the same holds for that table. The schema has to be read afterwards.
func (p *placing) loosen(to *topology.Placement) error {
	schema := p.own()
	statements, err := p.dropLinks(slices.DeleteFunc(slices.Clone(p.links), func(l *link) bool { return p.stays(l, to) }))
	if err != nil {
		return err
	}
	for _, l := range p.links {
		if whole := p.applied.Lifts; whole != nil && l.definition != "" && schema.Strays(l.table, l.key) && slices.Contains(whole.Parts, l.table.TableName) {
			l.table = whole
		}
		if l.definition == "" && l.key.Colocation {
			statements = append(statements, globalindex.Unsettle(l.table, l.key))
		}
	}
	for i, m := range p.tables {
		for _, t := range schema.WithParts(m.Table) {
			if t.Kind.ByKey() {
				statements = append(statements, fence.Unplace(t.TableName))
			}
			statements = append(statements, globalindex.Forget(schema, t)...)
		}
		if i > 0 || to == nil {
			statements = append(statements, fence.CommentSQL(m.TableName, topology.PlacementCommentOf("")))
		}
	}
	return p.OnShards(statements...)
}

// stays reports whether a foreign key can stay while the rows move. The parameter to is as in loosen.
func (p *placing) stays(l *link, to *topology.Placement) bool {
	from, into := p.member(l.table), p.member(l.parent)
	switch {
	case p.applied.Lifts != nil && p.own().Strays(l.table, l.key):
		return false
	case into == nil && l.parent.Kind.Replicated(): // checks that wait for the end of the transaction would keep it from altering the table
		return from.rows == 0 || !l.key.Deferrable && !l.key.Unchecked
	case to == nil:
		return false
	case from == nil && !l.bound && to.Kind().Replicated(): // each shard only gains parent rows
		return true
	case !p.empty || len(p.tables) > 1:
		return false
	case !l.bound:
		return true
	}
	next := withKey(l.table, to.Key)
	return into == nil && to.Parent == "" && topology.Apart(next, l.parent, l.key.Columns, l.key.To)
}

// withKey returns t as a table with a shard key, SingleKey, or for "" as a reference table.
func withKey(t *topology.Table, key string) *topology.Table {
	next := *t
	next.Kind, next.Key, next.KeyType, next.Colocation, next.Settled = topology.Reference, -1, topology.KeyNone, nil, false
	if key != "" {
		next.Kind, next.Key, next.KeyType, _ = topology.KeyRules{Explicit: map[topology.TableName]string{t.TableName: key}}.Place(t.TableName, t.Columns)
	}
	return &next
}

// next returns a table as it will be with a placement, and for a child table the foreign key to its parent.
func (p *placing) next(m *placed, to topology.Placement) (next *topology.Table, home *link, err error) {
	schema := p.own()
	next = withKey(schema.Tables[m.TableName], to.Key+to.Parent)
	if next.Kind.ByKey() && !next.Hashed() {
		return nil, nil, wire.Errorf(wire.CodeFeatureNotSupported, "the rows of \"%s\" cannot get another place: column \"%s\" cannot be a shard key",
			m.Name, to.Key+to.Parent).
			WithHint("Choose another type.")
	}
	if to.Parent == "" {
		return next, nil, nil
	}
	if home = p.home(m, to.Parent); home == nil {
		return nil, nil, wire.Errorf(wire.CodeFeatureNotSupported, "the rows of \"%s\" cannot live with those to which they refer by \"%s\"",
			m.Name, to.Parent).
			WithHint("The column must be NOT NULL, and by itself a foreign key that is ON DELETE CASCADE and not DEFERRABLE.")
	}
	next.LiveWith(schema.Tables[home.parent.TableName], home.key)
	return next, home, nil
}

// home returns the foreign key by which the rows of a table can be co-located with others now, nil if the column has none.
func (p *placing) home(m *placed, column string) *link {
	schema := p.own()
	for _, l := range p.links {
		if l.table.TableName != m.TableName || l.key.UserDeferrable {
			continue
		}
		f := *l.key
		f.Deferrable = f.Late || f.Deferrable && !l.bound // a foreign key to a table of keys is always DEFERRABLE
		if parent := p.member(l.parent); (parent == nil || parent.settled) &&
			schema.CouldLiveWith(schema.Tables[m.TableName], column, schema.Tables[l.parent.TableName], &f) {
			return l
		}
	}
	return nil
}

// move brings the rows of a table to their new shards, unless that is done.
func (p *placing) move(ctx context.Context, m *placed, next *topology.Table) error {
	if m.moved {
		return nil
	}
	m.moved = true
	return p.moveRows(ctx, next, !m.Kind.Replicated(), m.rows)
}

// settle moves the rows of a table, and records its placement. It restores the foreign keys whose other table has its rows in place, too.
func (p *placing) settle(ctx context.Context, m *placed, to topology.Placement) error {
	next, home, err := p.next(m, to)
	if err != nil {
		return err
	}
	if err := p.move(ctx, m, next); err != nil {
		return err
	}
	m.settled = true
	statements, unchecked := p.addLinks(home)
	if home == nil {
		statements = append(statements, fence.CommentSQL(m.TableName, topology.PlacementCommentOf(to.Key)))
	} else {
		statements = append(statements, globalindex.Settle(next, home.key, false), fence.CommentSQL(m.TableName, p.childComment(m)))
	}
	if to.Kind().Replicated() {
		guards, err := p.guardTriggers(m.Table)
		if err != nil {
			return err
		}
		statements = append(statements, guards...)
	}
	if err := p.ChangeSchema(ctx, strings.Join(statements, ";")); err != nil {
		return err
	}
	for _, t := range p.own().WithParts(p.own().Tables[m.TableName]) {
		if t.Problem != "" {
			return wire.Errorf(wire.CodeFeatureNotSupported, "the rows of \"%s\" cannot get another place: %s", m.Name, t.Problem).
				WithHint("See shardctl table list.")
		}
	}
	if err := p.fencePlaced([]topology.TableName{m.TableName}); err != nil {
		return err
	}
	if err := p.makeEntries(ctx, m); err != nil {
		return err
	}
	return p.bindLinks(ctx, m, unchecked)
}

// childComment returns the placement comment for a table that becomes a child table.
func (p *placing) childComment(m *placed) string {
	if order := p.t.DDL.Placement; m.PlacementComment == topology.ParentComment || order != nil && !order.Runs && order.Table.TableName == m.TableName {
		return topology.ParentComment
	}
	return ""
}

// addLinks returns the SQL that restores the dropped foreign keys whose two tables have their rows in place.
// unchecked has those that are NOT VALID for now, as their parents may be on other shards, each with its standIn.
func (p *placing) addLinks(home *link) (statements []string, unchecked map[*link]*topology.Table) {
	unchecked = make(map[*link]*topology.Table)
	for _, l := range p.links {
		from, into := p.member(l.table), p.member(l.parent)
		if l.definition == "" || l.added || from != nil && !from.settled || into != nil && !into.settled {
			continue
		}
		l.added = true
		unused := from != nil && from.rows == 0 || into != nil && into.rows == 0
		if standIn := l.standIn(p.own()); l != home && standIn != nil && (l.loose || !unused) {
			statements, unchecked[l] = append(statements, l.add(standIn)+" NOT VALID"), standIn
		} else {
			statements = append(statements, l.add(l.table))
		}
	}
	return statements, unchecked
}

// makeEntries makes the global indexes that the new placement of a table needs.
func (p *placing) makeEntries(ctx context.Context, m *placed) error {
	if err := p.keepReferredIDs(ctx); err != nil {
		return err
	}
	made, err := p.followIndexes(ctx)
	if err != nil {
		return err
	}
	made = slices.DeleteFunc(made, func(x globalindex.Index) bool { return p.member(x.Table) == m && m.rows == 0 })
	if len(made) > 0 && !p.empty {
		if err := p.Progress("\"" + m.Name + "\": each shard gets its entries of the global indexes"); err != nil {
			return err
		}
	}
	return p.fillIndexes(ctx, made)
}

// bindLinks redirects the foreign keys that now cross shards to tables of keys. It validates the other foreign keys in unchecked.
func (p *placing) bindLinks(ctx context.Context, m *placed, unchecked map[*link]*topology.Table) error {
	references, err := p.followReferences(ctx)
	if err != nil {
		return err
	}
	var checks []string
	for _, l := range p.links {
		standIn, waits := unchecked[l]
		on := l.table.TableName
		if waits {
			on = standIn.TableName
		}
		at := slices.IndexFunc(references, func(r globalindex.Reference) bool { return r.Table.TableName == on && r.Key.Name == l.key.Name })
		switch {
		case at >= 0:
			if references[at].Loose = l.loose; on != l.table.TableName {
				references[at].Whole = p.own().Tables[l.table.TableName]
			}
		case waits && !l.loose:
			checks = append(checks, l.validate(standIn))
		case waits && on != l.table.TableName:
			checks = append(checks, l.validate(standIn)+" NOT VALID")
		}
	}
	if err := p.fenceNew(); err != nil {
		return err
	}
	if len(references) > 0 && !p.empty {
		if err := p.Progress("\"" + m.Name + "\": each shard gets the keys to which its rows refer"); err != nil {
			return err
		}
	}
	if err := p.bindReferences(ctx, references); err != nil || len(checks) == 0 {
		return err
	}
	return p.ChangeSchema(ctx, strings.Join(checks, ";"))
}

// finish settles the child tables that are left, and ends the placing. A table that cannot be a child any more becomes a reference table; lacks says what
// it would need.
func (p *placing) finish(ctx context.Context, lacks string) error {
	for _, m := range p.tables {
		if m.settled {
			continue
		}
		to := m.Placement()
		if p.home(m, to.Parent) == nil {
			to = topology.Placement{}
			p.Notice("table \"" + m.Name + "\" is a reference table now, too; the way back, once " + lacks + ": " + wayBack(m.Table))
		}
		if err := p.settle(ctx, m, to); err != nil {
			return err
		}
	}
	statements := p.hide
	for _, l := range p.links {
		if l.comment != "" {
			statements = append(statements, ddl.KeyComment(l.table, l.key.Name, l.comment))
		}
	}
	if err := p.OnShards(statements...); err != nil {
		return err
	}
	if len(p.hide) > 1 { // a table forces row level security again
		if err := p.refuseObstacles(); err != nil {
			return err
		}
	}
	p.schemaRead = true
	if err := p.guardCopies(); err != nil {
		return err
	}
	if err := p.freeNames(); err != nil {
		return err
	}
	return p.State().Hold.Holds()
}
