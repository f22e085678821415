package session

import (
	"shardproxy/proxy/branch"
	"shardproxy/proxy/lane"
	"shardproxy/topology"
	"shardproxy/wire"
)

// portalLasts reports whether other statements may run before the end of the portal of s.bindMessage.
func (s *pipeline) portalLasts(p *prepared) bool {
	next, arrived := executionOf(s.client.In.Unread(), s.bindMessage.Portal)
	return !arrived || next.limit != 0 && p.template.Traits.Returns && (s.tx.Open || !next.syncs)
}

// closeUnnamed closes the unnamed portal on its shard, if the next one will not replace it there. An open portal would
// keep its table from being altered.
func (s *pipeline) closeUnnamed() {
	if b := s.branches.On(s.names.portal.shard); b != nil {
		b.CloseUnnamed()
	}
}

// leavePortal forgets the unnamed portal if the Bind replaces it. It also closes the portal, unless that is on the shard that gets the Bind.
func (s *pipeline) leavePortal(next topology.ShardID) {
	if at := &s.names.portal; s.bindMessage.Portal == "" {
		if at.kind == onShard && at.shard != next {
			s.closeUnnamed()
		}
		s.resetUnnamed()
	}
}

// resetUnnamed empties the unnamed portal for a Bind.
func (s *pipeline) resetUnnamed() {
	if s.names.portal.merging != nil {
		s.fanout.LeaveMerge(s.names.portal.merging)
	}
	s.names.portal = portal{policyValues: s.tx.PolicyValues}
}

// dropUnnamed forgets the unnamed portal, as a simple Query of the client ends it.
func (s *pipeline) dropUnnamed() {
	for _, b := range s.branches.All {
		if s.names.portal.kind == onShard {
			b.EndUnnamed()
		}
	}
	s.names.portal = portal{}
}

// noteFormats keeps the result formats of s.bindMessage for describeLost.
func (s *pipeline) noteFormats() {
	if s.bindMessage.Portal == "" {
		formats, _ := s.bindMessage.ResultFormats()
		s.formats = append(s.formats[:0], formats...)
	}
}

// describeLost answers Describe of the unnamed portal by that of its statement.
func (s *pipeline) describeLost(b *branch.Branch, at *portal) error {
	b.AskDescription(at.prep.statement, lane.ParseHidden)
	if err := b.Receive(); err != nil {
		return err
	}
	s.out.Write(wire.WithFormats(b.Described, s.formats))
	return nil
}
