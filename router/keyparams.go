package router

import "slices"

// KeyParams gives the numbers of the parameters, from 1 and ascending, that say on which shards the statement runs.
func (r *Routing) KeyParams() []int {
	var list []int
	for _, set := range r.sources() {
		for i := range set {
			if set[i].origin == fromParam || set[i].origin == fromArrayParam {
				list = append(list, int(set[i].index)+1)
			}
		}
	}
	for _, l := range r.lookups {
		for _, q := range l.hashed {
			if q != nil {
				for _, i := range q.params {
					list = append(list, i+1)
				}
			}
		}
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// oneKey reports whether the statement has one key, which no value can make several.
func (r *Routing) oneKey() bool { return len(r.keys) == 1 && !r.keys[0].many() }

// sources gives all constants that decide where the statement runs.
func (r *Routing) sources() []keySet {
	list := append(slices.Clone(r.keys), r.rows)
	for _, l := range r.lookups {
		list = append(list, l.values...)
	}
	for _, m := range r.meetings {
		list = append(list, keySet{m.own})
		for _, l := range m.lookups {
			list = append(list, l.values...)
		}
	}
	return list
}
