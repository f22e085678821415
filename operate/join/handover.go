package join

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"shardproxy/changes/consumers"
	"shardproxy/internal/sleep"
	"shardproxy/internal/sqlstate"
	"shardproxy/internal/timelimit"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/topology/catalog"
	"shardproxy/topology/inspect"
)

// handover gives the second shard (new) what only the first one (old) has: docs/decisions/0068-the-first-shard-hands-over.md.
//
//	checks ──► fence ahead of the map ──► its users end ──► rows, sequences ──► next map
//	           \________________ clients of the first shard wait ________________/
type handover struct {
	*addition
	base topology.Epoch // of the last map with the first shard
}

// evictAfter is how long transactions and advisory locks on the first shard may go on while other clients wait. A statement that still runs has
// until evictActiveAfter, as its client would not learn its outcome.
const evictAfter, evictActiveAfter = time.Second, 5 * time.Second

// RemoveFirst removes the first shard, which owns no keys. Results and note are as for Add.
func (j *Joiner) RemoveFirst(ctx context.Context, name string, who catalog.Actor, note func(string)) (*topology.Snapshot, error) {
	snap := j.Keeper.Snapshot()
	if _, err := snap.Apply(topology.RemoveFirstShard{Name: name, At: snap.Epoch}); err != nil {
		return nil, err
	}
	h, err := j.beginHandover(ctx, snap, who, note)
	if err != nil {
		return nil, err
	}
	defer h.close()
	if err := h.prepare(ctx); err != nil {
		return nil, failed("shard "+name+" was not removed", err)
	}
	began := time.Now()
	if snap, err = h.finish(ctx); err == nil {
		h.note("shard %s is now the first one; %d rows were copied, and clients waited for %d ms at most",
			h.new.name, h.copied, time.Since(began).Milliseconds())
		h.tidyUp(ctx)
		return snap, nil
	}
	h.close() // a canceled statement has broken a session
	if e := j.abandonHandover(context.WithoutCancel(ctx), name, who); e != nil {
		j.Log.Warn("the removal of the first shard is not taken back yet", "error", e)
	}
	return nil, failed("shard "+name+" was not removed", err)
}

// beginHandover connects to both shards, and takes a lock against other proxies.
func (j *Joiner) beginHandover(ctx context.Context, snap *topology.Snapshot, who catalog.Actor, note func(string)) (_ *handover, err error) {
	ctx, cancel := context.WithTimeout(ctx, timelimit.Of(connTime))
	defer cancel()
	h := &handover{addition: &addition{Joiner: j, shard: snap.Shards[1], who: who}}
	h.note = func(format string, args ...any) { note(fmt.Sprintf(format, args...)) }
	first := &snap.Shards[0]
	if h.old, err = j.open(ctx, first.Name, first.Nodes[0]); err != nil {
		return nil, unreachable("shard "+first.Name, err)
	}
	if h.new, err = j.open(ctx, h.shard.Name, h.shard.Nodes[0]); err != nil {
		h.old.close()
		return nil, unreachable("shard "+h.shard.Name, err)
	}
	if err = h.new.lock(ctx); sqlstate.Is(err, lockNotHad) {
		err = refuse(inUse, "Wait for it.", "somebody else is removing shard %s", first.Name)
	}
	if err == nil {
		err = errors.Join(j.KeptOut(first.Name), j.KeptOut(h.shard.Name), h.readSchema(ctx))
	}
	if err != nil {
		h.close()
		return nil, failed("the shards cannot be looked at", err)
	}
	return h, nil
}

func (h *handover) close() {
	h.old.close()
	h.new.close()
}

func (h *handover) readSchema(ctx context.Context) (err error) {
	if h.schema, err = inspect.LoadSchemaAlone(ctx, h.old.query, h.Keeper.Snapshot().Rules); err != nil {
		return err
	}
	h.tables = tablesOf(h.schema, topology.OnFirst)
	return h.pastTriggers(ctx, h.tables)
}

