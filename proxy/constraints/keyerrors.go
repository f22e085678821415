package constraints

import (
	"fmt"
	"slices"
	"strings"

	"shardproxy/proxy/lane"
	"shardproxy/topology"
	"shardproxy/wire"
)

// RestoreKeys changes an error about tables of keys, or about SQL of the proxy's own that uses them, into one about the tables for which they stand.
// dropped is the only table of a DROP TABLE, or "".
func (s *Settler) RestoreKeys(e *wire.Error, dropped string) {
	e.Where, e.Position = "", 0
	e.Detail = strings.ReplaceAll(e.Detail, topology.IndexSchema+".", "")
	if dropped != "" {
		e.Message = strings.Replace(e.Message, "cannot drop desired object(s) because other objects depend on them",
			"cannot drop table "+dropped+" because other objects depend on it", 1)
	}
	s.nameKeyParents(e)
}

// rewordKeys is nameKeyParents for the violation of a foreign key across shards, as COMMIT may give it. It is false for all other errors.
func (s *Settler) rewordKeys(e *wire.Error) bool {
	violated := func(r topology.Referrer) bool { return r.Key.Name == e.Constraint && r.Table.Schema == e.Schema }
	if e.Code != wire.CodeForeignKeyViolation || !slices.ContainsFunc(s.branches.Schema.Current().Referrers(""), violated) {
		return false
	}
	s.nameKeyParents(e)
	return true
}

// nameKeyParents replaces the names of tables of keys in an error by those of their parents.
func (s *Settler) nameKeyParents(e *wire.Error) {
	schema := s.cluster.Snapshot().Schema // the map of the statement may be from before the parent got its name
	if s.tx.Own != nil {
		schema = s.tx.Own.Schema
	}
	for keys, parent := range schema.KeyParents() {
		if strings.HasPrefix(e.Message, "update or delete on table \""+keys+"\"") {
			here := schema.Tables[topology.TableName{Schema: topology.IndexSchema, Name: keys + topology.HereSuffix}]
			e.Detail = withParentColumns(e.Detail, &here.ForeignKeys[0])
		}
		if e.Schema == topology.IndexSchema && e.Table == keys {
			e.Schema, e.Table = parent.Schema, parent.Name
		}
		if keys != parent.Name {
			for _, text := range []*string{&e.Message, &e.Detail} {
				*text = strings.ReplaceAll(*text, "table \""+keys+"\"", "table \""+parent.Name+"\"")
				*text = strings.ReplaceAll(*text, "references \""+keys+"\"", "references \""+parent.Name+"\"")
			}
		}
	}
}

// withParentColumns changes the detail "Key (id)=(…) is still referenced …" of a table of keys, whose columns keep their
// names if those of the parent are renamed. f leads from the keys to the parent.
func withParentColumns(detail string, f *topology.ForeignKey) string {
	list, rest, _ := strings.Cut(detail, ")=(")
	list, ok := strings.CutPrefix(list, "Key (")
	if !ok {
		return detail
	}
	columns := strings.Split(list, ", ")
	for i, c := range columns {
		if at := slices.Index(f.Columns, c); at >= 0 {
			columns[i] = f.To[at]
		}
	}
	return "Key (" + strings.Join(columns, ", ") + ")=(" + rest
}

// OwnError gives the error of a statement of the proxy's own for tables of keys.
func (s *Settler) OwnError(err error) error {
	if e, ok := err.(*lane.ServerError); ok {
		s.RestoreKeys(e.Reported(), "")
	}
	return err
}

// orphanError returns the error for a key without a parent, if PostgreSQL may not see that:
// the child's shard may still have the key from rows that have moved away.
// late says that the foreign key is only checked at the end of the transaction.
func (s *Settler) orphanError(w *wantedKey) (late bool, _ error) {
	if !w.Known {
		return false, nil
	}
	schema := s.branches.Schema.Current()
	for _, r := range schema.Referrers(w.keys) {
		if r.Tag != w.Tag || w.old && r.Key.Unchecked {
			continue
		}
		table, _ := schema.KeyTables(w.keys)
		values, ordered := w.Values(len(table.Columns), s.params.Foreign), make([]string, len(r.Key.To))
		for i, name := range r.Key.To {
			ordered[i] = values[table.ColumnIndex(name)]
		}
		e := wire.Errorf(wire.CodeForeignKeyViolation, "insert or update on table \"%s\" violates foreign key constraint \"%s\"", r.Table.Name, r.Key.Name)
		e.Schema, e.Table, e.Constraint = r.Table.Schema, r.Table.Name, r.Key.Name
		e.Detail = fmt.Sprintf("Key (%s)=(%s) is not present in table \"%s\".",
			strings.Join(r.Key.Columns, ", "), strings.Join(ordered, ", "), schema.KeyParent(r.Key).Name)
		if r.Table.Policies && !w.old { // PostgreSQL hides the values then, but not from the owner who alters the table
			e.Detail = fmt.Sprintf("Key is not present in table \"%s\".", schema.KeyParent(r.Key).Name)
		}
		return r.Key.Late || r.Key.UserDeferrable && s.tx.Defers, e
	}
	return false, nil
}

// rewordDependents changes the error of a DROP whose detail names the foreign key from the keys of a table to the table.
// It names the foreign keys that lead to these keys instead, and reports whether it has changed the error.
func (s *Settler) rewordDependents(e *wire.Error) bool {
	if !strings.Contains(e.Detail, topology.HereSuffix+`" depends on `) {
		return false
	}
	schema := s.branches.Schema.Current()
	var lines []string
	for line := range strings.SplitSeq(e.Detail, "\n") {
		_, rest, _ := strings.Cut(line, " on table "+topology.IndexSchema+`."`)
		keys, object, ok := strings.Cut(rest, topology.HereSuffix+`" depends on `)
		if !ok {
			lines = append(lines, line)
			continue
		}
		from := len(lines)
		for _, t := range schema.Tables {
			for i := range t.ForeignKeys {
				if parent := schema.ParentOf(&t.ForeignKeys[i]); parent != nil && parent.HoldsKeys() && parent.Name == keys {
					lines = append(lines, "constraint "+t.ForeignKeys[i].Name+
						" on table "+strings.TrimPrefix(t.Schema+"."+t.Name, "public.")+" depends on "+object)
				}
			}
		}
		slices.Sort(lines[from:])
	}
	e.Detail = strings.Join(lines, "\n")
	return true
}
