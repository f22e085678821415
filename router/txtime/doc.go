// Package txtime writes the time of a transaction into a statement, for a shard whose own transaction has begun at another time.
//
//	UPDATE t SET seen = now()    ──Edits──►  UPDATE t SET seen = CAST('2026-…' AS timestamptz)
//	INSERT INTO t (a) VALUES (1) ──Edits──►  INSERT INTO t (a, created) VALUES (1, CAST('2026-…' AS timestamptz))
//
// The package reads tokens and no trees, because each shard may get a text of its own with thousands of rows. PostgreSQL still computes all values.
package txtime
