package join

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/topology"
	"shardproxy/topology/fingerprint"
)

const (
	bucketRows = 256     // about how many rows a bucket has: if one row differs, its whole bucket is copied
	bucketsMax = 1 << 16 // the most buckets of one table
)

// table is a table whose rows are copied.
type table struct {
	topology.TableName
	from    string // SQL for FROM that gives the rows of this table only
	columns string // its columns that are not generated, as SQL
	hash    string // SQL of the key hash; "" for a reference table
	buckets int    // a power of two
}

// tablesOf lists the reference tables or the sharded tables of a schema by name. A partitioned table includes the rows of its partitions, which are not listed.
// Inheritance children are listed apart from their parents.
func tablesOf(schema *topology.Schema, storage topology.Storage) (list []*table) {
	for _, t := range schema.Tables {
		parent := schema.Tables[t.Parent]
		if t.Kind.Storage() != storage || t.Problem != "" || parent != nil && parent.Partitioned {
			continue
		}
		one := &table{TableName: t.TableName, from: "ONLY " + t.TableName.SQL(), buckets: 1}
		if t.Partitioned {
			one.from = t.TableName.SQL()
		}
		if t.Key >= 0 {
			one.hash = schema.HashSQL(t, "t."+topology.Identifier(t.KeyColumn()))
		}
		var columns []string
		for _, c := range t.Columns {
			if !c.Generated {
				columns = append(columns, topology.Identifier(c.Name))
			}
		}
		one.columns = strings.Join(columns, ", ")
		list = append(list, one)
	}
	slices.SortFunc(list, func(a, b *table) int { return strings.Compare(a.from, b.from) })
	return list
}

// hash is SQL of the hash of a row t. The row's bucket depends on that hash, too. So if a row was changed, both its old bucket and its new one differ.
const hash = "pg_catalog.hashtextextended((t.*)::pg_catalog.text, 0)"

// sums returns, for each bucket with rows, their number and the sum of their hashes.
func (t *table) sums(ctx context.Context, s *session) (map[int]string, error) {
	rows, err := s.query(ctx, fmt.Sprintf("SELECT h & %d, count(*), sum(h::numeric) FROM (SELECT %s AS h FROM %s t) x GROUP BY 1", t.buckets-1, hash, t.from))
	if err != nil {
		return nil, err
	}
	sums := make(map[int]string, len(rows))
	for _, row := range rows {
		bucket, err := strconv.Atoi(row[0])
		if err != nil {
			return nil, err
		}
		sums[bucket] = row[1] + " " + row[2]
	}
	return sums, nil
}

// size sets the number of buckets, by the side that has more rows.
func (t *table) size(ctx context.Context, sessions ...*session) error {
	for _, s := range sessions {
		rows, err := s.column(ctx, "SELECT count(*) FROM "+t.from+" t")
		if err != nil {
			return err
		}
		for n, _ := strconv.Atoi(rows[0]); t.buckets < bucketsMax && t.buckets*bucketRows < n; {
			t.buckets *= 2
		}
	}
	return nil
}

// syncRows gives the tables of the new shard the rows that they have in one snapshot of the other shard. It returns the tables in which rows were different.
func (a *addition) syncRows(ctx context.Context, tables []*table) (changed []*table, err error) {
	defer func() {
		for _, s := range []*session{a.old, a.new} {
			end := "COMMIT"
			if err != nil {
				end = "ROLLBACK"
			}
			if _, e := s.query(context.WithoutCancel(ctx), end); err == nil {
				err = e
			}
		}
	}()
	if _, err := a.old.query(ctx, "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY;"+fingerprint.StableTexts); err != nil {
		return nil, err
	}
	if _, err := a.new.query(ctx, "BEGIN ISOLATION LEVEL READ COMMITTED; "+a.asReplica+fingerprint.StableTexts); err != nil {
		return nil, err
	}
	for _, t := range tables {
		differs, err := a.syncTable(ctx, t)
		if err != nil {
			return nil, fmt.Errorf("table %v: %w", t.TableName, err)
		}
		if differs {
			changed = append(changed, t)
		}
	}
	return changed, nil
}

