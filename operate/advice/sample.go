package advice

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"shardproxy/topology"
)

const (
	sampleRows  = 2000 // of each table
	linkRows    = 200  // of these, whose parents are read too
	sampleBytes = 200  // of a text
)

// SampleAlias tells the queries for samples from those of the application. It lacks the prefix ownName, with which a proxy would refuse their LIMIT.
const SampleAlias = `"shardproxy sample"`

// sample has some rows of a table, with the columns that the model uses. NULL is "".
type sample struct {
	columns []string
	rows    [][]string
	own     int // the first own rows are the sample itself; the others are parents of rows in other samples
	byValue map[string]map[string][]string
}

// values says how the values of a column are distributed.
type values struct {
	distinct   float64
	collisions float64 // the chance that two rows have the same value
	top, null  float64 // the share of the most frequent value, and of NULL
}

// readSamples reads rows and statistics of the tables in use. A table that cannot be read is judged by its size and schema.
func (m *model) readSamples(ctx context.Context) error {
	var links []link
	for _, t := range m.tables {
		if len(t.shapes) > 0 && len(t.columns) > 0 {
			m.readSample(ctx, t)
			links = append(links, t.refers...)
		}
	}
	for _, s := range m.shapes {
		for _, l := range s.joins {
			if l.to.unique && !slices.Contains(links, l) {
				links = append(links, l)
			}
		}
	}
	for range chainMax {
		for _, l := range links {
			m.readParents(ctx, l)
		}
	}
	m.readStatistics(ctx)
	return ctx.Err()
}

// readSample reads a small table whole. Of a large one it reads the first rows of one shard.
func (m *model) readSample(ctx context.Context, t *table) {
	for _, c := range t.sortedColumns() {
		t.sample.columns = append(t.sample.columns, c.name)
	}
	sql := t.selectSample() + " LIMIT " + strconv.Itoa(sampleRows)
	whole := t.rows < sampleRows
	if !whole && t.Kind.ByKey() {
		sql = m.plan.db.onShard + sql
	}
	rows, ok := m.plan.db.peek(ctx, sql)
	if ok && whole {
		t.rows = max(float64(len(rows)), t.rows*float64(len(rows)/sampleRows))
	}
	t.sample.own = len(rows)
	t.sample.add(rows)
	for i, name := range t.sample.columns {
		t.columns[name].values = count(rows, i, t.rows)
	}
}

func (t *table) selectSample() string {
	var list []string
	for _, name := range t.sample.columns {
		list = append(list, "pg_catalog.left("+topology.Identifier(name)+"::pg_catalog.text, "+strconv.Itoa(sampleBytes)+")")
	}
	return "SELECT " + strings.Join(list, ", ") + " FROM " + t.SQL() + " AS " + SampleAlias
}

func (s *sample) add(rows [][]string) {
	if s.byValue == nil {
		s.byValue = map[string]map[string][]string{}
	}
	s.rows = append(s.rows, rows...)
	for i, name := range s.columns {
		if s.byValue[name] == nil {
			s.byValue[name] = map[string][]string{}
		}
		for _, row := range rows {
			s.byValue[name][row[i]] = row
		}
	}
}

// linked returns the rows whose parents are read.
func (s *sample) linked() [][]string {
	return slices.Concat(s.rows[:min(s.own, linkRows)], s.rows[s.own:min(len(s.rows), s.own+sampleRows)])
}

// in returns the value of c in a row of its sample.
func (c *column) in(row []string) string { return row[slices.Index(c.sample.columns, c.name)] }

// readParents adds the rows to which sampled rows refer.
func (m *model) readParents(ctx context.Context, l link) {
	known := l.to.sample.byValue[l.to.name]
	if known == nil || l.to.rows <= float64(l.to.sample.own) {
		return
	}
	var missing []string
	for _, row := range l.from.sample.linked() {
		value := l.from.in(row)
		if _, asked := known[value]; !asked && value != "" {
			known[value], missing = nil, append(missing, topology.Literal(value))
		}
	}
	if len(missing) > 0 {
		rows, _ := m.plan.db.peek(ctx, l.to.selectSample()+" WHERE "+topology.Identifier(l.to.name)+" IN ("+strings.Join(missing, ", ")+")")
		l.to.sample.add(rows)
	}
}

