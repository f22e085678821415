package lane

import (
	"slices"

	"shardproxy/proxy/backend"
	"shardproxy/wire"
)

// The types that were described to a client for a prepared statement stay valid for as long as the client keeps the statement, as in PostgreSQL. There the
// server compares whenever it plans the statement again. Here the next run may use a backend that does not have the statement yet, and has never seen the
// earlier schema. So all backends that have a statement must agree on its backend.Description: a backend that is sent the statement is asked for its
// description, and if that differs, nothing that the backend was sent with it counts.

// question is a Describe of a statement that a lane has not answered yet.
type question struct {
	statement *backend.Statement
	client    func(types, m []byte) []byte // see DescribeForClient; nil: the proxy has asked
	varies    bool
	by        Reply  // the answer to the Parse before it, which decides who gets the error
	params    []byte // the first part of the answer: the parameter types, 4 bytes each
}

// Compare asks for the description of a statement that the lane has just been sent. takeDescription compares it.
func (l *Lane) Compare(st *backend.Statement, by Reply) {
	l.Describe('S', st.Name, describeCompared)
	l.asked = append(l.asked, question{statement: st, by: by})
}

// TypesFor gives the parameter types for a Parse. Once the statement was described to a client, it is parsed with the described types on every backend.
func TypesFor(st *backend.Statement, r Reply) []byte {
	if d := st.Description(); d != nil && r == ParseHidden {
		return wire.Portable(d.Params)
	}
	return st.Types
}

// AwaitDescriptions waits for descriptions that are still to be compared, before the lane is sent a write that could not be
// undone.
func (l *Lane) AwaitDescriptions(writes bool) error {
	if l.Begun || !writes || !slices.ContainsFunc(l.asked, func(q question) bool { return q.client == nil }) {
		return nil
	}
	return l.Receive()
}

// DescribeForClient passes on the client's Describe of a statement. take gets the parameter types with their message, and returns the client's message.
// varies says that the columns may change, as those of FETCH depend on the cursor.
func (l *Lane) DescribeForClient(st *backend.Statement, varies bool, take func(types, m []byte) []byte) {
	l.Describe('S', st.Name, DescribeReply)
	l.asked = append(l.asked, question{statement: st, client: take, varies: varies})
}

// takeDescription takes the second part of the answer to the oldest question. m is a RowDescription or NoData message.
func (l *Lane) takeDescription(m []byte) error {
	q := l.asked[0]
	l.asked = slices.Delete(l.asked, 0, 1)
	if q.client != nil && (q.statement.Description() != nil || q.varies) { // its Parse was compared already
		return nil
	}
	err := l.client.Described(q.statement, q.params, m, q.by)
	l.Void = l.Void || err != nil // the server will answer what it was sent, as it knows of no error
	return err
}
