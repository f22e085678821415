package router

import (
	"cmp"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/router/sqltree"
)

// targets replaces each target of s by what each gives for it. The target keeps the name that it has in the result.
func (b *finalStepper) targets(s *pg.SelectStmt, each func(*pg.Node) *pg.Node) {
	for i, n := range s.TargetList {
		t := n.GetResTarget()
		name := t.Name
		if name == "" {
			if name = targetName(t.Val); name == noName {
				name = ""
			}
		}
		s.TargetList[i] = pg.MakeResTargetNodeWithNameAndVal(name, each(t.Val), 0)
	}
}

// groupItem replaces the expressions in a member of GROUP BY by what each gives for them.
func (b *finalStepper) groupItem(n *pg.Node, each func(*pg.Node) *pg.Node) *pg.Node {
	if set := n.GetGroupingSet(); set != nil {
		n = proto.Clone(n).(*pg.Node)
		set = n.GetGroupingSet()
		for i, inner := range set.Content {
			set.Content[i] = b.groupItem(inner, each)
		}
		return n
	}
	if ordinal(n) != 0 || b.groupedTarget(n) != nil {
		return n
	}
	return each(n)
}

// groupedTarget gives the target that a name in GROUP BY stands for, nil if it stands for a column of FROM, which comes first.
func (b *finalStepper) groupedTarget(n *pg.Node) *pg.Node {
	name := bareName(n)
	if name == "" {
		return nil
	}
	var found *pg.Node
	for _, t := range b.s.TargetList {
		if t.GetResTarget().GetName() == name {
			found = t.GetResTarget().Val
		}
	}
	_, _, v := b.sc.unqualified(name)
	if found != nil && v == unclear {
		b.refuse("it is not clear whether " + quoteName(name) + " in GROUP BY is a column")
	}
	if v == one {
		return nil
	}
	return found
}

// orders replaces the expressions in ORDER BY and DISTINCT ON of s by what each gives for them. Numbers and names of targets stay. With listed
// the targets are the first columns of the fragment, and names of targets become such columns.
func (b *finalStepper) orders(s *pg.SelectStmt, listed bool, each func(*pg.Node) *pg.Node) {
	item := func(n *pg.Node) *pg.Node {
		if i := ordinal(n); i != 0 {
			b.settledTarget(i - 1)
			return n
		}
		name := bareName(n)
		if name == "" {
			return each(n)
		}
		switch i, shown := b.output(name); {
		case !shown:
			return each(n)
		case listed && i >= 0: // another column of the result may have its name
			return collectedColumn(i)
		}
		return n
	}
	for i, n := range s.SortClause {
		by := proto.Clone(n).(*pg.Node)
		by.GetSortBy().Node = item(by.GetSortBy().Node)
		s.SortClause[i] = by
	}
	if distinctOn(s) {
		for i, n := range s.DistinctClause {
			s.DistinctClause[i] = item(n)
		}
	}
}

// sortedBy returns the expression for which a member of ORDER BY stands, nil if that is not certain.
func (b *finalStepper) sortedBy(n *pg.Node) *pg.Node {
	i, name := ordinal(n), bareName(n)
	if i == 0 && name == "" {
		return n
	}
	targets := b.expandedTargets()
	if i > 0 && i <= len(targets) {
		return targets[i-1].GetResTarget().Val
	}
	for _, target := range targets {
		t := target.GetResTarget()
		switch as := cmp.Or(t.Name, targetName(t.Val)); {
		case i != 0 || as == "":
			return nil
		case as == name:
			return t.Val
		}
	}
	return n
}

// output reports whether name is that of a column of the result, and which target it is, -1 where * stands before it.
func (b *finalStepper) output(name string) (target int, shown bool) {
	unsure, star := false, false
	for i, n := range b.s.TargetList {
		t := n.GetResTarget()
		as := t.Name
		switch {
		case isStar(n):
			star = true
			rows := rowset{}
			b.a.star(t.Val, b.sc, &rows)
			unsure = unsure || rows.open
			for _, c := range rows.columns {
				if unsure = unsure || c.name == ""; c.name == name {
					return -1, true
				}
			}
			continue
		case as == "":
			as = targetName(t.Val)
		}
		if unsure = unsure || as == ""; as == name {
			b.settledTarget(i)
			if star {
				i = -1
			}
			return i, true
		}
	}
	if unsure {
		b.refuse("it is not clear whether " + quoteName(name) + " in ORDER BY is a column of the result")
	}
	return 0, false
}

// expandedTargets returns the targets with columns in the place of *.
func (b *finalStepper) expandedTargets() (list []*pg.Node) {
	for _, t := range b.s.TargetList {
		list = append(list, b.expanded(t)...)
	}
	return list
}

// expanded gives the target itself, or the columns that * stands for.
func (b *finalStepper) expanded(n *pg.Node) []*pg.Node {
	if !isStar(n) {
		return []*pg.Node{n}
	}
	var list []*pg.Node
	fields := sqltree.Names(n.GetResTarget().Val.GetColumnRef().GetFields())
	for _, it := range b.sc.items {
		for _, r := range it.relations {
			if len(fields) > 1 && r.name != fields[0] {
				continue
			}
			if it.open || r.open || len(it.relations) > 1 && len(fields) < 2 || len(fields) > 2 || n.GetResTarget().Val.GetColumnRef() == nil {
				b.refuse("the columns of * are not known")
				return nil
			}
			for _, c := range r.columns {
				if _, _, found := b.sc.qualified("", r.name, c.name); found != one {
					b.refuse("two columns of * have one name")
				}
				list = append(list, pg.MakeResTargetNodeWithVal(exprOf("%s.%s", identifier(r.name), identifier(c.name)), 0))
			}
		}
	}
	if len(list) == 0 {
		b.refuse("the columns of * are not known")
	}
	return list
}

// settledTarget refuses a target by which rows are compared if its value may differ between shards.
func (b *finalStepper) settledTarget(i int) {
	if i >= 0 && i < len(b.s.TargetList) && !b.a.settledEverywhere(b.s.TargetList[i], true) {
		b.refuse("the order depends on what differs between shards")
	}
}
