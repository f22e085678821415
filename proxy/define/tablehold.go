package define

import (
	"context"
	"fmt"
	"slices"
	"time"

	"shardproxy/topology"
	"shardproxy/wire"
)

// drainTime is how long a hold waits for the transactions that use its tables. Clients wait behind it.
const drainTime = 2 * time.Second

// holdTables runs ALTER TABLE … SET (shardproxy.hold).
// Statements that use the tables wait before they are planned, so the transaction may replace them by other tables.
func (s *change) holdTables(ctx context.Context) error {
	tables := s.t.DDL.Placement.Holds
	if err := s.beginHold(ctx, tables[0].TableName, topology.HoldAll); err != nil {
		return err
	}
	var used []*topology.Table
	for _, table := range tables {
		if err := s.HoldTable(ctx, table.TableName, topology.HoldAll); err != nil {
			return err
		}
		used = append(used, s.planned().WithParts(table)...)
	}
	s.PlanAnew()
	return s.Transact(ctx, s.shards, false, func() (string, error) {
		if err := s.EnterAll(); err != nil {
			return "", err
		}
		if err := s.OnShards(drained(used)); err != nil {
			return "", err
		}
		for _, table := range tables {
			if err := s.lockTable(table.TableName, "ACCESS EXCLUSIVE"); err != nil {
				return "", err
			}
		}
		return "ALTER TABLE", nil
	})
}

// drained is the SQL that waits until no other transaction uses some tables, except for VACUUM. It asks for no lock:
// a transaction that has one of the tables may still need another.
func drained(tables []*topology.Table) string {
	return "DO " + topology.Literal(fmt.Sprintf(`DECLARE
		busy record;
	BEGIN
		LOOP
			SELECT l.relation::pg_catalog.regclass AS name, l.pid INTO busy FROM pg_catalog.pg_locks l JOIN pg_catalog.pg_database d ON d.oid = l.database
			WHERE d.datname = pg_catalog.current_database() AND l.relation IN (%s)`+
		` AND l.pid IS DISTINCT FROM pg_catalog.pg_backend_pid() AND l.mode <> 'ShareUpdateExclusiveLock';
			EXIT WHEN NOT FOUND;
			IF pg_catalog.clock_timestamp() > pg_catalog.statement_timestamp() + interval '%d ms' THEN
				RAISE lock_not_available USING MESSAGE = pg_catalog.format('a transaction uses table %%s: process %%s of shard %%s', busy.name, `+
		`busy.pid, (SELECT shard FROM shardproxy.fence));
			END IF;
			PERFORM pg_catalog.pg_sleep(0.005);
		END LOOP;
	END`, regclasses(tables), drainTime.Milliseconds()))
}

// beginHold makes statements of other sessions wait for a table whose placement is about to change. It fails unless the role owns the table.
func (s *change) beginHold(ctx context.Context, table topology.TableName, hold topology.TableHold) error {
	owned, err := s.Query(ctx, 0, "SELECT pg_catalog.pg_has_role(relowner, 'USAGE') FROM pg_catalog.pg_class"+
		" WHERE oid OPERATOR(pg_catalog.=) pg_catalog.to_regclass("+topology.Literal(table.SQL())+")")
	if err != nil {
		return err
	}
	if len(owned) > 0 && owned[0][0] != "t" {
		return wire.Errorf(wire.CodeInsufficientPrivilege, "must be owner of table %s", table.Name)
	}
	if err := s.State().Cluster.MovesNot(ctx, table); err != nil {
		return err
	}
	err = s.HoldTable(ctx, table, hold)
	s.PlanAnew() // with the map that has the hold
	if err != nil {
		return err
	}
	return s.State().Cluster.MovesNot(ctx, table) // a move may have been planned meanwhile; none begins while a table is held
}

// holdAll makes all statements that use these tables wait.
func (s *change) holdAll(ctx context.Context, tables []*topology.Table) error {
	for _, t := range tables {
		if err := s.beginHold(ctx, t.TableName, topology.HoldAll); err != nil {
			return err
		}
	}
	return nil
}

// refuseWaitingWrites returns an error if a write waits on a shard for held and locked tables that become reference tables.
// That write was planned before the hold, and would reach only one copy.
func (s *change) refuseWaitingWrites(tables []*topology.Table) error {
	answers, err := s.QueryAll(`SELECT l.pid FROM pg_catalog.pg_locks l JOIN pg_catalog.pg_database d ON d.oid = l.database
		WHERE NOT l.granted AND l.mode = 'RowExclusiveLock' AND d.datname = pg_catalog.current_database() AND l.relation IN (` + regclasses(tables) + `)`)
	if err != nil || len(slices.Concat(answers...)) == 0 {
		return err
	}
	return wire.Errorf(wire.CodeSerializationFailure, "table \"%s\" cannot become a reference table while a write waits for its lock", tables[0].Name).
		WithHint("Try again, or run this first: %s", topology.Placement{}.AlterTable(tables[0].SQL()))
}

// lockTable locks a table on all shards, beginning with the lowest, as all sessions do.
func (s *change) lockTable(name topology.TableName, mode string) error {
	sql := "SET LOCAL row_security = off; LOCK TABLE " + name.SQL() + " IN " + mode + " MODE"
	if name.Schema != topology.PlaceSchema { // shardctl table place has a shorter limit, by which it gives way before a client is the victim of a deadlock
		sql = "SET LOCAL lock_timeout = '" + lockTableTime + "'; " + sql
	}
	first := slices.Min(s.Shards())
	if err := s.OnEach(func(shard topology.ShardID) string { return map[topology.ShardID]string{first: sql}[shard] }); err != nil {
		return err
	}
	return s.OnShards(sql)
}

// lockTableTime is how long a change of the placement waits for a lock on each shard: clients wait behind it.
const lockTableTime = "10s"

// restoreLockSettings is the query for the SQL that takes back the settings of lockTable.
const restoreLockSettings = `SELECT pg_catalog.format('SET LOCAL row_security = %L; SET LOCAL lock_timeout = %L',
	pg_catalog.current_setting('row_security'), pg_catalog.current_setting('lock_timeout'))`
