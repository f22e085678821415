package session

import (
	"context"
	"maps"
	"slices"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/shard/fence"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
)

// A transaction that relocates rows records that on both shards. So other statements can ask whether rows have left or arrived: see followrows.go.

var (
	relocationState     = &backend.Statement{Name: backend.StatementPrefix + "relocation_state", SQL: fence.RelocationState}
	keepRelocationState = &backend.Statement{Name: backend.StatementPrefix + "keep_relocation_state", SQL: fence.KeepRelocationState}
	keptRelocationState = &backend.Statement{Name: backend.StatementPrefix + "kept_relocation_state", SQL: fence.KeptRelocationState}
	enterGates          = &backend.Statement{Name: backend.StatementPrefix + "enter_gates", SQL: fence.EnterGates}
	closeGates          = &backend.Statement{Name: backend.StatementPrefix + "close_gates", SQL: fence.CloseGates}
)

// recordsRelocations reports whether the shards have fence.RelocationsSQL.
func (s *conversation) recordsRelocations() bool {
	return s.stmt.snap.Schema.Levels.Installed >= topology.LevelCuts && s.cluster.Schema.Secret() != nil
}

// relocatedTags returns the tags of a table, and of all tables whose rows may go with its rows.
func relocatedTags(schema *topology.Schema, table *topology.Table) fence.Tags {
	tables := []*topology.Table{table}
	for _, g := range slices.Concat(globalindex.Children(schema, table), globalindex.Followers(schema, table)) {
		tables = append(tables, g.Table)
	}
	return fence.TagsOf(schema, tables)
}

// enteringGates returns the steps of an operator. Before those of a router.Relocate, its shards enter the gates of its tables.
func (s *statement) enteringGates(ctx context.Context, shards []topology.ShardID, steps func() (string, error)) func() (string, error) {
	op, relocates := s.Plan.(*router.Relocate)
	if !relocates || !s.recordsRelocations() {
		return steps
	}
	return func() (string, error) {
		// No row is locked before all gates are passed: a statement that has closed one may wait for that row.
		if _, err := s.askEach(ctx, shards, len(shards), enterGates, relocatedTags(s.stmt.snap.Schema, op.Table)); err != nil {
			return "", err
		}
		return steps()
	}
}

// recordRelocation has the shards record the moves. It leaves with the next statement for each shard.
func (s *statement) recordRelocation(ctx context.Context, table *topology.Table, moves []execute.Move) error {
	if !s.recordsRelocations() {
		return nil
	}
	var shards []topology.ShardID
	for _, m := range moves {
		if m.From != m.To {
			shards = append(shards, m.From, m.To)
		}
	}
	slices.Sort(shards)
	call := globalindex.Call{SQL: fence.RecordRelocation, Params: s.cluster.Schema.Secret().RelocationParams(relocatedTags(s.stmt.snap.Schema, table))}
	for _, shard := range slices.Compact(shards) {
		l, err := s.backends.lane(ctx, shard)
		if err != nil {
			return err
		}
		l.writes(router.Keys{})
		if err := s.answers.call(l, call); err != nil {
			return err
		}
	}
	return nil
}

// queueOnEach adds a statement about some tables to the output for some shards.
func (s *sender) queueOnEach(ctx context.Context, shards []topology.ShardID, st *backend.Statement, tags fence.Tags) error {
	for _, shard := range shards {
		l, err := s.backends.lane(ctx, shard)
		if err != nil {
			return err
		}
		s.answers.ask(l, st, bindTexts(string(tags)))
	}
	return nil
}

