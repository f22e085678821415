package dispatch

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// sender sends shards their parts of a statement, and takes the answers.
type sender struct{ *session.Core }

// claimAll claims the shards of a statement that goes to several. together means that the statement needs all of them at
// the same time. If it does not, and there are more than ReadsAtOnce, claimAll claims none: the statement later takes a
// few shards at a time.
func (s *sender) claimAll(ctx context.Context, t *router.Template, shards []topology.ShardID, together bool) error {
	if err := s.admit(ctx, t, shards, together); err != nil {
		return err
	}
	if err := s.CheckEpochs(shards); err != nil {
		return err
	}
	if together || len(shards) <= s.Quota.ReadsAtOnce() {
		return s.Planner.Claim(ctx, shards...)
	}
	return nil
}

// admit checks that the limits allow a statement on these shards. together is as for claimAll.
func (s *sender) admit(ctx context.Context, t *router.Template, shards []topology.ShardID, together bool) error {
	if err := s.Quota.BeginScatter(ctx, t, shards); err != nil {
		return err
	}
	if together {
		return s.Quota.CheckBudget(shards)
	}
	return nil
}

// EnterAll brings all backends of the session into its transaction.
func (s *sender) EnterAll() error {
	for _, l := range slices.Clone(s.Lanes) {
		if err := s.Backends.Enter(l); err != nil {
			return err
		}
	}
	return nil
}

// OnBegun runs SQL of the proxy's own on all backends of the transaction, at the same time and in one round trip.
func (s *sender) OnBegun(statements ...string) error {
	if len(statements) == 0 {
		return nil
	}
	s.SendBegun(strings.Join(statements, ";"))
	return s.Answers.ReceiveAll()
}

// SendBegun is OnBegun without waiting for the answers.
func (s *sender) SendBegun(sql string) {
	for _, l := range s.Lanes {
		if l.Begun {
			l.Query(sql, session.QueryHidden)
			_ = l.Conn.Flush() // so that all shards work at the same time; receive reports a failure
		}
	}
}

// dispatch sends a part to its shard without waiting for the answer. rows says that the client gets the rows, first
// that it gets the RowDescription. The command tag is kept in Lane.Tag.
func (s *sender) dispatch(ctx context.Context, p Part, write, first, rows bool) (*session.Lane, error) {
	l, err := s.load(ctx, p, write, first, rows)
	if err != nil {
		return nil, err
	}
	return l, s.Answers.Push(l)
}

// load is dispatch without sending.
func (s *sender) load(ctx context.Context, p Part, write, first, rows bool) (*session.Lane, error) {
	l, err := s.Backends.Lane(ctx, p.Shard)
	if err != nil {
		return nil, err
	}
	if write {
		l.Writes(s.Stmt.Args.Keys)
	}
	s.queue(l, p, first, rows)
	return l, nil
}

// queue adds a part to the output for its shard: see dispatch.
func (s *sender) queue(l *session.Lane, p Part, first, rows bool) {
	l.KeepTag, l.Restore = true, p.Restore
	switch {
	case p.bind != nil:
		s.Answers.SendParse(l, p.statement, session.ParseHidden)
		answer := session.ExecuteHidden
		if rows {
			answer = session.ExecuteTag
		}
		l.RunHeaded(p.statement.Name, p.bind, answer, p.heads && first && rows)
	case !rows:
		l.Query(p.SQL, session.QueryTag)
	case first:
		l.Query(p.SQL, session.QueryReply)
	default:
		l.Query(p.SQL, session.QueryRows)
	}
}

// readInTurns reads from all shards, at most ReadsAtOnce of them at a time. The client gets the rows of one shard after
// those of another.
func (s *sender) readInTurns(ctx context.Context, parts []Part) (string, error) {
	var sum tagSum
	for first := true; len(parts) > 0; first = false {
		n := min(s.Quota.ReadsAtOnce(), len(parts))
		held := len(s.Lanes)
		if err := s.Backends.CatchUp(ctx, shardsOf(parts[:n])); err != nil {
			return "", err
		}
		tag, err := s.scatter(ctx, parts[:n], false, first)
		if err != nil {
			return "", err
		}
		sum.add(tag)
		if parts = parts[n:]; len(parts) == 0 || s.Tx.Open {
			continue
		}
		done := slices.Clone(s.Lanes[held:])
		if err := s.Answers.SyncAll(done); err != nil {
			return "", err
		}
		for _, l := range done {
			if !l.Pinned {
				s.InUse.Drop(l)
			}
		}
	}
	return sum.String(), nil
}

func shardsOf(parts []Part) []topology.ShardID {
	shards := make([]topology.ShardID, len(parts))
	for i := range parts {
		shards[i] = parts[i].Shard
	}
	return shards
}

// scatter sends all parts before it reads the first answer. The client gets the rows in the order of the parts, and
// none after an error. first says that the client still needs the RowDescription.
func (s *sender) scatter(ctx context.Context, parts []Part, write, first bool) (string, error) {
	lanes := make([]*session.Lane, 0, len(parts))
	for i, p := range parts {
		s.pushBeforeWait(lanes, p.Shard)
		l, err := s.load(ctx, p, write, first && i == 0, true)
		if err != nil {
			return "", s.abandon(lanes, err)
		}
		lanes = append(lanes, l)
	}
	s.Answers.PushAll(lanes)
	return s.gather(lanes)
}

