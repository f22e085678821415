package interpret

import (
	"fmt"
	"slices"
	"strings"

	"shardproxy/router/script"
	"shardproxy/topology"
	"shardproxy/wire"
)

// knownColumns returns the columns of a result without asking a shard, or nil. They lack modifiers, domains and collations.
func knownColumns(fields []wire.Field) []column {
	columns := make([]column, len(fields))
	for i, f := range fields {
		if columns[i] = (column{f.Name, knownType("", f.Type)}); f.Type == voidOID {
			columns[i].of = voidType
		} else if columns[i].of == nil {
			return nil
		}
	}
	return columns
}

// describe returns the columns of a statement. Unless exact, a domain may appear as its base type, and collations may be missing.
func (c *call) describe(sql string, exact bool) ([]column, error) {
	d, err := c.Describe(sql)
	if err != nil {
		return nil, err
	}
	if exact || slices.ContainsFunc(d.Fields, func(f wire.Field) bool { return f.Type == recordOID }) {
		return c.described(d, script.Probe(sql))
	}
	return c.described(d, "")
}

// described returns the columns of a Description. probe is the script.Probe of its statement, or "".
func (c *call) described(d Description, probe string) ([]column, error) {
	if len(d.Fields) == 0 {
		return []column{}, nil
	}
	var names, uses []string
	for i, f := range d.Fields {
		use := fmt.Sprintf("%d::pg_catalog.oid, %d, 0", f.Type, d.Modifiers[i])
		if names = append(names, fmt.Sprint("c", i)); probe != "" {
			use = fmt.Sprintf("pg_catalog.pg_typeof(c%d), %d, pg_catalog.to_regcollation(pg_catalog.pg_collation_for(c%[1]d::pg_catalog.text))",
				i, d.Modifiers[i])
		}
		uses = append(uses, fmt.Sprintf("(%d, %s, %s)", i, topology.Literal(f.Name), use))
	}
	from, query := "(VALUES "+strings.Join(uses, ", ")+")", "("+probe+") q ("+strings.Join(names, ", ")+")"
	if probe != "" {
		from = "(SELECT) one LEFT JOIN (SELECT * FROM " + query + " OFFSET 0) q ON false, LATERAL " + from
	}
	rows, err := c.Ask(d.Shard, fmt.Sprintf("SELECT"+usesQuery, from))
	if err != nil {
		return nil, c.own(err)
	} else if len(rows) != len(d.Fields) {
		return nil, errNewer("a type")
	}
	columns, err := c.columnsOf(rows)
	for i := 0; i < len(columns) && err == nil; i++ {
		if columns[i].of == anyRecord && probe != "" {
			columns[i].of, err = c.recordIn("SELECT (" + names[i] + ").* FROM " + query)
		}
	}
	return columns, err
}

// recordIn returns the type of the record whose fields a query selects, or anyRecord if PostgreSQL cannot tell them either.
func (c *call) recordIn(query string) (*dataType, error) {
	var d Description
	failed, err := c.attempt(func() (err error) {
		d, err = c.Describe(query)
		if e, ok := err.(*wire.Error); ok && e.Code == wire.CodeInternalError { // a field is a literal without a type
			e.Code = codeDatatypeMismatch
		}
		return err
	})
	if failed != nil || err != nil {
		return anyRecord, err
	}
	fields, err := c.described(d, query)
	return recordOf(fields), err
}

func errNewer(what string) error {
	return wire.Errorf(wire.CodeSerializationFailure, "%s is newer than the snapshot of the transaction", what).WithHint("Run the transaction again.")
}
