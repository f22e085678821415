package proxy

import (
	"bytes"
	"context"
	"encoding/binary"
	"slices"
	"strconv"
	"strings"
	"sync"

	"shardproxy/backend"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// The types that a client was told for a prepared statement stay valid for as long as the client keeps the statement, as in PostgreSQL. There
// the server compares whenever it plans the statement again. Here the next run may use a backend that does not have the statement yet, and has
// never seen the earlier schema. So all backends that have a statement must agree on its backend.Description: a backend that is sent the
// statement is asked for its description, and if that differs, nothing that the backend was sent with it counts.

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

// awaitDescriptions waits for descriptions that are still to be compared, before the lane is sent a write that could not be
// undone.
func (s *answers) awaitDescriptions(l *lane, writes bool) error {
	if l.begun || !writes || !slices.ContainsFunc(l.asked, func(q question) bool { return q.client == nil }) {
		return nil
	}
	return s.receive(l)
}

// typesFor gives the parameter types for a Parse. If clients have been told the types of the statement, it is parsed
// with these on every backend.
func typesFor(st *backend.Statement, r reply) []byte {
	if d := st.Description(); d != nil && r == parseHidden {
		return portable(d.Params)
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
		before = append(before, "pg_catalog.set_config("+quote(name)+","+quote(was)+",true)")
		after = append(after, "pg_catalog.set_config("+quote(name)+","+quote(is)+",true)")
	}
	if len(before) == 0 {
		return ""
	}
	l.execute("SELECT " + strings.Join(before, ","))
	return "SELECT " + strings.Join(after, ",")
}

// takeDescription takes the second part of the answer to the lane's oldest question. m is a RowDescription or NoData
// message. If the statement is no longer what clients were told, its answers do not count, and the client gets
// PostgreSQL's error for that.
func (s *answers) takeDescription(l *lane, m []byte) error {
	q := l.asked[0]
	l.asked = append(l.asked[:0], l.asked[1:]...)
	st := q.statement
	// Its Parse was compared already, and the columns of FETCH depend on the cursor.
	if q.client != nil && (st.Description() != nil || q.client.template.Kind == router.Cursor) {
		return nil
	}
	is := &backend.Description{Shard: s.shardName(l.shard), Params: q.params, Columns: m}
	was := st.Description()
	if was == nil {
		is.Columns = bytes.Clone(m)
		if was = st.Describe(is); was == is {
			s.cluster.ownTypes.learn(s.routes.snap, is)
		}
	}
	if was == is || s.cluster.ownTypes.sameDescription(s.routes.snap, was, is) {
		return nil
	}
	if st.Name == "" {
		l.be.Unnamed = 0
	} else {
		l.be.Spoil(st)
	}
	e := wire.Errorf(wire.CodeFeatureNotSupported, "cached plan must not change result type")
	e.Routine = changedRoutine
	l.void = true                                               // the server will answer what it was sent, as it knows of no error
	if l.node != nil && s.client.BytesWritten <= s.reads.from { // the replica may not have replayed a change of the schema yet
		return &replicaError{e}
	}
	s.supersede(st, e.Code)
	return s.passError(l, e, e.Append(nil), q.by)
}

// changedRoutine is the function in PostgreSQL that reports a changed result of a prepared statement. Drivers recognise
// the error by this name.
const changedRoutine = "RevalidateCachedQuery"

// distrust reports whether the error e may only mean that a backend's prepared statement is older than a change of the
// schema. Then the backend forgets the statement, and the round is to be run again: the backend is sent the statement
// anew, and its description shows whether it is still what the client was told.
func (s *answers) distrust(l *lane, e *wire.Error, want reply) bool {
	binds := want == bindReply || want == bindHidden || want == describeReply || want == describeKept || want == describeCompared
	switch {
	case l.void || l.latest == nil || s.rerun.times >= rerunsMax:
		return false
	case e.Code == wire.CodeFeatureNotSupported && e.Routine == changedRoutine:
	case binds && (strings.HasPrefix(e.Code, "42") && e.Code != wire.CodeInsufficientPrivilege || e.Code == wire.CodeInternalError):
	default:
		return false
	}
	spoiled := l.be.Spoil(l.latest)
	for _, p := range s.names.prepared {
		if p.usedIn != 1+s.round.Load() {
			continue
		}
		for _, other := range s.lanes {
			spoiled = other.be.Spoil(p.statement) || spoiled
		}
	}
	return spoiled
}

// supersede notes that a server now describes st differently from what clients were told. A client that prepares the
// same text from now on gets a new statement. This client gets one, too, and the round is run again, if it has used the
// statement in no earlier round, and no change of the schema was known since it prepared the statement. A single
// PostgreSQL would have had the new schema then.
func (s *answers) supersede(st *backend.Statement, code string) {
	if !st.Interned() {
		return
	}
	st.Outdate()
	latest, again := s.cluster.Snapshot().Schema.Version, true
	for _, p := range s.names.prepared {
		if p.statement != st || p.usedIn != 1+s.round.Load() {
			continue
		}
		if again = p.firstIn == p.usedIn && st.Generation() == latest; again {
			p.statement = s.cluster.statements.Intern(p.sql, p.types, latest, s.parameters.reading)
		}
	}
	if again && s.rerun.times < rerunsMax {
		s.rerun.code = code
	}
}

// matchesDescription reports whether columns are what clients were told for a statement. columns is a RowDescription or NoData
// message of any shard.
func (s *answers) matchesDescription(st *backend.Statement, columns []byte) bool {
	was := st.Description()
	return was == nil || s.cluster.ownTypes.sameDescription(s.routes.snap, was, &backend.Description{Shard: was.Shard, Params: was.Params, Columns: columns})
}

// sameDescription compares descriptions as PostgreSQL does: the names, types and type modifiers of the columns, and the
// types of the parameters. The OIDs of types that users have created differ between shards, so these types are compared
// by name.
func (t *ownTypes) sameDescription(snap *topology.Snapshot, a, b *backend.Description) bool {
	if bytes.Equal(a.Params, b.Params) && bytes.Equal(a.Columns, b.Columns) {
		return true
	}
	var own [][2]ownType
	sameType := func(x, y uint32) bool {
		if x != y && x >= firstOwn && y >= firstOwn {
			own = append(own, [2]ownType{{a.Shard, x}, {b.Shard, y}})
			return true
		}
		return x == y
	}
	same := len(a.Params) == len(b.Params)
	for i := 0; same && i < len(a.Params); i += 4 {
		same = sameType(binary.BigEndian.Uint32(a.Params[i:]), binary.BigEndian.Uint32(b.Params[i:]))
	}
	return same && wire.SameColumns(a.Columns, b.Columns, sameType) && (len(own) == 0 || t.same(snap, own))
}

// ownTypes knows the names of types that users have created.
type ownTypes struct {
	service *backend.Service

	mu    sync.Mutex // guards names
	names map[ownType]string
}

// ownType is the OID of such a type on a shard.
type ownType struct {
	shard string
	oid   uint32
}

const ownTypesMax = 100_000

// same reports whether the two types of each pair have the same name. If names differ they are read again, because a
// type keeps its OID when it is renamed. A type without a name was made by a transaction that is open or was rolled
// back. It counts as equal, as such a transaction makes the type on all shards alike.
func (t *ownTypes) same(snap *topology.Snapshot, pairs [][2]ownType) bool {
	for _, anew := range []bool{false, true} {
		if !slices.ContainsFunc(pairs, func(p [2]ownType) bool {
			a, known := t.name(snap, p[0], anew)
			b, known2 := t.name(snap, p[1], anew)
			return !known || !known2 || a != b && a != "" && b != ""
		}) {
			return true
		}
	}
	return false
}

// learn reads the names of the types in a description now, because later the shard may be away, or the type dropped.
func (t *ownTypes) learn(snap *topology.Snapshot, d *backend.Description) {
	wire.SameColumns(d.Columns, d.Columns, func(oid, _ uint32) bool {
		if oid >= firstOwn {
			t.name(snap, ownType{d.Shard, oid}, false)
		}
		return true
	})
}

// name gives the name of a type; its last name if it was dropped; "" if no transaction but the one that made it can see
// it. known is false if the shard does not answer. anew reads the name again.
func (t *ownTypes) name(snap *topology.Snapshot, of ownType, anew bool) (name string, known bool) {
	t.mu.Lock()
	name, known = t.names[of]
	t.mu.Unlock()
	shard, ok := snap.ShardByName(of.shard)
	if known && !anew || !ok {
		return name, known
	}
	ctx, cancel := context.WithTimeout(context.Background(), backend.ServiceTime)
	defer cancel()
	const sql = "SELECT typnamespace::pg_catalog.regnamespace::pg_catalog.text || '.' || typname FROM pg_catalog.pg_type WHERE oid = "
	var rows [][]string
	err := t.service.On(ctx, &snap.Shards[shard], func(c *backend.Conn) (err error) {
		rows, err = c.Rows(ctx, sql+strconv.FormatUint(uint64(of.oid), 10))
		return err
	})
	if err != nil || len(rows) != 1 {
		return name, err == nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.names == nil || len(t.names) >= ownTypesMax {
		t.names = make(map[ownType]string)
	}
	t.names[of] = rows[0][0]
	return rows[0][0], true
}
