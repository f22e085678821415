package branch

import (
	"shardproxy/proxy/backend"
	"shardproxy/proxy/lane"
	"shardproxy/shard/globalindex"
)

// These statements give a transaction another role, and take it back. A setting keeps the former role, so that a rollback to a savepoint undoes both.
const (
	resumeRoleSQL = "SELECT pg_catalog.set_config('role', r, true), pg_catalog.set_config('shardproxy.role', '', true)" +
		" FROM pg_catalog.current_setting('shardproxy.role', true) r WHERE r OPERATOR(pg_catalog.<>) ''"
	keepRoleSQL = "SELECT pg_catalog.set_config('shardproxy.role', pg_catalog.current_setting('role'), true)"
)

// AssumeRole gives a branch in a transaction a role, or with "" the session's role again.
// It reports whether it has sent something.
func (tx *Transaction) AssumeRole(b *Branch, want string) bool {
	if b.Role == want || !b.Begun || tx.Failed {
		return false
	}
	if b.Role != "" {
		b.Execute(resumeRoleSQL)
	}
	if b.Role = want; want != "" {
		b.Execute(keepRoleSQL)
		b.Execute("SET LOCAL role = " + backend.Literal(want))
	}
	return true
}

// DoubtRole is called after an error in a deferred statement: a rollback to a savepoint may take the deferred statement's role back, or not.
func (b *Branch) DoubtRole() {
	if b.Role != "" {
		b.Role = "\x00" // the name of no role
	}
}

// MayAssume reports whether the session's user may SET ROLE to a role. The session must have a transaction on a backend.
func (tx *Transaction) MayAssume(role string) (bool, error) {
	rows, err := tx.set.FirstBegun().Run("SELECT pg_catalog.pg_has_role(session_user, " + backend.Literal(role) +
		", CASE WHEN pg_catalog.current_setting('server_version_num')::pg_catalog.int4 OPERATOR(pg_catalog.<) 160000 THEN 'MEMBER' ELSE 'SET' END)")
	return err == nil && rows[0][0] == "t", err
}

// PolicyValues is the router.PolicyValues of one execution, as the rest of a Bind for globalindex.SetPolicyValues.
type PolicyValues []byte

// GivePolicyValues gives a branch in a transaction the values of the current statement, or takes older ones away.
func (tx *Transaction) GivePolicyValues(b *Branch, want *PolicyValues) {
	if b.policyValues == want || tx.Failed {
		return
	}
	if b.policyValues = want; want == nil {
		b.Execute(globalindex.ClearPolicyValues)
	} else {
		b.AskBehind(&backend.Statement{SQL: globalindex.SetPolicyValues}, *want, lane.ExecuteHidden)
	}
}
