package session

import (
	"context"

	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// copyReplay keeps the data of a COPY into a reference table for the absent shards.
type copyReplay struct {
	table topology.TableName
	data  []byte // since the COPY last began on the shards
	bytes int    // of all pieces
}

// replayOf returns nil if a COPY must run on all its shards now.
func (s *copier) replayOf(c *router.CopyStmt, shards []topology.ShardID) *copyReplay {
	if !c.Table.Kind.Replicated() || s.stmt.reports || !s.backends.mayReplay() || !s.tx.Replays() && s.quota.checkBudget(shards) == nil {
		return nil
	}
	return &copyReplay{table: c.Table.TableName}
}

// targets returns the shards on which a COPY into a table that is not sharded begins.
func (in *copyIn) targets(ctx context.Context, c *router.CopyStmt) ([]topology.ShardID, error) {
	if in.replay == nil {
		return in.s.copiedTo(c)
	}
	present := in.s.presentShards()
	return present, in.s.backends.beginSteps(ctx, present, false)
}

// keep takes data that the present shards get.
func (r *copyReplay) keep(data []byte) error {
	if r == nil {
		return nil
	}
	if r.bytes += len(data); r.bytes > bytesInMemory {
		return wire.Errorf(wire.CodeProgramLimitExceeded, "COPY into reference table \"%s\" goes in waves, and may have at most %d MB", r.table.Name, bytesInMemory>>20).
			WithHint("Copy the rows in several transactions.")
	}
	r.data = append(r.data, data...)
	return nil
}

// record makes a step of the piece that the present shards have just ended.
func (in *copyIn) record() {
	if in.replay == nil || len(in.lanes) == 0 {
		return
	}
	_, rows, _ := wire.SplitTag(in.lanes[0].tag)
	step := &transaction.Step{SQL: []byte(in.sql), Data: []byte{}, Rows: &rows, Atomic: true, Writes: []topology.TableName{in.replay.table}}
	if in.rows != nil {
		step.Data, in.replay.data = append(step.Data, in.rows.Header()...), append(in.replay.data, in.rows.Trailer()...)
	}
	step.Data, in.replay.data = append(step.Data, in.replay.data...), nil
	in.s.backends.record(step)
}