// prepare does everything for which clients do not have to wait.
// Afterwards each proxy that can use the first shard knows that it drains, and has a short lease.
func (h *handover) prepare(ctx context.Context) error {
	if err := h.check(ctx); err != nil {
		return err
	}
	differences, err := h.differences(ctx, nil)
	if err != nil {
		return err
	}
	if len(differences) > 0 {
		return refuse(notInState, "Make them equal in a session with SET shardproxy.shard. shardctl schema diff lists all differences.",
			"the schema of shard %s is not that of %s: %s", h.new.name, h.old.name, some(differences))
	}
	patient, cancel := context.WithTimeout(ctx, timelimit.Of(quietTime))
	defer cancel()
	if err := h.awaitDecided(patient); err != nil {
		return err
	}
	// The catalog must confirm the map. With an old map, a proxy would repeat a finished handover, and overwrite newer rows.
	var change topology.Change = topology.BurnEpoch{}
	if h.Keeper.Snapshot().Shards[0].State != topology.ShardDraining {
		change = topology.SetShardState{Name: h.old.name, State: topology.ShardDraining}
	}
	snap, err := h.apply(ctx, change)
	if err != nil {
		return err
	}
	h.base = snap.Epoch
	h.note("shard %s is about to take over the sequences and %d single tables", h.new.name, len(h.tables))
	h.confirmed(ctx, h.base)
	if err := h.raiseTo(ctx, h.base); err != nil {
		return err
	}
	return sleep.For(ctx, topology.LeaseTime)
}

func (h *handover) raiseTo(ctx context.Context, epoch topology.Epoch) error {
	return unlessBusy(ctx, func() error { return fence.Raise(ctx, h.old.query, epoch, nil) })
}

// check refuses what a handover would break.
func (h *handover) check(ctx context.Context) error {
	first := consumers.Read(ctx, h.old.query, h.old.name, true)
	if first.Err != nil {
		return first.Err
	}
	if list := readers(first); len(list) > 0 {
		return refuse(inUse, "End it with shardctl streams drop, and let it begin anew afterwards. Or replace only the server, by a failover.",
			"the positions of consumer %s depend on shard %s", list[0].Consumer, h.old.name)
	}
	for _, t := range h.tables {
		if _, err := h.old.query(ctx, "SELECT FROM "+t.from+" LIMIT 0"); sqlstate.Is(err, noPrivilege) {
			return refuse(noPrivilege, "The service user must own it, and needs BYPASSRLS if row level security is forced.",
				"single table %v cannot be read: %v", t.TableName, err)
		}
	}
	head, err := fence.ReadJournalPosition(ctx, h.old.query)
	if err != nil {
		return err
	}
	has, err := fence.ReadJournalPosition(ctx, h.new.query)
	if err == nil && has != head {
		return refuse(notInState, "shardctl schema changes says why.", "shard %s lacks schema change %d", h.new.name, has+1)
	}
	return err
}

// finish hands over, while the clients of the first shard wait for the next map.
func (h *handover) finish(ctx context.Context) (*topology.Snapshot, error) {
	change := topology.RemoveFirstShard{Name: h.old.name, At: h.base}
	if _, err := h.Keeper.Snapshot().Apply(change); err != nil {
		return nil, err
	}
	limited, cancel := context.WithTimeout(ctx, topology.JoinTime)
	defer cancel()
	err := h.raiseTo(limited, h.base+1)
	for _, step := range []func(context.Context) error{h.evict, h.awaitDecided, h.readSchema, h.check, h.transfer} {
		if err == nil {
			err = step(limited)
		}
	}
	if err != nil && limited.Err() != nil && ctx.Err() == nil {
		err = refuse(notInState, "Delete old rows of the single tables, end prepared transactions there, and repeat the command. "+
			"Or replace only the server, by a failover.",
			"shard %s was not removed: the steps for which clients waited took longer than %v: %v", h.old.name, topology.JoinTime, oneLine(err))
	}
	if err != nil {
		return nil, err
	}
	return h.commit(context.WithoutCancel(ctx), change)
}

// commit changes the map, and then lets go of the first shard, whose sequences are used up from then on.
func (h *handover) commit(ctx context.Context, change topology.RemoveFirstShard) (*topology.Snapshot, error) {
	ctx, cancel := context.WithTimeout(ctx, timelimit.Of(takeBackTime))
	defer cancel()
	snap, err := h.apply(ctx, change)
	if err != nil { // perhaps only the answer was lost
		if snap, _ = h.apply(ctx, topology.BurnEpoch{}); snap == nil {
			return nil, err
		}
		if snap.Shards[0].Name == h.old.name {
			return nil, refuse(notInState, "Repeat the command.", "shard %s was not removed: %v", h.old.name, err)
		}
	}
	h.confirmed(ctx, snap.Epoch)
	if _, err := h.old.query(ctx, "COMMIT"); err != nil {
		h.note("drop the database of shard %s now, as a proxy that is cut off could still draw numbers there: %v", h.old.name, oneLine(err))
	}
	return snap, nil
}