// pushBeforeWait sends the queries of lanes if the session may have to wait for a backend of the next shard: a cancel meanwhile must find them running.
func (s *sender) pushBeforeWait(lanes []*session.Lane, next topology.ShardID) {
	if len(lanes) > 0 && !slices.ContainsFunc(s.Lanes, func(l *session.Lane) bool { return l.Shard == next }) {
		s.Answers.PushAll(lanes)
	}
}

// gather reads the answers of the lanes, one lane after another, and adds up their command tags.
func (s *sender) gather(lanes []*session.Lane) (string, error) {
	var sum tagSum
	for i, l := range lanes {
		err := s.Answers.Receive(l)
		l.KeepTag, l.Restore = false, nil
		if err != nil {
			return "", s.abandon(lanes[i+1:], err)
		}
		sum.add(l.Tag)
	}
	return sum.String(), nil
}

// abandon reports err to the client, and drops what the lanes still answer. It returns ErrSent then. If the statement
// can be run again the client is told nothing, and err is returned.
func (s *sender) abandon(lanes []*session.Lane, err error) error {
	repeats := s.MayRepeat(err)
	if !repeats {
		if e := s.Planner.ReportError(err); e != nil {
			return e
		}
	}
	s.Stmt.Muted = true
	defer func() { s.Stmt.Muted = false }()
	for _, l := range lanes {
		l.KeepTag, l.Restore = false, nil
		if slices.Contains(s.Lanes, l) {
			_ = s.Answers.Receive(l)
		}
	}
	if repeats {
		return err
	}
	return session.ErrSent
}

// OnAll runs a write on every shard, and gives an error unless all have the same command tag. It waits for the first
// shard before it sends the others their part: the locks there put concurrent writers of a reference table in the same
// order on all shards. While the others work, it calls meanwhile, if that is not nil.
func (s *sender) OnAll(ctx context.Context, parts []Part, meanwhile func(context.Context) error) (string, error) {
	first, err := s.dispatch(ctx, parts[0], true, !s.Extended, true)
	if err != nil {
		return "", err
	}
	want, err := s.gather([]*session.Lane{first})
	if err != nil {
		return "", err
	}
	var lanes []*session.Lane
	for _, p := range parts[1:] {
		l, err := s.dispatch(ctx, p, true, false, false)
		if err != nil {
			return "", s.abandon(lanes, err)
		}
		lanes = append(lanes, l)
	}
	tag := first.Tag
	if meanwhile != nil {
		if err := meanwhile(ctx); err != nil {
			return "", s.abandon(lanes, err)
		}
	}
	return want, s.checkAgreement(first, tag, lanes)
}

// checkAgreement reads the answers of the lanes, and gives an error unless their command tags are the tag of the first
// shard.
func (s *sender) checkAgreement(first *session.Lane, want string, lanes []*session.Lane) error {
	for i, l := range lanes {
		if err := s.Answers.Receive(l); err != nil {
			return s.abandon(lanes[i+1:], s.onShard(l.Shard, err))
		}
		l.KeepTag, l.Restore = false, nil
		if l.Tag != want {
			return s.abandon(lanes[i+1:], wire.Errorf("XX001", "shards differ: %q on %s, %q on %s",
				want, s.ShardName(first.Shard), l.Tag, s.ShardName(l.Shard)).
				WithHint("Nothing was changed. Compare the table on both shards."))
		}
	}
	return nil
}

// onShard adds the name of the shard to the shard's error.
func (s *sender) onShard(shard topology.ShardID, err error) error {
	if e, ok := err.(*session.ServerError); ok && e.Detail == "" {
		e.Detail = "On shard " + s.ShardName(shard) + "."
	}
	return err
}

// ListOf writes a list of names, at most 20 of them.
func ListOf(names []string) string {
	const most = 20
	switch {
	case len(names) == 0:
		return "none"
	case len(names) > most:
		return strings.Join(names[:most], ", ") + fmt.Sprintf(" and %d more", len(names)-most)
	}
	return strings.Join(names, ", ")
}

