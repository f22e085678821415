package dispatch

import (
	"context"

	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Several runs statements on one shard or on several. Each of the types in it knows only the one within itself.
type Several struct{ definer }

// RunParts runs a statement on several shards. parts gives what each of them is sent, and is called once the shards are
// claimed.
func (s *Several) RunParts(ctx context.Context, t *router.Template, shards []topology.ShardID, parts func() ([]Part, error)) error {
	all := t.Kind == router.All || t.Kind == router.AllBare
	if !t.Combine && !all {
		if t.Reason != nil {
			return t.Reason
		}
		return wire.Errorf(wire.CodeFeatureNotSupported, "this statement does not run on several shards")
	}
	s.Stmt.Unanswered, s.Stmt.Alike = s.Client.Given(), t.Kind == router.All && !t.Schema
	if err := s.claimAll(ctx, t, shards, t.Write || all || s.Tx.Open); err != nil {
		return err
	}
	list, err := parts()
	if err != nil {
		return err
	}
	var tag string
	switch {
	case !t.Write && !all:
		tag, err = s.readInTurns(ctx, list)
	case all:
		tag, err = s.atomically(ctx, func() (string, error) {
			s.Stmt.Loose, s.Stmt.Renames, s.Stmt.Mark, s.Stmt.Times, s.Stmt.Numbers = t.Loose, t.Renames, t.Mark, t.Times, t.Renumbers
			s.Stmt.Lifts = t.Lifts
			if t.Create != nil && t.Create.New {
				s.Stmt.Creates = t.Create.Name
			}
			if err := s.freeColumns(t); err != nil {
				return "", err
			}
			if err := s.bringValidated(ctx, t.Validates); err != nil {
				return "", err
			}
			if session.DefinesTables(t) {
				return s.defineTable(ctx, t.Create, list)
			}
			return s.onAllAlike(ctx, t, list)
		})
	default:
		tag, err = s.atomically(ctx, func() (string, error) { return s.writeParts(ctx, t, list) })
	}
	if err != nil {
		return err
	}
	s.Complete(tag)
	return nil
}

// writeParts runs the parts of a client's write. The transaction is open already.
func (s *sender) writeParts(ctx context.Context, t *router.Template, parts []Part) (string, error) {
	switch {
	case t.Kind == router.Insert && t.Returns && !t.InTurn():
		return s.interleaved(ctx, parts)
	case t.Kind == router.Insert && t.InTurn(), t.LocksInTurn():
		return s.inTurn(ctx, parts, true)
	}
	return s.scatter(ctx, parts, true, true)
}

// ErrUnbound is the error for a statement that needs a session bound to one shard.
func ErrUnbound(t *router.Template) *wire.Error {
	return wire.Errorf(wire.CodeFeatureNotSupported, "%s", t.Unbound).
		WithHint("Bind the session to one shard first: SET shardproxy.key = '…' or SET shardproxy.shard = '…'.")
}

// AsProtocol returns the client's error for a message that cannot be read.
func AsProtocol(err error) error { return wire.Errorf(wire.CodeProtocolViolation, "%v", err) }
