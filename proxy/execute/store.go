package execute

import (
	"context"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/rowbuf"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// A few rows reach a shard as arrays. Many are copied into a temporary table, which needs no memory, and has statistics and an index.

// A table costs about as much as 5,000 rows. From these numbers of rows on, a table pays for a source that is joined, and for one that is read again and again.
const (
	joinedRowsMin   = 10_000
	repeatedRowsMin = 1_000
)

// store returns the Gather's text, after it has copied the large sources into tables. All other sources are then in memory.
func (g *gathering) store(ctx context.Context) (router.Text, error) {
	text := g.op.Text
	if g.bounds.Spool == nil {
		return text, nil
	}
	var prefix string
	var err error
	if slices.ContainsFunc(text.Sources, g.isLarge) || !g.bounds.FitMemory() {
		prefix, err = g.allowTables(ctx)
	}
	for i := 0; i < len(g.sources) && err == nil; i++ {
		if prefix == "" || !g.isLarge(i) && g.bounds.FitMemory() {
			err = g.sources[i].Unspool()
			continue
		}
		name := g.op.TableName(prefix, i)
		text, g.tables = text.InTable(i, name), append(g.tables, name)
		err = g.fill(ctx, name, i)
	}
	if err == nil && g.tables != nil && g.op.Apart() {
		err = g.analyse(ctx, &text)
	}
	return text, err
}

// isLarge reports whether a source should be in a table.
func (g *gathering) isLarge(source int) bool {
	rows, scan := &g.sources[source], g.op.Scans[source]
	return rows.Spooled() || g.op.NeedsTables() || g.op.Apart() && (rows.Rows >= joinedRowsMin || scan.Repeated && rows.Rows >= repeatedRowsMin) ||
		g.op.Broadcast && g.bounds.Bytes*len(g.storing) > g.shards.State().Memory
}

// allowTables is Storage.AllowTables for the shards of the text. It moves a final step to the shard that can have tables.
func (g *gathering) allowTables(ctx context.Context) (prefix string, err error) {
	if g.op.Broadcast {
		prefix, err = g.shards.AllowTables(ctx, g.storing, nil)
		if err == nil && prefix == "" &&
			(g.op.NeedsTables() || !g.bounds.FitMemory() || g.bounds.Bytes*min(len(g.storing), g.shards.State().ShardsAtOnce) > g.bounds.BytesMax) {
			err = errNotLighter
		}
		return prefix, err
	}
	var otherwise error
	if !g.bounds.FitMemory() {
		inMemory := g.bounds
		inMemory.Spool = nil
		e := inMemory.Exceeded("too many for memory, and no temporary table can hold them")
		e.Hint = "Run it in a transaction that is not READ ONLY, by a role with the privilege TEMPORARY. " + e.Hint
		if g.op.Broadcasts != nil && !g.shards.SharesSnapshot() {
			e.Hint += " In REPEATABLE READ, a large table may stay on its shards."
		}
		otherwise = e
	}
	g.storing = []topology.ShardID{g.first}
	if t := g.Template.Traits; t.AnyPrimary() && !t.Single && (g.Prepared == nil || sameEverywhere(g.params, g.answerTypes())) {
		g.storing[0] = g.shards.TableShard(g.first)
	}
	if prefix, err = g.shards.AllowTables(ctx, g.storing, otherwise); prefix != "" {
		g.first = g.storing[0]
	}
	return prefix, err
}

// onStoring runs a fragment on each shard that has the tables.
func (g *gathering) onStoring(ctx context.Context, f Fragment) error {
	fragments := make([]Fragment, len(g.storing))
	for i, shard := range g.storing {
		f.Shard, f.Effect, f.Restore = shard, Stores, NoPosition
		fragments[i] = f
	}
	return g.shards.Collect(ctx, fragments)
}

// fill creates the table of a source, and copies the rows into it. A shard gets all rows, or those that it owns by router.By.
func (g *gathering) fill(ctx context.Context, table string, source int) error {
	columns, by, state := g.columns[source], g.op.Scans[source].By, g.shards.State()
	name := "Load Part "
	if state.ForeignEncoding { // keys are hashed in the server's encoding
		by = nil
	} else if by != nil {
		name = "Repartition Part "
	}
	defer g.step(name + strconv.Itoa(source+1))()
	if err := g.onStoring(ctx, Fragment{SQL: router.CreateTable(table, columns)}); err != nil {
		return err
	}
	copyIn := Fragment{Prepared: &backend.Statement{SQL: "COPY " + table + " FROM STDIN (FORMAT csv)"}, Bind: noParams, Effect: Stores, Restore: NoPosition}
	owned := make([][]byte, len(state.Snap.Shards))
	for page, err := range g.sources[source].Pages() {
		if err != nil {
			return err
		}
		copyIn.Data = copyIn.Data[:0]
		for row := range page.All() {
			data := &copyIn.Data
			if by != nil {
				shard, ok := by.Owner(state.Snap, rowbuf.Value(row[by.Column]))
				if !ok {
					return wire.Errorf(wire.CodeInternalError, "a value that a shard has written cannot be hashed")
				}
				data = &owned[shard]
			}
			*data = rowbuf.AppendCSV(*data, row, columns)
		}
		var fragments []Fragment
		for _, shard := range g.storing {
			f := copyIn
			if f.Shard = shard; by != nil {
				f.Data, owned[shard] = owned[shard], owned[shard][:0]
			}
			if len(f.Data) > 0 {
				fragments = append(fragments, f)
			}
		}
		if err := g.shards.Collect(ctx, fragments); err != nil {
			return err
		}
	}
	return nil
}

// analyse gives the tables statistics, and an index where the text would read all rows again for each row of another query.
func (g *gathering) analyse(ctx context.Context, text *router.Text) error {
	defer g.step("Analyze")()
	if err := g.onStoring(ctx, Fragment{SQL: "ANALYZE " + strings.Join(g.tables, ", ")}); err != nil {
		return err
	}
	if !slices.ContainsFunc(g.op.Scans, func(scan *router.Scan) bool { return scan.Repeated }) {
		return nil
	}
	f, err := g.fragment(g.first, text, g.arrays(text), asText)
	if err != nil {
		return err
	}
	f.Prepared.SQL = "EXPLAIN " + f.Prepared.SQL
	plan, err := g.ask(ctx, f)
	made := map[string]bool{}
	for i := 1; i < len(plan) && err == nil; i++ {
		scan := tableScan.FindStringSubmatch(plan[i-1][0])
		if scan == nil {
			continue
		}
		source, _ := strconv.Atoi(scan[2])
		if table := topology.TemporarySchema + "." + scan[1]; slices.Contains(g.tables, table) {
			if index := indexFor(plan[i][0], g.columns[source-1]); index != "" && !made[table+index] {
				made[table+index] = true
				err = g.onStoring(ctx, Fragment{SQL: "CREATE INDEX ON " + table + index})
			}
		}
	}
	return err
}

// These match parts of a plan. In the Filter of a scan, only the columns of other tables have a table's name in front.
var (
	tableScan   = regexp.MustCompile(`Seq Scan on (` + topology.RowsTablePrefix + `[a-z0-9]+_(\d+)\w*)`)
	ownColumn   = regexp.MustCompile(`[ (]v(\d+)\b`)
	outerColumn = regexp.MustCompile(`[a-z_"]\w*\.[a-z_"]`)
)

// indexFor returns the end of CREATE INDEX for the line of a plan behind a scan, "" if no index would help.
// A B-tree refuses long values, so texts get a hash index.
func indexFor(filter string, columns []router.Column) string {
	var equal, ranges, texts []string
	for term := range strings.SplitSeq(filter, " AND ") {
		own := ownColumn.FindStringSubmatch(term)
		if own == nil || !outerColumn.MatchString(term) || !strings.Contains(filter, "Filter: ") {
			continue
		}
		number, _ := strconv.Atoi(own[1])
		switch name, equals := "v"+own[1], strings.Contains(term, " = "); {
		case number >= len(columns):
		case slices.Contains(shortTypes, columns[number].OID) && equals:
			equal = append(equal, name)
		case slices.Contains(shortTypes, columns[number].OID):
			ranges = append(ranges, name)
		case equals && slices.Contains(textTypes, columns[number].OID):
			texts = append(texts, name)
		}
	}
	switch {
	case equal == nil && texts != nil:
		return " USING hash (" + texts[0] + ")"
	case equal == nil && ranges == nil:
		return ""
	}
	return " (" + strings.Join(slices.Concat(equal[:min(len(equal), 4)], ranges[:min(len(ranges), 1)]), ", ") + ")"
}

var (
	shortTypes = []uint32{16, 20, 21, 23, 700, 701, 1082, 1083, 1114, 1184, 1186, 2950} // bool, integers, floats, dates and times, uuid
	textTypes  = []uint32{17, 25, 1042, 1043, 1700}                                     // bytea, texts, numeric
)
