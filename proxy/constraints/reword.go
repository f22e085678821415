package constraints

import (
	"slices"
	"strings"

	"shardproxy/router"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/wire"
)

// RewordError changes a shard's error about entries, keys or rights into the error that the client gets, and reports whether it has done so.
// The caller of a hidden statement rewords some errors itself. restores says that the text has an execute.Fragment.Restore.
func (s *Settler) RewordError(e *wire.Error, hidden, restores bool) bool {
	reworded := s.rewordCascade(e) || !hidden && s.rewordEntry(e) || s.rewordDependents(e) || s.RewordDenied(e) ||
		rewordLostReport(e) || s.rewordAwaited(e) || !hidden && !restores && s.rewordKeys(e)
	return !hidden && s.rewordUncaught(e) || reworded
}

// rewordCascade explains why a fence refuses a write of a reference table. It is false for all other errors.
func (s *Settler) rewordCascade(e *wire.Error) bool {
	if !s.changes.onEachCopy || e.Schema != fence.Schema || e.Constraint != fence.ConstraintOwner {
		return false
	}
	e.Code, e.Message, e.Detail, e.Where = wire.CodeFeatureNotSupported, "the action of a foreign key would change the shard key of a row", e.Message, ""
	e.Hint = "Insert a row with the new key, have the others refer to it by UPDATE, and delete the old one."
	return true
}

// rewordLostReport explains why a shard cannot report a statement's changes, which it keeps in settings. It is false for all other errors.
func rewordLostReport(e *wire.Error) bool {
	if e.Code != wire.CodeInvalidTextRepresentation || !strings.Contains(e.Where, topology.IndexSchema+".told()") {
		return false
	}
	*e = *wire.Errorf(wire.CodeFeatureNotSupported, "RESET ALL within a function is not supported").
		WithHint("Reset each setting by its name, or send RESET ALL as a statement of its own.")
	return true
}

// missedByHandler returns a refusal in place of an error from a check across shards, if a handler in the statement's code would have caught that error.
func (s *Settler) missedByHandler(err error) error {
	if err == nil || len(s.changes.handled) == 0 {
		return err
	}
	e := s.fanout.ErrorFor(err)
	if e == nil || !slices.ContainsFunc(s.changes.handled, func(h router.Handled) bool { return h.Matches(e.Code, e.Table, e.Message) }) {
		return err
	}
	return wire.Errorf(wire.CodeFeatureNotSupported, "an EXCEPTION handler cannot catch this error from another shard: %s", e.Message).
		WithHint("Call the function in a statement of its own, without SECURITY DEFINER.")
}
