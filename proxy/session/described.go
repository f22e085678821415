package session

import (
	"bytes"
	"strings"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/lane"
	"shardproxy/wire"
)

// checkDescription takes a branch's description of a statement. m is a RowDescription or NoData message.
// If the statement no longer has the description that clients got, its answers do not count, and the client gets PostgreSQL's error for that.
func (s *answers) checkDescription(b *branch.Branch, st *backend.Statement, params, m []byte, by lane.Reply) error {
	is := &backend.Description{Shard: s.client.ShardName(b.Shard), Params: params, Columns: m}
	was := st.Description()
	if was == nil {
		is.Columns = bytes.Clone(m)
		if was = st.Describe(is); was == is {
			s.cluster.OwnTypes.Learn(s.client.Routes.Snap, is)
		}
	}
	if was == is || s.cluster.OwnTypes.SameDescription(s.client.Routes.Snap, was, is) {
		return nil
	}
	if st.Name == "" {
		b.Conn.Unnamed = 0
	} else {
		b.Conn.Spoil(st)
	}
	e := wire.Errorf(wire.CodeFeatureNotSupported, "cached plan must not change result type")
	e.Routine = changedRoutine
	if b.Node != nil && s.round.MayUsePrimary() { // the replica may not have replayed a change of the schema yet
		return &attempt.ReplicaError{Err: e}
	}
	s.supersede(st, e.Code)
	return s.passError(b, e, e.Append(nil), by)
}

// distrust reports whether the error e may only mean that a backend's prepared statement is older than a change of the schema.
// Then the backend forgets the statement, and the round is to be run again:
// the backend is sent the statement anew, and its description shows whether it has changed since the client got one.
func (s *answers) distrust(b *branch.Branch, e *wire.Error, want lane.Reply) bool {
	switch {
	case b.Void || b.Latest == nil || s.round.Times >= attempt.RerunsMax:
		return false
	case e.Code == wire.CodeFeatureNotSupported && e.Routine == changedRoutine:
	case want.Plans() && (strings.HasPrefix(e.Code, "42") && e.Code != wire.CodeInsufficientPrivilege || e.Code == wire.CodeInternalError):
	default:
		return false
	}
	spoiled := b.Conn.Spoil(b.Latest)
	for _, p := range s.names.prepared {
		if p.usedIn != 1+s.client.Round() {
			continue
		}
		for _, other := range s.branches.All {
			spoiled = other.Conn.Spoil(p.statement) || spoiled
		}
	}
	return spoiled
}

// supersede notes that a server now describes st differently from the description that clients got. A client that prepares the same text from now on gets a new
// statement. This client gets one, too, and the round is run again, if it has used the statement in no earlier round, and no change of the schema was known
// since it prepared the statement. A single PostgreSQL would have had the new schema then.
func (s *answers) supersede(st *backend.Statement, code string) {
	if !st.Interned() {
		return
	}
	st.Outdate()
	latest, again := s.cluster.Snapshot().Schema.Version, true
	for _, p := range s.names.prepared {
		if p.statement != st || p.usedIn != 1+s.client.Round() {
			continue
		}
		if again = p.firstIn == p.usedIn && st.Generation() == latest; again {
			p.statement = s.cluster.Statements.Intern(st.SQL, p.types, latest, s.params.Reading)
		}
	}
	if again && s.round.Times < attempt.RerunsMax {
		s.round.WantRerun(code)
	}
}

// changedRoutine is the function in PostgreSQL that reports a changed result of a prepared statement. Drivers recognise
// the error by this name.
const changedRoutine = "RevalidateCachedQuery"
