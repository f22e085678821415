package session

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	"shardproxy/proxy/execute"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// sender sends shards their parts of a statement, and takes the answers.
type sender struct{ *core }

// claimAll claims the shards of a statement that goes to several. together means that the statement needs all of them at
// the same time. If it does not, and there are more than readsAtOnce, claimAll claims none: the statement later takes a
// few shards at a time.
func (s *sender) claimAll(ctx context.Context, t *router.Template, shards []topology.ShardID, together bool) error {
	if err := s.admit(ctx, t, shards, together); err != nil {
		return err
	}
	if err := s.checkEpochs(shards); err != nil {
		return err
	}
	if together || len(shards) <= s.quota.readsAtOnce() {
		return s.planner.claim(ctx, shards...)
	}
	return nil
}

// admit checks that the limits allow a statement on these shards. together is as for claimAll.
func (s *sender) admit(ctx context.Context, t *router.Template, shards []topology.ShardID, together bool) error {
	if err := s.quota.beginScatter(ctx, t, shards); err != nil {
		return err
	}
	if together {
		return s.quota.widenFor(ctx, shards...)
	}
	return nil
}

// enterAll brings all backends of the session into its transaction.
func (s *sender) enterAll() error {
	for _, l := range slices.Clone(s.lanes) {
		if err := s.backends.enter(l); err != nil {
			return err
		}
	}
	return nil
}

// onBegun runs SQL of the proxy's own on all backends of the transaction, at the same time and in one round trip.
func (s *sender) onBegun(statements ...string) error {
	if len(statements) == 0 {
		return nil
	}
	s.sendBegun(strings.Join(statements, ";"))
	return s.answers.receiveAll()
}

// sendBegun is onBegun without waiting for the answers.
func (s *sender) sendBegun(sql string) {
	for _, l := range s.lanes {
		if l.begun {
			l.start(sql)
		}
	}
}

// dispatch sends a part to its shard without waiting for the answer. rows says that the client gets the rows, first
// that it gets the RowDescription. The command tag is kept in lane.tag.
func (s *sender) dispatch(ctx context.Context, p execute.Fragment, write, first, rows bool) (*lane, error) {
	l, err := s.load(ctx, p, write, first, rows)
	if err != nil {
		return nil, err
	}
	return l, s.answers.push(l)
}

// load is dispatch without sending.
func (s *sender) load(ctx context.Context, p execute.Fragment, write, first, rows bool) (*lane, error) {
	l, err := s.backends.lane(ctx, p.Shard)
	if err != nil {
		return nil, err
	}
	if write {
		l.writes(s.stmt.args.Keys)
	}
	s.queue(l, p, first, rows)
	return l, nil
}

// queue adds a part to the output for its shard: see dispatch.
func (s *sender) queue(l *lane, p execute.Fragment, first, rows bool) {
	l.keepTag, l.restore = true, p.Restore
	switch {
	case p.Bind != nil:
		s.answers.sendParse(l, p.Prepared, parseHidden)
		answer := executeHidden
		if rows {
			answer = executeTag
		}
		l.runHeaded(p.Prepared.Name, p.Bind, answer, p.Heads && first && rows)
	case !rows:
		l.query(p.SQL, queryTag)
	case first:
		l.query(p.SQL, queryReply)
	default:
		l.query(p.SQL, queryRows)
	}
}

// readInWaves reads from all shards, at most readsAtOnce of them at a time. The client gets the rows of one shard after
// those of another.
func (s *statement) readInWaves(ctx context.Context, parts []execute.Fragment) (string, error) {
	var sum tagSum
	for first := true; len(parts) > 0; first = false {
		n := min(s.quota.readsAtOnce(), len(parts))
		held := len(s.lanes)
		if err := s.backends.beginWave(ctx, shardsOf(parts[:n])); err != nil {
			return "", err
		}
		var tag string
		var err error
		if s.needsCut(parts[:n]) {
			tag, err = s.scatterCut(ctx, parts[:n], first)
		} else {
			tag, err = s.scatter(ctx, parts[:n], false, first)
		}
		if err != nil {
			return "", err
		}
		sum.add(tag)
		if parts = parts[n:]; len(parts) > 0 {
			if err := s.releaseFrom(held); err != nil {
				return "", err
			}
		}
	}
	return sum.String(), nil
}

