package inspect

import (
	"strconv"
	"strings"

	"shardproxy/topology"
)

// TemporariesSQL returns a session's temporary objects, for Temporaries. It finds them by the dependencies on their schema, because the server has no index on
// the schema of relations.
const TemporariesSQL = `
	SELECT d.objid, coalesce(c.relname, p.proname, ''), ` +
	`coalesce(c.relkind::pg_catalog.text, CASE WHEN p.prokind IN ('f', 'p') THEN 'function' ELSE 'other' END),
	       CASE WHEN p.prokind IN ('f', 'p') THEN pg_catalog.pg_get_functiondef(p.oid) END,
	       (SELECT pg_catalog.json_agg(pg_catalog.json_build_object('Name', a.attname, 'Type', a.atttypid::pg_catalog.int8, ` +
	`'NotNull', a.attnotnull, 'Generated', a.attgenerated <> '',
			'Own', a.attidentity <> '' OR pg_catalog.pg_get_expr(d.adbin, d.adrelid) LIKE '%nextval(%', 'Draws', s.name) ORDER BY a.attnum)
		FROM pg_catalog.pg_attribute a LEFT JOIN pg_catalog.pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum AND a.attgenerated = ''
		LEFT JOIN LATERAL (
			SELECT pg_catalog.max('"' || pg_catalog.replace(n.nspname, '"', '""') || '"."' || pg_catalog.replace(q.relname, '"', '""') || '"') AS name
			FROM pg_catalog.pg_depend x JOIN pg_catalog.pg_class q ON q.oid = x.refobjid AND q.relkind = 'S'` +
	` AND q.relpersistence <> 't' JOIN pg_catalog.pg_namespace n ON n.oid = q.relnamespace
			WHERE x.classid = 'pg_catalog.pg_attrdef'::pg_catalog.regclass AND x.objid = d.oid` +
	` AND x.refclassid = 'pg_catalog.pg_class'::pg_catalog.regclass) s ON d.oid IS NOT NULL
		WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped AND c.relkind IN ('r', 'p', 'v')),
	       (SELECT pg_catalog.json_agg(a.attname ORDER BY k.at)` +
	` FROM pg_catalog.pg_index i, pg_catalog.generate_series(0, i.indnkeyatts - 1) k(at), pg_catalog.pg_attribute a
		WHERE i.indrelid = c.oid AND i.indisprimary AND a.attrelid = c.oid AND a.attnum = i.indkey[k.at]),
	       (SELECT pg_catalog.json_agg(x.relname ORDER BY x.relname) FROM pg_catalog.pg_index i` +
	` JOIN pg_catalog.pg_class x ON x.oid = i.indexrelid WHERE i.indrelid = c.oid),
	       EXISTS (SELECT FROM pg_catalog.pg_constraint k WHERE k.conrelid = c.oid AND (k.condeferrable OR k.contype = 'f')),
	       EXISTS (SELECT FROM pg_catalog.pg_trigger t WHERE t.tgrelid = c.oid AND NOT t.tgisinternal)
	FROM pg_catalog.pg_depend d
	LEFT JOIN pg_catalog.pg_class c ON c.oid = d.objid AND d.classid = 'pg_catalog.pg_class'::pg_catalog.regclass
	LEFT JOIN pg_catalog.pg_proc p ON p.oid = d.objid AND d.classid = 'pg_catalog.pg_proc'::pg_catalog.regclass
	WHERE d.refclassid = 'pg_catalog.pg_namespace'::pg_catalog.regclass AND d.refobjid = pg_catalog.pg_my_temp_schema()
		AND pg_catalog.starts_with(c.relname, '` + topology.RowsTablePrefix + `') IS NOT TRUE
	ORDER BY 2, 4`

// TemporaryViewsSQL has statements for one transaction. The second one returns the names and definitions of a session's temporary views. In the definitions,
// other tables have their schema in front.
var TemporaryViewsSQL = []string{
	"SELECT pg_catalog.set_config('shardproxy.path', pg_catalog.current_setting('search_path'), true), " +
		"pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true)",
	"SELECT c.relname, pg_catalog.pg_get_viewdef(c.oid) FROM pg_catalog.pg_class c WHERE c.relkind = 'v'" +
		" AND c.relnamespace = pg_catalog.pg_my_temp_schema() ORDER BY 1",
	"SELECT pg_catalog.set_config('search_path', pg_catalog.current_setting('shardproxy.path'), true)",
}

// Temporaries reads the rows of TemporariesSQL. It returns nil if there are no objects. oids are the OIDs of the objects.
func Temporaries(rows [][]string) (t *topology.Temporaries, oids []uint32, err error) {
	if len(rows) == 0 {
		return nil, nil, nil
	}
	t = &topology.Temporaries{Objects: make(map[string]*topology.Table, len(rows))}
	var text strings.Builder
	for _, row := range rows {
		f, err := newFields(row, 9)
		if err != nil {
			return nil, nil, err
		}
		oids = append(oids, f.oid())
		for _, value := range f.row {
			text.WriteString(strconv.Itoa(len(value)) + " " + value)
		}
		o := &topology.Table{TableName: topology.TableName{Schema: topology.TemporarySchema, Name: f.text()}, Kind: topology.Temporary, Key: -1}
		kind, definition := f.text(), f.text()
		switch kind {
		case "function":
			t.Routines = append(t.Routines, topology.TemporaryRoutine{Name: o.Name, Definition: definition})
			continue
		case "r", "p":
		case "S":
			o.Kind, o.Sequence = topology.Other, true
		case "v":
			o.Kind = topology.View
		default: // a type: the definition of a temporary type does not matter to the router
			continue
		}
		var columns []struct {
			Name, Draws             string
			Type                    uint32
			NotNull, Generated, Own bool
		}
		var indexes []string
		f.json(&columns, &o.Primary, &indexes)
		t.Late = f.bool() || t.Late
		o.Triggers = f.bool()
		if f.err != nil {
			return nil, nil, f.err
		}
		for _, c := range columns {
			o.Columns = append(o.Columns,
				topology.Column{Name: c.Name, Type: c.Type, NotNull: c.NotNull, Generated: c.Generated, Sequence: c.Draws != "", Draws: c.Draws})
			o.Numbered = o.Numbered || c.Own && c.Draws == ""
		}
		t.Objects[o.Name] = o
		for _, name := range indexes {
			t.Objects[name] = &topology.Table{TableName: topology.TableName{Schema: topology.TemporarySchema, Name: name}, Kind: topology.Other, Key: -1}
		}
	}
	t.Text = text.String()
	return t, oids, nil
}
