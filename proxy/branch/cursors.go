package branch

import (
	"shardproxy/proxy/clients"
	"shardproxy/router"
	"shardproxy/topology"
)

// Cursor is an open cursor of SQL DECLARE.
type Cursor struct {
	Shard        topology.ShardID
	Held         bool            // it outlives its transaction: WITH HOLD
	Head         []byte          // the RowDescription for the client; nil: the shard's. A cursor over collected rows does not know the tables of its columns
	Writes       *router.Effects // if its functions may have something to report
	PolicyValues *PolicyValues   // those of its DECLARE
	declared     int             // transaction.Block.Sequence at that time; -1 once its transaction is over
}

// NoteCursor notes a new cursor, unless it is known. A cursor WITH HOLD keeps its backend pinned until it is closed.
func (tx *Transaction) NoteCursor(t *router.Template, shard topology.ShardID, head []byte) {
	c, known := tx.Cursors[t.State.Cursor]
	if !known {
		c = Cursor{Shard: shard, Head: head, PolicyValues: tx.PolicyValues, declared: tx.Sequence}
	}
	if !t.State.WithHold && (t.Effects.Reports || t.Effects.Opaque) {
		c.Writes = &t.Effects
	}
	if b := tx.set.On(c.Shard); t.State.WithHold && !c.Held && b != nil {
		if c.Held = true; !tx.Open {
			c.declared = -1
		}
		b.Keep(clients.KeepsCursors)
		b.decides = b.decides || tx.Open
	}
	if tx.Cursors == nil {
		tx.Cursors = make(map[string]Cursor)
	}
	tx.Cursors[t.State.Cursor] = c
}

// ForgetCursor forgets a cursor that is closed, and unpins its backend if no other cursor needs it.
func (tx *Transaction) ForgetCursor(name string) {
	closed := tx.Cursors[name]
	if delete(tx.Cursors, name); !closed.Held {
		return
	}
	for _, c := range tx.Cursors {
		if c.Held && c.Shard == closed.Shard {
			return
		}
	}
	if b := tx.set.On(closed.Shard); b != nil {
		b.unkeep(clients.KeepsCursors, tx.client.Pooling)
	}
}

// hasOwnCursors reports whether any cursor would end with the transaction.
func (tx *Transaction) hasOwnCursors() bool {
	for _, c := range tx.Cursors {
		if !c.Held {
			return true
		}
	}
	return false
}

// HeadOf returns Cursor.Head for a FETCH, and nil for other statements.
func (tx *Transaction) HeadOf(fetch *router.Template) []byte {
	if fetch.Kind != router.Cursor || fetch.Traits.Write {
		return nil
	}
	return tx.Cursors[fetch.Utility.Name].Head
}
