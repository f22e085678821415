package admin

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"shardproxy/admin/form"
	"shardproxy/internal/sleep"
	"shardproxy/internal/timelimit"
	"shardproxy/rebalance"
	"shardproxy/rebalance/coordinator"
	"shardproxy/rebalance/mover"
	"shardproxy/topology"
	"shardproxy/topology/catalog"
	"shardproxy/topology/inspect"
	"shardproxy/wire"
)

// Mover has what the console needs to move key ranges: the journal of moves, which the coordinator follows, and
// access to the shards.
type Mover interface {
	Epoch(ctx context.Context) (topology.Epoch, error) // of the catalog
	AddMoves(ctx context.Context, records []topology.MoveRecord) error
	LoadMoves(ctx context.Context, all bool) ([]topology.MoveRecord, error)
	AddMoveOrder(ctx context.Context, move int64, what string, who catalog.Actor) (id int64, err error)
	MoveOrderAnswer(ctx context.Context, id int64) (answered bool, refusal string, err error)

	Status(ctx context.Context) ([]coordinator.Status, error) // of the moves under way, whichever proxy coordinates them
	Preflight(ctx context.Context, m rebalance.Move) (*mover.Report, error)
	OnNode(ctx context.Context, node topology.Node, run func(inspect.Query) error) error
}

const (
	// journalTimeout bounds a query for moves in the catalog.
	journalTimeout = 10 * time.Second
	// orderPatience is how long the console waits for the answer to an order. It looks for the answer each
	// orderEvery.
	orderPatience = 10 * time.Second
	orderEvery    = 100 * time.Millisecond
)

const moveColumns = `id# kind source target phase task back paused ranges# share percent# rows# mb mb_per_s lag_bytes# eta pause_ms# attempt#
	throttle alarm blockers error asked_by created updated stalled`

// moves returns the verbs for moves that are in the journal.
func moves() []verb {
	list := []verb{
		{
			name: new(form.ShowMoves).Name(), args: "[ALL]", help: "key ranges on their way from one shard to another; with ALL, those that have ended too",
			role: RoleStats, fields: fields(moveColumns), read: readShowMoves,
		},
	}
	for _, o := range []struct {
		order rebalance.Order
		help  string
	}{
		{rebalance.OrderAbort, "give a move up: the ranges stay where they are, and nothing is left of it"},
		{rebalance.OrderPause, "stop the copy of a move, or put off its cutover"},
		{rebalance.OrderResume, "let a move go on that was paused"},
		{rebalance.OrderReverse, "give the ranges of a move back to its source, with all that was written since"},
		{rebalance.OrderFinish, "end the time in which a move can be reversed, or take the new owner's rows where both differ"},
	} {
		list = append(list, verb{
			name: (&form.Order{Order: o.order.String()}).Name(), args: "{id | SHARD name}", help: o.help, role: RoleAdmin, alone: true,
			fields: fields("id# command answer"), read: readOrder(o.order),
		})
	}
	return list
}

// mover returns the Mover, or the error for a proxy without one.
func (s *session) mover() (Mover, *wire.Error) {
	if m := s.console.cfg.Mover; m != nil && s.console.cfg.Operator != nil {
		return m, nil
	}
	return nil, wire.Errorf(wire.CodeFeatureNotSupported, "key ranges cannot be moved: the topology comes from the configuration file of the proxy").
		WithHint("Let a catalog hold the topology: shardctl init makes one.")
}

// journalError returns the error for a catalog that could not be reached.
func journalError(err error) *wire.Error {
	return wire.Errorf(wire.CodeCannotConnectNow, "%v", err).WithHint("The journal of moves is in the catalog; data traffic goes on without it.")
}

func readShowMoves(a *arguments) (reply, *wire.Error) {
	all := take[form.ShowMoves](a).All
	return func(ctx context.Context, s *session) ([][]any, *wire.Error) {
		if s.console.cfg.Mover == nil {
			return nil, nil
		}
		return s.showMoves(ctx, all)
	}, a.done()
}

// showMoves lists the journal. For moves under way, it adds details that are not in the journal.
func (s *session) showMoves(ctx context.Context, all bool) ([][]any, *wire.Error) {
	ctx, cancel := context.WithTimeout(ctx, timelimit.Of(journalTimeout))
	defer cancel()
	records, err := s.console.cfg.Mover.LoadMoves(ctx, all)
	if err != nil {
		return nil, journalError(err)
	}
	status, err := s.console.cfg.Mover.Status(ctx)
	if err != nil {
		return nil, journalError(err)
	}
	live := make(map[rebalance.MoveID]*coordinator.Status)
	for _, st := range status {
		live[st.Move.ID] = &st
	}
	rows := make([][]any, len(records))
	for i, r := range records {
		m, err := rebalance.FromRecord(r)
		if err != nil { // a later version wrote the record
			m = rebalance.Move{ID: rebalance.MoveID(r.ID), Source: r.Source, Target: r.Target, Error: err.Error(), Who: r.Actor}
		}
		rows[i] = moveRow(&m, live[m.ID], r.CreatedAt, r.UpdatedAt)
	}
	return rows, nil
}

