package dispatch

import (
	"context"
	"slices"

	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Several runs statements on one shard or on several. Each of the types in it knows only the one within itself.
type Several struct{ settler }

// RunParts runs a statement on several shards. parts gives what each of them is sent, and is called once the shards are
// claimed.
func (s *Several) RunParts(ctx context.Context, t *router.Template, shards []topology.ShardID, parts func() ([]Part, error)) error {
	all := t.Kind == router.All
	if !t.Routing.Combine && !all {
		if t.Refusal.Reason != nil {
			return t.Refusal.Reason
		}
		return wire.Errorf(wire.CodeFeatureNotSupported, "this statement does not run on several shards")
	}
	s.Stmt.Unanswered, s.Stmt.Alike = s.Client.Given(), all
	if err := s.claimAll(ctx, t, shards, t.Traits.Write || all || s.Tx.Open); err != nil {
		return err
	}
	list, err := parts()
	if err != nil {
		return err
	}
	var tag string
	switch {
	case !t.Traits.Write && !all:
		tag, err = s.readInTurns(ctx, list)
	case all:
		tag, err = s.atomically(ctx, func() (string, error) { return s.onAllAlike(ctx, t, list) })
	default:
		tag, err = s.atomically(ctx, func() (string, error) { return s.writeParts(ctx, t, list) })
	}
	if err != nil {
		return err
	}
	s.Complete(tag)
	return nil
}

// RunAtomically claims the shards of a statement, and calls run in the open transaction or else in a new one. run returns the command tag for the client.
func (s *Several) RunAtomically(ctx context.Context, t *router.Template, shards []topology.ShardID, run func() (string, error)) error {
	s.Stmt.Unanswered = s.Client.Given()
	if err := s.claimAll(ctx, t, shards, true); err != nil {
		return err
	}
	tag, err := s.atomically(ctx, run)
	if err == nil {
		s.Complete(tag)
	}
	return err
}

// RunSteps is RunAtomically for steps that send statements of the proxy's own. It ends the work of all lanes behind them.
func (s *Several) RunSteps(ctx context.Context, t *router.Template, shards []topology.ShardID, steps func() (string, error)) error {
	return s.RunAtomically(ctx, t, shards, func() (string, error) {
		tag, err := steps()
		lanes := slices.Clone(s.Lanes)
		if err != nil {
			return "", s.giveUp(ctx, &Finishing{lanes: lanes}, err)
		}
		return tag, s.SyncLanes(lanes)
	})
}

// writeParts runs the parts of a client's write. The transaction is open already.
func (s *sender) writeParts(ctx context.Context, t *router.Template, parts []Part) (string, error) {
	switch {
	case t.Kind == router.Insert && t.Traits.Returns && !t.Routing.InTurn():
		return s.interleaved(ctx, parts)
	case t.Kind == router.Insert && t.Routing.InTurn(), t.LocksInTurn():
		return s.inTurn(ctx, parts, true)
	}
	return s.scatter(ctx, parts, true, true)
}

// ErrUnbound is the error for a statement that needs a session bound to one shard.
func ErrUnbound(t *router.Template) *wire.Error {
	return wire.Errorf(wire.CodeFeatureNotSupported, "%s", t.Refusal.Unbound).
		WithHint("Bind the session to one shard first: SET shardproxy.key = '…' or SET shardproxy.shard = '…'.")
}

// AsProtocol returns the client's error for a message that cannot be read.
func AsProtocol(err error) error { return wire.Errorf(wire.CodeProtocolViolation, "%v", err) }
