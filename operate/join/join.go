package join

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"shardproxy/changes/publication"
	"shardproxy/internal/sqlstate"
	"shardproxy/internal/timelimit"
	"shardproxy/shard/fence"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/topology/catalog"
	"shardproxy/topology/inspect"
	"shardproxy/topology/keeper"
)

// Joiner adds shards. Its fields do not change.
type Joiner struct {
	Keeper      *keeper.Keeper
	DSN         func(topology.Node) string   // the DSN with which the service user reaches a node
	Environment func(topology.Node) []string // the same for PostgreSQL's programs, NAME=value each
	Tools       func(major int) (dir string, err error)
	Unfit       func(context.Context, topology.Node) *Refusal // says why proxies cannot work with a node that answers, nil if they can

	KeptOut func(shard string) error                      // an error where a shard was restored from an older backup, as far as is known
	Examine func(ctx context.Context, shard string) error // the same after a look at the shard
	Ahead   func() topology.Epoch                         // the epoch of a fence that sessions have found ahead of the map, or 0
	Log     *slog.Logger
}

const (
	roundsMax = 5                      // most copies of the rows before clients have to wait
	roundTime = 500 * time.Millisecond // a copy that takes no longer is fast enough to be repeated while clients wait
	connTime  = 10 * time.Second
)

// addition is the work to add one shard.
type addition struct {
	*Joiner
	shard  topology.Shard
	who    catalog.Actor
	note   func(format string, args ...any)
	others []topology.Shard // the shards in the map that are not joining
	schema *topology.Schema
	tables []*table
	major  int           // of PostgreSQL
	copied int64         // number of rows copied
	round  time.Duration // duration of the last copy

	asReplica string // SQL that switches triggers and foreign keys off in the transaction of a copy; "": there are none

	slots       map[string]bool          // the consumers for whom it has made replication slots
	unpublished []publication.Difference // what the new shard has refused

	old, new *session
}

// Add makes the database of shard.Nodes[0] a shard of the cluster: see the package. It returns the map in which the shard is active.
// It calls note to report its progress. The error is a *Refusal, or an error of Keeper.Apply if the map refuses a change.
func (j *Joiner) Add(ctx context.Context, shard topology.Shard, who catalog.Actor, note func(string)) (*topology.Snapshot, error) {
	a := &addition{Joiner: j, shard: shard, who: who, slots: make(map[string]bool)}
	a.note = func(format string, args ...any) { note(fmt.Sprintf(format, args...)) }
	a.shard.State = topology.ShardJoining
	if err := a.begin(ctx); err != nil {
		return nil, err
	}
	defer a.new.close()
	if err := a.takeBack(ctx); err != nil { // an earlier attempt may have left the shard in the map
		return nil, err
	}
	snap := j.Keeper.Snapshot()
	if _, err := snap.Apply(topology.AddShard{Shard: shard}); err != nil {
		return nil, err
	}
	for _, s := range snap.Shards {
		if s.State != topology.ShardJoining {
			a.others = append(a.others, s)
		}
	}
	var err error
	if a.old, err = j.open(ctx, a.others[0].Name, a.others[0].Nodes[0]); err != nil {
		return nil, unreachable("shard "+a.others[0].Name, err)
	}
	defer a.old.close()
	if err := a.prepare(ctx); err != nil {
		return nil, err
	}
	var active *topology.Snapshot
	if err = a.prepareStreams(ctx); err == nil {
		active, err = a.finish(ctx)
	}
	if err != nil && (a.schema.Streamed || len(a.slots) > 0) {
		a.new.close() // a canceled statement has broken the session, and abandon needs its lock
		j.abandon(ctx, &shard)
	}
	return active, err
}

// begin connects to the new shard, and takes a lock so that no other proxy adds it at the same time.
func (a *addition) begin(ctx context.Context) (err error) {
	limited, cancel := context.WithTimeout(ctx, timelimit.Of(connTime))
	defer cancel()
	if refusal := a.Unfit(limited, a.shard.Nodes[0]); refusal != nil {
		return refusal
	}
	if a.new, err = a.open(limited, a.shard.Name, a.shard.Nodes[0]); err != nil {
		return unreachable(fmt.Sprintf("the new shard %v", a.shard.Nodes[0]), err)
	}
	err = a.new.lock(ctx)
	if sqlstate.Is(err, lockNotHad) {
		err = refuse(inUse, "Wait for it.", "somebody else is adding the shard %v", a.shard.Nodes[0])
	}
	if err != nil {
		a.new.close()
		return failed("the new shard cannot be looked at", err)
	}
	return nil
}

