package coordinator

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"shardproxy/internal/sleep"
	"shardproxy/rebalance"
	"shardproxy/topology"
	"shardproxy/topology/catalog"
	"shardproxy/topology/keeper"
)

const (
	// lookAgain is the pause between two looks at the journal while moves are under way.
	lookAgain = 250 * time.Millisecond
	// lookIdle is that pause while there is nothing to do.
	// The catalog also notifies the coordinator of new moves and orders at once, but a notification may get lost.
	lookIdle = 5 * time.Second
)

// Config of a Coordinator.
type Config struct {
	Name    string // of this proxy: the holder of the lease
	Cluster string
	Catalog *catalog.Catalog
	Keeper  *keeper.Keeper
	Schema  func() *topology.Schema // returns the current schema of the shards
	// DSN returns the DSN of a node: a direct connection, with a role that may move rows (docs/reference/requirements.md).
	DSN func(topology.Node) string
	// Limits returns the present limits of copies; nil: there are none.
	Limits func() CopyLimits
	// KeptOut returns an error for a shard that proxies do not use, because it was restored from an older backup. A nil function means that there is none.
	KeptOut func(shard string) error
	// Lead does other work that only the holder of the lease may do, until ctx ends. It may be nil.
	Lead func(ctx context.Context, lease catalog.Lease)
	Log  *slog.Logger
}

// CopyLimits bound the load that a copy puts on the shards; 0 is no limit.
type CopyLimits struct {
	BytesPerSecond  int64 // of each move
	ReplicaLagBytes int64 // how much of the target's WAL its slowest streaming replica may lack
}

// Coordinator carries out the moves of the journal while it holds the lease. All proxies run one, and one of them acts.
//
//	Run ── lease ──► lead ── journal, orders ──► runner of each move: Step, and its effects
type Coordinator struct {
	cfg     Config
	pace    pace
	stalled atomic.Int64 // see Stalled

	ended chan struct{} // has an element if a runner has ended since the last look at the journal

	mu      sync.Mutex // guards the fields below
	runners map[rebalance.MoveID]*runner
	cutover rebalance.MoveID // the move that has been granted an epoch, 0 for none
}

// New makes a Coordinator; Run starts it.
func New(cfg Config) *Coordinator {
	if cfg.Limits == nil {
		cfg.Limits = func() CopyLimits { return CopyLimits{} }
	}
	return &Coordinator{cfg: cfg, ended: make(chan struct{}, 1), runners: make(map[rebalance.MoveID]*runner)}
}

// Run takes the lease whenever it is free, and carries out moves while it holds the lease, until ctx ends.
func (c *Coordinator) Run(ctx context.Context) error {
	var counting sync.WaitGroup
	defer counting.Wait()
	counting.Go(func() { c.countStalls(ctx) })
	for ctx.Err() == nil {
		asked, lasts := time.Now(), c.pace.leaseTime()
		lease, err := c.cfg.Catalog.TakeLease(ctx, c.cfg.Name, lasts)
		c.pace.noteDelay(time.Since(asked))
		if err == nil {
			c.cfg.Log.Info("this proxy coordinates moves", "token", lease.Token)
			err = c.lead(ctx, lease, asked.Add(lasts))
			c.pace.noteLoss()
			c.cfg.Log.Info("this proxy no longer coordinates moves", "reason", err)
		}
		var held catalog.ErrLeaseHeld
		pause := lookAgain * 4
		if errors.As(err, &held) {
			pause = min(max(held.For, lookAgain), leaseTime)
		}
		_ = sleep.For(ctx, pause)
	}
	return ctx.Err()
}

