package execute

import (
	"context"
	"encoding/binary"
	"slices"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/rowbuf"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

var errReplicateRights = wire.Errorf(wire.CodeFeatureNotSupported,
	"the written rows of a reference table would have to be copied to other shards with privileges that the role does not have").
	WithHint("Grant SELECT on the table, and the privilege to write for all of its columns. Or give all values in the statement.")

// replicateRights asks whether the role may read and change all rows of table $1.
var replicateRights = &backend.Statement{
	Name: backend.StatementPrefix + "replay", Types: []byte{0, 0, 0, wire.OIDText},
	SQL: `SELECT pg_catalog.has_table_privilege($1, 'SELECT') AND pg_catalog.has_table_privilege($1, 'UPDATE') AND NOT pg_catalog.row_security_active($1)`,
}

// replicate runs a router.Replicate. The rows go on in batches, so that their number has no limit.
func (x *executor) replicate(ctx context.Context, op *router.Replicate, out *Sink) (string, error) {
	return x.transact(ctx, x.writeAll(), func() (tag string, err error) {
		x.first = x.Shards[0]
		if may, err := x.mayReplicate(ctx, op); err != nil {
			return "", err
		} else if !may {
			return x.sendWritten(ctx, nil, out, false)
		}
		if err := x.describeWrite(ctx, out); err != nil {
			return "", err
		}
		undo, err := x.exceedPrivileges(ctx, errReplicateRights)
		if err != nil {
			return "", err
		}
		defer undo()
		returned := x.returned() // behind these columns comes the row as text
		formats := append(appendFormats(binary.BigEndian.AppendUint16(nil, uint16(returned+1)), x.formats(), returned), 0, 0)
		first, err := x.fragment(x.first, &op.First, nil, formats)
		if err != nil {
			return "", err
		}
		rows := &rowbuf.Buffer{Bounds: &x.bounds}
		rows.Spill = func() error {
			if err := x.writeCopies(ctx, op, rows.Project(returned, returned+1)); err != nil || returned == 0 {
				return err
			}
			return x.shards.Answer(out, rows.Project(0, returned))
		}
		first.Into, first.Tag, first.Effect = rows, &tag, WritesFirst
		if err := x.shards.Collect(ctx, append(lockOn(x.first, op), first)); err != nil {
			return "", err
		}
		return tag, rows.Spill()
	})
}

// mayReplicate reports whether to copy the rows. That needs more privileges than the statement, and exact texts of values. If the only reason for it
// is the rows that the statement reads, all shards can run the statement instead.
func (x *executor) mayReplicate(ctx context.Context, op *router.Replicate) (bool, error) {
	if len(x.Template.Routing.Reads) == 0 {
		return true, nil
	}
	if x.shards.State().ForeignEncoding { // the client's encoding may lack characters of the rows
		return false, nil
	}
	settings, err := x.askSettings(ctx)
	if err != nil {
		return false, err
	}
	bind, err := (&wire.Bind{}).With(nil, nil, [][]byte{[]byte(op.Table.SQL())}, asText)
	if err != nil {
		return false, err
	}
	rights, err := x.ask(ctx, Fragment{Shard: x.first, Prepared: replicateRights, Bind: bind})
	return err == nil && rights[0][0] == "t" && checkRoundTrips(settings, nil) == nil, err
}

func lockOn(shard topology.ShardID, op *router.Replicate) []Fragment {
	if op.Lock == "" {
		return nil
	}
	return []Fragment{{Shard: shard, SQL: op.Lock}}
}

// writeCopies gives rows of the first shard to the others.
func (x *executor) writeCopies(ctx context.Context, op *router.Replicate, rows *rowbuf.Buffer) error {
	if rows.Rows == 0 {
		return nil
	}
	count := rows.Rows
	write, err := x.fragment(x.first, &op.Others, rows.Arrays(1), asText)
	if err != nil {
		return err
	}
	return WriteCopies(ctx, x.shards, op, write, x.Shards[1:], count)
}

// WriteCopies runs write on the shards in others. It repeats what write.Shard has done to count rows of op.Table. Triggers do not fire again.
func WriteCopies(ctx context.Context, shards Shards, op *router.Replicate, write Fragment, others []topology.ShardID, count int) error {
	copying := func(shard topology.ShardID, value string) Fragment {
		return Fragment{Shard: shard, SQL: "SELECT pg_catalog.set_config('" + topology.CopyingSetting + "', '" + value + "', true)"}
	}
	first := write.Shard
	write.Effect = Writes
	each := append(lockOn(first, op), write)
	if op.Table.Triggers {
		each = slices.Insert(each, 0, copying(first, "on"))
	}
	if err := shards.BeforeCopies(ctx); err != nil {
		return err
	}
	tags := make([]string, len(others))
	var fragments []Fragment
	for i, shard := range others {
		for _, f := range each {
			f.Shard, f.Tag = shard, &tags[i]
			fragments = append(fragments, f)
		}
	}
	if err := shards.Collect(ctx, fragments); err != nil {
		return err
	}
	names := shards.State().Snap.Shards
	for i, shard := range others {
		if _, n, _ := wire.SplitTag(tags[i]); n != int64(count) {
			return wire.Errorf("XX001", "shards differ: %d rows written on %s, %d on %s", count, names[first].Name, n, names[shard].Name).
				WithHint("Nothing was changed. Compare the table on both shards.")
		}
		if op.Table.Triggers {
			if err := shards.Queue(ctx, copying(shard, "off")); err != nil {
				return err
			}
		}
	}
	return nil
}
