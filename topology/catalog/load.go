package catalog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"shardproxy/topology"

	"github.com/jackc/pgx/v5"
)

// Load reads the whole topology from one state of the catalog, and checks everything. If there is a gap or an overlap of ranges, an
// unknown shard, or a checksum that does not fit the content, the error is ErrDamaged with the reason.
func (c *Catalog) Load(ctx context.Context) (*topology.Snapshot, error) {
	return transactFor(ctx, c, readOnly, "loading the topology from the catalog", func(tx pgx.Tx) (*topology.Snapshot, error) {
		return loadSnapshot(ctx, tx)
	})
}

func loadSnapshot(ctx context.Context, tx pgx.Tx) (*topology.Snapshot, error) {
	head, err := readHead(ctx, tx)
	if err != nil {
		return nil, err
	}
	l := loader{tx: tx, content: topology.Content{Cluster: head.cluster, Epoch: head.epoch}}
	for _, step := range []func(context.Context) error{l.readShards, l.readNodes, l.readRanges, l.readRules, l.readMoving} {
		if err := step(ctx); err != nil {
			return nil, err
		}
	}
	s, err := topology.Restore(l.content)
	if err != nil {
		return nil, err
	}
	if s.Checksum() != head.checksum {
		return nil, fmt.Errorf("%w: at epoch %d its content has the checksum %016x, its head says %016x; a row was changed by hand, which only `shardctl` may",
			topology.ErrDamaged, head.epoch, s.Checksum(), head.checksum)
	}
	return s, nil
}

// loader reads a Content, one table of the catalog after the other.
type loader struct {
	tx      pgx.Tx
	content topology.Content
	ids     []int64 // of content.Shards, ascending
}

// each runs a query. It calls row for each row of the result, after it has put the values into dest.
func (l *loader) each(ctx context.Context, sql string, dest []any, row func() error) error {
	rows, err := l.tx.Query(ctx, sql)
	if err != nil {
		return err
	}
	_, err = pgx.ForEachRow(rows, dest, row)
	return err
}

// shard finds a shard by its id in the catalog.
func (l *loader) shard(id int64) (topology.ShardID, bool) {
	i, found := slices.BinarySearch(l.ids, id)
	return topology.ShardID(i), found
}

func (l *loader) readShards(ctx context.Context) error {
	var id int64
	var name, state string
	return l.each(ctx, "SELECT id, name, state FROM shardproxy.shards ORDER BY id", []any{&id, &name, &state}, func() error {
		s := topology.Shard{Name: name}
		var known bool
		if s.State, known = topology.ParseShardState(state); !known {
			return fmt.Errorf("%w: shard %q has the unknown state %q", topology.ErrDamaged, name, state)
		}
		l.content.Shards, l.ids = append(l.content.Shards, s), append(l.ids, id)
		return nil
	})
}

func (l *loader) readNodes(ctx context.Context) error {
	var count int
	if err := l.tx.QueryRow(ctx, "SELECT count(*) FROM shardproxy.nodes").Scan(&count); err != nil {
		return err
	}
	all := make([]topology.Node, 0, count) // one allocation for all nodes; each shard gets a part of it
	databases := map[string]string{}
	var id int64
	var port int32
	var host, database, role string
	const query = "SELECT shard_id, host, port, database, role FROM shardproxy.nodes ORDER BY shard_id, role, host COLLATE \"C\", port, database COLLATE \"C\""
	return l.each(ctx, query, []any{&id, &host, &port, &database, &role}, func() error {
		shard, found := l.shard(id)
		if !found {
			return fmt.Errorf("%w: node %s:%d is of shard id %d, which is not there", topology.ErrDamaged, host, port, id)
		}
		if known, ok := databases[database]; ok {
			database = known
		} else {
			databases[database] = database
		}
		n := topology.Node{Host: host, Port: int(port), Database: database}
		if role == topology.Replica.String() {
			n.Role = topology.Replica
		} else if role != topology.Primary.String() {
			return fmt.Errorf("%w: node %v has the unknown role %q", topology.ErrDamaged, n, role)
		}
		all = append(all, n)
		s := &l.content.Shards[shard]
		from := len(all) - 1 - len(s.Nodes) // the nodes of a shard follow each other in the result
		s.Nodes = all[from:len(all):len(all)]
		return nil
	})
}

func (l *loader) readRanges(ctx context.Context) error {
	var first, last, id int64
	const query = "SELECT first, last, shard_id FROM shardproxy.ranges ORDER BY first"
	return l.each(ctx, query, []any{&first, &last, &id}, func() error {
		r := rangeOf(first, last)
		shard, found := l.shard(id)
		if !found {
			return fmt.Errorf("%w: range %v is of shard id %d, which is not there", topology.ErrDamaged, r, id)
		}
		r.Shard = shard
		l.content.Ranges = append(l.content.Ranges, r)
		return nil
	})
}

