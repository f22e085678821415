package dispatch

import (
	"context"
	"maps"
	"slices"
	"strings"

	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/shard/fence"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Other rows may refer to the shard key that an UPDATE changes, as posts.user_id does to users.id. Then each row is updated on its old shard, where PostgreSQL does
// what the foreign keys say. After that, the row and all that have got its new key go to their new shard. To them nothing more happens on the way.

// followers gives the tables for cascade, nil if no row leaves its shard or cascade cannot run the statement.
func (s *Writer) followers(l *session.Lane, table *topology.Table, sources []*found) ([]globalindex.Guest, error) {
	leaves := false
	for _, f := range sources {
		for _, to := range f.owners {
			if to != f.lane.Shard && (s.HasCopies(to) || s.HasCopies(f.lane.Shard)) { // cascade would take a copy with the new key for a row
				return nil, nil
			}
			leaves = leaves || to != f.lane.Shard
		}
	}
	schema := s.Stmt.Snap.Schema
	if !leaves || table.Home != nil || !keyReferred(schema, table) {
		return nil, nil
	}
	list := globalindex.Followers(schema, table)
	var may []string
	for i, g := range list {
		if !travels(schema, g.Table, list[:i]) {
			return nil, nil
		}
		if s.marksAnew(g) {
			continue
		}
		oid := "pg_catalog.to_regclass(" + topology.Literal(g.Table.SQL()) + ")::pg_catalog.oid"
		may = append(may, "NOT pg_catalog.row_security_active("+oid+")")
		for _, right := range []string{"SELECT", "INSERT", "UPDATE", "DELETE"} {
			may = append(may, "pg_catalog.has_table_privilege("+oid+", '"+right+"')")
		}
	}
	rows, err := s.Answers.Run(l, "SELECT "+strings.Join(may, " AND "))
	if err != nil || rows[0][0] == "f" { // NULL: a table is gone, as lockMoved will find
		return nil, err
	}
	return list, s.lockMoved(l, table, list)
}

// keyReferred reports whether a foreign key leads to the shard key of a table.
func keyReferred(schema *topology.Schema, table *topology.Table) bool {
	leads := func(f topology.ForeignKey) bool {
		return schema.ParentOf(&f) == table && slices.Contains(f.To, table.KeyColumn())
	}
	for _, t := range schema.Tables {
		if slices.ContainsFunc(t.ForeignKeys, leads) {
			return true
		}
	}
	return false
}

// travels reports whether rows of t can be deleted on one shard and inserted on another one without any effect, behind those of some other tables. Their foreign
// keys must hold on both shards.
func travels(schema *topology.Schema, t *topology.Table, before []globalindex.Guest) bool {
	if t.Triggers || t.Parent != (topology.TableName{}) || len(t.Parts) > 0 && !t.Partitioned {
		return false
	}
	stays := func(f topology.ForeignKey) bool {
		parent := schema.ParentOf(&f)
		return parent == nil || schema.Strays(t, &f) || parent.Kind == topology.Sharded && (parent != t || len(before) == 0) &&
			!slices.ContainsFunc(before, func(g globalindex.Guest) bool { return g.Table == parent })
	}
	return !slices.ContainsFunc(schema.WithParts(t), func(t *topology.Table) bool { return slices.ContainsFunc(t.ForeignKeys, stays) })
}

// cascade updates the rows that were found, and then brings them and their followers to their new shards. It gives the command tag.
func (s *Writer) cascade(ctx context.Context, w *Finishing, r *router.Rekey, sources []*found, followers []globalindex.Guest) (string, error) {
	_, formats := w.client()
	var updates []Part
	leave := make([]map[topology.ShardID]*session.PulledRows, len(sources)) // the new keys, by their shard
	lanes := make(map[topology.ShardID]*session.Lane)
	for i, f := range sources {
		if f.Rows == 0 {
			continue
		}
		var places session.PulledRows
		leave[i], lanes[f.lane.Shard] = make(map[topology.ShardID]*session.PulledRows), nil
		for _, to := range f.owners {
			places.Append(session.Element(&f.Columns[2]), session.Element(&f.Columns[3]))
			if key := session.Element(&f.Columns[1]); to != f.lane.Shard {
				if leave[i][to] == nil {
					leave[i][to], lanes[to] = new(session.PulledRows), nil
				}
				leave[i][to].Append(key)
			}
		}
		p, err := s.finisher.ownPart(w, f.lane.Shard, r.Update, places.Arrays(2), formats)
		if err != nil {
			return "", err
		}
		updates = append(updates, p)
	}
	if err := s.passFences(ctx, r.Table, lanes); err != nil {
		return "", err
	}
	given := s.Client.Given()
	if w.heads() {
		s.Client.Write(w.Answer)
	}
	tag, err := s.several.scatter(ctx, updates, true, false)
	if err == nil {
		err = s.several.OnBegun("SET LOCAL " + fence.MoveSetting + " = 'copy'")
	}
	for i := 0; i < len(sources) && err == nil; i++ {
		err = s.sendOff(w, sources[i].lane, lanes, leave[i], followers)
	}
	if err != nil {
		if err != session.ErrSent { // else the client has the error by now
			s.Client.TakeBack(given)
		}
		return "", err
	}
	return tag, s.several.OnBegun("SET LOCAL " + fence.MoveSetting + " = ''")
}

// passFences fills in the lanes of some shards, and has their fences let rows pass that the shard does not own. A write of no row shows first that the map of the
// session is not stale. Triggers still tell of entries and keys.
func (s *Writer) passFences(ctx context.Context, table *topology.Table, lanes map[topology.ShardID]*session.Lane) error {
	for _, shard := range slices.Sorted(maps.Keys(lanes)) {
		l, err := s.Backends.Lane(ctx, shard)
		if err != nil {
			return err
		}
		lanes[shard] = l
		l.Writes(router.Keys{})
		s.Answers.Ask(l, s.Cluster.Schema.Statement("DELETE FROM ONLY "+table.SQL()+" WHERE false"), session.BindNothing)
		if err := s.Answers.Receive(l); err != nil {
			return err
		}
	}
	return s.several.OnBegun("SET LOCAL " + fence.MoveSetting + " = 'keys'")
}

// sendOff brings the rows with some new keys from one shard to the shards of these keys.
func (s *Writer) sendOff(w *Finishing, from *session.Lane, lanes map[topology.ShardID]*session.Lane, keys map[topology.ShardID]*session.PulledRows, followers []globalindex.Guest) error {
	for _, to := range slices.Sorted(maps.Keys(keys)) {
		want := keys[to].Rows
		rows, err := s.carryFrom(w, from, lanes[to], followers, keys[to].Arrays(1))
		if err != nil {
			return err
		}
		if rows != want {
			return wire.Errorf(wire.CodeFeatureNotSupported, "a row of \"%s\" to which others may refer cannot get a shard key that is NULL, or that its column rounds", followers[0].Table.Name).
				WithHint("Give the key as the column stores it.")
		}
	}
	return nil
}
