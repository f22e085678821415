package transaction

import (
	"context"
	"errors"
	"fmt"

	"shardproxy/proxy/backend"
	"shardproxy/topology"
	"shardproxy/wire"
)

// A session asks for the id of a transaction before its first write, so that the shard can be asked what became of the transaction where the answer
// to COMMIT is lost (docs/decisions/0012-a-lost-commit-is-looked-up.md).

// Identity is that of a transaction that writes on a shard.
type Identity struct {
	XID string // "" where it is not known
	// History of the server. It is another one after a crash, where PostgreSQL gives ids again that had not reached the disk, and on a replica that
	// was promoted.
	History string
}

// historySQL gives the history: when statistics were last set to zero, as a crash does and a clean restart does not, and the timeline.
// Amazon Aurora has no timeline, and without logical decoding refuses the question.
const historySQL = `pg_catalog.to_char(pg_catalog.timezone('UTC', pg_catalog.pg_stat_get_bgwriter_stat_reset_time()), 'YYYYMMDDHH24MISSUS'),
	CASE WHEN pg_catalog.current_setting('wal_level') OPERATOR(pg_catalog.=) 'logical' OR pg_catalog.to_regproc('pg_catalog.aurora_version') IS NULL
	THEN pg_catalog.substr(pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_insert_lsn()), 1, 8) ELSE '' END`

// IdentityQuery gives the row of which IdentityOf makes an Identity.
var IdentityQuery = &backend.Statement{
	Name: backend.StatementPrefix + "identity", SQL: "SELECT pg_catalog.pg_current_xact_id(), " + historySQL,
}

// IdentityOf reads the row that IdentityQuery has given.
func IdentityOf(row []string) Identity {
	return Identity{XID: row[0], History: row[1] + " " + row[2]}
}

// Fate is what became of a transaction.
type Fate uint8

const (
	Open Fate = iota // not known yet
	Committed
	Aborted
	Unknown // it will not be known
)

// FateOf asks the primary of a shard for the fate of a transaction: by the record of its decision if gid names one, else by its id.
func (d *Decisions) FateOf(ctx context.Context, snap *topology.Snapshot, shard string, tx Identity, gid string) (is Fate, err error) {
	id, there := snap.ShardByName(shard)
	switch {
	case !there:
		return Unknown, fmt.Errorf("shard %s is no longer in the map", shard)
	case gid != "":
		committed, err := d.Outcome(ctx, &snap.Shards[id], gid)
		switch {
		case err != nil:
			return Open, err
		case committed:
			return Committed, nil
		}
		return Aborted, nil
	case tx.XID == "":
		return Unknown, nil
	}
	err = d.service.On(ctx, &snap.Shards[id], func(c *backend.Conn) error {
		rows, err := c.Rows(ctx, tx.question())
		is, err = tx.judge(rows, err)
		return err
	})
	return is, err
}

// question about the transaction. A replica refuses it: the commit may still be on its way there.
func (tx Identity) question() string {
	return "SELECT " + historySQL + ", coalesce(pg_catalog.pg_xact_status(" + backend.Literal(tx.XID) + "), '')"
}

// judge reads the answer to question.
func (tx Identity) judge(rows [][]string, err error) (Fate, error) {
	var refused *wire.Error
	switch {
	case errors.As(err, &refused) && refused.Code == wire.CodeInvalidParameterValue:
		return Aborted, nil // "is in the future": a crash has lost all that the transaction wrote
	case err != nil:
		return Open, err
	case len(rows) != 1 || len(rows[0]) != 3:
		return Open, errors.New("the answer is not a row of three")
	}
	ours := tx.History == rows[0][0]+" "+rows[0][1]
	switch status := rows[0][2]; {
	case status == "committed" && ours:
		return Committed, nil
	case status == "aborted", status == "in progress" && !ours: // the id is another transaction's by now
		return Aborted, nil
	case status == "in progress":
		return Open, nil
	}
	return Unknown, nil // forgotten, or committed by this transaction or by one that was given its id after a crash
}
