package define

import (
	"context"
	"slices"

	"shardproxy/router/ddl"
	"shardproxy/topology"
	"shardproxy/wire"
)

// followExclusions gives tables the placements that their new exclusion constraints need: see topology.Exclusion.
func (s *change) followExclusions(ctx context.Context) error {
	var loose []topology.TableName
	for name, t := range s.changedPart().Now.Tables {
		if e := t.LooseExclusion(t.Placement()); e != nil && name.Schema != topology.IndexSchema && !s.wasLoose(t, e) {
			loose = append(loose, name)
		}
	}
	slices.SortFunc(loose, func(a, b topology.TableName) int { // a partitioned table takes its partitions along
		return len(s.own().Tables[b].Parts) - len(s.own().Tables[a].Parts)
	})
	for _, name := range loose {
		t := s.own().Tables[name]
		if e := t.LooseExclusion(t.Placement()); e != nil {
			if err := s.placeForExclusion(ctx, t, e); err != nil {
				return err
			}
		}
	}
	return nil
}

// wasLoose reports whether, before the statement, a constraint was already enforced only within each shard.
// Earlier versions allowed that, and such a table goes on working.
func (s *change) wasLoose(t *topology.Table, e *topology.Exclusion) bool {
	for _, was := range s.before.Tables {
		old := was.LooseExclusion(was.Placement())
		if old != nil && (old.OID == e.OID || was.TableName == t.TableName && old.Name == e.Name || was.TableName == t.Parent) {
			return true
		}
	}
	return false
}

func (s *change) placeForExclusion(ctx context.Context, t *topology.Table, e *topology.Exclusion) error {
	own, to := s.own(), t.PlacementForExclusions()
	ordered := !own.MayChoose(t.TableName) || t.PlacementComment != "" && !t.Chosen()
	if ordered || t.InFamily() && !t.Partitioned || t.Whole != nil || len(own.Children(t)) > 0 || s.applied.Extends != nil {
		return errLooseExclusion(t, t.Placement())
	}
	if s.committed(t) {
		if !s.ReadsCommitted() {
			return errLooseExclusion(t, t.Placement())
		}
		if err := s.beginHold(ctx, t.TableName, topology.HoldAll); err != nil {
			return err
		}
	}
	if err := s.placeAs(ctx, t.TableName, to, topology.PlacementCommentOf(to.Key)); err != nil {
		return err
	}
	if create := s.applied.Create; create != nil && create.Name == t.TableName {
		s.noticeSent = true
	}
	s.Notice("for the constraint \"" + e.Name + "\" to hold, " + ddl.ChoiceNotice(s.own(), s.own().Tables[t.TableName]))
	return nil
}

// errLooseExclusion returns the refusal of a placement with which an exclusion constraint would hold on each shard only, or nil.
func errLooseExclusion(t *topology.Table, p topology.Placement) error {
	e := t.LooseExclusion(p)
	if e == nil {
		return nil
	}
	return wire.Errorf(wire.CodeFeatureNotSupported, "the constraint \"%s\" would hold on each shard only: it does not compare the shard key \"%s\" by =",
		e.Name, p.Key+p.Parent).
		WithHint("Add the shard key to the constraint, or give the table this placement first: %s", t.PlacementForExclusions().AlterTable(t.SQL()))
}
