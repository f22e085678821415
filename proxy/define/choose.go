package define

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"shardproxy/router/ddl"
	"shardproxy/shard/fence"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
)

// A migration reveals the owner of a table step by step: the table, a column, a foreign key, the table to which a column refers. So after each statement, the
// tables that are still empty get the placement that the schema now suggests (topology.Chooser). A table with rows stays where it is.

// wish is a placement that the schema suggests for a table, and that the table does not have.
type wish struct {
	table *topology.Table
	to    topology.Placement
}

// chooseRounds bounds how often one statement lets tables follow each other. No real schema has a longer chain of parents.
const chooseRounds = 32

// wishes returns the wishes that have come up by the statement, in the order of the tables' names.
func (s *change) wishes() (list []wish) {
	before, own := s.before, s.own()
	tables, attracts := s.changedPart().Now.Tables, false
	for name, t := range tables {
		was := before.Tables[name]
		attracts = attracts || name.Schema != topology.IndexSchema && (was == nil || t.Kind.ByKey() && !was.Kind.ByKey())
	}
	if attracts { // a table is new or newly sharded, and any other table may refer to it
		tables = own.Tables
	} else {
		tables = withParents(own, tables)
	}
	now, then := own.Chooser(), before.Chooser()
	for name, t := range tables {
		if !own.Open(t) {
			continue
		}
		to := now.Choose(t)
		if to == t.Placement() || t.LooseExclusion(to) != nil {
			continue
		}
		was := before.Tables[name]
		if was != nil && was.Placement() == t.Placement() && (len(t.ForeignKeys) < len(was.ForeignKeys) || before.Open(was) && then.Choose(was) == to) {
			continue
		}
		list = append(list, wish{t, to})
	}
	slices.SortFunc(list, func(a, b wish) int { return a.table.Compare(b.table.TableName) })
	return list
}

// withParents returns some tables, and the tables to which their foreign keys lead.
func withParents(schema *topology.Schema, tables map[topology.TableName]*topology.Table) map[topology.TableName]*topology.Table {
	all := maps.Clone(tables)
	for _, t := range tables {
		for i := range t.ForeignKeys {
			if parent := schema.ParentOf(&t.ForeignKeys[i]); parent != nil {
				all[parent.TableName] = parent
			}
		}
	}
	return all
}

// chooseEmpty gives empty tables the placements that the statement suggests, and reports whether there was one.
// Their global indexes and keys are left to the caller.
func (s *change) chooseEmpty(ctx context.Context) (placed bool, err error) {
	var unchecked []globalindex.Reference // the planner has had these added as NOT VALID, because they seemed to lead to other shards
	stay := make(map[topology.TableName]bool)
	for range chooseRounds {
		list := slices.DeleteFunc(s.wishes(), func(w wish) bool { return stay[w.table.TableName] })
		if len(list) == 0 {
			break
		}
		if !placed {
			unchecked = slices.DeleteFunc(globalindex.Unbound(s.own()), func(r globalindex.Reference) bool {
				return !r.Key.Unchecked || s.staysLoose(r.Table, r.Key)
			})
		}
		if at := slices.IndexFunc(list, func(w wish) bool { return w.table.Kind.ByKey() }); at >= 0 { // the others may depend on it
			list = list[at : at+1]
		}
		var granted []wish
		for _, w := range list {
			may, err := s.mayGrant(ctx, &w)
			if err != nil {
				return false, err
			}
			if stay[w.table.TableName] = !may; may {
				granted = append(granted, w)
			}
		}
		if err := s.grant(ctx, granted); err != nil {
			return false, err
		}
		placed = placed || len(granted) > 0
	}
	if !placed {
		return false, nil
	}
	return true, s.validateLocal(ctx, unchecked)
}

// committed reports whether a table existed before this transaction, so that other transactions can use it.
func (s *change) committed(t *topology.Table) bool {
	return s.State().Cluster.Snapshot().Schema.Knows(s.current(), t)
}

// staysLoose reports whether a foreign key was declared NOT VALID by a user.
// The planner also adds a foreign key as NOT VALID if the key seems to lead to other shards.
func (s *change) staysLoose(t *topology.Table, f *topology.ForeignKey) bool {
	return f.Unchecked && (s.applied.NotValid || s.wasUnchecked(t, f.Name))
}

