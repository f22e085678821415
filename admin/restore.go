package admin

import (
	"context"
	"errors"
	"time"

	"shardproxy/admin/form"
	"shardproxy/internal/sleep"
	"shardproxy/operate/join"
	"shardproxy/topology"
	"shardproxy/topology/catalog"
	"shardproxy/wire"
)

// Restorer brings back shards that were restored from an older backup: see join.Joiner. Its refusals are
// *join.Refusal.
type Restorer interface {
	PlanRestore(ctx context.Context, shard string) ([]join.RestoreNote, error)
	Restore(ctx context.Context, shard string, who catalog.Actor, note func(string)) (*topology.Snapshot, []join.RestoreNote, error)
	KeptOut(shard string) error
}

const restoreColumns = "what object rows# detail"

// restores returns the verbs for restored shards and for restore points.
func restores() []verb {
	name := new(form.Restore).Name()
	return []verb{
		{
			name: "PLAN " + name, args: "name", role: RoleStats, fields: fields(restoreColumns), read: readRestore((*session).planRestore),
			help: "what RESTORE SHARD would do to a shard that was restored from an older backup, and what it cannot bring back",
		},
		{
			name: name, args: "name", role: RoleAdmin, fields: fields(restoreColumns), alone: true, read: readRestore((*session).restoreShard),
			help: "bring a shard up to the map that was restored from an older backup, and let clients work with it again; gives what is lost",
		},
		restorePointVerb(),
	}
}

// readRestore reads a verb for a restored shard. It has no time limit, because tables may be large. The client can
// cancel it.
func readRestore(run func(s *session, ctx context.Context, shard string) ([]join.RestoreNote, error)) func(a *arguments) (reply, *wire.Error) {
	return func(a *arguments) (reply, *wire.Error) {
		shard := take[form.Restore](a).Shard
		return func(ctx context.Context, s *session) ([][]any, *wire.Error) {
			if s.console.cfg.Restorer == nil {
				return nil, wire.Errorf(wire.CodeFeatureNotSupported,
					"without a catalog no key ranges move, so there is nothing that a shard could be brought up to").
					WithHint("RECONNECT SHARD at each proxy lets clients work with the server as it is.")
			}
			var notes []join.RestoreNote
			err := s.patiently(ctx, func(ctx context.Context) (err error) {
				notes, err = run(s, ctx, shard)
				return err
			})
			if err != nil {
				return nil, s.restoreError(shard, err)
			}
			rows := make([][]any, len(notes))
			for i, n := range notes {
				var count any // NULL if the number is not known
				if n.Rows >= 0 {
					count = n.Rows
				}
				rows[i] = []any{n.What.String(), orNull(n.Object), count, n.Detail}
			}
			return rows, nil
		}, a.done()
	}
}

func (s *session) planRestore(ctx context.Context, shard string) ([]join.RestoreNote, error) {
	return s.console.cfg.Restorer.PlanRestore(ctx, shard)
}

// restoredTimeout is how long RESTORE SHARD waits for this proxy to use the shard again. That takes until the next look at
// the shard.
const (
	restoredTimeout = 10 * time.Second
	restoredPoll    = 50 * time.Millisecond
)

// restoreShard brings a shard back, and sends the client a notice for each step. It waits until this proxy uses the
// shard again.
func (s *session) restoreShard(ctx context.Context, shard string) ([]join.RestoreNote, error) {
	restorer := s.console.cfg.Restorer
	s.done("RESTORE SHARD "+shard+" begins", nil)
	_, notes, err := restorer.Restore(ctx, shard, s.actor(), s.notify)
	if err != nil {
		return nil, err
	}
	for end := time.Now().Add(restoredTimeout); restorer.KeptOut(shard) != nil && time.Now().Before(end); {
		if sleep.For(ctx, restoredPoll) != nil {
			return notes, nil
		}
	}
	if kept := restorer.KeptOut(shard); kept != nil {
		s.notify("this proxy still keeps clients away: " + kept.Error())
	} else {
		s.notify("shard " + shard + " serves again")
	}
	s.done("RESTORE SHARD "+shard, nil)
	return notes, nil
}

func (s *session) restoreError(shard string, err error) *wire.Error {
	var refused *join.Refusal
	var e *wire.Error
	switch {
	case errors.As(err, &refused):
		e = wire.Errorf(refused.Code, "%s", refused.Message).WithHint("%s", refused.Hint)
	case errors.Is(err, errCanceled), errors.Is(err, errClientGone):
		e = wire.Errorf(wire.CodeQueryCanceled, "shard %s is not back: %v", shard, err).WithHint("Repeat the command: it begins anew.")
	default:
		e = changeError(s.console.src.Snapshot(), topology.BurnEpoch{}, err)
	}
	s.done("RESTORE SHARD "+shard, e)
	return e
}
