package transaction

import (
	"cmp"
	"slices"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/topology"
)

// Block is the transaction block of one client: its state, its savepoints, and the statements that a shard must run when it joins.
//
//	        BEGIN                 an error
//	none ──────────► open ────────────────► failed
//	  ▲ COMMIT, ROLLBACK │ ▲ ROLLBACK TO      │
//	  └──────────────────┘ └──────────────────┘ (ROLLBACK, COMMIT: none)
//
// It is implicit if the proxy has opened it, not a BEGIN of the client: for several statements in one simple Query, or
// for a statement or pipeline that writes on several shards.
type Block struct {
	Open, Failed, Implicit bool
	Doomed                 bool // a shard of the transaction was lost: the client can only roll back

	Before    *backend.Settings // the session's settings when the block began: a rollback restores them
	Read      topology.ReadMode // of SET LOCAL shardproxy.read
	OnlyReads bool              // it is READ ONLY, and its isolation level is one that replicas have

	// ROLLBACK TO restores these two.
	Local  *backend.Settings   // what SET LOCAL has set of the watched parameters, or nil
	Placed []topology.SetTable // the rules for the new placements of tables whose rows the transaction has redistributed

	Sequence int // number of the newest statement in log; it only grows
	log      []Logged
	chained  int // how many statements of log the block has got by AND CHAIN
}

// Logged is a statement that every shard of the transaction must run.
type Logged struct {
	SQL       string
	Step      *Step             // in the place of SQL
	Savepoint string            // name of the savepoint, if the statement is a SAVEPOINT
	Snapshots map[string]string // of SET TRANSACTION SNAPSHOT: the name of each shard's snapshot, by the shard
	Mode      bool              // the statement sets the isolation level, or read-only, or deferrable
	Sets      backend.Setting   // of SET LOCAL: the parameter and its value
	Settings  *backend.Settings // the session's settings at that time

	Postponed bool   // it sets a placeholder, which cannot fail, and the proxy has answered it
	Arguments []byte // of a postponed set_config: its name and value, as the body of a Bind after the names

	// Note sets these three to what the Block has at that time.
	Sequence int
	Local    *backend.Settings
	placed   []topology.SetTable
}

func (e Logged) isSavepoint() bool { return e.Savepoint != "" }

// Begin opens the block. sql is its BEGIN, as it is sent to the shards that join.
func (b *Block) Begin(sql string) {
	*b = Block{Open: true, Placed: b.Placed, log: append(b.log[:0], Logged{SQL: sql})}
}

// FixIsolation has shards that join later begin at an isolation level, whatever their default is by then.
func (b *Block) FixIsolation(level string) { b.log[0].SQL += "\nISOLATION LEVEL " + level }

// End closes the block.
func (b *Block) End() { *b = Block{Placed: b.Placed, Sequence: b.Sequence, log: b.log[:0]} }

// Note adds a statement that every shard must run.
func (b *Block) Note(e Logged) {
	b.Sequence++
	e.Sequence, e.Local, e.placed = b.Sequence, b.Local, b.Placed
	b.log = append(b.log, e)
}

// Has reports whether any statement that a shard must run when it joins satisfies is.
func (b *Block) Has(is func(Logged) bool) bool { return slices.ContainsFunc(b.log, is) }

// LocalValue returns the value that the last SET LOCAL of the transaction has given a parameter, and whether there is one.
func (b *Block) LocalValue(name string) (string, bool) {
	for _, e := range slices.Backward(b.log) {
		if e.Sets.Name == name {
			return e.Sets.Value, true
		}
	}
	return "", false
}

// SetWithoutRole reports whether no SET ROLE was in force when a parameter last got a local value.
func (b *Block) SetWithoutRole(name string) (without bool) {
	var local string
	for _, e := range b.log {
		switch e.Sets.Name {
		case "role":
			local = cmp.Or(e.Sets.Value, "none")
		case name:
			ofSession, _ := e.Settings.Get("role")
			without = cmp.Or(local, ofSession, "none") == "none"
		}
	}
	return without
}