// inTurn runs the parts one after another: each shard must have its locks before the next one is asked
// (router.Template.LocksInTurn), or the order of rows depends on it (router.Routing.InTurn). first says that the
// client still needs the RowDescription.
func (s *sender) inTurn(ctx context.Context, parts []Part, first bool) (string, error) {
	var sum tagSum
	for i := range parts {
		if err := s.rehearse(ctx, parts[i].trial); err != nil {
			return "", err
		}
		if parts[i].rows != nil {
			s.Stmt.NotePiece(parts[i].Shard)
		}
		tag, err := s.scatter(ctx, parts[i:i+1], true, first && i == 0)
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
	parts   int
}

func (t *tagSum) add(tag string) {
	verb, rows, counted := wire.SplitTag(tag)
	t.verb, t.counted = verb, counted
	t.rows += rows
	t.parts++
}

func (t *tagSum) String() string {
	if !t.counted {
		return t.verb
	}
	return t.verb + " " + strconv.FormatInt(t.rows, 10)
}

// Part is what one shard is sent for a statement that runs on several shards.
type Part struct {
	Shard topology.ShardID
	SQL   string
	rows  []int  // INSERT: which rows of the client's VALUES the shard gets, from 0
	trial []Part // the first part of an INSERT: what runs before all parts, and is rolled back: see router.Template.Joined

	// Restore changes an error about sql into one about the client's text, above all its position. nil: sql is the
	// client's text.
	Restore func(*wire.Error)

	// In the extended protocol:
	statement *backend.Statement
	bind      []byte // the Rest of the Bind message
	heads     bool   // see BoundPortal
}

// OwnPart returns the Part for SQL of the proxy's own. bind is the rest of its Bind message, behind the names.
func OwnPart(sql string, bind []byte) Part {
	return Part{statement: &backend.Statement{SQL: sql}, bind: bind, Restore: noPosition}
}

// Rebind binds SQL of the proxy's own with some parameters of the client's statement. params are their numbers, from 0; types are those of all parameters
// of the statement.
func Rebind(sql string, client *wire.Bind, params []int, types []byte) (*session.BoundPortal, error) {
	body, err := client.With([]byte{0, 0}, params, nil, []byte{0, 0}) // no names, and rows as text
	if err != nil {
		return nil, AsProtocol(err)
	}
	b := &session.BoundPortal{Statement: &backend.Statement{SQL: sql, Types: session.Portable(subset(types, params))}}
	if b.Message, err = wire.ParseBind(body); err != nil {
		return nil, AsProtocol(err)
	}
	b.Message.Types = b.Statement.Types
	return b, nil
}

// Pull runs a query of the proxy's own that has no parameters, and adds its rows to rows.
func (s *sender) Pull(l *session.Lane, query *backend.Statement, rows *session.PulledRows) error {
	if err := s.sendOwn(l, Part{statement: query, bind: session.BindNothing, Restore: noPosition}, rows); err != nil {
		return err
	}
	return s.drainOwn(l)
}

// CheckRoundTrips returns an error if, with the settings of a lane, a value that is written as text may be read as another one.
func (s *sender) CheckRoundTrips(l *session.Lane) error {
	s.Answers.Ask(l, roundTripSettings, session.BindNothing)
	if err := s.Answers.Receive(l); err != nil {
		return err
	}
	return checkRoundTrips(l.Rows, nil)
}

// subset gives the types, 4 bytes each, of the parameters with these numbers (0-based); 0 if the client has declared
// none.
func subset(types []byte, params []int) []byte {
	var of []byte
	for _, i := range params {
		if 4*i+4 <= len(types) {
			of = append(of, types[4*i:4*i+4]...)
		} else {
			of = append(of, 0, 0, 0, 0)
		}
	}
	return of
}

// giveUp ends a statement that failed with err: it reports err to the client, and stops the work that the shards still
// do. The result is ErrSent once the client has the error; err itself where the statement can be run again, or where
// the connection to the client has failed.
func (s *sender) giveUp(ctx context.Context, w *Finishing, err error) error {
	if s.Planner.ErrorFor(err) == nil && err != session.ErrSent { // the client is gone
		return err
	}
	if w.bounds.Full || w.Merging != nil {
		s.Answers.PushAll(w.lanes) // else a query might begin after its cancel
		s.Backends.CancelLanes(ctx, w.lanes)
	}
	err = s.abandon(w.lanes, err)
	s.Stmt.Muted = true
	defer func() { s.Stmt.Muted = false }()
	if e := s.SyncLanes(w.lanes); e != nil && s.Planner.ErrorFor(e) == nil && e != session.ErrSent {
		return e
	}
	return err
}

// EndOwn ends a statement that the proxy has sent to its lanes by the extended protocol. err is the statement's error, or
// nil. If the client used the simple protocol, EndOwn sends Sync to the lanes, or gives the statement up after an error. If
// the client used the extended protocol, its own Sync ends the statement, and EndOwn only returns err.
func (s *sender) EndOwn(ctx context.Context, err error) error {
	switch lanes := slices.Clone(s.Lanes); {
	case s.Extended:
		return err
	case err != nil:
		return s.giveUp(ctx, &Finishing{lanes: lanes}, err)
	default:
		return s.SyncLanes(lanes)
	}
}

// SyncLanes sends Sync to the lanes of a statement of the simple protocol, and reads their answers. In the extended
// protocol it does nothing: the client sends Sync.
func (s *sender) SyncLanes(lanes []*session.Lane) error {
	if s.Extended {
		return nil
	}
	var held []*session.Lane
	for _, l := range lanes {
		if slices.Contains(s.Lanes, l) && !slices.Contains(held, l) {
			l.Pulls, l.Restore, held = nil, nil, append(held, l)
		}
	}
	return s.Answers.SyncAll(held)
}

// UndrainedMax bounds the bytes that are sent to a backend before its answers are read. It is well below what the kernel buffers.
// With more, backend and proxy could both block in writing to each other.
const UndrainedMax = 32 << 10