// prepare does everything for which clients do not have to wait.
func (a *addition) prepare(ctx context.Context) error {
	if _, fenced, err := fence.Read(ctx, a.old.query); err != nil || !fenced {
		return refuse(notInState, "shardctl upgrade, then repeat this.",
			"shard %s has no fence, so a proxy with an old map could write to reference tables and leave the new shard out", a.old.name)
	}
	if err := a.fits(ctx); err != nil {
		return err
	}
	if err := a.replicas(ctx, &a.shard); err != nil {
		return err
	}
	var err error
	if a.schema, err = inspect.LoadSchemaAlone(ctx, a.old.query, a.Keeper.Snapshot().Rules); err != nil {
		return failed("the schema of shard "+a.old.name+" cannot be read", err)
	}
	if lacking := globalindex.Lacking(a.schema); len(a.others) == 1 && len(lacking) > 0 { // an adoption has not come to its end
		return refuse(notInState, "shardctl upgrade, then repeat this.",
			"the unique index %s has no global index yet, so two shards could store the same value", lacking[0].Unique.Name)
	}
	if err := a.refuseUpgrade(ctx); err != nil {
		return err
	}
	a.tables = tablesOf(a.schema, topology.OnEvery)
	if err := a.pastTriggers(ctx, a.tables); err != nil {
		return err
	}
	if err := a.makeSchema(ctx); err != nil {
		return err
	}
	if err := a.empty(ctx); err != nil {
		return err
	}
	if err := a.copyAhead(ctx); err != nil {
		return failed("the rows of the reference tables cannot be copied", err)
	}
	a.note("it has the rows of %d reference tables (%d copied)", len(a.tables), a.copied)
	if err := a.setSequences(ctx); err != nil {
		return failed("the sequences cannot be set", err)
	}
	if err := a.refreshViews(ctx); err != nil {
		return failed("the materialized views cannot be filled", err)
	}
	return a.quiet(ctx)
}

// copyAhead copies rows again and again, until a copy has little left to do, or after roundsMax copies.
func (a *addition) copyAhead(ctx context.Context) error {
	for _, t := range a.tables {
		if err := t.size(ctx, a.old, a.new); err != nil {
			return err
		}
	}
	for round := range roundsMax {
		began := time.Now()
		changed, err := a.syncRows(ctx, a.tables)
		if err != nil {
			return err
		}
		if a.round = time.Since(began); a.round > roundTime {
			a.note("copy %d of the reference tables has taken %v", round+1, a.round.Round(time.Millisecond))
		}
		if round == 0 {
			for _, t := range changed {
				if _, err := a.new.query(ctx, "ANALYZE "+t.TableName.SQL()); err != nil {
					return err
				}
			}
		}
		if len(changed) == 0 || round > 0 && a.round < roundTime {
			break
		}
	}
	return nil
}

// apply changes the map. It tries again if another change comes first.
func (a *addition) apply(ctx context.Context, c topology.Change) (*topology.Snapshot, error) {
	for {
		snap, err := a.Keeper.Apply(ctx, c, a.who)
		switch {
		case err == nil:
			return snap, nil
		case !errors.As(err, new(catalog.ErrConflict)) || ctx.Err() != nil:
			return nil, mapError{err}
		}
	}
}

// takeBack takes the shard out of the map, if it is there and joining.
func (a *addition) takeBack(ctx context.Context) error {
	for {
		snap := a.Keeper.Snapshot()
		id, there := snap.ShardByName(a.shard.Name)
		if !there || snap.Shards[id].State != topology.ShardJoining {
			return nil
		}
		_, err := a.Keeper.Apply(ctx, topology.RemoveShard{Name: a.shard.Name}, a.who)
		if !errors.As(err, new(catalog.ErrConflict)) || ctx.Err() != nil {
			return err
		}
	}
}
