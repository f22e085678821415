package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"shardproxy/admin/form"
	"shardproxy/internal/timelimit"
	"shardproxy/rebalance"
	"shardproxy/rebalance/weigh"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/topology/catalog"
	"shardproxy/wire"
)

const (
	// scheduleTimeout bounds the planning, without the weighing of shards, and the examination of one move.
	scheduleTimeout = 10 * time.Minute
	// addMoveTime is the time for each move that is added to the journal. A large cluster gets thousands at once.
	addMoveTime     = 20 * time.Millisecond
	scheduleColumns = "epoch# change move# kind source target ranges# share"
)

// request is a command that changes which shards own which ranges.
type request struct {
	bySize bool   // shards are weighed by their size
	drains string // shard that must not get any more ranges
	plan   func(p rebalance.Planner) (rebalance.Schedule, error)
}

// schedules returns the verbs that move key ranges. Each also exists with PLAN, which only shows what it would do.
func schedules() (list []verb) {
	for _, v := range []struct {
		args, help string
		value      func() form.Command
	}{
		{
			"{SHARD name | RANGE start} [AT hash | INTO number] [BY SIZE] [TO shard, …]", "cut what a shard or a range has in parts; " +
				"the first stays, the others go to the shards in turn", func() form.Command { return new(form.Split) },
		},
		{"start TO shard", "move a key range, which is called by its first hash", func() form.Command { return new(form.MoveRange) }},
		{"[schema.]table key TO shard", "move the key range that a key is in", func() form.Command { return new(form.MoveKey) }},
		{"[schema.]table key TO shard", "give the rows of one key a range of their own on a shard", func() form.Command { return new(form.Isolate) }},
		{"start", "make one range of the one that starts there and the one before it", func() form.Command { return new(form.Merge) }},
		{
			"{[BY SIZE] [TOLERANCE part] | CONSISTENT [SLOTS number]}", "move as little as it takes to give each shard its equal share, " +
				"or what consistent hashing wants it to have, and draining ones nothing", func() form.Command { return new(form.Rebalance) },
		},
		{"name", "give a shard no more ranges, and move those that it has to the others", func() form.Command { return new(form.Drain) }},
	} {
		name := v.value().Name()
		list = append(list,
			verb{
				name: "PLAN " + name, args: v.args, help: "what " + name + " would do, and what could keep it from that", role: RoleStats,
				fields: fields(planColumns), read: readSchedule(v.value, (*session).showPlan),
			},
			verb{
				name: name, args: v.args, help: v.help, role: RoleAdmin, alone: true,
				fields: fields(scheduleColumns), read: readSchedule(v.value, (*session).schedule),
			},
		)
	}
	return list
}

func readSchedule(value func() form.Command, run func(*session, context.Context, request) ([][]any, *wire.Error)) func(a *arguments) (reply, *wire.Error) {
	return func(a *arguments) (reply, *wire.Error) {
		c := value()
		c.Arguments(reader{a})
		if err := a.done(); err != nil {
			return nil, err
		}
		r := requestOf(c)
		return func(ctx context.Context, s *session) (rows [][]any, err *wire.Error) {
			failed := s.patiently(ctx, func(ctx context.Context) error {
				rows, err = run(s, ctx, r)
				return ctx.Err()
			})
			if failed != nil && err != nil && errors.Is(failed, errCanceled) {
				err = wire.Errorf(wire.CodeQueryCanceled, "%v", failed)
			}
			return rows, err
		}, nil
	}
}

// planned is a schedule and the map that it was made for.
type planned struct {
	rebalance.Schedule
	snap  *topology.Snapshot
	begun []rebalance.Move // moves of the journal that do a part of the request already
}

// planFor makes the schedule of a request for the newest map.
func (s *session) planFor(ctx context.Context, r request) (p planned, refused *wire.Error) {
	m, refused := s.mover()
	if refused != nil {
		return p, refused
	}
	planner := rebalance.Planner{Snapshot: s.console.src.Snapshot(), Who: s.user}
	var err error
	if r.bySize {
		if planner.Weights, err = weigh.Ring(ctx, planner.Snapshot, m.OnNode); err != nil {
			return p, wire.Errorf(wire.CodeCannotConnectNow, "%v", err).WithHint("All shards must answer to be weighed; without BY SIZE nobody is asked.")
		}
		planner.Snapshot = s.console.src.Snapshot() // the map may have changed while the shards were weighed
	}
	ctx, cancel := context.WithTimeout(ctx, scheduleTimeout)
	defer cancel()
	epoch, err := m.Epoch(ctx)
	switch {
	case err != nil:
		return p, journalError(err)
	case epoch != planner.Snapshot.Epoch:
		return p, wire.Errorf(wire.CodeSerializationFailure, "the topology has just changed: the catalog is at epoch %d, this proxy at %d",
			epoch, planner.Snapshot.Epoch).
			WithHint("Repeat the command.")
	}
	p.snap = planner.Snapshot
	if p.Schedule, err = r.plan(planner); err != nil {
		if known, ok := errors.AsType[*wire.Error](err); ok {
			return p, known
		}
		return p, wire.Errorf(wire.CodeObjectNotInPrerequisite, "%v", err).WithHint("SHOW RANGES and SHOW SHARDS tell what there is.")
	}
	if r.drains != "" {
		if id, ok := p.snap.ShardByName(r.drains); ok && p.snap.Shards[id].State != topology.ShardDraining {
			p.Changes = append([]topology.Change{topology.SetShardState{Name: r.drains, State: topology.ShardDraining}}, p.Changes...)
		}
		open, err := m.LoadMoves(ctx, false)
		if err != nil {
			return p, journalError(err)
		}
		p.includeOpenMoves(open, r.drains)
	}
	return p, nil
}

