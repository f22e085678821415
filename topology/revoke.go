package topology

import "slices"

// Revocable reports whether the proxy has sharded t by a choice of its own, which it may take back.
// The child tables follow t, so they must be such tables, too.
func (s *Schema) Revocable(t *Table) bool {
	own := func(t *Table) bool {
		return s.MayChoose(t.TableName) && t.Parent == (TableName{}) && (t.Chosen() || t.Settled && t.PlacementComment == "" && s.Levels.ByOwners)
	}
	return own(t) && t.Placement() != s.ByRules(t) && !slices.ContainsFunc(s.Children(t), func(child *Table) bool { return !own(child) })
}

// ByRules returns the placement that the rules alone give t.
func (s *Schema) ByRules(t *Table) Placement {
	key, _ := s.Rules.keyOf(t.TableName, fitColumns(t))
	return Placement{Key: key}
}

// Revoked returns a sketch of s after some tables have got their placements ByRules. It tells whether a statement would be refused then.
// No statement may run by it, because it has the global indexes and tables of keys of s.
func (s *Schema) Revoked(tables []*Table) *Schema {
	d := s.Description()
	d.Shown = s.Shown
	next := make(map[TableName]Placement)
	for _, t := range tables {
		to, followers := s.ByRules(t), s.WithParts(t)
		if to.Kind().Replicated() {
			followers = slices.Concat(followers, s.Children(t))
		}
		for _, follower := range followers {
			next[follower.TableName] = to
		}
	}
	for oid, was := range d.Relations {
		to, changes := next[was.TableName]
		if !changes {
			continue
		}
		r := *was
		r.PlacementComment, r.ForeignKeys, r.Fires = PlacementCommentOf(to.Key), slices.Clone(r.ForeignKeys), slices.Clone(r.Fires)
		for i := range r.ForeignKeys {
			r.ForeignKeys[i].Colocation = false
		}
		for i := range r.Fires {
			r.Fires[i].Guarded = true
		}
		d.Relations[oid] = &r
	}
	return NewSchema(d, s.Rules)
}
