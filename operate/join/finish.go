package join

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"shardproxy/internal/sleep"
	"shardproxy/internal/timelimit"
	"shardproxy/shard/fence"
	"shardproxy/topology"
)

const (
	// finishTime is how long statements for every shard may wait while a shard joins. Large reference tables add finishRounds times what their last
	// comparison has taken, up to topology.JoinTime.
	finishTime, finishRounds = 4 * time.Second, 4
	// watchedMax bounds the connections of politely. A transaction on another shard may get 40001 instead.
	watchedMax = 32
	// politeTime is how long the addition waits for transactions that began before it, because their next write may be refused. It is short, because
	// newer transactions look the same, and those may wait for the addition.
	politeTime = 300 * time.Millisecond
	// quietTime is how long the addition waits for transactions that write, before clients have to wait for it. lookBackTime is the same for lookBack.
	quietTime, lookBackTime = 30 * time.Second, 3 * time.Second
	// ackWait is how long the addition waits until all proxies have a map, as in a cutover (package rebalance). inFlight is the time for statements that
	// they have sent before that.
	ackWait, inFlight = 500 * time.Millisecond, 5 * time.Millisecond
	lookAgain         = 5 * time.Millisecond
	takeBackTime      = 10 * time.Second
)

// finish adds the shard. Meanwhile clients wait if their statement must run on every shard.
func (a *addition) finish(ctx context.Context) (*topology.Snapshot, error) {
	before, err := a.writers(ctx)
	if err != nil {
		return nil, failed("the transactions of shard "+a.old.name+" cannot be listed", err)
	}
	watchers := a.watchers(ctx)
	defer func() {
		for _, s := range watchers {
			s.close()
		}
	}()
	began := time.Now()
	active, during, err := a.enter(ctx, watchers, before)
	if err == nil {
		a.note("clients waited for %d ms at most, with writes of reference tables and DDL", time.Since(began).Milliseconds())
		a.lookBack(ctx, during)
		a.lookBackStreams(ctx)
		return active, nil
	}
	late, cancel := context.WithTimeout(context.WithoutCancel(ctx), takeBackTime)
	defer cancel()
	if e := a.takeBack(late); e != nil {
		a.Log.Warn("a shard that was not added is still in the map, as joining", "shard", a.shard.Name, "error", e)
	}
	return nil, failed("shard "+a.shard.Name+" was not added", err)
}

// watchers opens sessions on the shards, for politely, before clients have to wait. It leaves out shards that do not answer.
func (a *addition) watchers(ctx context.Context) (list []*session) {
	all := make([]*session, min(len(a.others), watchedMax))
	var g errgroup.Group
	g.SetLimit(shardsAtATime)
	for i, shard := range a.others[:len(all)] {
		g.Go(func() (err error) {
			limited, cancel := context.WithTimeout(ctx, timelimit.Of(connTime))
			defer cancel()
			all[i], err = a.open(limited, shard.Name, shard.Nodes[0])
			return err
		})
	}
	if err := g.Wait(); err != nil {
		a.Log.Warn("a shard cannot be looked at", "error", err)
	}
	return slices.DeleteFunc(all, func(s *session) bool { return s == nil })
}

// enter adds the shard to the map and makes it active. before lists the writers on the other shard that must end first.
// during lists the writers that ran when all proxies had the map.
func (a *addition) enter(ctx context.Context, watchers []*session, before []string) (active *topology.Snapshot, during []string, err error) {
	joining, err := a.announce(ctx)
	if err != nil {
		return nil, nil, err
	}
	patience := min(finishTime+finishRounds*a.round, topology.JoinTime)
	limited, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	a.confirmed(limited, joining.Epoch)
	if during, err = a.writers(limited); err == nil {
		a.politely(limited, watchers)
		err = a.settle(limited, joining.Epoch, before)
	}
	if err == nil {
		active, err = a.apply(limited, topology.SetShardState{Name: a.shard.Name, State: topology.ShardActive})
	}
	if err != nil && limited.Err() != nil && ctx.Err() == nil {
		err = refuse(notInState, "Repeat the command: it goes on from there. If that does not help, do it when less is written.",
			"shard %s was not added: the last steps, for which clients waited, took longer than %v: %v",
			a.shard.Name, patience.Round(time.Second), oneLine(err))
	}
	return active, during, err
}

// announce adds the shard to the map as joining. It returns a map to whose epoch the fence can be raised: no older map may be stamped with that epoch.
// But during the hold of a move, work is stamped with the epoch after the map's own. So announce raises the epoch until it is above that of every hold.
func (a *addition) announce(ctx context.Context) (*topology.Snapshot, error) {
	joining, err := a.apply(ctx, topology.AddShard{Shard: a.shard})
	for err == nil && slices.ContainsFunc(joining.Moving(), func(m topology.Moving) bool { return m.Hold >= joining.Epoch }) {
		joining, err = a.apply(ctx, topology.BurnEpoch{})
	}
	return joining, err
}

// settle returns when the new shard has the same rows, schema and publications as the others. From then on these cannot change until the shard is active.
func (a *addition) settle(ctx context.Context, joining topology.Epoch, before []string) error {
	if err := a.raise(ctx, joining); err != nil {
		return err
	}
	// From here on no client can write to the reference tables of the other shard.
	changed, err := a.syncRows(ctx, a.tables)
	if err != nil {
		return err
	}
	if err := a.sameRows(ctx, changed); err != nil {
		return err
	}
	if err := a.ended(ctx, before); err != nil {
		return err
	}
	if err := a.refuseUpgrade(ctx); err != nil { // a later upgrade finds the shard in the map
		return err
	}
	if err := a.sameSchema(ctx); err != nil {
		return err
	}
	if err := fence.CopyJournalPosition(ctx, a.old.query, a.new.query); err != nil {
		return err
	}
	return a.settleStreams(ctx)
}