// LocalNames returns the parameters that SET LOCAL has set, apart from the modes of the transaction.
func (b *Block) LocalNames() (names []string) {
	for _, e := range b.log {
		if name := e.Sets.Name; !e.Mode && name != "" && name != "constraints" && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// Lost reports whether the transaction has failed, and there is no savepoint to which the client could return.
func (b *Block) Lost() bool { return b.Failed && (b.Doomed || !b.Has(Logged.isSavepoint)) }

// Status gives the transaction status for ReadyForQuery.
func (b *Block) Status() byte {
	switch {
	case !b.Open || b.Implicit:
		return 'I'
	case b.Failed:
		return 'E'
	default:
		return 'T'
	}
}

// Prelude returns the SQL that a shard runs when it joins the transaction.
func (b *Block) Prelude(shard string) string {
	if len(b.log) == 1 {
		return b.log[0].SQL
	}
	var text strings.Builder
	for _, e := range b.log {
		if e.Snapshots != nil {
			text.WriteString(ImportSQL(e.Snapshots[shard]))
		}
		text.WriteString(e.SQL)
		text.WriteByte(';')
	}
	return text.String()
}

// PlainPrelude returns the statements of Prelude if they are only BEGIN and postponed ones, else nil. The caller must not change them.
func (b *Block) PlainPrelude() []Logged {
	if slices.ContainsFunc(b.log[1:], func(e Logged) bool { return !e.Postponed }) {
		return nil
	}
	return b.log
}

// ImportSQL is the statement by which a transaction takes the snapshot of another one.
func ImportSQL(snapshot string) string {
	return "SET TRANSACTION SNAPSHOT " + backend.Literal(snapshot)
}

// HasSavepoint reports whether there is a savepoint with this name.
func (b *Block) HasSavepoint(name string) bool { return b.findSavepoint(name) >= 0 }

// findSavepoint gives the index in log of the latest savepoint with this name, -1 if there is none.
func (b *Block) findSavepoint(name string) int {
	for i, e := range slices.Backward(b.log) {
		if e.Savepoint == name {
			return i
		}
	}
	return -1
}

// Release forgets a savepoint and those behind it. The savepoint must exist. Modes that were set behind it end with it; other statements stay.
func (b *Block) Release(name string) {
	at := b.findSavepoint(name)
	kept := slices.DeleteFunc(b.log[at:], func(e Logged) bool { return e.isSavepoint() || e.Mode })
	b.log = b.log[:at+len(kept)]
}

// RollbackTo forgets all statements behind a savepoint, which must exist, and returns the savepoint. A failed transaction is open again.
func (b *Block) RollbackTo(name string) Logged {
	at := b.findSavepoint(name)
	savepoint := b.log[at]
	b.log = b.log[:at+1]
	b.Failed, b.Local, b.Placed = false, savepoint.Local, savepoint.placed
	return savepoint
}

// Modes gives what AND CHAIN hands on to the next transaction: BEGIN, and the statements that have set the modes of
// this one. As in PostgreSQL, modes are lost that an error or the end of a savepoint has undone, also those of BEGIN
// itself, but not those that the block has got by AND CHAIN.
func (b *Block) Modes(committed bool) []Logged {
	begin, rest := b.log[0], b.log[1:]
	if i := slices.IndexFunc(rest, Logged.isSavepoint); i >= 0 && !committed {
		rest = rest[:i]
	} else if b.Failed && b.chained > 0 {
		rest = rest[:b.chained-1]
	} else if b.Failed {
		begin.SQL, rest = "BEGIN", nil
	}
	modes := []Logged{begin}
	for _, e := range rest {
		if e.Mode {
			modes = append(modes, e)
		}
	}
	return modes
}

// Chain gives a block that has just begun the Modes of the one before.
func (b *Block) Chain(modes []Logged) { b.log, b.chained = append(b.log[:0], modes...), len(modes) }
