package constraints

import (
	"context"
	"errors"
	"slices"

	"shardproxy/proxy/branch"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/lane"
	"shardproxy/router"
	"shardproxy/topology"
)

// trustedMax bounds the subtransactions that changes.trusts makes in a transaction. With more than 64, the snapshots of all sessions of a server get slow.
const trustedMax = 32

// ErrKeyMissed says that a statement with changes.trusts has failed, and might not if it reported what it needs, or looked up its shard.
var ErrKeyMissed = errors.New("the shard lacks a key to which a row refers")

// MayTrust reports whether a statement can run with changes.trusts: it has nothing to report but missing keys, notices these before it ends, and can run twice.
func (s *Settler) MayTrust(t *router.Template) bool {
	late := func(t *topology.Table) bool {
		own := func(t *topology.Table) bool {
			return slices.ContainsFunc(t.ForeignKeys, func(f topology.ForeignKey) bool { return f.Late })
		}
		schema := s.stmt.Snap.Schema
		return own(t) || t.InFamily() && slices.ContainsFunc(append(schema.WithWholes(t), schema.WithParts(t)...), own)
	}
	return s.tx.Open && !s.tx.Failed && !s.tx.Defers && s.open.trusted < trustedMax && !s.mustReport &&
		!t.Effects.Reports && !t.Effects.Opaque && len(t.Effects.Numbers) == 0 && !slices.ContainsFunc(t.Tables, late) &&
		!s.stmt.Attempt.Reserves && len(s.changes.conflicts) == 0 && s.stmt.Attempt.Savepoints == 0 && s.triggers.depth == 0 && !s.meetsCopies()
}

// RunRecalled runs a statement on a remembered shard. If its shard was the wrong one, the statement is planned again.
func (s *Settler) RunRecalled(ctx context.Context, t *router.Template, p execute.Fragment) error {
	s.stmt.BeginAnswer()
	if err := s.branches.Claim(ctx, p.Shard); err != nil {
		return err
	}
	if s.MayTrust(t) { // much may have happened since Bind
		if done, err := s.trusting(ctx, t, p); done {
			return err
		}
	}
	s.open.trusted = trustedMax
	return s.stmt.Undone()
}

const keysSavepoint = "shardproxy_keys"

// trusting runs a statement behind the savepoint. If it is not done then, it has had no effect.
func (s *Settler) trusting(ctx context.Context, t *router.Template, p execute.Fragment) (done bool, err error) {
	s.changes.reports = false
	b, err := s.branches.Use(ctx, p.Shard)
	if err == nil && b.Owes(lane.ExecuteReply) { // an error of an earlier statement of the pipeline must not pass for one of this
		err = b.Receive()
	}
	if err != nil || !b.Begun {
		s.changes.reports = true
		return err != nil, err
	}
	s.open.trusted++
	s.open.reported = true
	s.stmt.BeginAnswer()
	s.tx.WantIdentity(b, t)
	b.Writes(s.stmt.Args.Keys)
	b.Execute("SAVEPOINT " + keysSavepoint)
	s.fanout.Queue(b, p, true, true)
	if p.Bind != nil {
		b.Execute("RELEASE SAVEPOINT " + keysSavepoint)
	} else {
		b.Query("RELEASE SAVEPOINT "+keysSavepoint, lane.QueryHidden)
	}
	s.changes.trusts = true
	tag, err := b.ReceiveTag()
	s.changes.trusts, b.KeepTag, b.Restore = false, false, nil
	switch {
	case err == nil:
		s.out.Complete(tag)
		return true, nil
	case err != ErrKeyMissed:
		return true, s.fanout.Abandon([]*branch.Branch{b}, err)
	}
	s.open.trusted, s.changes.reports = trustedMax, true
	_ = b.Drain() // a lost connection fails again below
	b.ForgetEpoch()
	err = b.QueryNow("ROLLBACK TO SAVEPOINT " + keysSavepoint + "; RELEASE SAVEPOINT " + keysSavepoint)
	return err != nil, err
}
