package catalog

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"shardproxy/topology"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// diff has the rows to write so that the catalog has another snapshot than before. A changed row is deleted and
// inserted anew. Only the state of a shard is updated.
type diff struct {
	removedShards []string
	addedShards   []topology.ShardID // in ascending order
	changedState  []topology.ShardID
	renodedShards []topology.ShardID // shards whose nodes differ, including the added shards
	removedRanges []topology.KeyRange
	addedRanges   []topology.KeyRange
	rules         bool

	removedMoving []int64
	addedMoving   []topology.Moving
}

// difference compares two snapshots. It is fast for lists that both snapshots share.
func difference(base, next *topology.Snapshot) (d diff) {
	d.rules = !base.Rules.Same(next.Rules)
	d.shards(base, next)
	d.ranges(base, next)
	d.moving(base, next)
	return d
}

func (d *diff) moving(base, next *topology.Snapshot) {
	if sameList(base.Moving(), next.Moving()) {
		return
	}
	for _, m := range base.Moving() {
		if !next.Lists(&m) {
			d.removedMoving = append(d.removedMoving, m.ID)
		}
	}
	for _, m := range next.Moving() {
		if !base.Lists(&m) {
			d.addedMoving = append(d.addedMoving, m)
		}
	}
}

// shards compares the shards of both snapshots, in the order of their names.
func (d *diff) shards(base, next *topology.Snapshot) {
	if sameList(base.Shards, next.Shards) {
		return
	}
	was, is := base.ByName(), next.ByName()
	i, j := 0, 0
	for i < len(was) || j < len(is) {
		var order int
		switch {
		case i == len(was):
			order = 1
		case j == len(is):
			order = -1
		default:
			order = strings.Compare(base.Shards[was[i]].Name, next.Shards[is[j]].Name)
		}
		switch {
		case order < 0:
			d.removedShards = append(d.removedShards, base.Shards[was[i]].Name)
			i++
		case order > 0:
			d.addedShards = append(d.addedShards, is[j])
			d.renodedShards = append(d.renodedShards, is[j])
			j++
		default:
			a, b := &base.Shards[was[i]], &next.Shards[is[j]]
			if a.State != b.State {
				d.changedState = append(d.changedState, is[j])
			}
			if !sameList(a.Nodes, b.Nodes) && !slices.Equal(a.Nodes, b.Nodes) {
				d.renodedShards = append(d.renodedShards, is[j])
			}
			i, j = i+1, j+1
		}
	}
	slices.Sort(d.addedShards) // so that the ids in the catalog get the order of the shards
}

// sameList reports whether a and b are the same list in memory.
func sameList[T any](a, b []T) bool {
	return len(a) == len(b) && (len(a) == 0 || &a[0] == &b[0])
}

// ranges compares the ranges of both snapshots, in the order of the ring.
func (d *diff) ranges(base, next *topology.Snapshot) {
	was, is := base.Ranges(), next.Ranges()
	if sameList(was, is) {
		return
	}
	sameShards := sameList(base.Shards, next.Shards)
	same := func(a, b topology.KeyRange) bool {
		if a.Start != b.Start || a.End != b.End {
			return false
		}
		return sameShards && a.Shard == b.Shard || base.Shards[a.Shard].Name == next.Shards[b.Shard].Name
	}
	i, j := 0, 0
	for i < len(was) || j < len(is) {
		switch {
		case j == len(is), i < len(was) && was[i].Start < is[j].Start:
			d.removedRanges = append(d.removedRanges, was[i])
			i++
		case i == len(was), was[i].Start > is[j].Start:
			d.addedRanges = append(d.addedRanges, is[j])
			j++
		default:
			if !same(was[i], is[j]) {
				d.removedRanges = append(d.removedRanges, was[i])
				d.addedRanges = append(d.addedRanges, is[j])
			}
			i, j = i+1, j+1
		}
	}
}