// lead carries out moves until the lease cannot be renewed any more. ends is the earliest time at which the lease expires without a renewal.
func (c *Coordinator) lead(ctx context.Context, lease catalog.Lease, ends time.Time) error {
	g, leading := errgroup.WithContext(ctx)
	g.Go(func() error {
		return c.pace.keepLease(leading, ends, func(ctx context.Context, lasts time.Duration) error {
			return c.cfg.Catalog.RenewLease(ctx, lease, lasts, c.progress(lasts))
		})
	})
	g.Go(func() error {
		if err := c.awaitLatestMap(leading); err != nil {
			return err
		}
		if c.cfg.Lead != nil {
			g.Go(func() error {
				c.cfg.Lead(leading, lease)
				return nil
			})
		}
		return c.follow(leading, lease, g)
	})
	err := g.Wait()
	if ctx.Err() != nil { // this proxy stops: release the lease, so that another coordinator need not wait for its end
		ending, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaseMargin)
		defer cancel()
		_ = c.cfg.Catalog.EndLease(ending, lease)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.runners)
	c.cutover = 0
	return err
}

// awaitLatestMap waits until this proxy has the newest map. An older map could lack a move that the last coordinator has added. From then on only this
// coordinator changes the moves in the map.
func (c *Coordinator) awaitLatestMap(ctx context.Context) error {
	for {
		epoch, err := c.cfg.Catalog.Epoch(ctx)
		if err == nil && c.cfg.Keeper.Snapshot().Epoch >= epoch {
			return nil
		}
		if err == nil {
			c.cfg.Keeper.Behind(epoch)
		}
		if err := sleep.For(ctx, rebalance.CutoverPause); err != nil {
			return err
		}
	}
}

// follow looks at the journal again and again. It starts a runner in g for each open move, and passes each order to the runner of its move.
func (c *Coordinator) follow(ctx context.Context, lease catalog.Lease, g *errgroup.Group) error {
	for {
		began := time.Now()
		idle, err := c.pollJournal(ctx, lease, g)
		if errors.Is(err, catalog.ErrLeaseLost) {
			return err
		}
		if err != nil {
			c.cfg.Log.Debug("the journal of moves cannot be read", "error", err)
		}
		// A long journal or a slow catalog must not keep the connection busy that also renews the lease.
		pause := min(max(lookAgain, 4*time.Since(began)), lookIdle)
		if idle {
			pause = lookIdle
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-c.cfg.Catalog.Ordered():
		case <-c.ended:
		case <-time.After(pause):
		}
	}
}

// pollJournal reads the journal once, starts runners and delivers orders. idle says that there is nothing to do until an order comes or a runner ends.
func (c *Coordinator) pollJournal(ctx context.Context, lease catalog.Lease, g *errgroup.Group) (idle bool, err error) {
	orders, err := c.cfg.Catalog.MoveOrders(ctx) // read before the moves: so the move of each order is in the list, or has ended
	if err != nil {
		return false, err
	}
	records, err := c.cfg.Catalog.LoadMoves(ctx, false)
	if err != nil {
		return false, err
	}
	moves := make([]rebalance.Move, 0, len(records))
	for _, r := range records {
		m, err := rebalance.FromRecord(r)
		if err != nil {
			c.cfg.Log.Error("a move in the journal cannot be read", "error", err)
			continue
		}
		moves = append(moves, m)
	}
	idle = len(orders) == 0 && !slices.ContainsFunc(moves, func(m rebalance.Move) bool { return m.State.Works() && (m.Begun() || !m.Paused) })
	if orders, err = c.applyEarlyOrders(ctx, lease, moves, orders); err != nil {
		return false, err
	}
	for _, r := range c.addRunners(lease, moves, orders) {
		g.Go(func() error {
			defer sleep.Wake(c.ended) // one element is enough: the next look finds all runners that have ended
			return r.run(ctx)
		})
	}
	return idle, c.deliverOrders(ctx, lease, orders)
}

