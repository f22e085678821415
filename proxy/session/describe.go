package session

import (
	"context"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/dispatch"
	"shardproxy/proxy/lane"
	"shardproxy/router"
	"shardproxy/wire"
)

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
	p, err := s.names.lookup(name)
	if err != nil {
		return err
	}
	if s.names.owed != p {
		if err := s.sendOwedParse(ctx); err != nil {
			return err
		}
	}
	if isOurs(p.template) {
		if err := s.sendOwedParse(ctx); err != nil {
			return err
		}
		if err := s.branches.ReceiveAll(); err != nil {
			return err
		}
		s.out.SetAppended(append(s.out.Append(), 't', 0, 0, 0, 6, 0, 0)) // no parameters
		s.describeOurs(p.template)
		return nil
	}
	if s.tx.Failed {
		return attempt.ErrAborted()
	}
	s.names.noteUse(p)
	b, err := s.joinThere(ctx, s.shardForParse(p), false)
	if err != nil {
		return err
	}
	b.SendParse(p.statement, s.names.takeParseReply(p))
	b.DescribeForClient(p.statement, p.template.Kind == router.Cursor, p.takeParameters)
	return s.relabelled(b, s.tx.HeadOf(p.template))
}

func (s *pipeline) describePortal(ctx context.Context, name string) error {
	at, err := s.names.portalOf(name)
	if err != nil {
		return err
	}
	if s.tx.Failed && at.prep.template.Traits.Returns {
		return attempt.ErrAborted()
	} else if s.tx.Failed {
		s.answers.local(lane.LocalNoData)
		return nil
	}
	switch at.kind {
	case ours:
		if err := s.branches.ReceiveAll(); err != nil {
			return err
		}
		if at.head != nil {
			s.out.Write(at.head)
		} else {
			s.describeOurs(at.prep.template)
		}
		return nil
	case onShards: // all shards would describe it in the same way
		if err := s.reroute(ctx, at); err != nil {
			return err
		}
		b, err := s.join(ctx, s.branches.Home.FirstOf(at.prep.template, at.bound.shards), false)
		if err != nil {
			return err
		}
		b.SendParse(at.bound.Statement, lane.ParseHidden)
		b.Bind(lane.OwnPortal, at.bound.Statement.Name, at.bound.Message.Rest, lane.BindHidden)
		b.Describe('P', lane.OwnPortal, lane.DescribeReply)
		b.CloseOwn(lane.OwnPortal)
		return nil
	}
	b, err := s.joinThere(ctx, at.shard, false)
	if err != nil {
		return err
	}
	if name == "" && b.LostUnnamed() {
		return s.describeLost(b, at)
	}
	b.Describe('P', b.PortalName(name), lane.DescribeReply)
	if at.head != nil {
		return s.relabelled(b, at.head)
	}
	return s.relabelled(b, s.tx.HeadOf(at.prep.template))
}

// describeOurs describes the rows of a statement that the proxy answers itself.
func (s *pipeline) describeOurs(t *router.Template) {
	switch t.Kind {
	case router.Show:
		s.out.SetAppended(wire.AppendRowDescription(s.out.Append(), []wire.Field{{Name: t.Utility.Set.Name, Type: wire.OIDText}}))
	case router.Export:
		s.out.SetAppended(wire.AppendRowDescription(s.out.Append(), []wire.Field{{Name: exportColumn, Type: wire.OIDText}}))
	case router.Explain:
		s.out.SetAppended(wire.AppendRowDescription(s.out.Append(), []wire.Field{{Name: dispatch.ExplainColumn, Type: wire.OIDText}}))
	default:
		s.answers.local(lane.LocalNoData)
	}
}

// relabelled waits for a description whose columns the client is to get as in head, which is a RowDescription. If head
// is nil the client gets the shard's own, and nothing is waited for.
func (s *pipeline) relabelled(b *branch.Branch, head []byte) error {
	if b.Head = head; head == nil {
		return nil
	}
	defer func() { b.Head = nil }()
	return b.Receive()
}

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