func (a *addition) syncTable(ctx context.Context, t *table) (differs bool, err error) {
	there, here, err := a.sumsOfBoth(ctx, t)
	if err != nil {
		return false, err
	}
	var buckets []string
	for bucket, sum := range there {
		if here[bucket] != sum {
			buckets = append(buckets, strconv.Itoa(bucket))
		}
	}
	for bucket := range here {
		if there[bucket] == "" {
			buckets = append(buckets, strconv.Itoa(bucket))
		}
	}
	if len(buckets) == 0 {
		return false, nil
	}
	where := fmt.Sprintf(" WHERE %s & %d = ANY ('{%s}')", hash, t.buckets-1, strings.Join(buckets, ","))
	if len(here) == 0 { // and then all
		where = ""
	} else if where, err = t.clear(ctx, a.new, where); err != nil {
		return false, err
	}
	return true, a.copyRows(ctx, t, where)
}

// clear deletes the rows that match where. It truncates the table instead if PostgreSQL refuses the DELETE, as for a published table without a replica
// identity. It returns the condition for the rows that are gone.
func (t *table) clear(ctx context.Context, s *session, where string) (string, error) {
	_, err := s.query(ctx, "SAVEPOINT clear; DELETE FROM "+t.from+" t"+where+"; RELEASE clear")
	if answer, ok := errors.AsType[*pgconn.PgError](err); ok && answer.Code == notInState {
		_, err = s.query(ctx, "ROLLBACK TO clear; RELEASE clear; TRUNCATE "+t.from)
		return "", err
	}
	return where, err
}

// sumsOfBoth returns the sums of both shards, which read at the same time.
func (a *addition) sumsOfBoth(ctx context.Context, t *table) (there, here map[int]string, err error) {
	done := make(chan error, 1)
	go func() {
		var err error
		there, err = t.sums(ctx, a.old)
		done <- err
	}()
	here, err = t.sums(ctx, a.new)
	err = cmp.Or(<-done, err)
	return there, here, err
}

func (a *addition) copyRows(ctx context.Context, t *table, where string) error {
	if t.columns == "" {
		return fmt.Errorf("it has no columns that can be copied")
	}
	from, to := io.Pipe()
	done := make(chan error, 1)
	go func() {
		_, err := a.old.PgConn().CopyTo(ctx, to, "COPY (SELECT "+t.columns+" FROM "+t.from+" t"+where+") TO STDOUT")
		_ = to.CloseWithError(err)
		done <- err
	}()
	tag, err := a.new.PgConn().CopyFrom(ctx, from, "COPY "+t.TableName.SQL()+" ("+t.columns+") FROM STDIN")
	_ = from.CloseWithError(err)
	err = cmp.Or(err, <-done)
	a.copied += tag.RowsAffected()
	return err
}

// sameRows returns an error if a table has other rows on the new shard than on the other one. After syncRows, that would be a fault of shardproxy, or a value
// whose text means something else on the new shard.
func (a *addition) sameRows(ctx context.Context, tables []*table) error {
	for _, s := range []*session{a.old, a.new} {
		if _, err := s.query(ctx, "BEGIN READ ONLY;"+fingerprint.StableTexts); err != nil {
			return err
		}
		defer func() { _, _ = s.query(context.WithoutCancel(ctx), "ROLLBACK") }()
	}
	for _, t := range tables {
		there, here, err := a.sumsOfBoth(ctx, t)
		if err != nil {
			return err
		}
		if !maps.Equal(there, here) {
			return a.otherRows(t)
		}
	}
	return nil
}

func (a *addition) otherRows(t *table) error {
	return refuse(notInState, "Look whether its values are the same text on both servers, and whether somebody writes there past the proxies.",
		"reference table %v has other rows on the new shard than on %s", t.TableName, a.old.name)
}

// empty returns an error if the new shard has rows of sharded tables. It owns no keys yet, and statements for all keys would count these rows.
func (a *addition) empty(ctx context.Context) error {
	for _, t := range a.schema.Tables {
		if !t.Kind.ByKey() {
			continue
		}
		rows, err := a.new.column(ctx, "SELECT true FROM ONLY "+t.TableName.SQL()+" LIMIT 1")
		if err != nil {
			return failed("the new shard cannot be looked at", err)
		}
		if len(rows) > 0 {
			return refuse(notInState, "A new shard begins as an empty database: createdb.", "the new shard owns no keys, but has rows of table %v", t.TableName)
		}
	}
	return nil
}
