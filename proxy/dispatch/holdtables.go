package dispatch

import (
	"context"
	"fmt"
	"strings"
	"time"

	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/topology"
)

// drainTime is how long a hold waits for the transactions that use its tables. Clients wait behind it.
const drainTime = 2 * time.Second

// holdTables runs ALTER TABLE … SET (shardproxy.hold). Statements that use the tables wait before they are planned, so the transaction may put other tables in their place.
func (s *Writer) holdTables(ctx context.Context, t *router.Template, shards []topology.ShardID, sql string, bind *session.BoundPortal) error {
	tables := t.Places.Holds
	if err := s.beginHold(ctx, tables[0].TableName, topology.HoldAll); err != nil {
		return err
	}
	names := make([]string, len(tables))
	for i, table := range tables {
		if err := s.HoldTable(ctx, table.TableName, topology.HoldAll); err != nil {
			return err
		}
		names[i] = table.SQL()
	}
	s.Stmt.Snap = s.Planner.AdoptLatestMap()
	return s.inSteps(ctx, &Finishing{T: t, SQL: sql, Bound: bind}, shards, func() (string, error) {
		if err := s.several.enterAll(); err != nil {
			return "", err
		}
		if err := s.several.onBegun(drained(names)); err != nil {
			return "", err
		}
		for _, table := range tables {
			if err := s.several.lockTable(table.TableName, "ACCESS EXCLUSIVE"); err != nil {
				return "", err
			}
		}
		return "ALTER TABLE", nil
	})
}

// drained is the SQL that waits until no other transaction uses some tables, except for VACUUM. It asks for no lock: a transaction that has one of the tables may
// still need another.
func drained(tables []string) string {
	regclasses := make([]string, len(tables))
	for i, t := range tables {
		regclasses[i] = topology.Literal(t) + "::pg_catalog.regclass"
	}
	return "DO " + topology.Literal(fmt.Sprintf(`DECLARE
		busy record;
	BEGIN
		LOOP
			SELECT l.relation::pg_catalog.regclass AS name, l.pid INTO busy FROM pg_catalog.pg_locks l JOIN pg_catalog.pg_database d ON d.oid = l.database
			WHERE d.datname = pg_catalog.current_database() AND l.relation IN (%s) AND l.pid IS DISTINCT FROM pg_catalog.pg_backend_pid() AND l.mode <> 'ShareUpdateExclusiveLock';
			EXIT WHEN NOT FOUND;
			IF pg_catalog.clock_timestamp() > pg_catalog.statement_timestamp() + interval '%d ms' THEN
				RAISE lock_not_available USING MESSAGE = pg_catalog.format('a transaction uses table %%s: process %%s of shard %%s', busy.name, busy.pid, (SELECT shard FROM shardproxy.fence));
			END IF;
			PERFORM pg_catalog.pg_sleep(0.005);
		END LOOP;
	END`, strings.Join(regclasses, ", "), drainTime.Milliseconds()))
}
