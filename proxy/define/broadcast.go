package define

import (
	"context"
	"strconv"
	"time"

	"shardproxy/proxy/rowbuf"
	"shardproxy/shard/fence"
	"shardproxy/shard/globalindex"
	"shardproxy/shard/mark"
	"shardproxy/topology"
)

const (
	broadcastStep  = 1000            // how many rows of a shard are copied at a time
	broadcastNotes = 2 * time.Second // how often the client hears how far that is
)

// broadcastRows gives all shards the rows of a table that the others have. The transaction has locked the table.
func (s *change) broadcastRows(ctx context.Context, t *topology.Table) error {
	shards := s.Shards()
	if err := s.CheckRoundTrips(); err != nil {
		return err
	}
	const cursor = "shardproxy_rows"
	err := s.OnShards(mark.Hide.Before(s.current()) + "SET LOCAL " + fence.MoveSetting + " = 'copy'; DECLARE " + cursor + " NO SCROLL CURSOR FOR " + globalindex.RowsAsText(t)) // the proxy's triggers need not fire
	if err != nil {
		return err
	}
	insert, fetch := s.State().Cluster.Schema.Statement(globalindex.InsertText(t)), "FETCH "+strconv.Itoa(broadcastStep)+" FROM "+cursor
	copied, noted := 0, time.Now()
	for from, open := 0, len(shards); open > 0; from = (from + 1) % len(shards) {
		bounds := s.State().Bounds
		rows := rowbuf.Buffer{Bounds: &bounds, Gives: "rows of \"" + t.Name + "\", which every shard gets"}
		bind, err := s.Pull(ctx, shards[from], fetch, &rows)
		if err != nil {
			return err
		}
		if rows.Rows == 0 {
			open--
			continue
		}
		open = len(shards)
		if err := s.OnOthers(shards[from], insert, bind); err != nil {
			return err
		}
		if copied += rows.Rows; time.Since(noted) > broadcastNotes {
			noted = time.Now()
			if err := s.Progress(strconv.Itoa(copied) + " rows of \"" + t.Name + "\" are copied"); err != nil {
				return err
			}
		}
	}
	return s.OnShards(mark.Show.Before(s.current()) + "CLOSE " + cursor + "; SET LOCAL " + fence.MoveSetting + " = ''")
}

// quietTriggers keeps the triggers of users from firing for rows that only change their placement. The result is the SQL that wakes them again.
func (s *change) quietTriggers(t *topology.Table) (awake string, err error) {
	if !t.Triggers {
		return "", nil
	}
	rows, err := s.QueryFirst(`SELECT pg_catalog.string_agg(pg_catalog.format('ALTER TABLE %s DISABLE TRIGGER %I', t.tgrelid::regclass, t.tgname), ';'),
		pg_catalog.string_agg(pg_catalog.format('ALTER TABLE %s ENABLE %s TRIGGER %I', t.tgrelid::regclass, CASE t.tgenabled WHEN 'A' THEN 'ALWAYS' WHEN 'R' THEN 'REPLICA' END, t.tgname), ';')
		FROM pg_catalog.pg_trigger t JOIN pg_catalog.pg_proc p ON p.oid = t.tgfoid
		WHERE t.tgrelid = ` + topology.Literal(t.SQL()) + `::regclass AND NOT t.tgisinternal AND t.tgenabled <> 'D' AND p.pronamespace::regnamespace::text NOT LIKE 'shardproxy%'`)
	if err != nil || rows[0][0] == "" {
		return "", err
	}
	return rows[0][1], s.OnShards(rows[0][0])
}