// addRunners makes runners for moves that have none, if the move may begin or has an order.
func (c *Coordinator) addRunners(lease catalog.Lease, moves []rebalance.Move, orders []catalog.MoveOrder) (list []*runner) {
	startable := rebalance.Startable(moves, rebalance.LimitsDefault)
	for _, o := range orders {
		startable = append(startable, rebalance.MoveID(o.Move))
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	// Forget runners that have ended, so that their moves get new ones. If a move has ended, too, its runner stays until the move is not in moves any more:
	// moves may have been read before the end.
	for id, r := range c.runners {
		if r.ended() && !r.m.State.Terminal() || r.ended() && !slices.ContainsFunc(moves, func(m rebalance.Move) bool { return m.ID == id }) {
			delete(c.runners, id)
			if c.cutover == id {
				c.cutover = 0
			}
		}
	}
	for _, m := range moves {
		if c.runners[m.ID] != nil || !m.Begun() && !slices.Contains(startable, m.ID) {
			continue
		}
		r := newRunner(c, lease, m)
		c.runners[m.ID] = r
		if m.State.InCutover() {
			c.cutover = m.ID
		}
		list = append(list, r)
	}
	return list
}

// deliverOrders passes each order to the runner of its move, and refuses orders for moves that have ended.
func (c *Coordinator) deliverOrders(ctx context.Context, lease catalog.Lease, orders []catalog.MoveOrder) error {
	for _, o := range orders {
		var err error
		r := c.runner(rebalance.MoveID(o.Move))
		order, known := rebalance.ParseOrder(o.What)
		switch {
		case !known:
			err = c.cfg.Catalog.AnswerMoveOrder(ctx, lease, o.ID, "there is no such order")
		case r != nil && r.ended() && !r.m.State.Terminal(): // the move gets a new runner at the next look
		case r == nil || r.ended():
			err = c.cfg.Catalog.AnswerMoveOrder(ctx, lease, o.ID, "the move has ended")
		default:
			c.cfg.Log.Info("order for a move", "move", o.Move, "order", o.What, "user", o.Who.User, "from", o.Who.From)
			r.order(ctx, order, o.ID)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// applyEarlyOrders carries out orders for moves that have not begun, without beginning them. It returns the other orders.
func (c *Coordinator) applyEarlyOrders(
	ctx context.Context, lease catalog.Lease, moves []rebalance.Move, orders []catalog.MoveOrder,
) (rest []catalog.MoveOrder, err error) {
	for _, o := range orders {
		order, known := rebalance.ParseOrder(o.What)
		i := slices.IndexFunc(moves, func(m rebalance.Move) bool { return int64(m.ID) == o.Move })
		if !known || order == rebalance.OrderAbort || i < 0 || moves[i].Begun() || c.runner(moves[i].ID) != nil {
			rest = append(rest, o)
			continue
		}
		next, effects := rebalance.Step(moves[i], order)
		refusal := ""
		for _, e := range effects {
			switch e := e.(type) {
			case rebalance.Refuse:
				refusal = e.Why
			case rebalance.Journal:
				record, err := next.Record()
				if err == nil {
					err = c.cfg.Catalog.SaveMove(ctx, lease, record)
				}
				if err != nil {
					return nil, err
				}
			}
		}
		moves[i] = next
		if err := c.cfg.Catalog.AnswerMoveOrder(ctx, lease, o.ID, refusal); err != nil {
			return nil, err
		}
	}
	return rest, nil
}

func (c *Coordinator) runner(id rebalance.MoveID) *runner {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.runners[id]
}

// grant waits until no other move is in its cutover. Then only the move id may begin one.
func (c *Coordinator) grant(ctx context.Context, id rebalance.MoveID) error {
	return c.claim(ctx, id, id)
}

// quiet waits until no other move is in its cutover.
func (c *Coordinator) quiet(ctx context.Context, id rebalance.MoveID) error {
	return c.claim(ctx, id, 0)
}

// claim waits until no move other than id is in its cutover. It then reserves the cutover for the move who; 0: for none.
func (c *Coordinator) claim(ctx context.Context, id, who rebalance.MoveID) error {
	for !c.free(id, who) {
		if err := sleep.For(ctx, rebalance.CutoverPause); err != nil {
			return err
		}
	}
	return nil
}

// free is claim without waiting: it returns false if another move is in its cutover.
func (c *Coordinator) free(id, who rebalance.MoveID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	free := c.cutover == 0 || c.cutover == id
	if free && who != 0 {
		c.cutover = who
	}
	return free
}

// releaseCutover lets other moves begin their cutover if m is not in its own any more.
func (c *Coordinator) releaseCutover(m *rebalance.Move) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cutover == m.ID && !m.State.InCutover() {
		c.cutover = 0
	}
}
