package branch

import (
	"context"
	"slices"
	"strings"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/transaction"
	"shardproxy/wire"
)

// A transaction may read from the snapshot that another one has exported, as the workers of pg_dump -j do. Each shard has a snapshot of its own. The client
// gets the names of all of them as one, such as "s1:00000003-0000001B-1,s2:00000004-00000009-1". So no proxy must remember them.

// ExportSnapshot returns the result of pg_export_snapshot().
func (s *Cuts) ExportSnapshot(ctx context.Context) (string, error) {
	if s.tx.Failed {
		return "", attempt.ErrAborted()
	}
	shards, err := s.set.Map.AllShards()
	if err != nil {
		return "", err
	}
	shards = slices.Clone(shards)
	s.tx.OnlyReads = false // the snapshot of a replica could be read there only
	if err := s.set.Claim(ctx, shards...); err != nil {
		return "", err
	}
	names := make([]string, len(shards))
	for i, shard := range shards {
		b, err := s.set.Use(ctx, shard)
		if err != nil {
			return "", err
		}
		rows, err := b.Run("SELECT pg_catalog.pg_export_snapshot()")
		if err != nil {
			return "", err
		}
		names[i] = s.client.ShardName(shard) + ":" + rows[0][0]
	}
	return strings.Join(names, ","), nil
}

// ImportSnapshot runs SET TRANSACTION SNAPSHOT with a name that ExportSnapshot has given. Each backend takes the snapshot of its shard, now or when it joins
// the transaction.
func (s *Cuts) ImportSnapshot(ctx context.Context, name string) error {
	snapshots := make(map[string]string)
	for part := range strings.SplitSeq(name, ",") {
		shard, of, _ := strings.Cut(part, ":")
		snapshots[shard] = of
	}
	for i := range s.stmt.Snap.Shards {
		if snapshots[s.stmt.Snap.Shards[i].Name] == "" {
			return wire.Errorf("22023", "invalid snapshot identifier: \"%s\"", name).WithHint("Export it through shardproxy, with the shards of now.")
		}
	}
	if _, err := s.set.Use(ctx, s.set.Home.AnyShard()); err != nil { // so that the client gets an error of PostgreSQL now
		return err
	}
	for _, b := range slices.Clone(s.set.All) {
		if !b.Begun {
			continue
		}
		if err := b.QueryNow(transaction.ImportSQL(snapshots[s.client.ShardName(b.Shard)])); err != nil {
			return err
		}
	}
	s.tx.OnlyReads = false // a replica does not have the snapshot
	s.tx.Note(transaction.Logged{Snapshots: snapshots, Settings: s.params.Settings})
	s.out.Complete("SET")
	return nil
}
