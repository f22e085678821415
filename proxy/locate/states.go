package locate

import (
	"context"
	"maps"
	"slices"
	"time"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/shard/fence"
	"shardproxy/topology"
)

var (
	relocationState     = &backend.Statement{Name: backend.StatementPrefix + "relocation_state", SQL: fence.RelocationState}
	keepRelocationState = &backend.Statement{Name: backend.StatementPrefix + "keep_relocation_state", SQL: fence.KeepRelocationState}
	keptRelocationState = &backend.Statement{Name: backend.StatementPrefix + "kept_relocation_state", SQL: fence.KeptRelocationState}
	enterGates          = &backend.Statement{Name: backend.StatementPrefix + "enter_gates", SQL: fence.EnterGates}
	closeGates          = &backend.Statement{Name: backend.StatementPrefix + "close_gates", SQL: fence.CloseGates}
)

// recordsRelocations reports whether the proxy has the secret that a record of a relocation needs.
func (s *Locator) recordsRelocations() bool {
	return s.cluster.Schema.Secret() != nil
}

// askEach runs a statement about some tables on the primaries of some shards, at most atOnce at a time. It returns the first row of each.
func (s *Locator) askEach(ctx context.Context, shards []topology.ShardID, atOnce int, st *backend.Statement, tags fence.Tags) (rows [][]string, err error) {
	for wave := range slices.Chunk(shards, atOnce) {
		held := len(s.branches.All)
		var branches []*branch.Branch
		for i := 0; i < len(wave) && err == nil; i++ {
			var b *branch.Branch
			if b, err = s.branches.Use(ctx, wave[i]); err == nil {
				ends := b.Synced || !s.stmt.Extended
				if b.Ask(st, lane.BindTexts(string(tags))); ends {
					b.Sync()
				}
				branches = append(branches, b)
			}
		}
		s.branches.PushAll(branches)
		for _, b := range branches {
			if failed := b.Receive(); err == nil {
				err = failed
			}
			if len(b.Rows) > 0 {
				rows = append(rows, b.Rows[0])
			}
		}
		if err == nil {
			err = s.branches.ReleaseFrom(held)
		}
		if err != nil {
			return nil, err
		}
	}
	return rows, nil
}

// askStates is askEach with relocationState. It leaves out the shards whose state follows from the statement's cut.
func (s *Locator) askStates(ctx context.Context, shards []topology.ShardID, tags fence.Tags) ([][]string, error) {
	rows, counts := make([][]string, len(shards)), make([]int64, len(shards))
	var unknown []topology.ShardID
	for i, shard := range shards {
		counts[i] = s.branches.Cuts.CountAfterRead(shard)
		if state, ok := s.cluster.Relocations.StateAt(s.client.ShardName(shard), tags, counts[i]); ok {
			rows[i] = []string{state}
		} else {
			unknown = append(unknown, shard)
		}
	}
	answers, err := s.askEach(ctx, unknown, s.branches.ReadsAtOnce(), relocationState, tags)
	if err != nil {
		return nil, err
	}
	for i, shard := range shards {
		if rows[i] != nil {
			continue
		}
		if rows[i], answers = answers[0], answers[1:]; counts[i] != 0 {
			s.cluster.Relocations.KeepState(s.client.ShardName(shard), tags, counts[i], rows[i][0])
		}
	}
	return rows, nil
}

// askStatesAsService is askEach with relocationState, by connections of the proxy's own. The session's backends may be on replicas, or have old snapshots.
func (s *Locator) askStatesAsService(ctx context.Context, shards []topology.ShardID, tags fence.Tags) (rows [][]string, err error) {
	for _, shard := range shards {
		err := s.cluster.Service.On(ctx, &s.client.Routes.Snap.Shards[shard], func(c *backend.Conn) error {
			answer, err := c.Rows(ctx, tags.StateSQL())
			rows = append(rows, answer...)
			return err
		})
		if err != nil {
			return nil, &attempt.NoBackendError{Err: err}
		}
	}
	return rows, nil
}

// noteState adds a shard's state to known. It reports whether the state is new there, and is not settled.
func (s *Locator) noteState(shard topology.ShardID, tags fence.Tags, state string, known *execute.RelocationStates) bool {
	name := string(tags) + s.client.ShardName(shard)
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
func (s *Locator) relocatedLately(found []router.Entry) bool {
	var tables []*topology.Table
	for _, e := range found {
		if len(s.stmt.Entries.Known[e]) > 0 && !slices.Contains(tables, e.Of) {
			tables = append(tables, e.Of)
		}
	}
	return tables != nil && (s.stmt.History.Retries.Followed.Unsettled != 0 || s.cluster.Relocations.Recent(fence.TagsOf(s.branches.Schema.Current(), tables)))
}

// isSettled reports whether all relocations of a shard's state had ended before the statement's oldest snapshot.
// Otherwise the statement's further look-ups wait for prepared parts.
func (s *Locator) isSettled(shard topology.ShardID, tags fence.Tags, state string) bool {
	began := s.client.Asked
	if s.tx.Snapshots.Kept {
		began = s.tx.Snapshots.Began
	}
	if began.IsZero() {
		began = time.Now()
	}
	settled := s.cluster.Relocations.Note(s.client.ShardName(shard), tags, state, began)
	if !settled {
		s.stmt.History.Retries.Followed.Unsettled |= transaction.GroupOf(s.client.ShardName(shard))
	}
	return settled
}

// entriesHold reads the entries of the current statement again. It reports whether each still leads only to shards to which it has led.
func (s *Locator) entriesHold(ctx context.Context) (bool, error) {
	was := s.stmt.Entries.Known
	defer s.reads.UsePrimaries()()
	defer func() { s.stmt.Entries.Known = was }()
	byFinder := make(map[router.Finder][]router.Entry)
	for e := range was {
		byFinder[e.Finder] = append(byFinder[e.Finder], e)
	}
	for wanted := range maps.Values(byFinder) { // find must not be given the entries of parents beside those of their children
		s.stmt.Entries.Known = make(map[router.Entry][]topology.KeyHash)
		if certain, err := s.find(ctx, wanted); err != nil || !certain {
			return false, err
		}
		for _, e := range wanted {
			for _, key := range s.stmt.Entries.Known[e] {
				if !slices.ContainsFunc(was[e], func(old topology.KeyHash) bool { return s.stmt.Snap.Owner(old) == s.stmt.Snap.Owner(key) }) {
					return false, nil
				}
			}
		}
	}
	return true, nil
}
