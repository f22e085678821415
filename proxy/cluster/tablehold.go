package cluster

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

	"shardproxy/internal/sleep"
	"shardproxy/topology"
	"shardproxy/wire"
)

// TableHold makes statements that use a table wait, on all proxies, until the transaction ends that changes the table's placement.
type TableHold struct {
	cluster *Cluster
	table   topology.TableName
	holder  string // random name that distinguishes this hold from those of other transactions
	stop    context.CancelFunc
	done    chan struct{}

	next *TableHold // of another table of the same transaction; nil: there is none

	Rests  *atomic.Bool        // the transaction has failed, but may return to a savepoint: until then the hold is not renewed
	Placed []topology.SetTable // rules for the new placements that are committed; of several for one table, the last counts

	mu        sync.Mutex // guards the fields below
	hold      topology.TableHold
	turn      int
	preempted bool
	made      time.Time // when the last successful renewal began
}

// Raise makes the hold of a table at least as strong as hold. From the first call on the hold is renewed, until End is called.
func (h *TableHold) Raise(ctx context.Context, table topology.TableName, hold topology.TableHold) error {
	if h.table != table {
		if h.next == nil {
			h.next = h.cluster.NewTableHold(table)
			h.next.Rests = h.Rests
		}
		return h.next.Raise(ctx, table, hold)
	}
	if h.hold >= hold { // needs no lock: the renewals of keep leave the value unchanged
		return h.Holds()
	}
	err := h.Renew(ctx, hold)
	if h.stop == nil {
		ctx, h.stop = context.WithCancel(context.Background())
		go h.keep(ctx)
	}
	if err != nil {
		return wire.Errorf(wire.CodeCannotConnectNow, "not all proxies keep statements waiting for table \"%s\": %v", table.Name, err).
			WithHint("Nothing was changed. Try again when shardctl peers shows no trouble.")
	}
	return nil
}

// NewTableHold makes a hold that keeps nobody waiting yet: call Raise.
func (s *Cluster) NewTableHold(table topology.TableName) *TableHold {
	return &TableHold{cluster: s, table: table, holder: strconv.FormatUint(rand.Uint64(), 36), done: make(chan struct{}), Rests: new(atomic.Bool)}
}

// Renew writes the rule of the hold into the map again, at least as strong as hold.
func (h *TableHold) Renew(ctx context.Context, hold topology.TableHold) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.turn > 0 {
		if err := h.lapsed(); err != nil { // statements may have been planned with the old placement meanwhile
			return err
		}
	}
	h.hold, h.turn = max(h.hold, hold), h.turn+1
	ctx, cancel := context.WithTimeout(ctx, topology.HoldTime)
	defer cancel()
	at := time.Now()
	taken := false
	err := h.cluster.Config.SetRule(ctx, func(r *topology.KeyRules) topology.SetTable {
		holder := r.Holder(h.table)
		if taken = holder != h.holder && (holder != "" || h.turn > 1); taken {
			return r.RuleOf(h.table) // setting the present rule fails, so nothing changes
		}
		return r.HoldTable(h.table, h.hold, h.holder, h.turn)
	})
	switch {
	case taken:
		h.preempted = h.turn == 1
		return errors.New("another transaction gives its rows another place")
	case err == nil:
		h.made = at
	}
	return err
}

// Preempted reports whether the hold never began, because another transaction had the table. h may be nil.
func (h *TableHold) Preempted() bool {
	if h == nil {
		return false
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.preempted
}

// keep renews the hold until ctx ends.
func (h *TableHold) keep(ctx context.Context) {
	defer close(h.done)
	for range sleep.Ticks(ctx, topology.TableHoldTime/4) {
		if !h.Rests.Load() {
			_ = h.Renew(ctx, 0)
		}
	}
}

// Holds returns an error if the hold of any of its tables may have expired on some proxy. h may be nil.
func (h *TableHold) Holds() error {
	if h == nil {
		return nil
	}
	if err := h.next.Holds(); err != nil {
		return err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.lapsed()
}

func (h *TableHold) lapsed() error {
	if time.Since(h.made) < topology.TableHoldTime*3/4 {
		return nil
	}
	return wire.Errorf(wire.CodeCannotConnectNow, "not all proxies keep statements waiting for table \"%s\" any more", h.table.Name).
		WithHint("Nothing was changed. Try again.")
}

// End ends the holds of all its tables.
func (h *TableHold) End(log *slog.Logger) {
	if h.next != nil {
		h.next.Placed = h.Placed
		defer h.next.End(log)
	}
	h.stop()
	<-h.done
	ctx, cancel := context.WithTimeout(context.Background(), topology.TableHoldTime)
	defer cancel()
	for {
		over, err := h.Release(ctx)
		if over || ctx.Err() != nil {
			return
		}
		log.Warn("statements still wait for a table whose rows were to get another place", "table", h.table, "error", err)
		_ = sleep.For(ctx, topology.HoldTime/5)
	}
}

// Release replaces the rule of the hold. over says that there is nothing left to do.
func (h *TableHold) Release(ctx context.Context) (over bool, err error) {
	err = h.cluster.Config.SetRule(ctx, func(r *topology.KeyRules) topology.SetTable {
		holder := r.Holder(h.table)
		over = holder != h.holder
		for _, rule := range slices.Backward(h.Placed) {
			if rule.Table == h.table && (holder == "" || !over) {
				return rule
			}
		}
		if over { // an operator or another proxy has ended it
			return r.RuleOf(h.table)
		}
		return r.Unhold(h.table)
	})
	return over || err == nil, err
}

// HoldWatch ends holds whose proxies have gone. It notices that by rules of holds that are no longer renewed.
type HoldWatch struct {
	cluster *Cluster
	held    map[topology.TableName]string
	since   time.Time
}

// NewHoldWatch makes a HoldWatch that has seen no hold yet.
func (s *Cluster) NewHoldWatch() *HoldWatch { return &HoldWatch{cluster: s} }

// run ends holds that are not renewed any more, until ctx ends.
func (w *HoldWatch) run(ctx context.Context) {
	for range sleep.Ticks(ctx, topology.HoldTime) {
		w.EndStale(ctx, time.Now())
	}
}

// EndStale ends the holds that have not been renewed for topology.TableHoldTime.
func (w *HoldWatch) EndStale(ctx context.Context, now time.Time) {
	rules := &w.cluster.Snapshot().Rules
	if held := rules.Held(); !maps.Equal(held, w.held) {
		w.held, w.since = held, now
	}
	if now.Sub(w.since) < topology.TableHoldTime {
		return
	}
	for table := range w.held {
		h := TableHold{cluster: w.cluster, table: table, holder: rules.Holder(table)}
		if over, err := h.Release(ctx); !over {
			w.cluster.Config.Log.Warn("a table is still held for a proxy that has gone", "table", table, "error", err)
		}
	}
}

// MovesNot returns an error if a move of key ranges has not ended. A move relies on the placements that the tables had when it began.
func (s *Cluster) MovesNot(ctx context.Context, table topology.TableName) error {
	if s.Config.Moves == nil {
		return nil
	}
	underWay, err := s.Config.Moves(ctx)
	switch {
	case err != nil:
		return wire.Errorf(wire.CodeCannotConnectNow, "nobody knows whether key ranges move: %v", err).WithHint("Nothing was changed. Try again.")
	case underWay:
		return wire.Errorf(wire.CodeObjectNotInPrerequisite, "the rows of \"%s\" cannot get another place while key ranges move", table.Name).
			WithHint("Try again when shardctl moves shows no move under way.")
	}
	return nil
}