const megabyte = 1e6

func moveRow(m *rebalance.Move, st *coordinator.Status, created, updated time.Time) []any {
	switch {
	case st == nil || st.Move.Rev < m.Rev: // the journal is newer than the status
	case st.Remote:
		now := *m
		now.Task, now.Error, now.Blockers, now.Alarmed = st.Move.Task, st.Move.Error, st.Move.Blockers, st.Move.Alarmed
		m = &now
	default:
		m = &st.Move
	}
	rows, bytes := m.Rows, m.Bytes
	if st != nil {
		rows, bytes = max(rows, st.Move.Rows), max(bytes, st.Move.Bytes)
	}
	var back, paused, percent, rate, lag, eta, pause, throttle, blockers, stalled any
	if m.Reverse {
		back = "yes"
	}
	if m.Paused {
		paused = "yes"
	}
	if done, ok := progressOf(m, st); ok {
		percent = int64(done)
	}
	if m.PauseAll > 0 {
		pause = m.PauseAll.Milliseconds()
	}
	if len(m.Blockers) > 0 {
		blockers = strings.Join(m.Blockers, "; ")
	}
	if st != nil && st.Lag >= 0 {
		lag = st.Lag
	}
	if st != nil {
		throttle, stalled = orNull(st.Throttle), orNull(st.Stalled)
	}
	if st != nil && st.Copying > 0 && !m.Paused {
		rate = fmt.Sprintf("%.1f", float64(bytes)/megabyte/st.Copying.Seconds())
		if st.Copied > 0 {
			left := float64(st.Chunks-st.Copied) / float64(st.Copied)
			eta = time.Duration(left * float64(st.Copying)).Round(time.Second).String()
		}
	}
	return []any{
		int64(m.ID), m.Kind.String(), m.Source, m.Target, m.State.String(), m.Task.String(), back, paused, int64(len(m.Ranges)), shareOf(m.Ranges),
		percent, rows, fmt.Sprintf("%.1f", float64(bytes)/megabyte), rate, lag, eta, pause, int64(m.Attempt),
		throttle, orNull(m.Alarm()), blockers, orNull(m.Error), m.Who, timeText(created), timeText(updated), stalled,
	}
}

// progressOf estimates how far a move is on its way to the soak, in percent. Most of that time is the copy. A move
// that goes back has no progress.
func progressOf(m *rebalance.Move, st *coordinator.Status) (percent int, ok bool) {
	const copyFrom, copyTo = 3, 85
	if m.Reverse {
		return 0, false
	}
	switch m.State {
	case rebalance.Planned:
		return 0, true
	case rebalance.Prepared:
		return 1, true
	case rebalance.Copying:
		if st == nil || st.Chunks == 0 {
			return copyFrom, true
		}
		return copyFrom + int((copyTo-copyFrom)*st.Copied/st.Chunks), true
	case rebalance.Streaming, rebalance.Returning:
		return copyTo, true
	case rebalance.Hold, rebalance.Fenced, rebalance.Drained, rebalance.Opened:
		return 90, true
	case rebalance.Flipped, rebalance.Released, rebalance.FailedVerification:
		return 93, true
	case rebalance.Verified:
		return 98, true
	case rebalance.Soak, rebalance.Cleaning, rebalance.Cleaned:
		return 100, true
	}
	return 0, false
}

// shareOf returns the part of the ring that the ranges cover, in percent.
func shareOf(ranges []rebalance.Range) string {
	sum := 0.0
	for _, r := range ranges {
		if r.Start == 0 && r.End == 0 {
			return "100.0000"
		}
		sum += float64(uint64(r.End - r.Start)) // also correct if End is 0, the end of the ring
	}
	return fmt.Sprintf("%.4f", 100*sum/math.Exp2(64))
}

func readOrder(order rebalance.Order) func(a *arguments) (reply, *wire.Error) {
	return func(a *arguments) (reply, *wire.Error) {
		c := take[form.Order](a)
		return func(ctx context.Context, s *session) ([][]any, *wire.Error) {
			if c.Move == 0 {
				return s.orderAll(ctx, c.Shard, order)
			}
			return s.order(ctx, c.Move, order)
		}, a.done()
	}
}

