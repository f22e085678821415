package mover

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"shardproxy/internal/sleep"
)

// apartPatience is how long a copy waits until other rows on the target have given up unique values. Then the copy fails and begins anew.
const apartPatience = time.Minute

// apartTable is a temporary table for the rows of one chunk.
const apartTable = "pg_temp.shardproxy_chunk"

// apart copies a chunk in which some rows have unique values that other rows on the target have, too (taken.go).
type apart struct {
	*copier
	chunk
	met         error     // the error of the first attempt
	source      *pgx.Conn // sees the snapshot
	target      *pgx.Conn
	here, there *tracked // the table on the source and on the target
	now         fetcher  // reads the present rows of the source
	hidden      string   // condition for readRow: the snapshot sees a transaction that other sessions do not see yet
}

// copyApart copies a chunk after copyChunk has failed because another row on the target has a unique value of the chunk.
// If the source has changed the row of the chunk since, copyApart leaves it out. Otherwise it waits until the row on the target has given the value up.
func (c *copier) copyApart(ctx context.Context, target *pgx.Conn, one chunk, met error) error {
	a := apart{copier: c, chunk: one, met: met, target: target, now: fetcher{mover: c.mover}}
	defer a.now.close()
	if _, err := target.Exec(ctx, "ROLLBACK"); err != nil {
		return err
	}
	source, err := c.reader(ctx)
	if err != nil {
		return err
	}
	defer closeSession(source.PgConn())
	a.source = source
	if err := a.prepare(ctx); err != nil {
		return err
	}
	for began, wait := time.Now(), takenPause; ; wait = min(2*wait, apartPatience/10) {
		err := a.try(ctx)
		if !errors.As(err, new(ErrTaken)) || time.Since(began) > apartPatience {
			return err
		}
		if _, err := target.Exec(ctx, "ROLLBACK"); err != nil {
			return err
		}
		if sleep.For(ctx, wait) != nil {
			return context.Cause(ctx)
		}
	}
}

func (a *apart) prepare(ctx context.Context) (err error) {
	if a.here, err = newTracked(a.table, 0); err != nil {
		return err
	}
	tables, err := a.mover.onTarget(ctx, a.target, []*tracked{a.here})
	if err != nil {
		return err
	}
	a.there = tables[0]
	var snapshot string
	if err := a.source.QueryRow(ctx, "SELECT pg_current_snapshot()::text").Scan(&snapshot); err != nil {
		return err
	}
	a.hidden = fmt.Sprintf("pg_snapshot_xmax(s) < pg_snapshot_xmax(%[1]s) OR EXISTS (SELECT FROM pg_snapshot_xip(s) x WHERE pg_visible_in_snapshot(x, %[1]s))",
		literal(snapshot))
	return nil
}

// try copies the chunk into a temporary table, and from there into the table.
func (a *apart) try(ctx context.Context) error {
	if err := a.begin(ctx, a.target); err != nil {
		return err
	}
	columns := a.columns()
	create := fmt.Sprintf("CREATE TEMPORARY TABLE %s ON COMMIT DROP AS SELECT %s FROM %s WITH NO DATA", apartTable, columns, a.there.from())
	if _, err := a.target.Exec(ctx, create); err != nil {
		return err
	}
	all, err := a.pipe(ctx, a.source, a.target, a.chunk, apartTable)
	if err != nil {
		return err
	}
	insert := fmt.Sprintf("INSERT INTO %s (%s) OVERRIDING SYSTEM VALUE SELECT %s FROM %s ON CONFLICT DO NOTHING",
		a.table.TableName.SQL(), columns, columns, apartTable)
	tag, err := a.target.Exec(ctx, insert)
	if err != nil {
		return err
	}
	if tag.RowsAffected() < all {
		if err := a.leaveOut(ctx, all-tag.RowsAffected()); err != nil {
			return err
		}
	}
	if _, err := a.target.Exec(ctx, "COMMIT"); err != nil {
		return err
	}
	a.rows.Add(tag.RowsAffected())
	return nil
}

// leaveOut handles the rows that were not inserted.
// It checks that the source has changed each of them since, and notes them as doubtful, so that their next change in the stream inserts them.
func (a *apart) leaveOut(ctx context.Context, expected int64) error {
	b := builder{k: a.there}
	missing := fmt.Sprintf("SELECT %s FROM %s x WHERE NOT EXISTS (SELECT FROM %s t WHERE %s)",
		b.names(a.there.identity), apartTable, a.there.from(), a.matches())
	result := a.target.PgConn().ExecParams(ctx, missing, nil, nil, nil, nil).Read()
	if result.Err != nil {
		return result.Err
	}
	if int64(len(result.Rows)) != expected {
		return fmt.Errorf("%d rows were not inserted, but %d are missing", expected, len(result.Rows))
	}
	if err := a.now.connect(ctx); err != nil {
		return err
	}
	for _, identity := range result.Rows {
		if err := a.check(ctx, identity); err != nil {
			return err
		}
		const doubt = "INSERT INTO shardproxy.progress_doubtful VALUES ($1, $2) ON CONFLICT DO NOTHING"
		if _, err := a.target.Exec(ctx, doubt, a.mover.name, doubtKey(a.here, identity)); err != nil {
			return err
		}
	}
	return nil
}

// matches returns the condition that t, a row of the table, is the same row as x of the chunk. It is not enough to compare the identity, because a row of other
// ranges may have the same one.
func (a *apart) matches() string {
	var list []string
	if a.there.Whole {
		var x, t []string
		for _, i := range a.there.identity {
			x, t = append(x, "x."+quote(a.there.stored[i].Name)), append(t, "t."+quote(a.there.stored[i].Name))
		}
		key := quote(a.there.stored[a.there.key].Name)
		list = append(list, "t."+key+" OPERATOR(pg_catalog.=) x."+key,
			"pg_catalog.record_image_eq(ROW("+strings.Join(t, ", ")+"), ROW("+strings.Join(x, ", ")+"))")
	} else {
		for _, i := range a.there.identity {
			column := a.there.stored[i]
			list = append(list, fmt.Sprintf("t.%s %s x.%[1]s", quote(column.Name), column.equals))
		}
	}
	if !a.mover.ranges.all() {
		list = append(list, a.mover.ranges.predicate(a.there.hashSQL("t")))
	}
	return strings.Join(list, " AND ")
}

// check returns ErrTaken if the source still has a row as the snapshot has it.
func (a *apart) check(ctx context.Context, identity [][]byte) error {
	was, _, err := readRow(ctx, a.source.PgConn(), a.here, identity, "false")
	if err != nil {
		return err
	}
	is, isHidden, err := readRow(ctx, a.now.conn.PgConn(), a.here, identity, a.hidden)
	if err != nil {
		return err
	}
	same := is != nil
	for i := range is {
		same = same && equalValue(was[i], is[i])
	}
	if same || isHidden {
		return ErrTaken{Table: a.table.TableName, err: a.met}
	}
	return nil
}