// mayGrant reports whether a table is empty, stays so until the transaction ends, and can get its placement.
// It may reduce the wish for a parent to one for a shard key.
func (s *change) mayGrant(ctx context.Context, w *wish) (bool, error) {
	own, t := s.own(), w.table
	committed := s.committed(t)
	if committed && w.to.Kind().Replicated() { // no fence would refuse a stale INSERT into one copy
		return false, nil
	}
	if t.Kind.ByKey() && committed && s.State().Cluster.MovesNot(ctx, t.TableName) != nil {
		return false, nil
	}
	for _, child := range own.Children(t) { // the children of an empty table are empty, and follow it to its new parent
		if w.to.Parent == "" {
			return false, nil
		}
		if may, err := s.mayPlace(child); !may {
			return false, err
		}
	}
	if w.to.Parent != "" {
		f := own.ColocationKey(t, w.to.Parent)
		if !own.Levels.ByOwners && own.LeadsToKeys(f) { // the rules alone make a child table only of a new foreign key
			return false, nil
		}
		if sql := globalindex.FindsParentsSoon(own, f); sql != "" {
			rows, err := s.QueryFirst(sql)
			if err != nil {
				return false, err
			}
			if rows[0][0] != "t" {
				if w.to = (topology.Placement{Key: w.to.Parent}); !own.Levels.ByOwners || w.to == t.Placement() {
					return false, nil
				}
			}
		}
	}
	if s.created == t.TableName {
		return true, nil
	}
	if may, err := s.mayPlace(t); !may {
		return false, err
	}
	oldSnapshot := !s.ReadsCommitted()
	if empty, err := s.isEmpty(ctx, t, oldSnapshot); !empty || !committed {
		return empty, err
	}
	if err := s.OnShards("LOCK TABLE " + t.SQL() + " IN SHARE ROW EXCLUSIVE MODE"); err != nil {
		return false, err
	}
	return s.isEmpty(ctx, t, oldSnapshot)
}

// mayPlaceSQL asks whether the role owns a table, and whether nothing needs all of its rows on each shard: a materialized view or the policy
// of another table, also by way of views.
const mayPlaceSQL = `WITH RECURSIVE readers(id) AS (
		SELECT %[1]s::pg_catalog.regclass::pg_catalog.oid
		UNION SELECT r.ev_class FROM readers, pg_catalog.pg_depend d, pg_catalog.pg_rewrite r
		WHERE d.refclassid = 'pg_catalog.pg_class'::pg_catalog.regclass AND d.refobjid = id` +
	` AND d.classid = 'pg_catalog.pg_rewrite'::pg_catalog.regclass AND r.oid = d.objid)
	SELECT pg_catalog.pg_has_role(t.relowner, 'USAGE'),
		NOT EXISTS (SELECT FROM readers WHERE (SELECT relkind FROM pg_catalog.pg_class WHERE oid = id) = 'm'` +
	` OR EXISTS (SELECT FROM pg_catalog.pg_depend d, pg_catalog.pg_policy p
			WHERE d.refclassid = 'pg_catalog.pg_class'::pg_catalog.regclass AND d.refobjid = id` +
	` AND d.classid = 'pg_catalog.pg_policy'::pg_catalog.regclass AND p.oid = d.objid AND p.polrelid <> t.oid))
	FROM pg_catalog.pg_class t WHERE t.oid = %[1]s::pg_catalog.regclass`

// mayPlace reports whether the proxy may give a table another placement unasked: see mayPlaceSQL.
func (s *change) mayPlace(t *topology.Table) (bool, error) {
	rows, err := s.QueryFirst(fmt.Sprintf(mayPlaceSQL, topology.Literal(t.SQL())))
	return err == nil && rows[0][0] == "t" && rows[0][1] == "t", err
}

// isEmpty reports whether a table surely has no rows. Where a policy or an old snapshot could hide some, it must never have had any.
func (s *change) isEmpty(ctx context.Context, t *topology.Table, oldSnapshot bool) (bool, error) {
	sql := noRows(t)
	if t.Policies || oldSnapshot {
		sql = "true"
		for _, part := range s.current().WithParts(t) {
			sql += " AND pg_catalog.pg_relation_size(" + topology.Literal(part.SQL()) + ") OPERATOR(pg_catalog.=) 0"
		}
	}
	shards := s.shards
	if s.Replays() && !s.committed(t) {
		shards = s.Present(shards)
	}
	if t.Kind.Replicated() {
		shards = shards[:1]
	}
	for _, shard := range shards {
		if rows, err := s.Query(ctx, shard, "SELECT "+sql); err != nil || rows[0][0] != "t" {
			return false, err
		}
	}
	return true, nil
}

// grant gives empty tables their placements. Reference tables only need a placement comment, or a comment on a new foreign key, and get these together.
func (s *change) grant(ctx context.Context, list []wish) error {
	var statements []string
	var commented []topology.TableName
	var others []wish
	for _, w := range list {
		t, f := w.table, s.own().ColocationKey(w.table, w.to.Parent)
		switch {
		case t.Kind.ByKey() || f != nil && s.own().LeadsToKeys(f):
			others = append(others, w)
			continue
		case f != nil:
			statements = append(statements, globalindex.Settle(t, f, s.staysLoose(t, f)))
		case s.created == t.TableName && t.LacksFence():
			if err := s.recordCreated(t.TableName, s.own().SuggestedComment(t, w.to)); err != nil {
				return err
			}
			continue
		default:
			statements = append(statements, fence.CommentSQL(t.TableName, s.own().SuggestedComment(t, w.to)))
		}
		commented = append(commented, t.TableName)
	}
	if len(commented) > 0 {
		if err := s.ChangeSchema(ctx, strings.Join(statements, ";")); err != nil {
			return err
		}
		if err := s.fencePlaced(commented); err != nil {
			return err
		}
	}
	for _, w := range others {
		if err := s.placeAs(ctx, w.table.TableName, w.to, s.own().SuggestedComment(w.table, w.to)); err != nil {
			return err
		}
	}
	for _, w := range list {
		s.tellChoice(w.table.TableName)
	}
	return nil
}

