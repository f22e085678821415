package session

import (
	"strings"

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
	client    *prepared // the client's prepared statement, if the client has asked; nil: the proxy compares
	by        reply     // the answer to the Parse before it, which decides who gets the error
	params    []byte    // the first part of the answer: the parameter types, 4 bytes each
}

// compare asks for the description of a statement that the lane has just been sent. takeDescription compares it.
func (l *lane) compare(st *backend.Statement, by reply) {
	l.send(func(dst []byte) []byte { return wire.AppendDescribe(dst, 'S', st.Name) })
	l.await(describeCompared)
	l.asked = append(l.asked, question{statement: st, by: by})
}

// typesFor gives the parameter types for a Parse. Once the statement was described to a client, it is parsed with the described types on every backend.
func typesFor(st *backend.Statement, r reply) []byte {
	if d := st.Description(); d != nil && r == parseHidden {
		return wire.Portable(d.Params)
	}
	return st.Types
}

// readAsThen sets the parameters by which the statement was read when the client prepared it, and returns SQL that sets
// the session's own values again. "" means that nothing was set, which is the usual case. A change of search_path is
// the exception: after it PostgreSQL reads a statement by the new settings, and nothing is set here.
func (s *answers) readAsThen(l *lane, st *backend.Statement) (back string) {
	then, now := st.Reading(), s.parameters.reading
	if then == now || then.Equal(now) || s.parameters.searchPathIn(then) != s.parameters.searchPathIn(now) {
		return ""
	}
	var before, after []string
	for _, name := range reading {
		was, is := s.parameters.valueIn(then, name), s.parameters.valueIn(now, name)
		if was == is || name == "role" || name == "session_authorization" || name == "client_encoding" {
			continue
		}
		before = append(before, "pg_catalog.set_config("+backend.Literal(name)+","+backend.Literal(was)+",true)")
		after = append(after, "pg_catalog.set_config("+backend.Literal(name)+","+backend.Literal(is)+",true)")
	}
	if len(before) == 0 {
		return ""
	}
	l.execute("SELECT " + strings.Join(before, ","))
	return "SELECT " + strings.Join(after, ",")
}

// matchesDescription reports whether columns are the columns that were described to clients for a statement.
// columns is a RowDescription or NoData message of any shard.
func (s *answers) matchesDescription(st *backend.Statement, columns []byte) bool {
	was := st.Description()
	return was == nil || s.cluster.OwnTypes.SameDescription(s.routes.Snap, was, &backend.Description{Shard: was.Shard, Params: was.Params, Columns: columns})
}