// orderAll gives an order to each open move from or to a shard. A move that refuses has the reason as its answer.
func (s *session) orderAll(ctx context.Context, shard string, order rebalance.Order) (rows [][]any, refused *wire.Error) {
	m, refused := s.mover()
	if refused != nil {
		return nil, refused
	}
	if _, ok := s.console.src.Snapshot().ShardByName(shard); !ok {
		return nil, wire.Errorf(wire.CodeUndefinedObject, "there is no shard %q", shard).WithHint("SHOW SHARDS lists them.")
	}
	loading, cancel := context.WithTimeout(ctx, timelimit.Of(journalTimeout))
	defer cancel()
	open, err := m.LoadMoves(loading, false)
	if err != nil {
		return nil, journalError(err)
	}
	for _, r := range open {
		switch ending := r.Phase == rebalance.Cleaning.String() || r.Phase == rebalance.Aborting.String(); {
		case ending || r.Source != shard && r.Target != shard:
			continue
		case order == rebalance.OrderFinish && r.Phase == rebalance.FailedVerification.String():
			rows = append(rows, []any{r.ID, order.String(), "refused: the shards differ; look at the move, and finish it by its number"})
			continue
		}
		answer, refused := s.order(ctx, r.ID, order)
		if refused != nil {
			if refused.Code != wire.CodeObjectNotInPrerequisite {
				return nil, refused
			}
			answer = [][]any{{r.ID, order.String(), "refused: " + refused.Message}}
		}
		rows = append(rows, answer...)
	}
	return rows, nil
}

// order writes an order for the coordinator into the journal, and waits for the answer.
func (s *session) order(ctx context.Context, id int64, order rebalance.Order) (_ [][]any, failed *wire.Error) {
	defer func() {
		s.log("order for a move", "order", fmt.Sprintf("%v of move %d", order, id), s.console.src.Snapshot().Epoch, failed)
	}()
	m, refused := s.mover()
	if refused != nil {
		return nil, refused
	}
	var number int64
	var refusal string
	answered := false
	err := s.patiently(ctx, func(ctx context.Context) (err error) {
		ctx, cancel := context.WithTimeout(ctx, timelimit.Of(orderPatience))
		defer cancel()
		if refused = refuseEnded(ctx, m, id); refused != nil {
			return nil
		}
		if number, err = m.AddMoveOrder(ctx, id, order.String(), s.actor()); err != nil {
			return err
		}
		for !answered {
			if err := sleep.For(ctx, orderEvery); err != nil {
				return err
			}
			if answered, refusal, err = m.MoveOrderAnswer(ctx, number); err != nil {
				return err
			}
		}
		return nil
	})
	switch {
	case refused != nil:
		return nil, refused
	case refusal != "":
		return nil, wire.Errorf(wire.CodeObjectNotInPrerequisite, "move %d does not follow the order %v: %s", id, order, refusal).
			WithHint("SHOW MOVES ALL tells how far it is.")
	case answered:
		return [][]any{{id, order.String(), "followed"}}, nil
	case number == 0:
		return nil, journalError(err)
	}
	s.write(warning(codeWarning, fmt.Sprintf("the order stays in the journal, but nobody has answered it yet: %v", err)).
		WithHint("One of the proxies coordinates all moves. If it has gone, another one takes over within seconds.").AppendNotice(nil))
	return [][]any{{id, order.String(), "waiting"}}, nil
}

// refuseEnded returns an error if a move does not exist or has ended, so that it cannot follow an order.
func refuseEnded(ctx context.Context, m Mover, id int64) *wire.Error {
	r, refused := loadMove(ctx, m, id)
	if refused == nil && r.Done {
		return wire.Errorf(wire.CodeObjectNotInPrerequisite, "move %d has ended: it is %s", id, r.Phase).
			WithHint("SHOW MOVES lists those that go on.")
	}
	return refused
}

// loadMove reads a move from the journal, also one that has ended.
func loadMove(ctx context.Context, m Mover, id int64) (*topology.MoveRecord, *wire.Error) {
	records, err := m.LoadMoves(ctx, true)
	if err != nil {
		return nil, journalError(err)
	}
	i := slices.IndexFunc(records, func(r topology.MoveRecord) bool { return r.ID == id })
	if i < 0 {
		return nil, wire.Errorf(wire.CodeUndefinedObject, "there is no move %d", id).WithHint("SHOW MOVES ALL lists them.")
	}
	return &records[i], nil
}
