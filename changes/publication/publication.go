// Package publication reads the publications of a database as the SQL that makes them, so that shards can be compared and made equal.
package publication

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"shardproxy/topology"
	"shardproxy/topology/fingerprint"
	"shardproxy/topology/inspect"
)

// Publication is one publication of a user. Equal publications have equal values, whatever the settings of the sessions are.
type Publication struct {
	Create string // CREATE PUBLICATION
	Owner  string // quoted for SQL
}

// Set has the publications of a database by name.
type Set map[string]Publication

// readSQL has two placeholders for the clauses that PostgreSQL 14 lacks.
const readSQL = fingerprint.StableTexts + `
SELECT pubname, pubowner::regrole, concat('CREATE PUBLICATION ', quote_ident(pubname),
	' FOR ' || nullif(concat_ws(', ', CASE WHEN puballtables THEN 'ALL TABLES' END,
		(SELECT 'TABLE ' || string_agg(concat('ONLY ', r.prrelid::regclass %s), ', ' ORDER BY r.prrelid::regclass::text COLLATE "C")
			FROM pg_publication_rel r WHERE r.prpubid = p.oid) %s), ''),
	' WITH (publish = ''', concat_ws(', ', CASE WHEN pubinsert THEN 'insert' END, CASE WHEN pubupdate THEN 'update' END,
		CASE WHEN pubdelete THEN 'delete' END, CASE WHEN pubtruncate THEN 'truncate' END), '''',
	CASE WHEN pubviaroot THEN ', publish_via_partition_root = true' END,
	CASE WHEN to_jsonb(p)->>'pubgencols' = 's' THEN ', publish_generated_columns = stored' END, ')')
FROM pg_publication p WHERE NOT starts_with(pubname, 'shardproxy_')`

const (
	filtersSQL = `, (SELECT ' (' || string_agg(quote_ident(attname), ', ' ORDER BY attnum) || ')'` +
		` FROM pg_attribute WHERE attrelid = r.prrelid AND attnum = ANY (r.prattrs)),
		' WHERE (' || pg_get_expr(r.prqual, r.prrelid) || ')'`
	schemasSQL = `, (SELECT 'TABLES IN SCHEMA ' || string_agg(pnnspid::regnamespace::text, ', ' ORDER BY pnnspid::regnamespace::text COLLATE "C")
		FROM pg_publication_namespace WHERE pnpubid = p.oid)`
)

// Read returns the publications of a database, without those of moves.
func Read(ctx context.Context, query inspect.Query) (Set, error) {
	rows, err := query(ctx, "SELECT pg_catalog.to_regclass('pg_catalog.pg_publication_namespace') IS NULL")
	if err == nil && rows[0][0] == "t" {
		rows, err = query(ctx, fmt.Sprintf(readSQL, "", ""))
	} else if err == nil {
		rows, err = query(ctx, fmt.Sprintf(readSQL, filtersSQL, schemasSQL))
	}
	if err != nil {
		return nil, fmt.Errorf("reading the publications: %w", err)
	}
	set := make(Set, len(rows))
	for _, row := range rows {
		set[row[0]] = Publication{Owner: row[1], Create: row[2]}
	}
	return set, nil
}

// Difference is a publication that differs from the wanted one.
type Difference struct {
	Name string
	SQL  string // the statements that remove the difference
}

// Differences returns what must be done so that s becomes want, by name.
func (s Set) Differences(want Set) (list []Difference) {
	all := Set{}
	maps.Copy(all, s)
	maps.Copy(all, want)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		is, wanted := s[name], want[name]
		drop, own := "DROP PUBLICATION "+topology.Identifier(name), "ALTER PUBLICATION "+topology.Identifier(name)+" OWNER TO "+wanted.Owner
		switch {
		case is == wanted:
		case wanted.Create == "":
			list = append(list, Difference{name, drop})
		case is.Create == wanted.Create:
			list = append(list, Difference{name, own})
		case is.Create == "":
			list = append(list, Difference{name, wanted.Create + "; " + own})
		default:
			list = append(list, Difference{name, drop + "; " + wanted.Create + "; " + own})
		}
	}
	return list
}