// usersSQL lists the backends that have a transaction or an advisory lock, with that transaction. Those of sessions that only ask for the fence come and go.
const usersSQL = `SELECT DISTINCT l.pid || CASE l.locktype WHEN 'virtualxid' THEN ' ' || l.virtualtransaction ELSE '' END` +
	` FROM pg_locks l JOIN pg_stat_activity a USING (pid)
	WHERE l.locktype IN ('virtualxid', 'advisory') AND a.datname = current_database() AND a.usesysid IS NOT NULL AND l.pid <> pg_backend_pid()`

// evict returns when no client uses the first shard any more. A lock that is held there would not keep anybody from taking it on the second shard.
func (h *handover) evict(ctx context.Context) error {
	_ = sleep.For(ctx, 2*topology.HandoverLeaseTime)
	users, err := h.old.column(ctx, usersSQL)
	for began := time.Now(); err == nil && len(users) > 0; _ = sleep.For(ctx, lookAgain) {
		left := " FROM (" + usersSQL + ") AS u (id) WHERE id = ANY ('{" + strings.Join(users, ",") + "}') OR id NOT LIKE '% %'"
		if waited := time.Since(began); waited > evictAfter {
			left = fmt.Sprintf(", (SELECT pg_terminate_backend(pid) FROM pg_stat_get_activity(split_part(id, ' ', 1)::int)"+
				" WHERE %t OR state IS DISTINCT FROM 'active')", waited > evictActiveAfter) + left
		}
		users, err = h.old.column(ctx, "SELECT id"+left)
	}
	if sqlstate.Is(err, noPrivilege) {
		return refuse(noPrivilege, "End them, or grant pg_signal_backend to the service user. Then repeat the command.",
			"sessions of other roles keep transactions or advisory locks on shard %s", h.old.name)
	}
	if err == nil {
		users, err = h.writers(ctx) // the prepared ones
	}
	if err != nil {
		return err
	}
	return h.ended(ctx, users)
}

// awaitDecided waits until the other shards have no prepared transaction whose outcome the first shard decides. Recovery could not learn that outcome later.
func (h *handover) awaitDecided(ctx context.Context) error {
	snap := h.Keeper.Snapshot()
	// See transaction.NewGID.
	sql := "SELECT gid FROM pg_prepared_xacts WHERE starts_with(gid, " + topology.Literal("shardproxy:"+snap.Cluster+":"+h.old.name+":") + ")"
	servers := make(map[string]topology.Shard)
	for _, shard := range snap.Shards {
		servers[shard.Nodes[0].Address()] = shard
	}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(watchedMax)
	for _, shard := range servers {
		g.Go(func() error {
			s, err := h.open(ctx, shard.Name, shard.Nodes[0])
			if err != nil {
				return unreachable("shard "+shard.Name, err)
			}
			defer s.close()
			parts, err := s.column(ctx, sql)
			if len(parts) > 0 && s.gone(ctx, sql, parts) != nil {
				return refuse(inUse, "shardctl transactions lists it. Repeat the command when it has ended.",
					"shard %s decides a prepared transaction: %s", h.old.name, parts[0])
			}
			return err
		})
	}
	return g.Wait()
}

// abandonHandover lets clients use the first shard again, unless the map has lost it after all.
func (j *Joiner) abandonHandover(ctx context.Context, first string, who catalog.Actor) error {
	ctx, cancel := context.WithTimeout(ctx, timelimit.Of(takeBackTime))
	defer cancel()
	snap, err := (&addition{Joiner: j, who: who}).apply(ctx, topology.BurnEpoch{})
	if err != nil || snap.Shards[0].Name != first || len(snap.Shards) < 2 {
		return err
	}
	h, err := j.beginHandover(ctx, snap, who, nil)
	if err != nil {
		return err
	}
	defer h.close()
	if snap, err = h.apply(ctx, topology.BurnEpoch{}); err != nil || snap.Shards[0].Name != first { // another attempt may have succeeded before we had the lock
		return err
	}
	if err = h.beginEmpty(ctx); err == nil {
		_, err = h.new.query(ctx, topology.DisableNotifyingSQL+"; COMMIT")
	}
	return err
}
