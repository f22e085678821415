package session

import (
	"context"
	"slices"
	"strings"

	"shardproxy/proxy/transaction"
	"shardproxy/wire"
)

// A transaction may read from the snapshot that another one has exported, as the workers of pg_dump -j do. Each shard has a snapshot of its own. The client
// gets the names of all of them as one, such as "s1:00000003-0000001B-1,s2:00000004-00000009-1". So no proxy must remember them.

const exportColumn = "pg_export_snapshot"

// exportSnapshot runs SELECT pg_export_snapshot().
func (s *runner) exportSnapshot(ctx context.Context) error {
	if s.tx.Failed {
		return errAborted()
	}
	shards, err := s.planner.allShards()
	if err != nil {
		return err
	}
	shards = slices.Clone(shards)
	s.tx.onlyReads = false // the snapshot of a replica could be read there only
	if err := s.planner.claim(ctx, shards...); err != nil {
		return err
	}
	names := make([]string, len(shards))
	for i, shard := range shards {
		l, err := s.backends.lane(ctx, shard)
		if err != nil {
			return err
		}
		rows, err := s.answers.run(l, "SELECT pg_catalog.pg_export_snapshot()")
		if err != nil {
			return err
		}
		names[i] = s.shardName(shard) + ":" + rows[0][0]
	}
	s.sendRows([]string{exportColumn}, [][]string{{strings.Join(names, ",")}}, "SELECT 1")
	return nil
}

// importSnapshot runs SET TRANSACTION SNAPSHOT with a name that exportSnapshot has given. Each backend takes the snapshot of its shard, now or when it joins
// the transaction.
func (s *runner) importSnapshot(ctx context.Context, name string) error {
	snapshots := make(map[string]string)
	for part := range strings.SplitSeq(name, ",") {
		shard, of, _ := strings.Cut(part, ":")
		snapshots[shard] = of
	}
	for i := range s.stmt.snap.Shards {
		if snapshots[s.stmt.snap.Shards[i].Name] == "" {
			return wire.Errorf("22023", "invalid snapshot identifier: \"%s\"", name).WithHint("Export it through shardproxy, with the shards of now.")
		}
	}
	if _, err := s.backends.lane(ctx, s.backends.anyShard()); err != nil { // so that the client gets an error of PostgreSQL now
		return err
	}
	for _, l := range slices.Clone(s.lanes) {
		if !l.begun {
			continue
		}
		l.query(transaction.ImportSQL(snapshots[s.shardName(l.shard)]), queryHidden)
		if err := s.answers.receive(l); err != nil {
			return err
		}
	}
	s.tx.onlyReads = false // a replica does not have the snapshot
	s.tx.Note(transaction.Logged{Snapshots: snapshots, Settings: s.parameters.settings})
	s.sendTag("SET")
	return nil
}
