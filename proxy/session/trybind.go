package session

import (
	"cmp"
	"context"
	"encoding/binary"
	"slices"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/output"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// In the extended protocol a try runs at Bind, if the portal's Execute has arrived with it.
// After a hit the messages up to that Execute have their answers, and are skipped. After a miss they are handled as usual.

// execution is the messages that follow a Bind and run its portal.
type execution struct {
	describes bool
	limit     uint32
	syncs     bool // Sync follows
}

// executionOf reads what the client has sent after a Bind of portal. ok is false unless that begins with the portal's Execute, or its Describe and Execute.
func executionOf(rest []byte, portal string) (e execution, ok bool) {
	for len(rest) >= 5 {
		size := 1 + int(binary.BigEndian.Uint32(rest[1:]))
		if size < 5 || size > len(rest) {
			break
		}
		typ, body := rest[0], rest[5:size]
		rest = rest[size:]
		switch {
		case typ == 'D' && !e.describes && string(body) == "P"+portal+"\x00":
			e.describes = true
		case typ == 'E' && len(body) == len(portal)+5 && string(body[:len(portal)+1]) == portal+"\x00":
			e.limit, e.syncs = binary.BigEndian.Uint32(body[len(portal)+1:]), len(rest) > 0 && rest[0] == 'S'
			return e, true
		default:
			return e, false
		}
	}
	return e, false
}

// boundTrial is the tries of the statement that pipeline.bindMessage names.
type boundTrial struct {
	*pipeline
	execution
	prep *prepared
}

// tryBind tries the statement of s.bindMessage. length is as for chooseReadMode.
// done says that the client has the answers to Bind and Execute, or gets the error.
func (s *pipeline) tryBind(ctx context.Context, length int) (done bool, err error) {
	b := &s.bindMessage
	if p, err := s.names.lookup(b.Statement); err != nil || p.template.Try() == nil || s.rounds.repeat.runs {
		return false, nil
	}
	e, ok := executionOf(s.client.In.Unread(), b.Portal)
	if _, taken := s.tx.Cursors[b.Portal]; !ok || taken || s.names.portals[b.Portal] != nil {
		return false, nil
	}
	p, err := s.statementToBind(ctx)
	if err != nil {
		return true, err
	}
	t := p.template
	if !s.runner.mayTry(t) || e.limit != 0 && t.Traits.Returns && (s.constraints.Reports(t) || s.locate.WatchesOne(t, true)) {
		return false, nil
	}
	s.runner.announce(t)
	if s.chooseReadMode(t, route{}, length); s.reads.OnReplicas() {
		s.leavePortal(topology.NoShard) // it would keep the session on its node
	}
	s.locate.SetArgs(p.sql, p.literals, b)
	bound := &boundTrial{s, e, p}
	return (&trial{
		runner: s.runner, template: t, filled: &p.filled, run: func(shard topology.ShardID) (bool, error) { return bound.run(ctx, shard) },
	}).tryFirst(ctx)
}

// run tries one shard.
func (s *boundTrial) run(ctx context.Context, shard topology.ShardID) (hit bool, err error) {
	p, t, repeat := s.prep, s.prep.template, &s.rounds.repeat
	reports := s.constraints.IsListening() || s.locate.WatchesOne(t, true)
	if reports {
		s.leavePortal(topology.NoShard)
	} else {
		s.leavePortal(shard)
	}
	onlyStatement := !s.tx.Open && repeat.binds == 0 && s.syncs
	if p.statement.Name != "" || reports { // the shard has to describe the client's own text
		err = s.sendOwedParse(ctx)
	}
	if err == nil && slices.ContainsFunc(s.branches.All, (*branch.Branch).OwesClient) {
		err = s.branches.ReceiveAll()
	}
	if err != nil {
		return true, err
	}
	text, inserted := t.Try().Text(p.sql, p.literals)
	f := execute.Fragment{Shard: shard, SQL: text, Prepared: s.runner.statementFor(p, text), Bind: s.bindMessage.Rest, Heads: s.describes}
	if len(inserted) > 0 {
		f.Restore = (&lane.FilledText{SQL: p.sql, Inserted: inserted}).Restore
	}
	s.runner.start(t, p.sql)
	s.stmt.Attempt.OnlyStatement = onlyStatement
	given, parses := s.out.Position(), s.names.owed == p
	hit, err = s.runner.judged(ctx, t, shard, func() error {
		if reports {
			return s.runReporting(ctx, f)
		}
		return s.runPortal(ctx, f, onlyStatement)
	})
	switch {
	case err != nil:
		err = s.failed(err, given, parses && s.names.owed == nil, reports)
	case hit:
		err = s.answered(shard, reports)
	case onlyStatement && s.tx.Open: // the transaction was only for the entries of this try
		err = s.tx.Rollback()
	case !reports:
		s.missedOn(shard)
	}
	s.stmt.Attempt.OnlyStatement = false
	return hit, err
}

// failed returns the error of a try. After some errors the Bind is handled again (locate.Locator.Retry): then the answers since given are taken
// back, or the error becomes the client's if the statement may have had an effect. parsed says that ParseComplete is among these answers.
func (s *boundTrial) failed(err error, given output.Position, parsed, reports bool) error {
	stale, _ := err.(*attempt.StaleError)
	if _, refused := err.(*router.Error); stale == nil && !refused {
		return err
	}
	repeats := s.stmt.MayRepeat(err)
	if unsent := stale != nil && (stale.Early || !reports); !repeats && !unsent || !s.stmt.RetractFrom(given) {
		return s.fanout.ErrorFor(err)
	}
	if parsed {
		s.out.SetAppended(wire.AppendEmpty(s.out.Append(), '1'))
	}
	if repeats {
		return cmp.Or(s.undoAttempt(), err)
	}
	return err
}

// missedOn closes the portal of a miss, unless its transaction has ended. The unnamed portal is closed when the next one is bound.
func (s *boundTrial) missedOn(shard topology.ShardID) {
	for _, b := range s.branches.All {
		switch name := s.bindMessage.Portal; {
		case b.Shard != shard || !b.Begun && b.Synced:
		case name == "":
			s.names.portal = portal{kind: onShard, prep: s.prep, shard: shard}
		default:
			b.CloseOwn(name)
		}
	}
}

// runPortal runs the client's portal on the shard. With onlyStatement, the pipeline has no other statement.
func (s *boundTrial) runPortal(ctx context.Context, f execute.Fragment, onlyStatement bool) error {
	t, name := s.prep.template, s.bindMessage.Portal
	b, err := s.join(ctx, f.Shard, t.Traits.Write)
	if err != nil {
		return err
	}
	if t.Traits.Write && !s.branches.IsConnected(b) {
		return b.Lose(branch.ErrClosedIdle)
	}
	identifies := b.Begun && s.tx.WantIdentity(b, t)
	b.Restore = f.Restore
	defer func() { b.Restore = nil }()
	if b.SendParse(f.Prepared, lane.ParseHidden); s.names.takeParseReply(s.prep) == lane.ParseReply {
		b.Await(lane.LocalParse)
	}
	if err := b.AwaitDescriptions(b.Wrote || t.Traits.Write); err != nil {
		return err
	}
	if t.Traits.Write {
		b.Writes(s.stmt.Args.Keys)
	}
	name = b.NameNewPortal(name, s.portalLasts(s.prep))
	b.Bind(name, f.Prepared.Name, f.Bind, lane.BindReply)
	b.NoteText(&s.prep.filled)
	if s.describes {
		b.Describe('P', name, lane.DescribeReply)
	}
	b.ExecutePortal(name, s.limit, lane.ExecuteReply)
	b.NoteText(&s.prep.filled)
	if identifies {
		s.tx.AskIdentity(b)
	}
	if s.syncs && (b.Begun || onlyStatement) { // this saves a round trip, and after a miss it commits nothing
		b.Sync()
	}
	return b.Receive()
}

// runReporting runs a statement that needs a transaction: its shard reports entries or keys, or is asked for relocations.
func (s *boundTrial) runReporting(ctx context.Context, f execute.Fragment) error {
	s.answers.local(lane.LocalBind)
	if s.describes && !s.prep.template.Traits.Returns {
		s.answers.local(lane.LocalNoData)
	}
	return s.dispatch.RunReporting(ctx, s.prep.template, f)
}

// answered notes the portal of a hit, and skips the messages that have their answers.
func (s *boundTrial) answered(shard topology.ShardID, reported bool) error {
	at, err := s.newPortal(s.bindMessage.Portal)
	if err != nil {
		return err
	}
	s.names.binding = s.names.binding[:0]
	at.kind, at.prep, at.shard, at.keys = onShard, s.prep, shard, s.stmt.Args.Keys.Clone()
	if reported { // it has run to its end, in a portal of the proxy's own
		at.kind, at.left = onShards, endedPortal(s.prep)
		at.bound = &boundPortal{epoch: s.client.Routes.Snap.Epoch}
		at.bound.Statement, at.bound.Message.Rest = s.prep.statement, slices.Clone(s.bindMessage.Rest)
		at.bound.shards = []topology.ShardID{shard}
	}
	s.rounds.repeat.binds++
	s.rounds.repeat.executes++
	s.runner.countStatement(s.prep.template, s.prep.filled.ClientText(s.prep.sql))
	if s.describes {
		if err := s.client.SkipMessage(); err != nil {
			return err
		}
	}
	return s.client.SkipMessage()
}
