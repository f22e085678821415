package place

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

const (
	batchRows  = 2000                   // rows in one COPY
	batchBytes = 8 << 20                // or fewer, if they are large
	batchKeys  = 500                    // keys in one condition
	logRows    = 20000                  // taken from the log of a shard at a time
	closeTime  = 300 * time.Millisecond // a round of catching up that takes no longer is short enough for clients to wait
	roundsMax  = 10                     // after this many rounds in which the backlog does not shrink, clients have to wait all the same
)

// pair is an old table and the new one. Each row of the new one is as in the old one, or its key is in a log or in changed.
type pair struct {
	*table
	parts   []*table    // its partitions, and in turn theirs, each behind its partitioned table
	home    *foreignKey // the foreign key to the parent, if the new table is a child table; else nil
	log     string      // the name of the table, and of the function that writes it; each shard has rows of its own there
	changed map[string]bool
}

// tables returns the old table and its partitions.
func (p *pair) tables() []*table { return append([]*table{p.table}, p.parts...) }

// row is a row of an old table.
type row struct {
	key  string // see keyOf
	line string // for COPY
}

var copyEscaper = strings.NewReplacer(`\`, `\\`, "\n", `\n`, "\r", `\r`, "\t", `\t`)

// rowOf makes a row of its key and its values.
func rowOf(values [][]byte) row {
	fields := make([]string, len(values)-1)
	for i, v := range values[1:] {
		if fields[i] = `\N`; v != nil {
			fields[i] = copyEscaper.Replace(string(v))
		}
	}
	return row{string(values[0]), strings.Join(fields, "\t") + "\n"}
}

func (c conn) copyIn(ctx context.Context, target string, rows []row) error {
	var data strings.Builder
	for _, r := range rows {
		data.WriteString(r.line)
	}
	_, err := c.CopyFrom(ctx, strings.NewReader(data.String()), "COPY "+target+" FROM STDIN")
	return err
}

// copyAll gives a new table the rows of the old one.
func (r *run) copyAll(ctx context.Context, reader conn, p *pair) error {
	copied, noted := 0, time.Now()
	note := func() { r.Progress(fmt.Sprintf("%d rows of %s are copied", copied, p.name)) }
	err := r.readAll(ctx, reader, p, func(rows []row) error {
		if time.Since(noted) > noteTime {
			noted = time.Now()
			note()
		}
		copied += len(rows)
		return r.insert(ctx, p, rows)
	})
	if err != nil {
		return err
	}
	note()
	return r.runEach(ctx, []string{"ANALYZE " + own(p.Name)})
}

// insert adds rows to a new table. Outside of a transaction, those that are refused count as changed:
// their parent may be gone, or another row may still have their unique value.
func (r *run) insert(ctx context.Context, p *pair, rows []row) error {
	err := r.conn.copyIn(ctx, own(p.Name)+" ("+names("", p.Columns)+")", rows)
	if !outdated(err) || r.conn.TxStatus() != 'I' {
		return err
	}
	if half := len(rows) / 2; half > 32 && !contended(err) {
		return errors.Join(r.insert(ctx, p, rows[:half]), r.insert(ctx, p, rows[half:]))
	}
	for _, row := range rows {
		p.changed[row.key] = true
	}
	return nil
}

// catchUp copies changed rows until few are left, or until their number no longer falls.
func (r *run) catchUp(ctx context.Context) error {
	fewest, noted := 0, time.Now()
	for futile := 0; futile < roundsMax; futile++ {
		began := time.Now()
		changed, more, err := r.readLogs(ctx)
		if err == nil {
			err = r.copyChanged(ctx)
		}
		if err != nil && !contended(err) {
			return err
		}
		if err == nil && !more && time.Since(began) < closeTime {
			return nil
		}
		if fewest == 0 || changed < fewest || more {
			fewest, futile = changed, 0
		}
		if time.Since(noted) > noteTime {
			noted = time.Now()
			r.Progress(fmt.Sprintf("%d rows that clients have changed are copied again", changed))
		}
	}
	return nil
}

// readLogs takes keys out of the logs. changed is how many rows are known to have changed, and more says that the logs have others.
func (r *run) readLogs(ctx context.Context) (changed int, more bool, err error) {
	for _, p := range r.pairs {
		sql := fmt.Sprintf("DELETE FROM %[1]s WHERE ctid = ANY (ARRAY(SELECT ctid FROM %[1]s LIMIT %d)) RETURNING %s",
			p.log, logRows, keyOf("", numbered(len(p.Key))))
		for _, shard := range r.was.Shards {
			rows, err := r.conn.rows(ctx, onShard(shard, sql))
			if err != nil {
				return 0, false, err
			}
			for _, row := range rows {
				if strings.HasPrefix(row[0], "(NULL") {
					return 0, false, fmt.Errorf("%s was truncated meanwhile", p.name)
				}
				p.changed[row[0]] = true
			}
			more = more || len(rows) == logRows
		}
		changed += len(p.changed)
	}
	return changed, more, nil
}

// copyChanged copies the rows again that have changed. All are deleted first, as one may have got the unique value of another.
func (r *run) copyChanged(ctx context.Context) error {
	for _, p := range r.pairs {
		for keys := range slices.Chunk(slices.Sorted(maps.Keys(p.changed)), batchKeys) {
			if err := r.conn.exec(ctx, r.deleteSQL(p, among("", p.Key, keys), true)...); err != nil {
				return err
			}
			if err := r.noteChildren(ctx, p, keys); err != nil {
				return err
			}
		}
	}
	for _, p := range r.pairs {
		for keys := range slices.Chunk(slices.Sorted(maps.Keys(p.changed)), batchKeys) {
			rows, err := r.readOld(ctx, p, p.Columns, " FROM "+p.name.SQL()+" t WHERE "+among("t.", p.Key, keys), p)
			if err != nil {
				return err
			}
			for _, key := range keys {
				delete(p.changed, key)
			}
			if err := r.insert(ctx, p, rows); err != nil {
				return err
			}
		}
	}
	return nil
}

// deleteSQL returns the statements that delete the child rows of some rows of a new table, as far as no foreign key does. With themselves, these rows follow.
func (r *run) deleteSQL(p *pair, where string, themselves bool) (statements []string) {
	rows := " FROM " + own(p.Name) + " WHERE " + where
	for _, child := range r.pairs {
		if f := child.home; f != nil && f.Parent == p.name {
			refers := names("", f.Columns) + " IN (SELECT " + names("", f.To) + rows + ")"
			statements = append(statements, r.deleteSQL(child, refers, !strings.Contains(f.Definition, " ON DELETE CASCADE"))...)
		}
	}
	if themselves {
		statements = append(statements, "DELETE"+rows)
	}
	return statements
}

// noteChildren records the child rows of some parent rows as changed: they have just been deleted from the new tables with their parents.
func (r *run) noteChildren(ctx context.Context, parent *pair, keys []string) error {
	for _, p := range r.pairs {
		if p.home == nil || p.home.Parent != parent.name {
			continue
		}
		rows, err := r.readOld(ctx, p, p.Key,
			" FROM "+parent.name.SQL()+" h JOIN "+p.name.SQL()+" t ON "+names("t.", p.home.Columns)+" = "+names("h.", p.home.To)+
				" WHERE "+among("h.", parent.Key, keys), p, parent)
		if err != nil {
			return err
		}
		for _, row := range rows {
			p.changed[row.key] = true
		}
	}
	return nil
}
