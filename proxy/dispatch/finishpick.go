package dispatch

import (
	"context"
	"slices"
	"strconv"

	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// pickSavepoint is the savepoint that each shard sets before it locks rows which the result may not need.
const pickSavepoint = "shardproxy_pick"

// pullPicked is pull for a statement with LIMIT and FOR UPDATE within a transaction. Each shard locks as many rows as
// LIMIT allows for the whole statement. Then the locks on rows that are not in the result are released.
func (s *Finisher) pullPicked(ctx context.Context, w *Finishing, input int) error {
	for _, shard := range w.Shards {
		l, err := s.Backends.Lane(ctx, shard)
		if err != nil {
			return err
		}
		l.Execute("SAVEPOINT " + pickSavepoint)
	}
	if err := s.pull(ctx, w); err != nil {
		return err
	}
	rows := &w.inputs[input]
	picked, err := s.countPicked(w, input)
	if err != nil {
		return err
	}
	pulled := rows.ByShard()
	anew := w.f.Inputs[input].Waits && slices.ContainsFunc(w.Shards, func(shard topology.ShardID) bool {
		return 0 < picked[shard] && picked[shard] < pulled[shard]
	})
	excess := func(shard topology.ShardID) bool { return anew || picked[shard] < pulled[shard] }
	kept := session.PulledRows{Shards: rows.Shards, Bounds: rows.Bounds}
	columns := slices.Clone(rows.Columns)
	for range rows.Rows {
		row := make([][]byte, len(columns))
		for i := range columns {
			row[i] = session.Element(&columns[i])
		}
		if !excess(session.ShardOf(row[len(row)-1])) {
			kept.Append(row...)
		}
	}
	*rows = kept
	if anew { // a session that waits for a row again must not hold rows of later shards
		if err := s.unlockAll(ctx, w); err != nil {
			return err
		}
	}
	for _, shard := range w.Shards {
		if err := s.unlockExcess(ctx, w, input, shard, picked[shard], excess(shard)); err != nil {
			return err
		}
	}
	return nil
}

// unlockAll releases the locks that the statement has taken on all its shards.
func (s *Finisher) unlockAll(ctx context.Context, w *Finishing) error {
	for _, shard := range w.Shards {
		l, err := s.Backends.Lane(ctx, shard)
		if err != nil {
			return err
		}
		l.Execute("ROLLBACK TO SAVEPOINT " + pickSavepoint)
		l.Stamped = 0
		if err := s.Answers.Receive(l); err != nil {
			return err
		}
	}
	return nil
}

// countPicked runs LIMIT over the rows of all shards, and counts by shard the rows that remain.
func (s *Finisher) countPicked(w *Finishing, input int) (map[topology.ShardID]int, error) {
	sql, params := w.f.Inputs[input].Pick(w.columns[input])
	rows := session.PulledRows{Columns: slices.Clone(w.inputs[input].Columns), Rows: w.inputs[input].Rows}
	p, err := s.ownPart(w, w.First.Shard, router.Numbered{SQL: sql, Params: params}, rows.Arrays(len(w.columns[input])), session.PlainResult)
	if err != nil {
		return nil, err
	}
	of := session.PulledRows{Bounds: &w.bounds}
	if err := s.several.sendOwn(w.First, p, &of); err != nil {
		return nil, err
	}
	err = s.several.drainOwn(w.First)
	return of.ByShard(), err
}

// unlockExcess releases the locks on rows that the result does not need. PostgreSQL can only release all locks since the
// savepoint, so the shard then locks as many rows as needed again. Meanwhile other sessions may take some of the rows,
// just as they could before this statement.
func (s *Finisher) unlockExcess(ctx context.Context, w *Finishing, input int, shard topology.ShardID, picked int, excess bool) error {
	l, err := s.Backends.Lane(ctx, shard)
	if err != nil {
		return err
	}
	if excess {
		l.Execute("ROLLBACK TO SAVEPOINT " + pickSavepoint)
		l.Stamped = 0
	}
	if 0 < picked && excess {
		in := w.f.Inputs[input]
		sql, _, err := s.pullText(in, shard)
		if err != nil {
			return err
		}
		rest, err := s.pullBind(w, in, []byte{0, 0})
		if err != nil {
			return err
		}
		before := w.inputs[input].Rows
		st := s.statementOf(w, "SELECT * FROM ("+sql+") AS q LIMIT "+strconv.Itoa(picked), s.typesOf(w, in.Params), false)
		if err := s.several.sendOwn(l, Part{statement: st, bind: rest}, &w.inputs[input]); err != nil {
			return err
		}
		if err := s.several.drainOwn(l); err != nil {
			return err
		}
		if in.Waits && w.inputs[input].Rows-before < picked { // other shards may have rows in their place
			return wire.Errorf(wire.CodeSerializationFailure, "another transaction has changed rows that this statement was about to lock").
				WithHint("Run the transaction again.")
		}
	}
	l.Execute("RELEASE SAVEPOINT " + pickSavepoint)
	return s.Answers.Receive(l)
}
