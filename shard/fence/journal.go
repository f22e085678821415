package fence

import (
	"context"
	_ "embed" // for journalSQL
	"encoding/hex"
	"fmt"
	"strconv"

	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

//go:embed journal.sql
var journalSQL string

const (
	// HasJournal asks whether a shard has the tables and functions of the journal.
	HasJournal = "SELECT pg_catalog.to_regclass('shardproxy.journal_rollout') IS NOT NULL"
	// JournalApplied asks for the number and the stamp of the last entry that a shard has applied. Any role may run it.
	JournalApplied = "SELECT * FROM shardproxy.journal_applied()"
	// AwaitCrossingsWithJournal is AwaitCrossings with a fourth column: the number from JournalApplied, as it was before the wait.
	AwaitCrossingsWithJournal = "SELECT c.*, j.applied FROM (" + AwaitCrossings + ") c, shardproxy.journal_applied() j"
	// JournalDefinitions asks the first shard how many transactions have changed the schema in waves.
	JournalDefinitions = "SELECT shardproxy.journal_definitions()"
)

// JournalTables returns the tables of the journal, each with its columns as SQL.
func JournalTables() map[topology.TableName]string {
	return map[topology.TableName]string{
		{Schema: Schema, Name: "journal"}:          "number, stamp, body",
		{Schema: Schema, Name: "journal_position"}: "applied, stamp, definitions",
		{Schema: Schema, Name: "journal_rollout"}:  "paused, retries, progress",
	}
}

// TakeTurnSQL is JournalDefinitions for a transaction that is about to commit in waves. All others that do so wait until it has ended.
func (s Secret) TakeTurnSQL(defines bool) string {
	return fmt.Sprintf("SELECT shardproxy.journal_turn(%t, %s)", defines, s.ProofSQL("take turn", strconv.FormatBool(defines), ""))
}

// AdvanceJournalSQL returns the statement by which a transaction on a shard notes that it applies an entry. On the first shard it also stores the body.
func (s Secret) AdvanceJournalSQL(shard string, entry, stamp int64, body []byte) string {
	digits := hex.EncodeToString(body)
	return fmt.Sprintf("SELECT shardproxy.journal_advance(%d, %d, '%s', %s)",
		entry, stamp, digits, s.ProofSQL("advance journal", fmt.Sprint(entry, " ", stamp, " ", shard), digits))
}

// ReadJournalPosition returns the number from JournalApplied, 0 for a shard without a journal.
func ReadJournalPosition(ctx context.Context, query inspect.Query) (int64, error) {
	rows, err := query(ctx, HasJournal)
	if err != nil || rows[0][0] != "t" {
		return 0, err
	}
	if rows, err = query(ctx, JournalApplied); err != nil {
		return 0, err
	}
	return strconv.ParseInt(rows[0][0], 10, 64)
}

// CopyJournalPosition copies the position in the journal to a shard that has got the schema and the reference tables of another shard without the journal.
func CopyJournalPosition(ctx context.Context, from, to inspect.Query) error {
	position, err := ReadJournalPosition(ctx, from)
	if err == nil && position > 0 {
		_, err = to(ctx, journalSQL+"; UPDATE shardproxy.journal_position SET stamp = 0, applied = "+strconv.FormatInt(position, 10))
	}
	return err
}