// lookBack compares the schemas once more, after the end of the transactions in during. These ran while the last proxies got the map, so one of them may have
// changed the schema by the map before.
func (a *addition) lookBack(ctx context.Context, during []string) {
	limited, cancel := context.WithTimeout(ctx, lookBackTime)
	defer cancel()
	err := a.old.gone(limited, writersSQL, during)
	if err == nil {
		err = a.sameSchema(limited)
	}
	if err == nil {
		err = a.samePublications(limited)
	}
	if err != nil {
		a.Log.Warn("the schema of a new shard is not proven", "shard", a.shard.Name, "error", err)
		a.note("look at shardctl doctor: %v", oneLine(err))
	}
}

// confirmed waits until all live proxies use the map. It does not wait long, because the fence refuses proxies that do not.
func (a *addition) confirmed(ctx context.Context, epoch topology.Epoch) {
	limited, cancel := context.WithTimeout(ctx, ackWait)
	defer cancel()
	if err := a.Keeper.Confirmed(limited, epoch); err != nil {
		a.Log.Debug("not all proxies have confirmed the map", "error", err)
	}
	_ = sleep.For(ctx, inFlight)
}

// raise raises the fence of the other shard to the epoch of the map in which the new shard is joining.
func (a *addition) raise(ctx context.Context, epoch topology.Epoch) error {
	tables := slices.DeleteFunc(fence.Tables(a.schema), func(t fence.Table) bool { return t.Key != "" || a.schema.Tables[t.TableName].Kind == topology.Local })
	for {
		err := fence.Raise(ctx, a.old.query, epoch, tables)
		if !errors.Is(err, fence.ErrBusy) || ctx.Err() != nil {
			return err
		}
		_ = sleep.For(ctx, lookAgain)
	}
}

// runningSQL lists the running transactions of clients in the database.
const runningSQL = `SELECT l.virtualtransaction FROM pg_locks l JOIN pg_stat_activity a USING (pid)
	WHERE l.locktype = 'virtualxid' AND l.granted AND a.datname = current_database() AND a.usesysid IS NOT NULL AND l.pid <> pg_backend_pid()`

// politely waits for a short time until the transactions that run on the shards have ended. Those from before the new map do not know of the new shard.
// If one of them writes to a reference table or to the other shard after that, the fence refuses it.
func (a *addition) politely(ctx context.Context, watchers []*session) {
	limited, cancel := context.WithTimeout(ctx, politeTime)
	defer cancel()
	var g errgroup.Group
	for _, s := range watchers {
		g.Go(func() error {
			running, err := s.column(limited, runningSQL)
			if err != nil {
				return err
			}
			return s.gone(limited, runningSQL, running)
		})
	}
	if err := g.Wait(); err != nil {
		a.Log.Debug("not all transactions have ended that began before the shard was joining", "error", err)
	}
}

// gone waits until the result of sql has no element of list any more.
func (s *session) gone(ctx context.Context, sql string, list []string) error {
	for {
		now, err := s.column(ctx, sql)
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(list, func(t string) bool { return slices.Contains(now, t) }) {
			return nil
		}
		_ = sleep.For(ctx, lookAgain)
	}
}

// writersSQL lists the transactions in the database that have written rows or changed the schema.
const writersSQL = `SELECT l.transactionid FROM pg_locks l LEFT JOIN pg_stat_activity a USING (pid)
	WHERE l.locktype = 'transactionid' AND l.mode = 'ExclusiveLock' AND l.granted AND l.pid IS DISTINCT FROM pg_backend_pid() AND
	(a.datname = current_database() OR l.transactionid IN (SELECT transaction FROM pg_prepared_xacts WHERE database = current_database()))`

// writers lists such transactions on the other shard. Each may have changed the schema, which others only see when it has ended.
func (a *addition) writers(ctx context.Context) ([]string, error) {
	return a.old.column(ctx, writersSQL)
}

// ended waits until these writers have ended.
func (a *addition) ended(ctx context.Context, writers []string) error {
	err := a.old.gone(ctx, writersSQL, writers)
	if err == nil || ctx.Err() == nil {
		return err
	}
	return fmt.Errorf("transactions that write go on for long on shard %s, and may have changed the schema", a.old.name)
}

// quiet waits until the transactions that write on the other shard now have ended. Otherwise clients would have to wait for a long transaction later.
func (a *addition) quiet(ctx context.Context) error {
	writers, err := a.writers(ctx)
	for until := time.Now().Add(quietTime); err == nil && len(writers) > 0 && time.Now().Before(until); _ = sleep.For(ctx, 10*lookAgain) {
		var now []string
		now, err = a.writers(ctx)
		writers = slices.DeleteFunc(writers, func(w string) bool { return !slices.Contains(now, w) })
	}
	switch {
	case err != nil:
		return failed("the transactions of shard "+a.old.name+" cannot be listed", err)
	case len(writers) == 0:
		return nil
	}
	who, err := a.old.column(ctx, `SELECT coalesce('pid ' || pid, 'a prepared transaction') FROM pg_locks
		WHERE locktype = 'transactionid' AND mode = 'ExclusiveLock' AND granted AND transactionid::text = ANY ('{`+strings.Join(writers, ",")+`}')`)
	if err != nil {
		return failed("the transactions of shard "+a.old.name+" cannot be listed", err)
	}
	return refuse(inUse, "Wait for them or end them, and repeat the command: it goes on from there.",
		"transactions on shard %s have written, may have changed the schema, and do not end: %s", a.old.name, strings.Join(who, ", "))
}
