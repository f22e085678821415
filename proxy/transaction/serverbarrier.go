package transaction

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"shardproxy/proxy/backend"
)

// A lock holds in one database only, and needs a connection there. But all databases of a server see its prepared transactions. So on a large cluster the
// barrier is an empty prepared transaction on each server, for whose end shardproxy.pass_barrier waits. Recovery removes one that is left behind.

// barrierGID returns the name of that transaction.
func barrierGID(cluster, shard string) string {
	before, random, _ := strings.Cut(NewGID(cluster, "\x00"), "\x00:")
	return GIDOn(before+shard+":barrier!"+random, shard)
}

// raise prepares the barrier of a member's server, and waits for the transactions that have written a decision and passed before.
func (b *barrier) raise(ctx context.Context, m *member) error {
	m.raised = backend.Literal(barrierGID(b.Cluster, m.Shard))
	if _, err := m.query(ctx, "BEGIN READ WRITE; PREPARE TRANSACTION "+m.raised); err != nil {
		return err
	}
	tables := make([]string, len(m.stands))
	for i, other := range m.stands {
		tables[i] = other.decisions
	}
	deciding := fmt.Sprintf(`WITH l AS MATERIALIZED (SELECT * FROM pg_catalog.pg_locks) SELECT pid FROM l
		WHERE mode = 'RowExclusiveLock' AND pid IS NOT NULL AND pg_catalog.concat(database, '/', relation) = ANY ('{%s}')
		EXCEPT SELECT pid FROM l WHERE locktype = 'advisory' AND classid = 1935827314`, strings.Join(tables, ","))
	for end := time.Now().Add(b.lockWait); ; time.Sleep(settleEvery) {
		rows, err := m.query(ctx, deciding)
		if err != nil || len(rows) == 0 {
			return err
		}
		if time.Now().After(end) {
			return errDeciding(rows[0][0])
		}
	}
}

// lower ends the barrier of a member's server, if it has one. It returns an error if commits have not heeded the barrier until now.
func (m *member) lower(ctx context.Context) error {
	if m.raised == "" {
		return nil
	}
	stood, err := m.query(ctx, "SELECT shardproxy.barrier_stands()")
	if err == nil {
		_, err = m.query(ctx, "ROLLBACK PREPARED "+m.raised)
	}
	if err != nil {
		return err
	}
	if m.raised = ""; stood[0][0] != "t" {
		return errors.New("commits over several shards have gone on before all servers were marked")
	}
	return nil
}