// includeOpenMoves makes a drain repeatable. Open moves away from the shard count as a part of the drain, and their ranges get no second move.
func (p *planned) includeOpenMoves(open []topology.MoveRecord, shard string) {
	var leaving []topology.KeyRange
	for _, r := range open {
		if m, err := rebalance.FromRecord(r); err == nil && m.Source == shard && !m.Reverse && m.State != rebalance.Aborting {
			p.begun, leaving = append(p.begun, m), fence.Union(leaving, rebalance.KeyRanges(m.Ranges))
		}
	}
	for i := range p.Moves {
		m := &p.Moves[i]
		left := fence.Without(rebalance.KeyRanges(m.Ranges), leaving)
		m.Ranges = nil
		for _, r := range left {
			m.Ranges = append(m.Ranges, rebalance.Range{Start: r.Start, End: r.End})
		}
	}
	p.Moves = slices.DeleteFunc(p.Moves, func(m rebalance.Move) bool { return len(m.Ranges) == 0 })
}

// schedule changes the map at once, and adds the moves to the journal for the coordinator.
func (s *session) schedule(ctx context.Context, r request) (rows [][]any, refused *wire.Error) {
	if r.drains != "" && s.console.cfg.Mover == nil {
		return s.drainOnly(ctx, r.drains)
	}
	p, refused := s.planFor(ctx, r)
	if refused != nil {
		return nil, refused
	}
	if p.Empty() && len(p.begun) == 0 {
		s.write((&wire.Error{Severity: wire.SeverityNotice, Code: "00000", Message: "nothing is to be done"}).AppendNotice(nil))
	}
	if len(p.Changes) > 0 {
		change := p.Changes[0]
		if len(p.Changes) > 1 {
			change = topology.Batch(p.Changes)
		}
		if rows, refused = s.change(ctx, change); refused != nil {
			return nil, refused
		}
		rows[0] = append(rows[0], nil, nil, nil, nil, nil, nil)
	}
	for i := range p.begun {
		rows = append(rows, scheduledRow(int64(p.begun[i].ID), &p.begun[i]))
	}
	moves, refused := s.addMoves(ctx, &p)
	return append(rows, moves...), refused
}

// scheduledRow returns the scheduleColumns of a move.
func scheduledRow(id int64, m *rebalance.Move) []any {
	return []any{nil, nil, id, m.Kind.String(), m.Source, m.Target, int64(len(m.Ranges)), shareOf(m.Ranges)}
}

// drainOnly sets the state of a shard to draining, and moves nothing. It is for a proxy that cannot move the shard's ranges.
func (s *session) drainOnly(ctx context.Context, shard string) ([][]any, *wire.Error) {
	rows, refused := s.change(ctx, topology.SetShardState{Name: shard, State: topology.ShardDraining})
	for i := range rows {
		rows[i] = append(rows[i], nil, nil, nil, nil, nil, nil)
	}
	return rows, refused
}

// addMoves adds the moves of a schedule to the journal.
func (s *session) addMoves(ctx context.Context, p *planned) (rows [][]any, refused *wire.Error) {
	if len(p.Moves) == 0 {
		return nil, nil
	}
	records := make([]topology.MoveRecord, len(p.Moves))
	for i := range p.Moves {
		var err error
		if records[i], err = p.Moves[i].Record(); err != nil {
			return nil, wire.Errorf(wire.CodeInternalError, "%v", err)
		}
	}
	adding, cancel := context.WithTimeout(ctx, timelimit.Of(journalTimeout+time.Duration(len(records))*addMoveTime))
	defer cancel()
	err := s.console.cfg.Mover.AddMoves(adding, records)
	switch {
	case errors.Is(err, catalog.ErrMoveOverlap):
		refused = wire.Errorf(wire.CodeObjectNotInPrerequisite, "some of these key hashes are on their way already").
			WithHint("SHOW MOVES tells which. Wait for the end of that move, or end it: MOVE FINISH or MOVE ABORT, with its number or with SHARD and a name.")
	case err != nil:
		refused = journalError(err)
	}
	for i := range records {
		m, r := &p.Moves[i], &records[i]
		what := fmt.Sprintf("%s, from %s to %s", sizeOf(m), m.Source, m.Target)
		s.log("move added", "move", fmt.Sprintf("%d: %s", r.ID, what), p.snap.Epoch, refused)
		rows = append(rows, scheduledRow(r.ID, m))
	}
	if refused != nil {
		return nil, refused
	}
	return rows, nil
}

// sizeOf describes the kind and the size of a move for people.
func sizeOf(m *rebalance.Move) string {
	ranges := fmt.Sprintf("%d ranges", len(m.Ranges))
	if len(m.Ranges) == 1 {
		ranges = "1 range"
	}
	return fmt.Sprintf("%v: %s, %s %% of the ring", m.Kind, ranges, shareOf(m.Ranges))
}

// rangeAt finds the key range that begins at a hash.
func rangeAt(snap *topology.Snapshot, start topology.KeyHash) (rebalance.Range, *wire.Error) {
	i, begins := topology.RangeAt(snap.Ranges(), start)
	if !begins {
		return rebalance.Range{}, wire.Errorf(wire.CodeObjectNotInPrerequisite, "no key range starts at 0x%016x", uint64(start)).
			WithHint("SHOW RANGES lists them; LOCATE finds the one of a key.")
	}
	r := snap.Ranges()[i]
	return rebalance.Range{Start: r.Start, End: r.End}, nil
}