// queue first deletes ranges, nodes and shards, and then inserts shards, nodes and ranges. If a statement finds another number of rows than
// expected, that is an error: the catalog does not have the content that its checksum promises.
func (d *diff) queue(batch *pgx.Batch, next *topology.Snapshot) {
	steps := []diffStep{
		{len(d.removedRanges), "DELETE FROM shardproxy.ranges WHERE first = ANY($1)", []any{firsts(d.removedRanges)}},
		{
			-min(1, len(d.removedShards)+len(d.renodedShards)),
			"DELETE FROM shardproxy.nodes n USING shardproxy.shards s WHERE s.id = n.shard_id AND s.name = ANY($1)",
			[]any{append(namesOf(next, d.renodedShards), d.removedShards...)},
		},
		{len(d.removedShards), "DELETE FROM shardproxy.shards WHERE name = ANY($1)", []any{d.removedShards}},
		{
			len(d.changedState), "UPDATE shardproxy.shards s SET state = u.state FROM unnest($1::text[], $2::text[]) u(name, state) WHERE s.name = u.name",
			[]any{namesOf(next, d.changedState), statesOf(next, d.changedState)},
		},
		{
			len(d.addedShards), `INSERT INTO shardproxy.shards (name, state)
			SELECT u.name, u.state FROM unnest($1::text[], $2::text[]) WITH ORDINALITY u(name, state, n) ORDER BY n`,
			[]any{namesOf(next, d.addedShards), statesOf(next, d.addedShards)},
		},
	}
	steps = append(steps, d.nodeStep(next), d.rangeStep(next))
	steps = append(steps, diffStep{len(d.removedMoving), "DELETE FROM shardproxy.moving WHERE id = ANY($1)", []any{d.removedMoving}})
	for _, m := range d.addedMoving {
		steps = append(steps, movingStep(&m))
	}
	for _, step := range steps {
		if step.count == 0 {
			continue
		}
		batch.Queue(step.sql, step.args...).Exec(func(tag pgconn.CommandTag) error {
			if got := int(tag.RowsAffected()); step.count > 0 && got != step.count {
				return fmt.Errorf("%w: %d rows instead of %d are concerned by: %s", topology.ErrDamaged, got, step.count, step.sql)
			}
			return nil
		})
	}
}

// storeRules replaces the rules of single tables.
func (d *diff) storeRules(ctx context.Context, tx pgx.Tx, next *topology.Snapshot) error {
	if !d.rules {
		return nil
	}
	if _, err := tx.Exec(ctx, "DELETE FROM shardproxy.tables"); err != nil {
		return err
	}
	return insertRules(ctx, tx, &next.Rules)
}

// diffStep is one statement of a diff.
type diffStep struct {
	count int // how many rows it must change; 0: there is nothing to do; -1: any number
	sql   string
	args  []any
}

func (d *diff) nodeStep(next *topology.Snapshot) diffStep {
	var shards, hosts, databases, roles []string
	var ports []int32
	for _, id := range d.renodedShards {
		for _, n := range next.Shards[id].Nodes {
			shards, hosts, ports = append(shards, next.Shards[id].Name), append(hosts, n.Host), append(ports, int32(n.Port))
			databases, roles = append(databases, n.Database), append(roles, n.Role.String())
		}
	}
	const sql = `INSERT INTO shardproxy.nodes (shard_id, host, port, database, role)
		SELECT s.id, u.host, u.port, u.database, u.role
		FROM unnest($1::text[], $2::text[], $3::integer[], $4::text[], $5::text[]) u(shard, host, port, database, role)
		JOIN shardproxy.shards s ON s.name = u.shard`
	return diffStep{len(shards), sql, []any{shards, hosts, ports, databases, roles}}
}

func (d *diff) rangeStep(next *topology.Snapshot) diffStep {
	shards := make([]string, len(d.addedRanges))
	for i, r := range d.addedRanges {
		shards[i] = next.Shards[r.Shard].Name
	}
	const sql = `INSERT INTO shardproxy.ranges (first, last, shard_id)
		SELECT u.first, u.last, s.id FROM unnest($1::bigint[], $2::bigint[], $3::text[]) u(first, last, shard)
		JOIN shardproxy.shards s ON s.name = u.shard`
	return diffStep{len(d.addedRanges), sql, []any{firsts(d.addedRanges), lasts(d.addedRanges), shards}}
}

func movingStep(m *topology.Moving) diffStep {
	const sql = "INSERT INTO shardproxy.moving (id, source, target, hold_epoch, firsts, lasts) VALUES ($1, $2, $3, $4, $5, $6)"
	return diffStep{1, sql, []any{m.ID, m.Source, m.Target, int64(m.Hold), firsts(m.Ranges), lasts(m.Ranges)}}
}

func firsts(ranges []topology.KeyRange) []int64 {
	starts := make([]int64, len(ranges))
	for i, r := range ranges {
		starts[i] = r.Start.Signed()
	}
	return starts
}

func lasts(ranges []topology.KeyRange) []int64 {
	ends := make([]int64, len(ranges))
	for i, r := range ranges {
		ends[i] = (r.End - 1).Signed()
	}
	return ends
}

func namesOf(s *topology.Snapshot, ids []topology.ShardID) []string {
	names := make([]string, len(ids))
	for i, id := range ids {
		names[i] = s.Shards[id].Name
	}
	return names
}

func statesOf(s *topology.Snapshot, ids []topology.ShardID) []string {
	states := make([]string, len(ids))
	for i, id := range ids {
		states[i] = s.Shards[id].State.String()
	}
	return states
}
