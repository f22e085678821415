package proxy

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// tableHold has all proxies keep statements waiting that use a table, until the transaction ends that gives its rows another place.
type tableHold struct {
	cluster *Cluster
	table   topology.TableName
	holder  string // tells the rule from those of others
	stop    context.CancelFunc
	done    chan struct{}

	rests  atomic.Bool        // the transaction has failed, but may return to a savepoint: until then the hold is not renewed
	placed *topology.SetTable // the rule for the new place of the rows; nil: no transaction has committed one

	mu   sync.Mutex // guards the fields below
	hold topology.TableHold
	turn int
	made time.Time // when the last rule was made that all proxies know
}

// holdTable begins a hold for the open transaction, or raises the one that it has.
func (s *conversation) holdTable(ctx context.Context, table topology.TableName, hold topology.TableHold) error {
	h := s.tx.tableHold
	if h == nil {
		if s.cluster.Snapshot().Rules.Holds() {
			return wire.Errorf(codeInUse, "the rows of a table are getting another place already").WithHint("Try again when that has ended.")
		}
		h = s.cluster.newTableHold(table)
	}
	if h.table != table {
		return wire.Errorf(wire.CodeFeatureNotSupported, "the transaction has given the rows of \"%s\" another place already", h.table.Name).WithHint("Use a transaction for each table.")
	}
	if h.hold >= hold { // keep does not change it
		return h.holds()
	}
	err := h.renew(ctx, hold)
	if s.tx.tableHold == nil {
		s.tx.tableHold = h
		ctx, h.stop = context.WithCancel(context.Background())
		go h.keep(ctx)
	}
	if err != nil {
		return wire.Errorf(wire.CodeCannotConnectNow, "not all proxies keep statements waiting for table \"%s\": %v", table.Name, err).
			WithHint("Nothing was changed. Try again when shardctl peers shows no trouble.")
	}
	return nil
}

func (s *Cluster) newTableHold(table topology.TableName) *tableHold {
	return &tableHold{cluster: s, table: table, holder: strconv.FormatUint(rand.Uint64(), 36), done: make(chan struct{})}
}

// renew makes the rule anew.
func (h *tableHold) renew(ctx context.Context, hold topology.TableHold) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.turn > 0 {
		if err := h.lapsed(); err != nil { // others may have been planned by the old place meanwhile
			return err
		}
	}
	h.hold, h.turn = max(h.hold, hold), h.turn+1
	ctx, cancel := context.WithTimeout(ctx, topology.HoldTime)
	defer cancel()
	at := time.Now()
	taken := false
	err := h.cluster.cfg.SetRule(ctx, func(r *topology.KeyRules) topology.SetTable {
		holder := r.Holder(h.table)
		if taken = holder != h.holder && (holder != "" || h.turn > 1); taken {
			return r.RuleOf(h.table) // which is an error: nothing changes
		}
		return r.HoldTable(h.table, h.hold, h.holder, h.turn)
	})
	switch {
	case taken:
		return errors.New("another transaction gives its rows another place")
	case err == nil:
		h.made = at
	}
	return err
}

// keep renews the hold until ctx ends.
func (h *tableHold) keep(ctx context.Context) {
	defer close(h.done)
	tick := time.NewTicker(topology.TableHoldTime / 4)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			if !h.rests.Load() {
				_ = h.renew(ctx, 0)
			}
		}
	}
}

