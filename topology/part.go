package topology

// Part has only those tables of a schema that a transaction has changed. After a statement that changes the schema, the proxy looks there for what is left to
// do, such as a global index to make. So the time for that depends on the number of changed tables, not on that of all tables.
type Part struct {
	InForce, Now *Schema // before and after the changes: the changed tables, their parent tables, and the entries of both
	Links        bool    // foreign keys were changed, or may now have to lead to another table: look at all tables for them
}

// Part returns what a transaction has changed: s is the schema as the transaction sees it, and before is s from before the last statement.
// If s was not made from the schema in force, Part has all tables.
func (s *Schema) Part(inForce, before *Schema) Part {
	if !s.Follows(inForce) {
		return Part{inForce, s, true}
	}
	p := Part{inForce.among(s.touched), s.among(s.touched), false}
	for _, name := range s.touched {
		was, now := before.Tables[name], s.Tables[name]
		for _, t := range []*Table{was, now} {
			p.Links = p.Links || t != nil && len(t.ForeignKeys) > 0
		}
		p.Links = p.Links || was != nil && now != nil && (was.Kind != now.Kind || was.KeyColumn() != now.KeyColumn() || was.Colocation != now.Colocation)
		if was != nil {
			for i := range was.Uniques { // the index may be gone, while the table of its entries is still there
				s.addEntries(p.Now, was, &was.Uniques[i])
			}
		}
	}
	return p
}

// among returns s with only these tables, their parent tables, and the tables of entries for the unique indexes of all of them.
func (s *Schema) among(names []TableName) *Schema {
	part := *s
	part.Tables = make(map[TableName]*Table, len(names))
	for _, name := range names {
		for t := s.Tables[name]; t != nil && part.Tables[t.TableName] == nil; {
			part.Tables[t.TableName] = t
			for i := range t.Uniques {
				s.addEntries(&part, t, &t.Uniques[i])
			}
			if t.Colocation == nil {
				break
			}
			t = s.Tables[t.Colocation.Table]
		}
	}
	return &part
}

func (s *Schema) addEntries(to *Schema, t *Table, u *Unique) {
	name := EntriesName(t.Schema, u.Name)
	if e := s.Tables[name]; e != nil {
		to.Tables[name] = e
	}
}
