package place

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"shardproxy/topology"
)

// state is what Apply knows of the tables of a cluster.
type state struct {
	cluster *Cluster
	tables  map[topology.TableName]*outline
}

// outline is what stateSQL says of a table.
type outline struct {
	topology.TableName
	Part      bool // it is a partition, or inherits
	SparesIDs bool // it has shardproxy.id_entries = off
	Columns   []string
	Parents   []reference
}

// reference is a foreign key. Column is its first column.
type reference struct {
	topology.TableName
	Column string
}

// stateSQL gives an outline of each table. With ONLY, the proxy shows its own triggers too.
const stateSQL = `SELECT json_build_object('Schema', n.nspname, 'Name', c.relname, 'Part', EXISTS (SELECT FROM pg_inherits WHERE inhrelid = c.oid),
	'SparesIDs', EXISTS (SELECT FROM ONLY pg_trigger g WHERE g.tgrelid = c.oid AND g.tgname = '` + topology.SpareTrigger + `'),
	'Columns', (SELECT json_agg(attname) FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped), 'Parents', f.parents)
	FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
	LEFT JOIN (SELECT k.conrelid, json_agg(json_build_object('Schema', pn.nspname, 'Name', p.relname, 'Column', a.attname) ORDER BY k.conname) AS parents
		FROM pg_constraint k JOIN pg_class p ON p.oid = k.confrelid JOIN pg_namespace pn ON pn.oid = p.relnamespace` +
	` JOIN pg_attribute a ON a.attrelid = k.conrelid AND a.attnum = k.conkey[1]
		WHERE k.contype = 'f' AND k.conparentid = 0 GROUP BY k.conrelid) f ON f.conrelid = c.oid
	WHERE c.relkind IN ('r', 'p') AND c.relpersistence <> 't' AND n.nspname NOT IN ('pg_catalog', 'information_schema', '` + topology.PlaceSchema + `')`

func readState(ctx context.Context, c conn, cluster func() (*Cluster, error)) (s *state, err error) {
	s = &state{tables: make(map[topology.TableName]*outline)}
	err = c.each(ctx, stateSQL, func(values [][]byte) error {
		t := new(outline)
		err := json.Unmarshal(values[0], t)
		s.tables[t.TableName] = t
		return err
	})
	if err == nil {
		s.cluster, err = cluster()
	}
	return s, err
}

// divide separates the steps for existing tables from those for missing tables. The error names the steps whose columns do not exist.
func (s *state) divide(steps []Step) (present, missing []Step, err error) {
	for _, step := range steps {
		t := s.tables[step.Table]
		if t == nil {
			missing = append(missing, step)
			continue
		}
		if _, column := step.To.Option(); step.IDs == 0 && column != "" && !slices.Contains(t.Columns, column) {
			err = errors.Join(err, fmt.Errorf("%v: the table has no such column", step))
		}
		present = append(present, step)
	}
	return present, missing, err
}

// has reports whether a step would change nothing.
func (s *state) has(step Step) bool {
	if step.IDs != 0 {
		return s.tables[step.Table].SparesIDs == (step.IDs == topology.IDEntriesOff)
	}
	_, placed := s.cluster.Keys[step.Table]
	return placed && s.cluster.placement(step.Table) == step.To
}

// wayBack returns the steps that take some steps back, with what these do to child tables.
func (s *state) wayBack(steps []Step) (back []Step) {
	add := func(step Step) {
		if !slices.Contains(back, step) {
			back = append(back, step)
		}
	}
	for _, step := range steps {
		if step.IDs != 0 {
			add(Step{Table: step.Table, IDs: topology.IDEntriesOn + topology.IDEntriesOff - step.IDs})
			continue
		}
		for _, g := range s.cluster.withChildren(step.Table) {
			add(Step{Table: g.Table, To: s.cluster.placement(g.Table)})
			if t := s.tables[g.Table]; t != nil && t.SparesIDs { // a foreign key may need the entries at the new place
				add(Step{Table: g.Table, IDs: topology.IDEntriesOff})
			}
		}
	}
	return back
}

// Up to these sizes in bytes, one ALTER TABLE keeps clients waiting about as long as the exchange of a new table would.
const (
	smallRows      = 4 << 20  // of a table and its children, whose rows are sent
	smallReferrers = 32 << 20 // of the tables that refer to them, which are scanned
)

// isSmall reports whether a table is best changed in one transaction.
func (s *state) isSmall(ctx context.Context, c conn, name topology.TableName) (bool, error) {
	var tables []topology.TableName
	for _, g := range s.cluster.withChildren(name) {
		tables = append(tables, g.Table)
	}
	moved := len(tables)
	for _, t := range s.tables {
		if !slices.Contains(tables, t.TableName) &&
			slices.ContainsFunc(t.Parents, func(f reference) bool { return slices.Contains(tables[:moved], f.TableName) }) {
			tables = append(tables, t.TableName)
		}
	}
	sizes := make([]string, len(tables))
	for i, t := range tables {
		sizes[i] = fmt.Sprintf(`(SELECT coalesce(sum(pg_catalog.pg_relation_size(oid) + coalesce(pg_catalog.pg_relation_size(nullif(reltoastrelid, 0)), 0)), `+
			`0) FROM pg_catalog.pg_class
			WHERE oid = ANY (ARRAY(SELECT relid FROM pg_catalog.pg_partition_tree(pg_catalog.to_regclass(%[1]s))) || pg_catalog.to_regclass(%[1]s)))`,
			topology.Literal(t.SQL()))
	}
	room := [2]int{smallRows, smallReferrers}
	for n, shard := range s.cluster.Shards {
		var rows [][]string
		err := patiently(ctx, patience, func() (err error) {
			rows, err = c.rows(ctx, onShard(shard, "SELECT "+strings.Join(sizes, ", ")))
			return err
		})
		if err != nil {
			return false, err
		}
		for i, t := range tables {
			size, err := strconv.Atoi(rows[0][i])
			if err != nil {
				return false, err
			}
			if n == 0 || !s.cluster.placement(t).Kind().Replicated() {
				room[min(i/moved, 1)] -= size
			}
		}
	}
	return min(room[0], room[1]) >= 0, nil
}