// placeAs is place for a placement that no user has ordered. The table then has this placement comment.
func (s *change) placeAs(ctx context.Context, name topology.TableName, to topology.Placement, comment string) error {
	if err := s.place(ctx, name, to, false); err != nil || s.own().Tables[name].PlacementComment == comment {
		return err
	}
	return s.recordPlacement(ctx, &ddl.PlacementComment{Table: name, Text: comment})
}

// tellChoice tells the client of a table's new placement. For a new table, tellCreated sends the notice.
func (s *change) tellChoice(name topology.TableName) {
	if create := s.applied.Create; s.own().Levels.ByOwners && (create == nil || create.Name != name) {
		s.Notice(ddl.ChoiceNotice(s.own(), s.own().Tables[name]))
	}
}

// tellCreated tells the client of the placement of a new table, where the planner could not know it.
func (s *change) tellCreated() {
	create := s.applied.Create
	if create == nil || !create.Open || s.noticeSent {
		return
	}
	if t := s.own().Tables[create.Name]; t != nil && (t.Chosen() || t.Settled || t.Kind.Replicated()) {
		s.Notice(ddl.ChoiceNotice(s.own(), t))
	}
}

// validateLocal validates each foreign key of list that stays on one shard after all.
func (s *change) validateLocal(ctx context.Context, list []globalindex.Reference) error {
	own := s.own()
	var statements []string
	for _, r := range list {
		t := own.Tables[r.Table.TableName]
		for i := range t.ForeignKeys {
			if f := &t.ForeignKeys[i]; f.Name == r.Key.Name && f.Unchecked && !own.Strays(t, f) && !own.LeadsToKeys(f) {
				statements = append(statements, "ALTER TABLE "+t.SQL()+" VALIDATE CONSTRAINT "+topology.Identifier(f.Name))
			}
		}
	}
	if len(statements) == 0 {
		return nil
	}
	if err := s.OnShards(statements...); err != nil {
		return err
	}
	return s.ChangeSchema(ctx, "")
}

// confirmPlacement handles an ALTER TABLE that asks for the placement which the table already has.
// From then on, the proxy does not revise that placement by itself.
func (s *change) confirmPlacement(ctx context.Context, t *topology.Table) error {
	comment := topology.PlacementCommentOf(t.KeyColumn())
	if t.Settled {
		comment = topology.ParentComment
	}
	if t.PlacementComment == comment || !s.planned().Open(t) && !s.planned().Revocable(t) {
		s.Complete("ALTER TABLE")
		return nil
	}
	return s.Transact(ctx, s.shards, false, func() (string, error) {
		if err := s.EnterAll(); err != nil {
			return "", err
		}
		s.schemaRead = true
		return "ALTER TABLE", s.recordPlacement(ctx, &ddl.PlacementComment{Table: t.TableName, Text: comment})
	})
}

// holdUnlessEmpty begins the hold of a table and its children. A migration that revises the proxy's own choice needs no hold for a table that others do not
// know. An empty table that stays sharded needs none either, as the fence refuses the rows of a stale plan.
func (s *change) holdUnlessEmpty(ctx context.Context, p *ddl.PlacementChange, hold topology.TableHold) error {
	if s.revisesUnknown(p) {
		return nil
	}
	if s.revises(p) && p.To.Kind().ByKey() {
		if empty, err := s.isEmpty(ctx, p.Table, false); err != nil { // lockPlaced refuses an old snapshot
			return err
		} else if empty {
			return s.State().Cluster.MovesNot(ctx, p.Table.TableName)
		}
	}
	if err := s.beginHold(ctx, p.Table.TableName, hold); err != nil {
		return err
	}
	return s.holdAll(ctx, p.Children)
}

// revises reports whether a statement of a migration changes a placement that no user has ordered.
func (s *change) revises(p *ddl.PlacementChange) bool {
	return p.Revokes || p.Runs && s.planned().Levels.ByOwners && (s.planned().Open(p.Table) || s.planned().Revocable(p.Table))
}

// revisesUnknown reports whether a statement revises the proxy's choice for tables that its own transaction has created.
func (s *change) revisesUnknown(p *ddl.PlacementChange) bool {
	return s.revises(p) && !s.committed(p.Table) && !slices.ContainsFunc(p.Children, s.committed)
}
