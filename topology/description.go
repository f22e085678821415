package topology

import "maps"

// Description returns what s was made of. Each table has a placement comment there, so NewSchema gives the tables the same placements without any rule.
// The caller must not change the result.
func (s *Schema) Description() Description {
	d := Description{Relations: maps.Clone(s.relations), Functions: s.Functions, Operators: s.Operators, Mode: s.Mode, Levels: s.Levels}
	for oid, r := range d.Relations {
		if t := s.Tables[r.TableName]; t != nil && t.Placed() && t.Schema != IndexSchema && t.Problem == "" && !t.Settled {
			commented := *r
			commented.PlacementComment = PlacementCommentOf(t.ruleKey())
			d.Relations[oid] = &commented
		}
	}
	return d
}