func shardsOf(parts []execute.Fragment) []topology.ShardID {
	shards := make([]topology.ShardID, len(parts))
	for i := range parts {
		shards[i] = parts[i].Shard
	}
	return shards
}

// scatter sends all parts before it reads the first answer. The client gets the rows in the order of the parts, and
// none after an error. first says that the client still needs the RowDescription.
func (s *sender) scatter(ctx context.Context, parts []execute.Fragment, write, first bool) (string, error) {
	lanes := make([]*lane, 0, len(parts))
	for i, p := range parts {
		s.pushBeforeWait(lanes, p.Shard)
		l, err := s.load(ctx, p, write, first && i == 0, true)
		if err != nil {
			return "", s.abandon(lanes, err)
		}
		lanes = append(lanes, l)
	}
	s.answers.pushAll(lanes)
	return s.gather(lanes)
}

// pushBeforeWait sends the queries of lanes if the session may have to wait for a backend of the next shard: a cancel meanwhile must find them running.
func (s *sender) pushBeforeWait(lanes []*lane, next topology.ShardID) {
	if len(lanes) > 0 && !slices.ContainsFunc(s.lanes, func(l *lane) bool { return l.shard == next }) {
		s.answers.pushAll(lanes)
	}
}

// gather reads the answers of the lanes, one lane after another, and adds up their command tags.
func (s *sender) gather(lanes []*lane) (string, error) {
	var sum tagSum
	for i, l := range lanes {
		err := s.answers.receive(l)
		l.keepTag, l.restore = false, nil
		if err != nil {
			return "", s.abandon(lanes[i+1:], err)
		}
		sum.add(l.tag)
	}
	return sum.String(), nil
}

// abandon reports err to the client, and drops what the lanes still answer. It returns errSent then.
// If the statement can be run again the client gets no error, and err is returned.
func (s *sender) abandon(lanes []*lane, err error) error {
	repeats := s.mayRepeat(err)
	if !repeats {
		if e := s.planner.reportError(err); e != nil {
			return e
		}
	}
	s.stmt.attempt.muted = true
	defer func() { s.stmt.attempt.muted = false }()
	for _, l := range lanes {
		l.keepTag, l.restore = false, nil
		if slices.Contains(s.lanes, l) {
			_ = s.answers.receive(l)
		}
	}
	if repeats {
		return err
	}
	return errSent
}

// onAll runs a write on every shard, and gives an error unless all have the same command tag. It waits for the first
// shard before it sends the others their part: the locks there put concurrent writers of a reference table in the same
// order on all shards. While the others work, it calls meanwhile, if that is not nil. head is as for errorsFirst.
func (s *sender) onAll(ctx context.Context, parts []execute.Fragment, head []byte, meanwhile func(context.Context) error) (string, error) {
	first, err := s.dispatch(ctx, parts[0], true, !s.stmt.extended, true)
	if err == nil && head != nil {
		err = s.openAnswer([]*lane{first}, head)
	}
	if err != nil {
		return "", err
	}
	want, err := s.gather([]*lane{first})
	if err == nil && len(parts) > 1 {
		err = s.backends.refreshJournal(ctx)
	}
	if err != nil {
		return "", err
	}
	var lanes []*lane
	for _, p := range parts[1:] {
		l, err := s.dispatch(ctx, p, true, false, false)
		if err != nil {
			return "", s.abandon(lanes, err)
		}
		lanes = append(lanes, l)
	}
	tag := first.tag
	if meanwhile != nil {
		if err := meanwhile(ctx); err != nil {
			return "", s.abandon(lanes, err)
		}
	}
	return want, s.checkAgreement(first, tag, lanes)
}

// checkAgreement reads the answers of the lanes, and gives an error unless their command tags are the tag of the first
// shard.
func (s *sender) checkAgreement(first *lane, want string, lanes []*lane) error {
	for i, l := range lanes {
		if err := s.answers.receive(l); err != nil {
			return s.abandon(lanes[i+1:], s.onShard(l.shard, err))
		}
		l.keepTag, l.restore = false, nil
		if l.tag != want {
			return s.abandon(lanes[i+1:], wire.Errorf("XX001", "shards differ: %q on %s, %q on %s",
				want, s.shardName(first.shard), l.tag, s.shardName(l.shard)).
				WithHint("Nothing was changed. Compare the table on both shards."))
		}
	}
	return nil
}

