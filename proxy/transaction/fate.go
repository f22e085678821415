package transaction

import (
	"context"
	"errors"
	"fmt"

	"shardproxy/proxy/backend"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/wire"
)

// A session asks for the id of a transaction behind its first write, so that the shard can be asked what became of the transaction where the answer
// to COMMIT is lost (docs/decisions/0012-a-lost-commit-is-looked-up.md).

// Identity identifies a transaction that writes on a shard.
type Identity struct {
	XID string // "" where it is not known, or the transaction has written nothing
	// History identifies the server's run of transaction ids.
	// It changes after a crash, when PostgreSQL reuses ids that had not reached the disk, and after the promotion of a replica.
	History string
}

// IdentityQuery gives the row of which IdentityOf makes an Identity.
var IdentityQuery = &backend.Statement{
	Name: backend.StatementPrefix + "identity", SQL: "SELECT pg_catalog.pg_current_xact_id_if_assigned(), " + fence.HistorySQL,
}

// IdentityOf reads the row that IdentityQuery has given.
func IdentityOf(row []string) Identity {
	return Identity{XID: row[0], History: row[1]}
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

// question returns the query for the status of the transaction. A replica refuses the query: the commit may still be on its way there.
func (tx Identity) question() string {
	return "SELECT " + fence.HistorySQL + ", coalesce(pg_catalog.pg_xact_status(" + backend.Literal(tx.XID) + "), '')"
}

// judge reads the answer to question.
func (tx Identity) judge(rows [][]string, err error) (Fate, error) {
	var refused *wire.Error
	switch {
	case errors.As(err, &refused) && refused.Code == wire.CodeInvalidParameterValue:
		return Aborted, nil // "is in the future": a crash has lost all that the transaction wrote
	case err != nil:
		return Open, err
	case len(rows) != 1 || len(rows[0]) != 2:
		return Open, errors.New("the answer is not a row of two")
	}
	ours := tx.History == rows[0][0]
	switch status := rows[0][1]; {
	case status == "committed" && ours:
		return Committed, nil
	case status == "aborted", status == "in progress" && !ours: // the id is another transaction's by now
		return Aborted, nil
	case status == "in progress":
		return Open, nil
	}
	return Unknown, nil // forgotten, or committed by this transaction or by one that was given its id after a crash
}
