package proxy

import (
	"context"
	"encoding/binary"
	"slices"
	"strings"

	"shardproxy/proxy/dispatch"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// named returns the name in the body of Describe or Close. body[0] says whether it is that of a statement or of a portal.
func named(body []byte) (string, error) {
	if len(body) < 2 {
		return "", wire.AsProtocol(wire.ErrMalformed)
	}
	name, _, err := wire.String(body[1:])
	if err != nil {
		return "", wire.AsProtocol(err)
	}
	return name, nil
}

// describe handles Describe of a statement or a portal.
func (s *pipeline) describe(ctx context.Context, body []byte) error {
	name, err := named(body)
	if err != nil {
		return err
	}
	switch body[0] {
	case 'S':
		return s.describeStatement(ctx, name)
	case 'P':
		return s.describePortal(ctx, name)
	}
	return wire.Errorf(wire.CodeProtocolViolation, "invalid DESCRIBE message subtype %d", body[0])
}

func (s *pipeline) describeStatement(ctx context.Context, name string) error {
	p, err := s.Names.Lookup(name)
	if err != nil {
		return err
	}
	if s.Names.Owed != p {
		if err := s.sendOwedParse(ctx); err != nil {
			return err
		}
	}
	if isOurs(p.Template) {
		if err := s.sendOwedParse(ctx); err != nil {
			return err
		}
		if err := s.Answers.ReceiveAll(); err != nil {
			return err
		}
		s.Client.SetAppended(append(s.Client.Append(), 't', 0, 0, 0, 6, 0, 0)) // no parameters
		s.describeOurs(p.Template)
		return nil
	}
	if s.Tx.Failed {
		return session.ErrAborted()
	}
	s.Names.NoteUse(p)
	l, err := s.joinThere(ctx, s.shardForParse(p), false)
	if err != nil {
		return err
	}
	s.Answers.SendParse(l, p.Statement, s.Names.TakeParseReply(p))
	l.Send(func(dst []byte) []byte { return wire.AppendDescribe(dst, 'S', p.Statement.Name) })
	l.Await(session.DescribeReply)
	l.Asked = append(l.Asked, session.Question{Statement: p.Statement, Client: p})
	return s.relabelled(l, s.Tx.HeadOf(p.Template))
}

// relabelled waits for a description whose columns the client is to get as in head, which is a RowDescription. If head
// is nil the client gets the shard's own, and nothing is waited for.
func (s *pipeline) relabelled(l *session.Lane, head []byte) error {
	if l.Head = head; head == nil {
		return nil
	}
	defer func() { l.Head = nil }()
	return s.Answers.Receive(l)
}

// describeOurs describes the rows of a statement that the proxy answers itself.
func (s *pipeline) describeOurs(t *router.Template) {
	switch t.Kind {
	case router.Show:
		s.Client.SetAppended(wire.AppendRowDescription(s.Client.Append(), []wire.Field{{Name: t.Utility.Set.Name, Type: wire.OIDText}}))
	case router.Export:
		s.Client.SetAppended(wire.AppendRowDescription(s.Client.Append(), []wire.Field{{Name: exportColumn, Type: wire.OIDText}}))
	case router.Explain:
		s.Client.SetAppended(wire.AppendRowDescription(s.Client.Append(), []wire.Field{{Name: dispatch.ExplainColumn, Type: wire.OIDText}}))
	default:
		s.Answers.Local(session.LocalNoData)
	}
}

func (s *pipeline) describePortal(ctx context.Context, name string) error {
	at, err := s.Names.PortalOf(name)
	if err != nil {
		return err
	}
	if s.Tx.Failed && !ends(at.Prep.Template) {
		return session.ErrAborted()
	}
	switch at.Kind {
	case session.Ours:
		if err := s.Answers.ReceiveAll(); err != nil {
			return err
		}
		s.describeOurs(at.Prep.Template)
		return nil
	case session.OnShards: // all shards would describe it in the same way
		if err := s.reroute(ctx, at); err != nil {
			return err
		}
		l, err := s.join(ctx, s.Backends.FirstOf(at.Prep.Template, at.Bound.Shards), false)
		if err != nil {
			return err
		}
		s.Answers.SendParse(l, at.Bound.Statement, session.ParseHidden)
		l.Send(func(dst []byte) []byte {
			dst = wire.AppendBind(dst, session.OwnPortal, at.Bound.Statement.Name, at.Bound.Message.Rest)
			dst = wire.AppendDescribe(dst, 'P', session.OwnPortal)
			return wire.AppendClose(dst, 'P', session.OwnPortal)
		})
		l.Await(session.BindHidden)
		l.Await(session.DescribeReply)
		l.Await(session.ClosePortal)
		return nil
	}
	l, err := s.joinThere(ctx, at.Shard, false)
	if err != nil {
		return err
	}
	l.Send(func(dst []byte) []byte { return wire.AppendDescribe(dst, 'P', name) })
	l.Await(session.DescribeReply)
	if at.Head != nil {
		return s.relabelled(l, at.Head)
	}
	return s.relabelled(l, s.Tx.HeadOf(at.Prep.Template))
}

// execute handles Execute.
func (s *pipeline) execute(ctx context.Context, body []byte) error {
	name, rest, err := wire.String(body)
	if err != nil || len(rest) != 4 {
		return wire.AsProtocol(wire.ErrMalformed)
	}
	limit := binary.BigEndian.Uint32(rest)
	at, err := s.Names.PortalOf(name)
	if err != nil {
		return err
	}
	t := at.Prep.Template
	if s.Tx.Failed && !ends(t) {
		return session.ErrAborted()
	}
	if _, err := s.Residue.Follow(t); err != nil {
		return err
	}
	s.Residue.Executes(t, at.Prep.SQL)
	s.Cluster.Stats.ByKind[t.Kind].Add(1)
	s.Stmt.Filled = at.Prep.Filled // another Bind may stand between
	s.rounds.repeat.noteExecute(s, at, body)
	switch at.Kind {
	case session.Ours:
		return s.executeOurs(ctx, at.Prep)
	case session.OnShards:
		if err := s.Answers.ReceiveAll(); err != nil {
			return err
		}
		return s.executeOnShards(ctx, at, name, limit)
	}
	l, err := s.joinThere(ctx, at.Shard, t.Traits.Write)
	if err != nil {
		return err
	}
	if t.Traits.Write && !s.Backends.IsConnected(l) {
		return s.Answers.Lose(l, dispatch.ErrClosedIdle)
	}
	if l.Begun {
		s.Backends.AskIdentity(l, t)
	}
	if t.Traits.Write {
		if err := s.Answers.AwaitDescriptions(l, true); err != nil {
			return err
		}
		if !t.Traits.Private {
			l.Writes(at.Keys)
		}
	}
	s.several.BeforeNumbers(l, t)
	l.Send(func(dst []byte) []byte { return wire.AppendExecute(dst, name, limit) })
	l.AwaitOf(at.Prep, session.ExecuteReply)
	if leavesState(t) {
		if err := s.Answers.Receive(l); err != nil {
			return err
		}
		return s.runner.afterwards(ctx, t, []topology.ShardID{at.Shard})
	}
	return nil
}

// executeOnShards runs a portal that belongs to several shards. If a fence refuses the statement, it is run again by a
// newer map where that is possible.
func (s *pipeline) executeOnShards(ctx context.Context, at *session.Portal, name string, limit uint32) error {
	if at.Merging != nil {
		return s.several.MergeOn(ctx, at.Merging, name, limit)
	}
	if at.Left != nil {
		return s.giveLeft(at.Left, name, limit)
	}
	defer func() { s.Stmt.Looked, s.Stmt.Recalled = false, false }() // what was looked up may be wrong for the next statement
	for bound := *at; ; *at = bound {                                // a rollback clears the portal, so each run gets a copy
		err := s.reroute(ctx, at)
		bound.Keys = at.Keys
		s.Stmt.Args.Keys, s.Reads.Common, s.Stmt.Recalled = at.Keys.Clone(), false, at.Bound.Recalled
		s.Stmt.Reports, s.Stmt.Conflicts, s.Stmt.Gives = s.Reports(at.Prep.Template), at.Prep.Template.Effects.Conflicts, at.Prep.Template.Effects.Gives
		if err == nil {
			err = s.executePortal(ctx, at, name, limit)
		}
		if s.MayRepeat(err) {
			if err := s.Control.AbortUnsynced(); err != nil {
				return err
			}
		} else if stale, ok := err.(*session.StaleError); !session.LooksUp(err) && (!ok || !stale.Early) {
			return err
		}
		if again, err := s.Planner.Retry(ctx, err); !again {
			return err
		}
		bound.Bound.Epoch = 0 // its rows may go to other shards now
	}
}

// executePortal runs a portal for the first time. After a final step the portal exists on the shard that has run it. If the proxy merges the rows, the
// portal stays in the proxy.
func (s *pipeline) executePortal(ctx context.Context, at *session.Portal, name string, limit uint32) error {
	t := at.Prep.Template
	if !t.Traits.Returns {
		limit = 0
	}
	if limit != 0 && !s.givesPieces(at) {
		return s.executeWhole(ctx, at, name, limit)
	}
	err := s.executeSeveral(ctx, at, &execute.Portal{Name: strings.Clone(name), Limit: limit})
	switch {
	case err != nil, at.Kind == session.OnShard, at.Merging != nil:
	case t.Traits.Write:
		at.Left = &session.Leftover{}
	case t.Routing.Combine && t.Traits.Returns:
		at.Left = &session.Leftover{Tag: "SELECT 0"}
	}
	return err
}

// executeSeveral runs a portal on several shards. If portal is nil, it runs to its end.
func (s *pipeline) executeSeveral(ctx context.Context, at *session.Portal, portal *execute.Portal) (err error) {
	t, bound := at.Prep.Template, at.Bound
	s.runner.warn(t)
	s.Planner.SetArgs(at.Prep.SQL, at.Prep.Literals, &bound.Message)
	if portal != nil && t.DDL == nil {
		err = s.several.RunPortal(ctx, at, *portal)
	} else {
		err = s.runner.runSeveral(ctx, t, bound.Shards, at.Prep.SQL, bound)
	}
	if err != nil {
		return err
	}
	return s.runner.afterwards(ctx, t, bound.Shards)
}

// executeOurs runs a statement that the proxy answers itself, within a pipeline.
func (s *pipeline) executeOurs(ctx context.Context, p *session.Prepared) error {
	if err := s.Answers.ReceiveAll(); err != nil {
		return err
	}
	t := p.Template
	s.Stmt.Reports, s.Stmt.Gives = s.Reports(t), t.Effects.Gives
	if t.Kind == router.Execute {
		return wire.Errorf(wire.CodeFeatureNotSupported, "EXECUTE is not supported in the extended protocol").
			WithHint("Bind the prepared statement by its name, or send EXECUTE as a simple query.")
	}
	if t.Kind == router.Set && !t.Utility.Set.Local && t.Utility.Set.Verb != router.SetTransaction && !s.Tx.Open { // so that an error later in the pipeline undoes the SET
		if err := s.Control.BeginImplicit(); err != nil {
			return err
		}
	}
	if t.Kind != router.Tx {
		if err := s.Control.KeepPipelineOpen(); err != nil {
			return err
		}
	}
	return s.runner.run(ctx, t, p.SQL)
}

// closeNamed handles Close of a statement or a portal.
func (s *pipeline) closeNamed(body []byte) error {
	name, err := named(body)
	if err != nil {
		return err
	}
	switch body[0] {
	case 'S':
		if name == "" {
			s.Names.Unnamed = nil
		} else {
			delete(s.Names.Prepared, name)
			s.Rerun.Barred = true
		}
	case 'P':
		at, err := s.Names.PortalOf(name)
		if err == nil && at.Merging != nil {
			s.several.LeaveMerge(at.Merging)
		}
		if err == nil && at.Kind == session.OnShard {
			if i := slices.IndexFunc(s.Lanes, func(l *session.Lane) bool { return l.Shard == at.Shard }); i >= 0 {
				l := s.Lanes[i]
				if err := s.Answers.ReceiveOthers(l); err != nil {
					return err
				}
				l.Send(func(dst []byte) []byte { return wire.AppendClose(dst, 'P', name) })
				l.Await(session.CloseReply)
				s.Names.RemovePortal(name)
				return nil
			}
		}
		s.Names.RemovePortal(name)
	default:
		return wire.Errorf(wire.CodeProtocolViolation, "invalid CLOSE message subtype %d", body[0])
	}
	s.Answers.Local(session.LocalClose)
	return nil
}