// onShard adds the name of the shard to the shard's error.
func (s *sender) onShard(shard topology.ShardID, err error) error {
	if e, ok := err.(*serverError); ok && e.Detail == "" {
		e.Detail = "On shard " + s.shardName(shard) + "."
	}
	return err
}

// inTurn runs the parts one after another: each shard must have its locks before the next one is asked
// (router.Template.LocksInTurn), or the order of rows depends on it (router.Template.InTurn). numbered is router.Effects.KeepsRowOrder.
func (s *sender) inTurn(ctx context.Context, parts []execute.Fragment, numbered bool) (string, error) {
	var sum tagSum
	for i := range parts {
		if err := s.rehearse(ctx, parts[i].Trial); err != nil {
			return "", err
		}
		if parts[i].Rows != nil {
			s.stmt.triggers.fired.CountPiece(s.shardName(parts[i].Shard))
		}
		if numbered && parts[i].Rows != nil && len(parts) > 1 {
			if err := s.announcePiece(ctx, parts[i].Shard); err != nil {
				return "", err
			}
		}
		tag, err := s.scatter(ctx, parts[i:i+1], true, i == 0)
		if err != nil {
			return "", err
		}
		sum.add(tag)
	}
	return sum.String(), nil
}

// tagSum adds up the command tags of several shards.
type tagSum struct {
	verb    string
	rows    int64
	counted bool // the tag has a number of rows
}

func (t *tagSum) add(tag string) {
	verb, rows, counted := wire.SplitTag(tag)
	t.verb, t.counted = verb, counted
	t.rows += rows
}

func (t *tagSum) String() string {
	if !t.counted {
		return t.verb
	}
	return t.verb + " " + strconv.FormatInt(t.rows, 10)
}

// endOwn ends a statement that the proxy has sent to its lanes by the extended protocol. err is the statement's error, or
// nil. If the client used the simple protocol, endOwn sends Sync to the lanes, or gives the statement up after an error. If
// the client used the extended protocol, its own Sync ends the statement, and endOwn only returns err.
func (s *sender) endOwn(ctx context.Context, err error) error {
	switch {
	case s.stmt.extended:
		return err
	case err != nil:
		return s.giveUp(ctx, err, false)
	default:
		return s.syncLanes()
	}
}

// syncLanes sends Sync to the lanes after a statement of the simple protocol, and reads their answers. In the extended protocol it does nothing: the
// client sends Sync.
func (s *sender) syncLanes() error {
	if s.stmt.extended {
		return nil
	}
	var open []*lane
	for _, l := range s.lanes {
		if l.restore = nil; !l.synced || l.pending() {
			open = append(open, l)
		}
	}
	if open == nil {
		return nil
	}
	return s.answers.syncAll(open)
}

// restored changes a shard's error about a fragment into one about the client's text, by Fragment.Restore.
func restored(err error, restore func(*wire.Error)) error {
	if e, ok := errors.AsType[*serverError](err); ok && restore != nil {
		restore(e.Reported())
	}
	return err
}

// undrainedMax bounds the bytes that are sent to a backend before its answers are read. It is well below what the kernel buffers.
// With more, backend and proxy could both block in writing to each other.
const undrainedMax = 32 << 10

// giveUp ends a statement that failed with err: it reports err to the client, and stops the work that the shards still do. The result is errSent once the
// client has the error. It is err itself if the statement can be run again, or if the connection to the client has failed. endless says that the shards may
// have any number of rows left.
func (s *sender) giveUp(ctx context.Context, err error, endless bool) error {
	e := s.planner.errorFor(err)
	if e == nil && err != errSent { // the client is gone
		return err
	}
	lanes := slices.Clone(s.lanes)
	if endless || e != nil && e.Code == wire.CodeOutOfMemory {
		s.answers.pushAll(lanes) // else a query might begin after its cancel
		s.backends.cancelLanes(ctx, lanes)
	}
	err = s.abandon(lanes, err)
	s.stmt.attempt.muted = true
	defer func() { s.stmt.attempt.muted = false }()
	if e := s.syncLanes(); e != nil && s.planner.errorFor(e) == nil && e != errSent {
		return e
	}
	return err
}
