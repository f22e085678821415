package define

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"shardproxy/router/ddl"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// followReferences makes the tables of keys for new foreign keys, and removes those that nobody needs any more. The result has the new foreign keys,
// which are still to be bound to them.
func (s *change) followReferences(ctx context.Context) ([]globalindex.Reference, error) {
	own := s.own()
	var statements []string
	if t := s.applied.Reshapes; t != nil && s.applied.Owner {
		for keys, parent := range own.KeyParents() {
			if parent.TableName == t.TableName {
				statements = append(statements, globalindex.OwnKeys(keys, parent))
			}
		}
	}
	for _, keys := range own.UnusedKeys() {
		statements = append(statements, globalindex.DropKeys(keys))
	}
	references := globalindex.Unbound(own)
	for i := range references {
		references[i].Loose = s.staysLoose(references[i].Table, references[i].Key)
		statements = append(statements, references[i].MakeKeys())
	}
	if len(statements) == 0 {
		return nil, nil
	}
	return references, s.ChangeSchema(ctx, strings.Join(statements, ";"))
}

// bindReferences redirects foreign keys to their tables of keys. It first fills those tables with the keys to which existing rows refer.
func (s *change) bindReferences(ctx context.Context, references []globalindex.Reference) error {
	if len(references) == 0 {
		return s.followReferrers(ctx, nil)
	}
	var want, bind []string
	var wanting []*topology.Table
	tags := make(map[constraint]topology.Tag)
	for _, r := range references {
		if whole := s.applied.Lifts; whole != nil && slices.Contains(whole.Parts, r.Table.TableName) {
			r.Whole = whole
		}
		if r.Table.TableName != s.created || r.Whole != nil {
			want, wanting = append(want, r.Want()), append(wanting, cmp.Or(r.Whole, r.Table))
		}
		bind = append(bind, r.Bind(r.Loose))
		tags[constraint{cmp.Or(r.Whole, r.Table).TableName, r.Key.Name}] = r.Tag
	}
	if len(want) > 0 {
		if err := s.settleRows(ctx, strings.Join(want, ";"), func(*wire.Error) {}, wanting...); err != nil {
			return err
		}
	}
	if err := s.ChangeSchema(ctx, strings.Join(bind, ";")); err != nil {
		return s.KeysError(err)
	}
	return s.followReferrers(ctx, tags)
}

// bringValidated fills the tables of keys before NOT VALID foreign keys are validated: parents that were missing may have been inserted since.
// It does the same for the rows of a table that is to become a partition.
func (s *change) bringValidated(ctx context.Context, list []ddl.Validated) error {
	if len(list) == 0 {
		return nil
	}
	if err := s.EnterAll(); err != nil {
		return err
	}
	want := make([]string, len(list))
	for i, v := range list {
		r, ok := s.planned().ReferrerOf(v.Table, v.Key)
		if !ok { // an earlier release has left an adoption unfinished
			return wire.Errorf(wire.CodeObjectNotInPrerequisite, "a foreign key of table %v is not ready to be checked across shards", v.Table).
				WithHint("Run shardctl upgrade first.")
		}
		want[i] = globalindex.WantCounterparts(&r, v.Rows)
	}
	if err := s.InvolveAll(ctx); err != nil {
		return err
	}
	if slices.ContainsFunc(list, func(v ddl.Validated) bool { return v.Rows != nil }) { // these are locked
		return s.Settle(ctx, strings.Join(want, ";"), func(*wire.Error) {})
	}
	return s.SettleBesideWrites(ctx, strings.Join(want, ";"))
}

// armPartitions gives new partitions the triggers for foreign keys to tables of keys.
func (s *change) armPartitions() error {
	own := s.own()
	for name, t := range s.changedPart().Now.Tables {
		if was := s.planned().Tables[name]; t.Whole == nil || was != nil && was.Parent == t.Parent {
			continue
		}
		if wholes := own.WithWholes(t); own.Refers(wholes[len(wholes)-1], topology.OnInsert, nil) {
			if err := s.OnShards(globalindex.ArmKeys(t)); err != nil {
				return err
			}
		}
	}
	return nil
}

// freeNames makes a plain foreign key deferrable if a foreign key to a table of keys has the same name. SET CONSTRAINTS applies to all constraints of a name.
func (s *change) freeNames() error {
	own := s.own()
	if !own.HasKeys() {
		return nil
	}
	type name struct{ schema, constraint string }
	bound := make(map[name]bool)
	var plain []string
	for _, keys := range []bool{true, false} {
		for _, t := range own.Tables {
			for i := range t.ForeignKeys {
				f := &t.ForeignKeys[i]
				parent := own.ParentOf(f)
				switch n := (name{t.Schema, f.Name}); {
				case keys != (parent != nil && parent.HoldsKeys()):
				case keys:
					bound[n] = true
				case bound[n] && !f.Deferrable:
					plain = append(plain, "ALTER TABLE "+t.TableName.SQL()+" ALTER CONSTRAINT "+topology.Identifier(f.Name)+" DEFERRABLE")
				}
			}
		}
	}
	slices.Sort(plain)
	return s.OnShards(plain...)
}

// refuseObstacles refuses a change of the schema after which a foreign key that leads to a table of keys would not work.
func (s *change) refuseObstacles() error {
	if !s.own().HasKeys() {
		return nil
	}
	rows, err := s.ReadCatalogs(globalindex.Obstacle)
	if err != nil || len(rows) == 0 {
		return err
	}
	return wire.Errorf(wire.CodeFeatureNotSupported, "%s", rows[0][0]).WithHint("%s", rows[0][1])
}
