package join

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"shardproxy/internal/sleep"
	"shardproxy/rebalance/mover"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/topology/fingerprint"
)

// transactionPrefix is the beginning of the names of transactions that proxies prepare. The rest of a name is cluster:first shard:…:shard.
const transactionPrefix = "shardproxy:"

// endTransactions ends the transactions that were prepared when the backup was taken, because their locks would be in the way.
// The first shard of each transaction has decided whether it commits.
func (r *restoration) endTransactions(ctx context.Context) error {
	gids, err := r.new.column(ctx, preparedSQL)
	if err != nil {
		return err
	}
	for _, gid := range gids {
		whole, ours := strings.CutSuffix(gid, ":"+r.shard.Name)
		rest, named := strings.CutPrefix(whole, transactionPrefix+r.snap.Cluster+":")
		first, _, _ := strings.Cut(rest, ":")
		id, there := r.snap.ShardByName(first)
		if !ours || !named || !there {
			return refuse(notInState, "Decide by what it was for: COMMIT PREPARED or ROLLBACK PREPARED, by a direct connection. Then repeat the command.",
				"on shard %s is a prepared transaction that no proxy has made: %s", r.shard.Name, gid)
		}
		committed, err := r.decided(ctx, id, whole)
		if err != nil {
			return err
		}
		verb := "ROLLBACK PREPARED "
		if committed {
			verb = "COMMIT PREPARED "
		}
		if _, err := r.new.query(ctx, verb+topology.Literal(gid)); err != nil {
			return err
		}
		r.note("%s%s", verb, gid)
	}
	return nil
}

// decided reports whether the first shard of a transaction has the record that the transaction is committed.
func (r *restoration) decided(ctx context.Context, first topology.ShardID, gid string) (bool, error) {
	s := r.new
	if first != r.id {
		of := r.snap.Shards[first]
		var err error
		if s, err = r.open(ctx, of.Name, of.Nodes[0]); err != nil {
			return false, unreachable("shard "+of.Name, err)
		}
		defer s.close()
	}
	there, err := s.column(ctx, "SELECT to_regclass('shardproxy.commits') IS NOT NULL")
	if err != nil || there[0] != "t" {
		return false, err
	}
	found, err := s.column(ctx, "SELECT true FROM shardproxy.commits WHERE NOT aborted AND gid = "+topology.Literal(gid))
	return len(found) > 0, err
}

// slotTime is how long dropStreams waits until a replication slot is not in use any more.
const slotTime = 10 * time.Second

// dropStreams removes the replication slots and positions that moves had on the shard when the backup was taken.
// A stream that used them would leave out changes.
func (r *restoration) dropStreams(ctx context.Context) error {
	left, err := mover.Leftovers(ctx, r.new.query)
	if err != nil {
		return err
	}
	for _, l := range left {
		for end := time.Now().Add(slotTime); ; _ = sleep.For(ctx, 10*lookAgain) {
			if l.Kind == "replication slot" {
				const hangUp = "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE active AND slot_name = "
				if _, err := r.new.query(ctx, hangUp+topology.Literal(l.Name)); err != nil {
					return err
				}
			}
			if _, err := r.new.query(ctx, l.Removal()); err != nil {
				return err
			}
			now, err := mover.Leftovers(ctx, r.new.query)
			if err != nil {
				return err
			}
			if !slices.ContainsFunc(now, func(o mover.Leftover) bool { return o.Kind == l.Kind && o.Name == l.Name }) {
				break
			}
			if time.Now().After(end) || ctx.Err() != nil {
				return fmt.Errorf("the %s %s is in use and cannot be dropped", l.Kind, l.Name)
			}
		}
		r.note("%s %s was dropped", l.Kind, l.Name)
	}
	return nil
}

// deleteForeign deletes the rows that have moved to other shards since the backup.
func (r *restoration) deleteForeign(ctx context.Context) error {
	foreign := fence.Without([]topology.KeyRange{{}}, fence.StateOf(r.snap, r.id).Owned)
	config, err := pgx.ParseConfig(r.DSN(r.shard.Nodes[0]))
	if err != nil {
		return err
	}
	spec := mover.Spec{
		Cluster: r.snap.Cluster, ID: restoreID + int64(r.snap.Epoch), Source: config, Target: config, Ranges: foreign, Tables: mover.TablesOf(r.schema),
	}
	if len(spec.Tables) == 0 || len(foreign) == 0 {
		return nil
	}
	m, err := mover.New(spec)
	if err != nil {
		return err
	}
	deleted, reportedAt := int64(0), time.Now()
	progress := func(rows int64) {
		if deleted = rows; time.Since(reportedAt) > progressEvery {
			reportedAt = time.Now()
			r.note("%d rows of keys that other shards own are deleted", rows)
		}
	}
	if err := m.Cleanup(ctx, mover.Source, mover.CleanupOptions{Progress: progress, Vacuum: true}); err != nil {
		return err
	}
	r.note("%d rows of keys that other shards own were deleted", deleted)
	return nil
}

const (
	progressEvery = 5 * time.Second
	// restoreID is a number for the mover of fetchRows. It is above all numbers of moves, and of the movers that compare rows (mover.Apart).
	restoreID = 8 * mover.Apart
)