// holds returns an error if some proxy may go by the hold no more.
func (h *tableHold) holds() error {
	if h == nil {
		return nil
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.lapsed()
}

func (h *tableHold) lapsed() error {
	if time.Since(h.made) < topology.TableHoldTime*3/4 {
		return nil
	}
	return wire.Errorf(wire.CodeCannotConnectNow, "not all proxies keep statements waiting for table \"%s\" any more", h.table.Name).WithHint("Nothing was changed. Try again.")
}

// end ends the hold.
func (h *tableHold) end(log *slog.Logger) {
	h.stop()
	<-h.done
	ctx, cancel := context.WithTimeout(context.Background(), topology.TableHoldTime)
	defer cancel()
	for {
		over, err := h.release(ctx)
		if over || ctx.Err() != nil {
			return
		}
		log.Warn("statements still wait for a table whose rows were to get another place", "table", h.table, "error", err)
		select {
		case <-ctx.Done():
		case <-time.After(topology.HoldTime / 5):
		}
	}
}

// release replaces the rule of the hold. over says that there is nothing left to do.
func (h *tableHold) release(ctx context.Context) (over bool, err error) {
	err = h.cluster.cfg.SetRule(ctx, func(r *topology.KeyRules) topology.SetTable {
		holder := r.Holder(h.table)
		over = holder != h.holder
		switch {
		case h.placed != nil && (holder == "" || !over):
			return *h.placed
		case over: // an operator or another proxy has ended it
			return r.RuleOf(h.table)
		}
		return r.Unhold(h.table)
	})
	return over || err == nil, err
}

// holdWatch ends holds whose proxies have gone. It knows since when the tables that are held have had the same rules.
type holdWatch struct {
	cluster *Cluster
	held    map[topology.TableName]string
	since   time.Time
}

// run ends holds that are not renewed any more, until ctx ends.
func (w *holdWatch) run(ctx context.Context) {
	tick := time.NewTicker(topology.HoldTime)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			w.endStale(ctx, time.Now())
		}
	}
}

// endStale ends the holds that have not been renewed for topology.TableHoldTime.
func (w *holdWatch) endStale(ctx context.Context, now time.Time) {
	rules := &w.cluster.Snapshot().Rules
	if held := rules.Held(); !maps.Equal(held, w.held) {
		w.held, w.since = held, now
	}
	if now.Sub(w.since) < topology.TableHoldTime {
		return
	}
	for table := range w.held {
		h := tableHold{cluster: w.cluster, table: table, holder: rules.Holder(table)}
		if over, err := h.release(ctx); !over {
			w.cluster.cfg.Log.Warn("a table is still held for a proxy that has gone", "table", table, "error", err)
		}
	}
}

// endTableHold ends the hold of a transaction that has ended, or can only be rolled back.
func (s *conversation) endTableHold() {
	h := s.tx.tableHold
	s.tx.tableHold = nil
	h.end(s.logger())
}

// heldTables returns router.Held if a statement must wait for a table whose rows get another place. A transaction goes on that has a lock for which the change of
// the place has to wait.
func (s *planner) heldTables(t *router.Template) error {
	if s.seesReplaced(t) {
		return router.Held
	}
	held := s.stmt.snap.Schema.Held
	if held == nil || s.ignoresHold || s.tx.tableHold != nil || !t.HeldBy(held) {
		return nil
	}
	for _, l := range s.lanes {
		if !l.begun || l.pending() || !l.synced {
			continue
		}
		for _, table := range t.Tables {
			hold := held[table.TableName]
			if hold == 0 {
				continue
			}
			rows, err := s.answers.run(l, "SELECT mode FROM pg_catalog.pg_locks WHERE pid OPERATOR(pg_catalog.=) pg_catalog.pg_backend_pid()"+
				" AND relation OPERATOR(pg_catalog.=) pg_catalog.to_regclass("+topology.Literal(table.SQL())+")")
			if err != nil {
				return err
			}
			if slices.ContainsFunc(rows, func(r []string) bool { return hold == topology.HoldAll || r[0] != "AccessShareLock" }) {
				return nil
			}
		}
	}
	return router.Held
}

// seesReplaced reports whether a statement uses a table whose rows have got another place since the transaction began to read from one snapshot: on some shards it
// would see them at the old place, on others at the new one.
func (s *planner) seesReplaced(t *router.Template) bool {
	was, now := s.tx.schema, s.stmt.snap.Schema
	if !s.tx.open || was == nil || was == now || s.tx.own != nil {
		return false
	}
	begun := s.firstBegun()
	replaced := func(table *topology.Table) bool { return !now.SamePlace(was, table.TableName) }
	return begun != nil && slices.ContainsFunc(t.Tables, replaced) && !s.backends.readsCommitted(begun)
}
