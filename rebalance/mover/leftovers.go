package mover

import (
	"context"
	"strconv"
	"strings"

	"shardproxy/topology/inspect"
)

// Leftover is an object in a database that a mover has made.
type Leftover struct {
	Kind   string // "replication slot", "publication" or "progress"
	Name   string // Mover.Name of the move
	Keeps  string // how much WAL a replication slot keeps, as text for people
	Active bool   // somebody streams from the replication slot
}

// Leftovers lists the objects that movers of any cluster have made in a database. They may belong to moves under way, or to a cluster that
// does not exist any more. The caller can tell these apart if it knows the moves.
func Leftovers(ctx context.Context, query inspect.Query) ([]Leftover, error) {
	table, err := query(ctx, "SELECT pg_catalog.to_regclass('shardproxy.progress') IS NOT NULL")
	if err != nil {
		return nil, err
	}
	const named = "pg_catalog.starts_with(name, '" + NamePrefix + "')"
	sql := `SELECT kind, name, keeps, active FROM (
		SELECT 'replication slot' AS kind, slot_name::pg_catalog.text AS name, active,
			coalesce(pg_catalog.pg_size_pretty(pg_catalog.pg_wal_lsn_diff(pg_catalog.pg_current_wal_insert_lsn(), restart_lsn)), '') AS keeps
		FROM pg_catalog.pg_replication_slots WHERE database = pg_catalog.current_database()
		UNION ALL SELECT 'publication', pubname::pg_catalog.text, false, '' FROM pg_catalog.pg_publication`
	if len(table) == 1 && table[0][0] == "t" {
		sql += " UNION ALL SELECT 'progress', name, false, '' FROM shardproxy.progress"
	}
	rows, err := query(ctx, sql+") made WHERE "+named+" ORDER BY name, kind")
	if err != nil {
		return nil, err
	}
	list := make([]Leftover, len(rows))
	for i, row := range rows {
		list[i] = Leftover{Kind: row[0], Name: row[1], Keeps: row[2], Active: row[3] == "t"}
	}
	return list, nil
}

// Move returns the number of the move that l belongs to. ok is false if the move is not one of this cluster.
func (l Leftover) Move(cluster string) (id int64, ok bool) {
	number, ok := strings.CutPrefix(l.Name, strings.TrimSuffix(moveName(cluster, 0), "0"))
	id, err := strconv.ParseInt(strings.TrimSuffix(number, "_back"), 10, 64)
	return id % Apart, ok && err == nil
}

// Removal returns SQL that removes l, if it still exists and no stream uses it.
func (l Leftover) Removal() string {
	switch l.Kind {
	case "replication slot":
		return "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE NOT active AND slot_name = " + literal(l.Name)
	case "publication":
		return "DROP PUBLICATION IF EXISTS " + quote(l.Name)
	}
	return "DELETE FROM shardproxy.progress WHERE name = " + literal(l.Name)
}
