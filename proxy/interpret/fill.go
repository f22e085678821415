package interpret

import (
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"shardproxy/router/script"
	"shardproxy/topology"
)

// WithParameters returns a statement with values in the place of its parameters, whose types d has.
func WithParameters(s Session, sql string, d Description, texts []string) (_ string, err error) {
	c, q := &call{Session: s}, script.ReadQuery(sql)
	if q == nil {
		return "", errUnread()
	}
	columns := knownColumns(d.Fields)
	if columns == nil {
		if columns, err = c.described(d, ""); err != nil {
			return "", err
		}
	}
	rows, err := c.valuesOf(columns, [][]string{texts})
	if err != nil {
		return "", err
	}
	filled, err := c.fill(q, numbered(rows[0]), nil)
	return filled.sql, err
}

func errUnread() error {
	return refusal("syntax that the proxy does not know", "Send that statement by itself.")
}

func parameter(i int) string { return "$" + strconv.Itoa(i+1) }

// numbered returns a scope with only the parameters $1, $2 and so on. No other scope lacks an outer one.
func numbered(values []value) *scope {
	in := &scope{variables: map[string]*variable{}}
	for i, v := range values {
		in.add(parameter(i), v)
	}
	return in
}

// filled is a statement with typed constants in the place of its variables. PostgreSQL makes the same of parameters when it plans for their values.
type filled struct {
	sql   string
	types string // of the constants
	kept  []int  // the positions of the names that were left, as an error counts them
}

// fill fills a query. The Refs with the indexes in kept stay.
func (c *call) fill(q *script.Query, in *scope, kept []int) (f filled, err error) {
	var b strings.Builder
	var open []script.Ref // their columns still need a heading
	from := 0
	copyTo := func(end int) {
		for ; len(open) > 0 && open[len(open)-1].ColumnEnd <= end; open = open[:len(open)-1] {
			ref := open[len(open)-1]
			b.WriteString(q.SQL[from:ref.ColumnEnd] + " AS " + topology.Identifier(ref.Heading))
			from = ref.ColumnEnd
		}
		b.WriteString(q.SQL[from:end])
		from = end
	}
	for i, ref := range q.Refs {
		copyTo(ref.Start)
		if v, rest := in.find(ref.Names); slices.Contains(kept, i) {
			f.kept = append(f.kept, 1+utf8.RuneCountInString(b.String()))
		} else if v != nil && len(rest) < 2 {
			text, err := c.constants(q, ref, v, rest)
			if err != nil {
				return f, err
			}
			b.WriteString(text)
			if from, f.types = ref.End, f.types+v.of.shape; ref.Heading != "" && ref.Heading != "*" {
				open = append(open, ref)
			}
		}
	}
	copyTo(len(q.SQL))
	f.sql = b.String()
	return f, nil
}

// constants returns the SQL that replaces a variable.
func (c *call) constants(q *script.Query, ref script.Ref, v *variable, rest []string) (string, error) {
	read, err := c.read(v, rest)
	if err == nil {
		read, err = c.readable(read)
	}
	switch {
	case err != nil:
		return "", err
	case len(rest) == 0 || rest[0] != "*" || !ref.Expands:
		return constant(q, read), nil
	case read.of.isRecord():
		return "", raised("42809", "record type has not been registered")
	}
	var list []string
	for i, field := range read.fields() {
		if list = append(list, constant(q, field)); ref.Heading != "" {
			list[i] += " AS " + topology.Identifier(read.of.fields[i].name)
		}
	}
	return strings.Join(list, ", "), nil
}

// constant writes a value for a query. The planner reads no shard key behind a modifier or a collation, so these stand only where they may count.
func constant(q *script.Query, v value) string {
	if len(q.Relations) > 0 && q.Command != "" && v.of.declared != v.of.name {
		v.of = v.of.with(v.of.name, v.of.collation)
	}
	if v.of.declared == "pg_catalog.bpchar" { // the parser library would write that name as char, which means char(1)
		v.of = v.of.with("bpchar", v.of.collation)
	}
	if q.Collates || v.of.collation.loose {
		return "(" + v.collated() + ")"
	}
	return "(" + v.sql() + ")"
}

// columnsIn returns the indexes of the Refs that are columns, although a variable has their name. A shard parses the statement until it misses no name.
func (c *call) columnsIn(q *script.Query, in *scope) ([]int, error) {
	kept, known := c.known().columns[q]
	if known || in.outer == nil {
		return kept, nil
	}
	for _, name := range q.Arbiters {
		if v, _ := in.find([]string{name}); v != nil && c.conflicts == "error" {
			return nil, errAmbiguous(name)
		} else if v != nil && c.conflicts == "use_variable" {
			return nil, raised("42P10", "there is no unique or exclusion constraint matching the ON CONFLICT specification")
		}
	}
	for i, ref := range q.Refs {
		name := ref.Names[0]
		has := func(relation topology.TableName) bool { return c.MayHaveColumn(relation, name) }
		if v, _ := in.find(ref.Names); v != nil && name[0] != '$' && c.conflicts != "use_variable" &&
			(q.MayName(name) || q.Opaque || len(ref.Names) == 1 && slices.ContainsFunc(q.Relations, has)) {
			kept = append(kept, i)
		}
	}
	for len(kept) > 0 {
		f, err := c.fill(q, in, kept)
		if err != nil {
			return nil, err
		}
		missed, err := c.attempt(func() error { return c.parse(f.sql) })
		if err != nil {
			return nil, err
		} else if missed == nil {
			break
		}
		i := slices.Index(f.kept, missed.Position)
		if i < 0 || missed.Code != codeUndefinedColumn && missed.Code != codeUndefinedTable {
			return nil, missed
		}
		kept = slices.Delete(kept, i, i+1)
	}
	if len(kept) > 0 && c.conflicts == "error" {
		return nil, errAmbiguous(strings.Join(q.Refs[kept[0]].Names, "."))
	}
	c.known().columns[q] = kept
	return kept, nil
}

func (c *call) parse(sql string) error {
	_, err := c.Describe(sql)
	return err
}

func errAmbiguous(name string) error {
	return raised("42702", `column reference "%s" is ambiguous`, name).WithDetail("It could refer to either a PL/pgSQL variable or a table column.")
}

// checkFields refuses a query for which a field of a record has had another type before. PL/pgSQL then fails if it still has the plan.
func (c *call) checkFields(q *script.Query, in *scope) error {
	for i, ref := range q.Refs {
		v, rest := in.find(ref.Names)
		if v == nil || !v.record || len(rest) != 1 || in.outer == nil {
			continue
		}
		if j := slices.IndexFunc(v.of.fields, func(c column) bool { return c.name == rest[0] }); j >= 0 {
			is := v.of.fields[j].of.name
			if was, known := c.known().fields[&q.Refs[i]]; known && was != is {
				return refusal("a field of a record that changes its type between two runs of a statement", "Cast the column where it is selected.")
			}
			c.known().fields[&q.Refs[i]] = is
		}
	}
	return nil
}
