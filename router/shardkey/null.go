package shardkey

import (
	"shardproxy/router/sqltext"
	"shardproxy/topology"
)

// NullRule says what becomes of a NULL.
type NullRule uint8

const (
	NullEqualsNone NullRule = iota // it is compared with
	NullFails                      // it is stored, which the server is certain to refuse
	NullRefused                    // it is stored, which the server may do
	NullPlaced                     // rows with it have the hash topology.NullKey
)

// NullRuleOf is for a row of table whose shard key is NULL.
func NullRuleOf(table *topology.Table) NullRule {
	switch notNull := table.Columns[table.Key].NotNull; {
	case notNull && !table.Triggers:
		return NullFails
	case !notNull: // if a trigger gives the row a key of another shard, the fence refuses it
		return NullPlaced
	}
	return NullRefused
}

// ByDefault is NullRuleOf for a row of table without a value for its shard key. It is NullRefused if the row may get one.
func ByDefault(table *topology.Table) NullRule {
	if c := &table.Columns[table.Key]; c.Default != 0 || c.Sequence {
		return NullRefused
	}
	return NullRuleOf(table)
}

// NullError is what a new row of table without its shard key is refused with.
func NullError(table *topology.Table) *sqltext.Error {
	if table.Triggers && table.Columns[table.Key].NotNull {
		return &sqltext.Error{
			Code: "0A000", Message: "a row of " + quoted(table.Name) + " has no shard key, and the table's triggers might give it one",
			Hint: "Give each row its key " + quoted(table.KeyColumn()) + ".",
		}
	}
	return &sqltext.Error{
		Code: "23502", Message: "null value in column " + quoted(table.KeyColumn()) + " of relation " + quoted(table.Name) + " violates not-null constraint",
		Detail: "The column is the table's shard key.",
		Hint:   "Give each row its key.",
	}
}

// ValueError is the refusal of a key that is Unknown or Foreign.
func ValueError(state State) *sqltext.Error {
	if state == Foreign {
		return EncodingError()
	}
	return &sqltext.Error{
		Code: "0A000", Message: "the shard key's value cannot be read",
		Hint: "Give it as a literal or parameter of the key column's own type, and use the parameter for nothing else or declare its type.",
	}
}

// EncodingError is the refusal of a text key that the client has sent in another encoding than the server's.
func EncodingError() *sqltext.Error {
	return &sqltext.Error{
		Code: "0A000", Message: "a shard key beyond ASCII cannot be read in this client encoding",
		Hint: "SET client_encoding to the encoding of the database.",
	}
}

func quoted(name string) string { return `"` + name + `"` }