// askEach runs a statement about some tables on the primaries of some shards, at most atOnce at a time. It returns the first row of each.
func (s *core) askEach(ctx context.Context, shards []topology.ShardID, atOnce int, st *backend.Statement, tags fence.Tags) (rows [][]string, err error) {
	for wave := range slices.Chunk(shards, atOnce) {
		held := len(s.lanes)
		var lanes []*lane
		for i := 0; i < len(wave) && err == nil; i++ {
			var l *lane
			if l, err = s.backends.lane(ctx, wave[i]); err == nil {
				ends := l.synced || !s.stmt.extended
				if s.answers.ask(l, st, bindTexts(string(tags))); ends {
					l.sync()
				}
				lanes = append(lanes, l)
			}
		}
		s.answers.pushAll(lanes)
		for _, l := range lanes {
			if failed := s.answers.receive(l); err == nil {
				err = failed
			}
			if len(l.rows) > 0 {
				rows = append(rows, l.rows[0])
			}
		}
		if err == nil {
			err = s.releaseFrom(held)
		}
		if err != nil {
			return nil, err
		}
	}
	return rows, nil
}

// askStatesAsService is askEach with relocationState, by connections of the proxy's own. The session's backends may be on replicas, or have old snapshots.
func (s *conversation) askStatesAsService(ctx context.Context, shards []topology.ShardID, tags fence.Tags) (rows [][]string, err error) {
	for _, shard := range shards {
		err := s.cluster.Service.On(ctx, &s.routes.Snap.Shards[shard], func(c *backend.Conn) error {
			answer, err := c.Rows(ctx, tags.StateSQL())
			rows = append(rows, answer...)
			return err
		})
		if err != nil {
			return nil, &noBackendError{err}
		}
	}
	return rows, nil
}

// noteState adds a shard's state to known. It reports whether the state is new there, and is not settled.
func (s *conversation) noteState(shard topology.ShardID, tags fence.Tags, state string, known *execute.RelocationStates) bool {
	name := string(tags) + s.shardName(shard)
	if s.isSettled(shard, tags, state) || (*known)[name] == state {
		return false
	}
	if *known == nil {
		*known = make(execute.RelocationStates)
	}
	(*known)[name] = state
	return true
}

// relocatedLately reports whether rows to which some entries lead may have changed their shard since the transaction began.
func (s *planner) relocatedLately(found []router.Entry) bool {
	var tables []*topology.Table
	for _, e := range found {
		if len(s.stmt.entries.Known[e]) > 0 && !slices.Contains(tables, e.Of) {
			tables = append(tables, e.Of)
		}
	}
	return tables != nil && (s.stmt.history.refusals.followed.unsettled != 0 || s.cluster.Relocations.Recent(fence.TagsOf(s.currentSchema(), tables)))
}

// isSettled reports whether all relocations of a shard's state had ended before the statement's oldest snapshot.
// Otherwise the statement's further look-ups wait for prepared parts.
func (s *conversation) isSettled(shard topology.ShardID, tags fence.Tags, state string) bool {
	began := s.asked
	if s.tx.snapshots.kept {
		began = s.tx.snapshots.began
	}
	if began.IsZero() {
		began = time.Now()
	}
	settled := s.cluster.Relocations.Note(s.shardName(shard), tags, state, began)
	if !settled {
		s.stmt.history.refusals.followed.unsettled |= transaction.GroupOf(s.shardName(shard))
	}
	return settled
}

// entriesHold reads the entries of the current statement again. It reports whether each still leads only to shards to which it has led.
func (s *planner) entriesHold(ctx context.Context) (bool, error) {
	was, reads := s.stmt.entries.Known, s.reads.now
	s.reads.now = topology.ReadMode{}
	defer func() { s.stmt.entries.Known, s.reads.now = was, reads }()
	byFinder := make(map[router.Finder][]router.Entry)
	for e := range was {
		byFinder[e.Finder] = append(byFinder[e.Finder], e)
	}
	for wanted := range maps.Values(byFinder) { // find must not be given the entries of parents beside those of their children
		s.stmt.entries.Known = make(map[router.Entry][]topology.KeyHash)
		if certain, err := s.find(ctx, wanted); err != nil || !certain {
			return false, err
		}
		for _, e := range wanted {
			for _, key := range s.stmt.entries.Known[e] {
				if !slices.ContainsFunc(was[e], func(old topology.KeyHash) bool { return s.stmt.snap.Owner(old) == s.stmt.snap.Owner(key) }) {
					return false, nil
				}
			}
		}
	}
	return true, nil
}
