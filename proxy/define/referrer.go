package define

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// followReferrers gives the foreign keys of the changed tables the triggers for their counterparts (topology.Referrer), and removes
// what dropped foreign keys have left.
// counted has the tags of new foreign keys, whose rows have their counterparts already.
func (s *change) followReferrers(ctx context.Context, counted map[constraint]topology.Tag) error {
	before, own, part := cmp.Or(s.referred, s.planned()), s.own(), s.changedPart()
	if !part.Links && s.referred == nil {
		return nil
	}
	s.referred = own
	var arm, want []string
	var wanting []*topology.Table
	tags := make(map[topology.Tag]bool) // of all foreign keys from now on
	kept := make(map[topology.TableName][]string)
	for _, r := range own.Referrers("") {
		changed := part.Now.Tables[r.Table.TableName] != nil
		reshaped := s.applied.Reshapes != nil && s.applied.Reshapes.TableName == r.Table.TableName // it may have another owner, too
		if changed && (r.Tag == 0 || reshaped && s.applied.Rewrites) {
			tag := counted[constraint{r.Table.TableName, r.Key.Name}]
			if tag == 0 && (!reshaped || !s.applied.Rewrites) {
				tag = formerTag(before, &r)
			}
			if r = globalindex.WithTrigger(r, cmp.Or(tag, globalindex.NewTag())); tag == 0 {
				want, wanting = append(want, globalindex.WantCounterparts(&r, nil)), append(wanting, r.Table)
			}
			reshaped = true
		}
		if reshaped {
			arm = append(arm, globalindex.ArmReferrer(&r))
		}
		tags[r.Tag], kept[r.Table.TableName] = true, append(kept[r.Table.TableName], r.Trigger)
	}
	var disarm, forget []string
	for _, was := range before.Referrers("") {
		if name := was.Table.TableName; was.Tag != 0 && !slices.Contains(kept[name], was.Trigger) {
			disarm = append(disarm, globalindex.DisarmReferrers(own.Tables[name], kept[name]))
		}
		if was.Tag != 0 && !tags[was.Tag] {
			forget = append(forget, globalindex.ForgetCounterparts(was.Keys, was.Tag))
		}
	}
	if len(arm)+len(disarm) > 0 {
		if err := s.ChangeSchema(ctx, strings.Join(slices.Concat(slices.Compact(disarm), arm), ";")); err != nil {
			return err
		}
		s.referred = s.own()
	}
	if len(want) > 0 {
		if err := s.settleRows(ctx, strings.Join(want, ";"), func(*wire.Error) {}, wanting...); err != nil {
			return err
		}
	}
	return s.OnShards(forget...)
}

// constraint names a foreign key.
type constraint struct {
	table topology.TableName
	name  string
}

// formerTag returns the tag whose counterparts still fit the rows of r: its columns have got other names, or its table was a partition.
// It is 0 if there is none.
func formerTag(before *topology.Schema, r *topology.Referrer) topology.Tag {
	was, t := before.Tables[r.Table.TableName], r.Table
	if was == nil || was.Kind != t.Kind || was.KeyType != t.KeyType || (was.Colocation == nil) != (t.Colocation == nil) ||
		was.KeyColumn() != t.KeyColumn() && (was.Key != t.Key || t.ColumnIndex(was.KeyColumn()) >= 0) {
		return 0
	}
	for _, whole := range before.WithWholes(was) {
		for i := range whole.ForeignKeys {
			f := &whole.ForeignKeys[i]
			same := whole == was && f.Name == r.Key.Name || whole != was && slices.Equal(f.Columns, r.Key.Columns)
			if former, ok := before.ReferrerOf(whole, f); ok && same && former.Keys == r.Keys {
				return former.Tag
			}
		}
	}
	return 0
}