// count describes column i of a sample of a table with so many rows.
func count(rows [][]string, i int, all float64) (v values) {
	counts, n := map[string]float64{}, float64(len(rows))
	for _, row := range rows {
		counts[row[i]]++
	}
	once := 0.0
	for _, c := range counts {
		if c == 1 {
			once++
		} else {
			v.collisions, v.top = v.collisions+c*(c-1), max(v.top, c/n)
		}
	}
	if n > 1 { // the estimator of Haas and Stokes, as in ANALYZE
		v.distinct, v.collisions, v.null = n*float64(len(counts))/(n-once+once*n/max(all, n)), v.collisions/(n*(n-1)), counts[""]/n
	}
	return v
}

const statisticsSQL = `SELECT s.schemaname, s.tablename, s.attname, s.null_frac, s.n_distinct, f.count, f.sum, f.squares, s.most_common_freqs[1]
	FROM pg_catalog.pg_stats s, LATERAL (SELECT count(*), sum(x), sum(x::float8 * x) AS squares FROM unnest(s.most_common_freqs) x) f
	WHERE s.tablename = ANY (%s) AND s.schemaname <> '` + topology.IndexSchema + `'`

// readStatistics replaces what the samples say of large tables by the statistics of ANALYZE, which has seen rows from all over the table.
func (m *model) readStatistics(ctx context.Context) {
	var names []string
	for _, t := range m.tables {
		if t.rows > float64(t.sample.own) && len(t.shapes) > 0 {
			names = append(names, topology.Literal(t.Name))
		}
	}
	if len(names) == 0 {
		return
	}
	db := m.plan.db
	rows, _ := db.peek(ctx, db.onShard+strings.Replace(statisticsSQL, "%s", "ARRAY["+strings.Join(names, ", ")+"]::name[]", 1))
	for _, row := range rows {
		t := m.named[tableOf(row)]
		if t == nil || t.TableName != tableOf(row) || t.columns[row[2]] == nil || t.rows <= float64(t.sample.own) {
			continue
		}
		null, distinct, common, share, squares, top := number(row[3]), number(row[4]), number(row[5]), number(row[6]), number(row[7]), number(row[8])
		shards := 1.0 // one shard has only some values of the shard key
		if row[2] == t.KeyColumn() {
			shards = float64(db.shards)
		}
		if distinct < 0 {
			distinct *= -t.rows / shards
		}
		rest := 1 - share - null
		collisions := squares + null*null + rest*rest/max(distinct-common, 1)
		t.columns[row[2]].values = values{distinct: distinct * shards, collisions: collisions / shards, top: max(top, null) / shards, null: null / shards}
	}
}

// number reads a number of PostgreSQL. NULL is 0.
func number(text string) float64 {
	f, _ := strconv.ParseFloat(text, 64)
	return f
}

// home returns the value whose hash decides the shard of a sampled row. ok is false if the sample lacks its parent.
func (l layout) home(t *table, row []string) (value string, ok bool) {
	o := l.of(t)
	if o.parent == nil {
		return o.key.in(row), true
	}
	return l.homeBy(o.parent, o.key.in(row))
}

// homeBy is home for the row that has a value in a column.
func (l layout) homeBy(c *column, value string) (string, bool) {
	if o := l.of(c.table); o.key == c && o.parent == nil {
		return value, true
	}
	if row := c.sample.byValue[c.name][value]; row != nil {
		return l.home(c.table, row)
	}
	return "", false
}

type localityKey struct {
	link
	class uint64
}

// locality returns the share of the rows that have the same shard key as the rows to which a link leads. It is low where user_id says who acted, as in
// likes, and high where user_id says whose rows they are.
func (m *model) locality(k link, l layout) float64 {
	from, to := l.of(k.from.table), l.of(k.to.table)
	switch {
	case to.Kind().Replicated(), from.key == k.from && (from.parent == k.to || to.key == k.to && from.parent == to.parent):
		return 1
	case from.key == nil || to.key == nil:
		return 0
	}
	key := localityKey{k, mix(l.chain(k.from.table), l.chain(k.to.table))}
	if share, known := m.localities[key]; known {
		return share
	}
	together, all := 0.0, 0.0
	for _, row := range k.from.sample.rows[:min(k.from.sample.own, linkRows)] {
		here, ok := l.home(k.from.table, row)
		there, found := l.homeBy(k.to, k.from.in(row))
		if ok && found && k.from.in(row) != "" {
			if all++; here == there {
				together++
			}
		}
	}
	if all == 0 { // no evidence: tables with the same kind of key mostly belong together
		if all = 1; from.key.domain() == to.key.domain() {
			together = 0.75
		}
	}
	m.localities[key] = together / all
	return together / all
}

// domain returns the column whose values c has.
func (c *column) domain() *column {
	if c.owner != nil {
		return c.owner
	}
	return c
}
