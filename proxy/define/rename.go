package define

import (
	"context"

	"shardproxy/router/ddl"
	"shardproxy/topology"
)

// inherited returns the placement that a table gets with its new name, and its placement comment: see topology.Schema.Inherited.
// ok is false if it stays where it is.
func (s *change) inherited(t *topology.Table, name topology.TableName) (to topology.Placement, comment string, ok bool) {
	schema := s.planned()
	if t.Schema == topology.PlaceSchema || t.InFamily() || t.InParts() || t.Stored || t.Problem != "" ||
		t.PlacementComment != "" && !t.Chosen() && !schema.Undecided(t) {
		return to, "", false
	}
	renamed := *t
	renamed.TableName = name
	return schema.Inherited(&renamed, t.TableName, s.State().Cluster.Snapshot().Schema)
}

// renameAndPlace runs a statement that renames a table, and then gives the table the placement of that name. No proxy has to hold its statements: one that was
// planned for the old name fails, and one for the new name expects just that placement.
func (s *change) renameAndPlace(ctx context.Context, to topology.Placement, comment string) error {
	name := s.t.DDL.Renames
	return s.Transact(ctx, s.shards, false, func() (string, error) {
		tag, err := s.apply(ctx)
		if err != nil {
			return "", err
		}
		own := s.own()
		t := own.Tables[name]
		if t == nil || t.Placement() == to {
			return tag, nil
		}
		free, err := s.mayPlace(t)
		if err != nil {
			return "", err
		}
		if why := s.keepsPlacement(ctx, t, to, free); why != "" {
			s.Notice("the rows of \"" + name.Name + "\" stay where they are, as " + why + "; to change that: " + to.AlterTable(t.SQL()))
			return tag, nil
		}
		if err := s.placeAs(ctx, name, to, comment); err != nil {
			return "", err
		}
		s.Notice(ddl.ChoiceNotice(s.own(), s.own().Tables[name]))
		return tag, nil
	})
}

// keepsPlacement says why a table that has just been renamed cannot get another placement, "" if it can. free is the result of mayPlace.
func (s *change) keepsPlacement(ctx context.Context, t *topology.Table, to topology.Placement, free bool) string {
	own := s.own()
	switch {
	case !free:
		return "a materialized view or a policy needs all of them"
	case t.LooseExclusion(to) != nil:
		return "an exclusion constraint needs them there"
	case t.Policies:
		return "the table has row level security"
	case len(own.Children(t)) > 0:
		return "it has child tables"
	case to.Parent != "" && own.ColocationKey(t, to.Parent) == nil:
		return "it has no parent"
	case to.Kind().OnFirstShard() && len(own.Referring([]*topology.Table{t})) > 1:
		return "other tables refer to it"
	case !s.ReadsCommitted():
		return "this transaction is not READ COMMITTED"
	case s.State().Cluster.MovesNot(ctx, t.TableName) != nil:
		return "key ranges move"
	}
	return ""
}
