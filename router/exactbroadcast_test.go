package router

import (
	"slices"
	"strings"
	"testing"

	"shardproxy/topology"
)

// checkBroadcasts runs each of Gather.Broadcasts. The database with all rows must give want for its text, and the shards the same, although each
// may have only a part of a source.
func (c *cluster) checkBroadcasts(t *testing.T, f *Gather, sql string, pieces []Piece, want []string) {
	t.Helper()
	if f.Broadcasts == nil || anyRows.MatchString(outside(sql)) && !strings.Contains(outside(sql), "ORDER BY") {
		return
	}
	for _, form := range f.Broadcasts() {
		rollback := c.begin(t)
		if text := c.distribute(t, form, sql, pieces); text != "" {
			c.broadcast++
			got, err := rowsOf(t.Context(), c.whole, text, nil)
			if err != nil || !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) {
				t.Errorf("%s\n%s\n%s\ngave %.500q, %v\nwant %.500q", sql, pullsOf(form), text, got, err, want)
			} else if c.check(t, text, nil); t.Failed() {
				t.Logf("of %s\n%s", sql, pullsOf(form))
			}
		}
		rollback()
	}
}

// distribute fills a table for each scan, and returns the text that reads these. It is "" if the types do not fit.
func (c *cluster) distribute(t *testing.T, f *Gather, sql string, pieces []Piece) string {
	t.Helper()
	ctx := t.Context()
	oids, err := inputTypes(ctx, c.shards[0], f, nil)
	if err != nil {
		t.Fatalf("%s\n%s: %v", sql, pullsOf(f), err)
	}
	if f = f.Fit(oids); f == nil {
		return ""
	}
	columns, arrays, _, err := c.scanAll(ctx, f, sql, pieces, nil)
	if err != nil {
		return ""
	}
	text := f.Text
	if f.NeedsTables() {
		c.shardedSources++
	}
	for i, in := range f.Scans {
		table := f.TableName(topology.RowsTablePrefix, i)
		text = text.InTable(i, table)
		if in.By != nil {
			c.repartitioned++
		}
		for shard, conn := range append(slices.Clone(c.shards), c.whole) {
			insert := CreateTable(table, columns[i])
			for row := range arrays[i][0] {
				if by := in.By; by != nil && conn != c.whole {
					var value []byte
					if v := arrays[i][by.Column][row]; v != nil {
						value = append([]byte{}, *v...)
					}
					if owner, _ := by.Owner(c.snap, value); int(owner) != shard {
						continue
					}
				}
				cells := slices.Repeat([]string{"NULL"}, len(columns[i]))
				for k := range cells {
					if v := arrays[i][k][row]; v != nil {
						cells[k] = topology.Literal(*v)
					}
				}
				insert += "; INSERT INTO " + table + " VALUES (" + strings.Join(cells, ", ") + ")"
			}
			mustExec(t, conn, insert)
		}
	}
	return text.Fill(columns, nil)
}
