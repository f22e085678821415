package constraints

import (
	"cmp"

	"shardproxy/wire"
)

// rights says where the proxy's work for a statement has other privileges than PostgreSQL's would have.
type rights struct {
	denied  *wire.Error // the refusal that takes the place of 42501; or nil
	owner   string      // the role with which PostgreSQL would run the current deferred statement; "": the session's role
	assumed bool        // the backends take that role: see branch.Transaction.AssumeRole
}

// RewordDenied turns a missing privilege into a refusal where only the proxy's way of running the statement needs that privilege. It reports whether
// it has changed e.
func (s *Settler) RewordDenied(e *wire.Error) bool {
	refusal := s.rights.denied
	if refusal == nil && s.stmt.Attempt.Reserves && e.File == "sequence.c" {
		refusal = errReserveRights
	}
	// A policy or a trigger denies the proxy what it would deny the client's statement.
	same := refusal == s.rights.denied && s.rights.owner == "" && (e.Routine != "aclcheck_error" && e.File != "sequence.c" || e.Where != "")
	if refusal == nil || e.Code != wire.CodeInsufficientPrivilege || same {
		return false
	}
	reason := e.Message
	*e = *refusal
	e.Detail = "The shard says: " + reason + "."
	return true
}

// Deny sets rights.denied, unless that is set already, and returns the function that undoes this.
func (s *Settler) Deny(refusal *wire.Error) (undo func()) {
	t := &s.rights
	before := t.denied
	t.denied = cmp.Or(before, refusal)
	return func() { t.denied = before }
}

var errReserveRights = wire.Errorf(wire.CodeFeatureNotSupported,
	"a function takes numbers from a sequence, and the role may not set that sequence on the function's shard").
	WithHint("Grant USAGE and UPDATE on the sequence to the role, or give the function the number as an argument.")

// AssumedRole returns the role that the backends take for the current deferred statement, or "".
func (s *Settler) AssumedRole() string {
	if !s.rights.assumed {
		return ""
	}
	return s.rights.owner
}
