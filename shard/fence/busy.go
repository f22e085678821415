package fence

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"shardproxy/topology"
)

// holdersSQL names the three oldest transactions that hold changesLock, or more than a reader's lock on a table. It
// needs no rights: without them, the state and the age of other roles' sessions are left out.
const holdersSQL = `
SELECT pg_catalog.concat_ws(', ', coalesce('pid ' || l.pid, 'a prepared transaction'), 'user ' || a.usename, nullif(a.application_name, ''), a.state,
       extract(epoch FROM pg_catalog.clock_timestamp() - a.xact_start)::numeric(10, 1) || ' s old')
       || ', holds ' || pg_catalog.min(coalesce(l.mode || ' on ' || l.relation::pg_catalog.regclass, 'the lock for changes of the fence'))
FROM pg_catalog.pg_locks l LEFT JOIN pg_catalog.pg_stat_activity a ON a.pid = l.pid
WHERE l.granted AND l.database = (SELECT oid FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database())
AND (l.locktype = 'advisory' AND (l.classid::int8 << 32 | l.objid::int8) = %d OR l.locktype = 'relation' AND l.mode <> 'AccessShareLock' AND %s)
GROUP BY l.pid, a.usename, a.application_name, a.state, a.xact_start ORDER BY l.pid IS NOT NULL, a.xact_start LIMIT 3`

// giveUp rolls the transaction back after err. To ErrBusy it adds the sessions that still hold the locks.
func (tx *transaction) giveUp(ctx context.Context, err error) error {
	tx.rollback(ctx)
	if !errors.Is(err, ErrBusy) {
		return err
	}
	tables := "l.mode = 'AccessExclusiveLock'" // only that lock keeps the steps before LOCK TABLE waiting
	if len(tx.locked) > 0 {
		names := make([]string, len(tx.locked))
		for i, t := range tx.locked {
			names[i] = "pg_catalog.to_regclass(" + topology.Literal(t.SQL()) + ")"
		}
		tables = "coalesce(pg_catalog.pg_partition_root(l.relation), l.relation) = ANY (ARRAY[" + strings.Join(names, ", ") + "])"
	}
	rows, _ := tx.query(ctx, fmt.Sprintf(holdersSQL, int64(changesLock), tables)) // without an answer, err names nobody
	for _, row := range rows {
		err = fmt.Errorf("%w; %s", err, row[0])
	}
	return err
}