// fetchRows copies the rows that came to the shard after the backup from their former owners. Clients cannot write them there.
func (r *restoration) fetchRows(ctx context.Context) error {
	for _, f := range r.fetches {
		if err := r.fetch(ctx, f); err != nil {
			return fmt.Errorf("the rows of %s from shard %s: %w", ranges(f.ranges), f.from.Name, err)
		}
	}
	return nil
}

func (r *restoration) fetch(ctx context.Context, f fetch) error {
	other, before := r.old, r.copied
	defer func() { r.old, r.copied = other, before }()
	var err error
	if r.old, err = r.open(ctx, f.from.Name, f.from.Nodes[0]); err != nil {
		return unreachable("shard "+f.from.Name, err)
	}
	defer r.old.close()
	if _, err := r.old.query(ctx, "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY;"+fingerprint.StableTexts); err != nil {
		return err
	}
	if _, err := r.new.query(ctx, "BEGIN; "+r.asReplica+fingerprint.StableTexts); err != nil {
		return err
	}
	for _, t := range r.sharded {
		where := " WHERE " + string(topology.AppendInRanges(nil, t.hash, f.ranges))
		if _, err = r.new.query(ctx, "DELETE FROM "+t.from+" t"+where); err == nil {
			err = r.copyRows(ctx, t, where)
		}
		if err != nil {
			_, _ = r.new.query(context.WithoutCancel(ctx), "ROLLBACK")
			return fmt.Errorf("table %v: %w", t.TableName, err)
		}
	}
	if _, err := r.new.query(ctx, "COMMIT"); err != nil {
		return err
	}
	r.note("%d rows came from shard %s", r.copied-before, f.from.Name)
	return nil
}

// passNumbers sets the sequences of the shard. All numbers come from the first shard.
// There, passNumbers sets each sequence behind all numbers that rows have on any shard. On another shard, setSequences is enough.
func (r *restoration) passNumbers(ctx context.Context) error {
	if r.id != 0 {
		return r.setSequences(ctx)
	}
	rows, err := r.new.query(ctx, `SELECT quote_ident(n.nspname) || '.' || quote_ident(s.relname), q.seqincrement > 0, c.at::regclass, quote_ident(a.attname)
		FROM pg_sequence q JOIN pg_class s ON s.oid = q.seqrelid JOIN pg_namespace n ON n.oid = s.relnamespace
		LEFT JOIN LATERAL (
			SELECT d.refobjid AS at, d.refobjsubid AS number FROM pg_depend d
				WHERE d.classid = 'pg_class'::regclass AND d.objid = s.oid AND d.refclassid = 'pg_class'::regclass AND d.deptype IN ('a', 'i')
			UNION SELECT f.adrelid, f.adnum FROM pg_depend d JOIN pg_attrdef f ON f.oid = d.objid
				WHERE d.classid = 'pg_attrdef'::regclass AND d.refclassid = 'pg_class'::regclass AND d.refobjid = s.oid) c ON true
		LEFT JOIN pg_attribute a ON a.attrelid = c.at AND a.attnum = c.number
		WHERE n.nspname <> 'shardproxy' AND s.relpersistence <> 't' ORDER BY 1, 3, 4`)
	if err != nil {
		return err
	}
	for _, row := range rows {
		name, up, table, column := row[0], row[1] == "t", row[2], row[3]
		if table == "" {
			r.tell(RestoreLost, name, -1, "the numbers that this sequence has given since the backup, and no column has them: SELECT setval(…) through a proxy")
			continue
		}
		if err := r.passColumn(ctx, name, up, table, column); err != nil {
			return fmt.Errorf("sequence %s: %w", name, err)
		}
	}
	return nil
}

// passColumn sets a sequence behind the last number that a column has on any shard.
func (r *restoration) passColumn(ctx context.Context, name string, up bool, table, column string) error {
	most := map[bool]string{true: "max", false: "min"}[up]
	for _, shard := range append([]topology.Shard{r.shard}, r.others...) {
		s := r.new
		if shard.Name != r.shard.Name {
			var err error
			if s, err = r.open(ctx, shard.Name, shard.Nodes[0]); err != nil {
				return unreachable("shard "+shard.Name, err)
			}
		}
		last, err := s.column(ctx, fmt.Sprintf("SELECT %s(%s) FROM %s", most, column, table))
		if s != r.new {
			s.close()
		}
		if err != nil {
			return fmt.Errorf("shard %s: %w", shard.Name, err)
		}
		n, err := strconv.ParseInt(last[0], 10, 64)
		if err != nil {
			continue // the column has no value, or its values are no whole numbers
		}
		beyond := map[bool]string{true: "<", false: ">"}[up]
		const set = "SELECT setval(%s, %[2]d) FROM %[3]s WHERE last_value %[4]s %[2]d OR last_value = %[2]d AND NOT is_called"
		if _, err := r.new.query(ctx, fmt.Sprintf(set, topology.Literal(name), n, name, beyond)); err != nil {
			return err
		}
	}
	return nil
}

// proveRows is the last check before clients can use the shard. It returns an error if a row is left that another shard owns.
func (r *restoration) proveRows(ctx context.Context) error {
	for _, t := range r.sharded {
		n, err := r.new.number(ctx, "SELECT count(*) FROM "+t.from+" t WHERE "+r.notOwned(t))
		if err != nil {
			return err
		}
		if n > 0 {
			return fmt.Errorf("table %v still has %d rows of keys that other shards own", t.TableName, n)
		}
	}
	r.note("all rows are of keys that the shard owns")
	return nil
}
