package session

import (
	"cmp"
	"context"
	"encoding/binary"
	"math"
	"slices"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/output"
	"shardproxy/proxy/rowbuf"
	"shardproxy/router"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// statement implements execute.Shards on the lanes of a session, for one statement.
type statement struct {
	*several
	*execute.Statement

	literals []router.Literal // of a nested statement

	inWrite bool // an outer statement has taken the shards and opened the transaction
	limited bool // with inWrite: the user's limits hold for it, as they were not checked for the outer one
	query   bool // see execute.Nested
	writes  bool
	reuses  bool // it relies on the description that an earlier execution has kept, and has not locked its tables yet
	checked bool // a nested statement whose caller sees to checkAfter

	cancels  uint32             // presence.cancels when it began
	admitted []topology.ShardID // the shards for which the user's limits were checked
	final    *lane              // see execute.Needs
	numbered bool               // beforeNumbers was called
	collects time.Time          // when it began to collect rows
	timeout  time.Duration      // statement_timeout, once it has tables of collected rows; 0: none
	merging  *merging           // set if the proxy merges the rows
	moving   moving

	portal *portal // the client's, which an operator may leave open; or nil
}

// moving is what PrepareMove has found.
type moving struct {
	followers []globalindex.Child // nil without a cascade
	given     output.Position     // the position before the first row
}

// State implements execute.Shards.
func (s *sender) State() execute.State {
	return execute.State{
		Snap: s.stmt.snap, Latest: s.cluster.Snapshot(), Args: &s.stmt.args, Entries: &s.stmt.entries,
		ForeignEncoding: s.parameters.foreign, IgnoresHold: s.ignoresHold, IgnoresEntries: s.parameters.env.Asks,
		InTransaction: s.tx.Open, OnReplicas: s.reads.now.From != topology.ReadUnset, BindsCuts: s.bindsCuts(),
		Memory: s.cluster.Live().FinishMemory, ShardsAtOnce: s.quota.readsAtOnce(), Bounds: s.quota.collectBounds(),
		Turn: uint(s.home.shard) + uint(s.round.Load()),
	}
}

// AnyShard implements execute.Shards.
func (s *statement) AnyShard() topology.ShardID { return s.backends.anyShard() }

// LookUp implements execute.Shards.
func (s *statement) LookUp(ctx context.Context) (bool, error) { return s.planner.lookUp(ctx) }

// ISODates implements execute.Shards.
func (s *statement) ISODates() bool { return s.parameters.isoDates() }

// Deny implements execute.Shards.
func (s *statement) Deny(refusal *wire.Error) func() { return s.stmt.rights.deny(refusal) }

// Expects implements execute.Shards.
func (s *statement) Expects(answer []byte) bool {
	s.reuses = s.Prepared == nil || s.Template.State.Cursor != "" || s.answers.matchesDescription(s.Prepared, answer)
	return s.reuses
}

// Nest implements execute.Shards.
func (s *statement) Nest(ctx context.Context, q execute.Nested) (*execute.Statement, execute.Shards, error) {
	inner, err := s.nest(ctx, q)
	if err != nil {
		return nil, nil, err
	}
	inner.inWrite, inner.portal, inner.cancels = s.inWrite || s.writes, s.portal, s.cancels
	_, isStep := s.Plan.(*router.Steps)
	inner.limited = s.limited || isStep && !s.Nested
	return inner.Statement, inner, nil
}

// nest plans a nested statement, and finds its shards.
func (s *several) nest(ctx context.Context, q execute.Nested) (*statement, error) {
	for {
		planned := q.Planned
		if planned == nil {
			var scratch router.Scratch
			t, err := s.cluster.Router.Template(s.stmt.snap, s.parameters.env, q.Prepared.SQL, &scratch)
			if err != nil {
				return nil, err
			}
			planned = &router.Planned{Template: t, SQL: q.Prepared.SQL, Literals: scratch.Literals}
		}
		shards, err := s.shardsOfNested(planned, q.Bind)
		if err == nil {
			st := &execute.Statement{
				Template: planned.Template, Plan: router.Run{}, SQL: planned.SQL, Shards: shards, Prepared: q.Prepared, Bind: q.Bind, Nested: true,
			}
			if !s.planner.fitsOneShard(st.Template, shards) && (!q.Query || len(shards) > 1) {
				err = s.plan(st, router.Use{})
			}
			return &statement{
				several: s, Statement: st, cancels: s.presence.cancels.Load(), literals: planned.Literals,
				query: q.Query && len(st.Template.Effects.Reservations) == 0,
			}, err
		}
		if !looksUp(err) {
			return nil, err
		}
		if certain, err := s.planner.lookUp(ctx); err != nil {
			return nil, err
		} else if !certain { // it needs a plan without these values
			q.Planned = nil
		}
	}
}

// plan sets the plan of a statement.
func (s *several) plan(st *execute.Statement, use router.Use) error {
	use.Shards, use.Entries = len(st.Shards), &s.stmt.entries
	op, refused := s.cluster.Router.Plan(s.stmt.snap, s.parameters.env, st.Template, st.SQL, use)
	if st.Plan = op; refused != nil {
		return refused
	}
	return nil
}

func (s *several) shardsOfNested(q *router.Planned, params *wire.Bind) ([]topology.ShardID, error) {
	switch t := q.Template; {
	case t.Refusal.Reason != nil && (t.Kind == router.Reject || t.Kind == router.Syntax || t.Kind == router.Script):
		return nil, t.Refusal.Reason
	case t.Kind == router.Keyed, t.Kind == router.Insert:
		args := router.Args{
			SQL: q.SQL, Literals: q.Literals, Params: params, Foreign: s.parameters.foreign, IgnoresHold: s.ignoresHold, Entries: &s.stmt.entries,
		}
		shards, refused := t.Route(s.stmt.snap, &args, nil)
		if refused != nil {
			return nil, refused
		}
		return shards, nil
	case t.Kind == router.Scatter:
		return slices.Clone(s.planner.everyShard()), nil
	case t.Kind == router.All:
		shards, err := s.planner.allShards()
		return slices.Clone(shards), err
	case t.Traits.First:
		return []topology.ShardID{0}, nil
	}
	return []topology.ShardID{s.backends.anyShard()}, nil
}

// Transact implements execute.Shards.
func (s *statement) Transact(ctx context.Context, needs execute.Needs, steps func() (string, error)) (string, error) {
	if s.readsInOwnBlock(needs) {
		if err := s.control.beginImplicit(); err != nil {
			return "", err
		}
		tag, err := s.Transact(ctx, needs, steps)
		if stale, ok := err.(*staleError); ok && stale.early && !s.stmt.extended { // the statement is planned again
			return "", cmp.Or(s.control.rollback(), err)
		}
		return s.endStatementBlock(ctx, tag, err)
	}
	if needs.Writes {
		steps = s.checkingBuilt(ctx, s.Template, steps)
	}
	s.writes, steps = needs.Writes, s.enteringGates(ctx, needs.Shards, s.atOneTime(ctx, needs, steps))
	if s.Nested {
		if err := s.temporary.reached(s.Template, s.Shards); err != nil {
			return "", err
		}
		s.planner.setArgs(s.SQL, s.literals, s.Bind)
	}
	if s.limited {
		if err := s.admit(ctx, needs.Template, needs.Shards, true); err != nil {
			return "", err
		}
		s.admitted = needs.Shards
	}
	watch := s.watchOf(needs.Shards)
	if s.inWrite {
		if err := s.planner.agree(ctx, needs.Shards); err != nil {
			return "", err
		}
		if err := s.takeFinal(ctx, needs); err != nil {
			return "", err
		}
		for i := 0; i < len(needs.Shards) && needs.Writes; i++ { // a notice of a trigger is only known to repeat if the write has all its lanes
			if _, err := s.backends.lane(ctx, needs.Shards[i]); err != nil {
				return "", err
			}
		}
		return s.withinWrite(ctx, s.checkedAround(ctx, watch, steps))
	}
	if err := s.checkEpochs(needs.Later); err != nil {
		return "", err
	}
	if err := s.claimAll(ctx, needs.Template, needs.Shards, needs.Writes || watch != nil || s.tx.Open); err != nil {
		return "", err
	}
	s.admitted = needs.Shards
	run := func() (string, error) {
		if err := s.planner.agree(ctx, needs.Shards); err != nil { // a write may just have opened its transaction
			return "", err
		}
		if err := s.takeFinal(ctx, needs); err != nil { // nothing has been sent, so even a transaction can plan the statement anew
			return "", err
		}
		tag, err := steps()
		if s.Nested && execute.IsRefusal(err) && !slices.ContainsFunc(s.lanes, func(l *lane) bool { return l.failed }) {
			return "", err // the outer statement may have another plan
		}
		if err != nil {
			if err = s.giveUp(ctx, err, s.merging != nil); s.tx.snapshots.own {
				return s.endStatementBlock(ctx, "", err)
			}
			return "", err
		}
		return tag, s.syncLanes()
	}
	if needs.Writes || watch != nil {
		return s.atomically(ctx, watch, run)
	}
	return run()
}

// readsInOwnBlock reports whether a read over several shards needs a transaction, because the session's default is above READ COMMITTED.
func (s *statement) readsInOwnBlock(needs execute.Needs) bool {
	return !s.tx.Open && !needs.Writes && !s.Nested && len(needs.Shards)+len(needs.Later) > 1 && s.parameters.modes().isolation > readCommitted &&
		s.parameters.takesCuts()
}

// withinWrite runs the steps of a statement that is nested in a write.
func (s *statement) withinWrite(ctx context.Context, steps func() (string, error)) (string, error) {
	if s.Template.Kind == router.All && s.Template.Traits.Write {
		if err := s.expectCascades(ctx, s.Shards); err != nil {
			return "", err
		}
	}
	tag, err := s.sparingCopies(steps)
	switch {
	case err == nil && s.query:
		err = s.learnNumbers(s.Template)
	case err != nil && slices.ContainsFunc(s.lanes, (*lane).pending):
		err = s.giveUp(ctx, err, false)
	}
	return tag, err
}

// lane returns the lane for a text of the proxy's own.
func (s *statement) lane(ctx context.Context, shard topology.ShardID) (*lane, error) {
	l, err := s.backends.lane(ctx, shard)
	if err == nil && shard == firstShard && !s.numbered {
		s.numbered = true
		s.beforeNumbers(l, s.Template)
	}
	return l, err
}

func (s *statement) takeFinal(ctx context.Context, needs execute.Needs) (err error) {
	if needs.Final != nil {
		s.final, err = s.lane(ctx, *needs.Final)
	}
	return err
}

// finalLane is lane for a text that reads no rows of sharded tables.
func (s *statement) finalLane(ctx context.Context, shard topology.ShardID) (*lane, error) {
	if l := s.final; l != nil && l.shard == shard && slices.Contains(s.lanes, l) {
		return l, nil
	}
	return s.lane(ctx, shard)
}

// Describe implements execute.Shards.
func (s *statement) Describe(ctx context.Context, shard topology.ShardID, text *backend.Statement, clients bool) (params, answer []byte, err error) {
	l, err := s.finalLane(ctx, shard)
	if err != nil {
		return nil, nil, err
	}
	reply := parseProbe
	if clients {
		reply = parseHidden
	}
	if clients && s.Nested {
		l.restore = execute.NoPosition
	}
	s.answers.askDescription(l, text, reply)
	err = s.answers.receive(l)
	l.restore = nil
	return l.params, l.described, err
}

// Columns implements execute.Shards.
func (s *statement) Columns(ctx context.Context, shard topology.ShardID, fields []wire.Field) ([]router.Column, []int, error) {
	l, err := s.finalLane(ctx, shard)
	if err != nil {
		return nil, nil, err
	}
	return s.answers.typedColumns(l, fields)
}

// numberedAtOnce is the number of rows for which numbers are drawn from sequences by one request.
const numberedAtOnce = 10_000

// Number implements execute.Shards.
func (s *statement) Number(ctx context.Context, shard topology.ShardID, draws []router.Draw, rows *rowbuf.Buffer) ([]router.Column, error) {
	numbers := make([][]byte, len(draws))
	for left := rows.Rows; left > 0; left -= numberedAtOnce {
		drawn, err := s.sequences.draw(ctx, &router.Drawing{Draws: slices.Repeat(draws, min(left, numberedAtOnce))})
		if err != nil {
			return nil, err
		}
		for i, text := range drawn {
			if c := &numbers[i%len(draws)]; text == drawnNull {
				*c = binary.BigEndian.AppendUint32(*c, math.MaxUint32) // a length of -1
			} else {
				*c = append(binary.BigEndian.AppendUint32(*c, uint32(len(text))), text...)
			}
		}
	}
	rows.Columns = append(rows.Columns, numbers...)
	columns := make([]router.Column, len(draws))
	for i, d := range draws {
		columns[i] = router.Column{Name: router.NumberName(i), OID: parameterType(d)}
		on, oid := shard, columns[i].OID
		if oid == 0 {
			on, oid = firstShard, d.Type // an OID of that shard
		}
		l, err := s.backends.lane(ctx, on)
		if err != nil {
			return nil, err
		}
		types, err := s.answers.typesNamed(l, []uint32{oid})
		if err != nil {
			return nil, err
		}
		columns[i].Type = types[oid].name
	}
	return columns, nil
}
