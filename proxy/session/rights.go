package session

import (
	"cmp"

	"shardproxy/proxy/backend"
	"shardproxy/wire"
)

// rights says where the proxy's work for a statement has other privileges than PostgreSQL's would have.
type rights struct {
	denied  *wire.Error // the refusal that takes the place of 42501; or nil
	owner   string      // the role with which PostgreSQL would run the current deferred statement; "": the session's role
	assumed bool        // the backends take that role: see backends.assumeRole
}

// rewordDenied turns a missing privilege into a refusal where only the proxy's way of running the statement needs that privilege. It reports whether
// it has changed e.
func (s *conversation) rewordDenied(e *wire.Error) bool {
	refusal := s.stmt.rights.denied
	if refusal == nil && s.stmt.attempt.reserves && e.File == "sequence.c" {
		refusal = errReserveRights
	}
	// A policy or a trigger denies the proxy what it would deny the client's statement.
	same := refusal == s.stmt.rights.denied && s.stmt.rights.owner == "" && (e.Routine != "aclcheck_error" && e.File != "sequence.c" || e.Where != "")
	if refusal == nil || e.Code != wire.CodeInsufficientPrivilege || same {
		return false
	}
	reason := e.Message
	*e = *refusal
	e.Detail = "The shard says: " + reason + "."
	return true
}

// deny sets rights.denied, unless that is set already, and returns the function that undoes this.
func (t *rights) deny(refusal *wire.Error) (undo func()) {
	before := t.denied
	t.denied = cmp.Or(before, refusal)
	return func() { t.denied = before }
}

var errReserveRights = wire.Errorf(wire.CodeFeatureNotSupported,
	"a function takes numbers from a sequence, and the role may not set that sequence on the function's shard").
	WithHint("Grant USAGE and UPDATE on the sequence to the role, or give the function the number as an argument.")

// These statements give a transaction another role, and take it back. A setting keeps the former role, so that a rollback to a savepoint undoes both.
const (
	resumeRoleSQL = "SELECT pg_catalog.set_config('role', r, true), pg_catalog.set_config('shardproxy.role', '', true)" +
		" FROM pg_catalog.current_setting('shardproxy.role', true) r WHERE r OPERATOR(pg_catalog.<>) ''"
	keepRoleSQL = "SELECT pg_catalog.set_config('shardproxy.role', pg_catalog.current_setting('role'), true)"
)

// assumeRole gives a lane in a transaction the role of the current deferred statement, or else the session's role again.
// It reports whether it has sent something.
func (s *backends) assumeRole(l *lane) bool {
	want := ""
	if s.stmt.rights.assumed {
		want = s.stmt.rights.owner
	}
	if l.role == want || !l.begun || s.tx.Failed {
		return false
	}
	if l.role != "" {
		l.execute(resumeRoleSQL)
	}
	if l.role = want; want != "" {
		l.execute(keepRoleSQL)
		l.execute("SET LOCAL role = " + backend.Literal(want))
	}
	return true
}

// doubtRole is called after an error in a deferred statement: a rollback to a savepoint may take the deferred statement's role back, or not.
func (l *lane) doubtRole() {
	if l.role != "" {
		l.role = "\x00" // the name of no role
	}
}

// mayAssume reports whether the session's user may SET ROLE to a role. The session must have a transaction on a backend.
func (s *backends) mayAssume(role string) (bool, error) {
	rows, err := s.answers.run(s.firstBegun(), "SELECT pg_catalog.pg_has_role(session_user, "+backend.Literal(role)+
		", CASE WHEN pg_catalog.current_setting('server_version_num')::pg_catalog.int4 OPERATOR(pg_catalog.<) 160000 THEN 'MEMBER' ELSE 'SET' END)")
	return err == nil && rows[0][0] == "t", err
}