func (l *loader) readMoving(ctx context.Context) error {
	var m topology.Moving
	var hold int64
	var starts, lasts []int64
	const query = "SELECT id, source, target, hold_epoch, firsts, lasts FROM shardproxy.moving ORDER BY id"
	return l.each(ctx, query, []any{&m.ID, &m.Source, &m.Target, &hold, &starts, &lasts}, func() error {
		if len(starts) != len(lasts) {
			return fmt.Errorf("%w: move %d has %d starts of ranges and %d ends", topology.ErrDamaged, m.ID, len(starts), len(lasts))
		}
		next := m
		next.Hold, next.Ranges = topology.Epoch(hold), make([]topology.KeyRange, len(starts))
		for i := range starts {
			next.Ranges[i] = rangeOf(starts[i], lasts[i])
		}
		l.content.Moving = append(l.content.Moving, next)
		return nil
	})
}

// rangeOf returns the range whose first and last hash the catalog has stored.
func rangeOf(first, last int64) topology.KeyRange {
	return topology.KeyRange{Start: topology.FromSigned(first), End: topology.FromSigned(last) + 1}
}

func (l *loader) readRules(ctx context.Context) error {
	rules := topology.KeyRules{Explicit: map[topology.TableName]string{}, Reference: map[topology.TableName]bool{}, Named: map[topology.TableName]string{}}
	const meta = "SELECT key_columns, refuse_unlisted FROM shardproxy.meta"
	if err := l.tx.QueryRow(ctx, meta).Scan(&rules.Columns, &rules.RefuseUnlisted); err != nil {
		return err
	}
	var table topology.TableName
	var kind, column string
	const query = "SELECT schema_name, table_name, kind, coalesce(key_column, '') FROM shardproxy.tables"
	err := l.each(ctx, query, []any{&table.Schema, &table.Name, &kind, &column}, func() error {
		switch kind {
		case "sharded":
			rules.Explicit[table] = column
		case "reference":
			rules.Reference[table] = true
		case "by_name":
			rules.Named[table] = column
		default:
			return fmt.Errorf("%w: the rule of table %v is of the unknown kind %q", topology.ErrDamaged, table, kind)
		}
		return nil
	})
	l.content.Rules = rules
	return err
}

// deltasMax is how many deltas ChangesSince returns at most. To load the whole map is less work than to apply more.
const deltasMax = 1000

// ChangesSince returns the deltas from an epoch to the newest one. The error is ErrOutOfStep if the log does not have all of them, or if
// there are more than deltasMax. Then the caller must use Load.
func (c *Catalog) ChangesSince(ctx context.Context, since topology.Epoch) ([]topology.Delta, error) {
	return transactFor(ctx, c, readOnly, fmt.Sprintf("reading the changes since epoch %d from the catalog", since), func(tx pgx.Tx) ([]topology.Delta, error) {
		head, err := readHead(ctx, tx)
		if err != nil {
			return nil, err
		}
		if since > head.epoch || head.epoch-since > deltasMax {
			return nil, fmt.Errorf("%w: of epoch %d; the catalog is at epoch %d", topology.ErrOutOfStep, since, head.epoch)
		}
		deltas, err := readDeltas(ctx, tx, since)
		if err == nil && len(deltas) != int(head.epoch-since) {
			return nil, fmt.Errorf("%w: the log has %d changes since epoch %d, not %d", topology.ErrOutOfStep, len(deltas), since, head.epoch-since)
		}
		return deltas, err
	})
}

func readDeltas(ctx context.Context, tx pgx.Tx, since topology.Epoch) (deltas []topology.Delta, err error) {
	rows, err := tx.Query(ctx, "SELECT epoch, delta FROM shardproxy.changes WHERE epoch > $1 ORDER BY epoch", int64(since))
	if err != nil {
		return nil, err
	}
	var epoch int64
	var data []byte
	_, err = pgx.ForEachRow(rows, []any{&epoch, &data}, func() error {
		if data == nil {
			return fmt.Errorf("%w: the log begins with epoch %d", topology.ErrOutOfStep, epoch)
		}
		d, err := topology.DecodeDelta(data)
		if err != nil {
			return err
		}
		if d.Epoch != topology.Epoch(epoch) {
			return fmt.Errorf("%w: the change of epoch %d says it is of epoch %d", topology.ErrDamaged, epoch, d.Epoch)
		}
		deltas = append(deltas, d)
		return nil
	})
	return deltas, err
}

// LogEntry is one line of the catalog's log.
type LogEntry struct {
	Epoch topology.Epoch
	At    time.Time
	Who   Actor
	What  string
}

// Log returns the last n changes, the newest first.
func (c *Catalog) Log(ctx context.Context, n int) ([]LogEntry, error) {
	if n <= 0 {
		return nil, errors.New("reading the log of the catalog: no entries were asked for")
	}
	return transactFor(ctx, c, readOnly, "reading the log of the catalog", func(tx pgx.Tx) (entries []LogEntry, err error) {
		if _, err := readHead(ctx, tx); err != nil {
			return nil, err
		}
		const query = "SELECT epoch, at, actor, origin, what FROM shardproxy.changes ORDER BY epoch DESC LIMIT $1"
		rows, err := tx.Query(ctx, query, n)
		if err != nil {
			return nil, err
		}
		var e LogEntry
		var epoch int64
		_, err = pgx.ForEachRow(rows, []any{&epoch, &e.At, &e.Who.User, &e.Who.From, &e.What}, func() error {
			e.Epoch = topology.Epoch(epoch)
			entries = append(entries, e)
			return nil
		})
		return entries, err
	})
}
