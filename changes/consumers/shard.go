package consumers

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"shardproxy/changes/slots"
	"shardproxy/internal/sleep"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
	"shardproxy/wire/wal"
)

// Shard describes the replication slots and streams on the primary of a shard.
type Shard struct {
	Name      string
	Err       error          // why nothing is known of the shard
	Streamed  bool           // it has the tables of package slots
	Unlimited bool           // max_slot_wal_keep_size is not set
	Free      int            // how many more replication slots its server takes
	Slots     []Slot         // the logical replication slots of its database, without those of moves. List says whose they are
	Streams   []slots.Stream // only of the first shard
}

const (
	shardSQL = `SELECT ` + inspect.StreamedSQL + `, pg_catalog.current_setting('max_slot_wal_keep_size') = '-1',
		pg_catalog.current_setting('max_replication_slots')::pg_catalog.int4 - (SELECT pg_catalog.count(*) FROM pg_catalog.pg_replication_slots)`
	// Newer versions of PostgreSQL have more columns.
	slotsSQL = `SELECT slot_name, plugin = 'pgoutput' AND NOT temporary, j->>'failover',
		CASE WHEN wal_status = 'lost' OR j->>'invalidation_reason' IS NOT NULL THEN '` + string(Lost) +
		`' WHEN active THEN '` + string(Reading) + `' ELSE '` + string(Idle) + `' END,
		coalesce(confirmed_flush_lsn, '0/0'), greatest(now - confirmed_flush_lsn, 0), greatest(now - restart_lsn, 0)
		FROM pg_catalog.pg_replication_slots s, pg_catalog.to_jsonb(s) j, pg_catalog.pg_current_wal_lsn() now
		WHERE database = pg_catalog.current_database() AND NOT pg_catalog.starts_with(slot_name, 'shardproxy_')`
)

// Read asks the primary of a shard. first says that it is the first shard of the map.
func Read(ctx context.Context, query inspect.Query, name string, first bool) Shard {
	s := Shard{Name: name}
	if err := s.read(ctx, query, first); err != nil {
		return Shard{Name: name, Err: fmt.Errorf("reading the replication slots of shard %s: %w", name, err)}
	}
	return s
}

func (s *Shard) read(ctx context.Context, query inspect.Query, first bool) error {
	rows, err := query(ctx, shardSQL)
	if err != nil {
		return err
	}
	s.Streamed, s.Unlimited, s.Free = rows[0][0] == "t", rows[0][1] == "t", int(number(rows[0][2]))
	if rows, err = query(ctx, slotsSQL); err != nil {
		return err
	}
	for _, row := range rows {
		slot := Slot{Shard: s.Name, Name: row[0], plain: row[1] == "t", Failover: row[2] == "true", State: State(row[3])}
		if slot.State != Lost {
			slot.Behind, slot.Retained = number(row[5]), number(row[6])
		}
		if slot.Confirmed, err = wal.ParseLSN(row[4]); err != nil {
			return err
		}
		s.Slots = append(s.Slots, slot)
	}
	if first && s.Streamed {
		s.Streams, err = slots.Streams(ctx, query)
	}
	return err
}

func number(text string) int64 {
	n, _ := strconv.ParseInt(text, 10, 64) // a number that the server has computed
	return n
}

const (
	// endTime is how long the reader of a replication slot may take to end.
	endTime   = 3 * time.Second
	lookAgain = 20 * time.Millisecond
)

// ofSlot is the end of a query for a replication slot of the database.
func ofSlot(name string) string {
	return " FROM pg_catalog.pg_replication_slots WHERE database = pg_catalog.current_database() AND slot_name = " + topology.Literal(name)
}

// dropSlot drops a replication slot, if the database has it. It fails with 55006 if the slot is being read.
func dropSlot(ctx context.Context, query inspect.Query, name string) error {
	_, err := query(ctx, "SELECT pg_catalog.pg_drop_replication_slot(slot_name)"+ofSlot(name))
	return err
}

// Evict drops a replication slot, if the database has it, and ends its reader. A reader that the role may not end gets endTime to end by itself.
func Evict(ctx context.Context, query inspect.Query, name string) error {
	for until := time.Now().Add(endTime); ; {
		_, notEnded := query(ctx, "SELECT pg_catalog.pg_terminate_backend(active_pid)"+ofSlot(name))
		err := dropSlot(ctx, query, name)
		if err == nil {
			return nil
		}
		if time.Now().After(until) || sleep.For(ctx, lookAgain) != nil {
			if notEnded != nil {
				err = fmt.Errorf("%w, and its reader cannot be ended: %w", err, notEnded)
			}
			return fmt.Errorf("dropping replication slot %s: %w", name, err)
		}
	}
}
