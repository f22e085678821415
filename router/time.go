package router

import (
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/copydata"
	"shardproxy/router/txtime"
	"shardproxy/topology"
)

// TimeUse says how a statement reads the time of its transaction, as by now().
type TimeUse struct {
	// Stored says that code on the shard reads the time: a function, trigger, view, policy or CHECK. The proxy cannot give that code a value. So the
	// statement keeps the shard's time too, and agrees with the code.
	Stored bool

	Transaction, Statement bool // which of txtime.Times the text needs

	Tables, Written []topology.TableName // also those of the code that the statement runs
	Stamped         []TableColumn        // the columns in which the statement may store the time itself
	Compared        []TableColumn        // the columns that stored code compares with the time itself
}

// TimeFiller writes the time of a transaction into the texts that shards get for one statement.
type TimeFiller struct {
	filler txtime.Filler

	// Several shards often get the same text, so the last result is kept.
	sql, text string
	inserted  []Insertion
}

// NewTimeFiller returns a TimeFiller.
func NewTimeFiller(schema *topology.Schema, env *Env, times txtime.Times) *TimeFiller {
	names := &catalog{schema: schema, temporaries: env.Temporaries, path: env.SearchPath}
	return &TimeFiller{filler: txtime.Filler{Times: times, StdStrings: env.StdStrings, Table: func(schema, name string) *topology.Table {
		table, _ := names.table(&pg.RangeVar{Schemaname: schema, Relname: name})
		return table
	}}}
}

// Fill returns the text with the time in it. inserted is empty if the text stays the same.
func (f *TimeFiller) Fill(sql string) (text string, inserted []Insertion) {
	if sql == f.sql {
		return f.text, f.inserted
	}
	edits, _ := f.filler.Edits(sql)
	if len(edits) == 0 {
		return sql, nil
	}
	d := Drawing{edits: make([]drawEdit, len(edits))}
	for i, e := range edits {
		d.edits[i] = drawEdit{start: e.Start, end: e.End, before: e.Text, draw: -1}
	}
	f.sql = strings.Clone(sql)
	f.text, f.inserted = d.Fill(sql, nil)
	return f.text, f.inserted
}

// timeReader finds the TimeUse in the code that a statement reaches.
type timeReader struct {
	*reach
	TimeUse
	inserts bool // the statement itself has an INSERT
}

// noteTime sets t.Effects.Time.
func noteTime(t *Template, schema *topology.Schema, env *Env, sql string) {
	if !t.TakesSnapshot() && t.Kind != Execute {
		return
	}
	r := &timeReader{}
	r.reach = newReach(schema, env, r.read)
	if t.DDL == nil {
		r.statement(sql, false)
	}
	var compared []string
	for text := range r.texts {
		found := txtime.Read(text)
		r.Stored, compared = r.Stored || found.Calls, append(compared, found.Compared...)
	}
	view, defaults := false, false
	for table, written := range r.tables {
		if r.Tables = append(r.Tables, table.TableName); written {
			r.Written, r.Stored = append(r.Written, table.TableName), r.Stored || table.KeepsOwnTime
			view, defaults = view || table.Kind == topology.View, defaults || table.HasTimeDefault()
		}
	}
	placeholders := txtime.Times{Transaction: ownPrefix + "transaction", Statement: ownPrefix + "statement"}
	edits, complete := NewTimeFiller(schema, env, placeholders).filler.Edits(sql)
	needs := func(placeholder string) bool {
		return slices.ContainsFunc(edits, func(e txtime.Edit) bool { return strings.Contains(e.Text, placeholder) })
	}
	r.Stored = r.Stored || view && defaults && r.inserts || !complete && t.across.repartition == nil // a Repartition names its columns
	copies := t.Kind == Copy && !r.Stored && t.Utility.Copy.addTimeDefaults()
	r.Transaction, r.Statement = needs(placeholders.Transaction) || !complete || copies || r.Stored, needs(placeholders.Statement)
	if !r.Transaction && !r.Statement {
		return
	}
	stamped := txtime.Read(sql).Stamped
	for table, written := range r.tables {
		for _, c := range table.Columns {
			if slices.Contains(compared, c.Name) {
				r.Compared = append(r.Compared, TableColumn{table.TableName, c.Name})
			}
			if written && (slices.Contains(stamped, c.Name) || (r.inserts || copies) && txtime.Read(c.TimeDefault).Stamped != nil) {
				r.Stamped = append(r.Stamped, TableColumn{table.TableName, c.Name})
			}
		}
	}
	use := r.TimeUse
	t.Effects.Time = &use
}

func (r *timeReader) read(c *lexed) {
	if c.top {
		r.inserts = slices.ContainsFunc(c.tokens, func(t token) bool { return t.text == "insert" })
		return
	}
	for i, t := range c.tokens {
		if c.word(i-1) == "into" || c.word(i-1) == "." && c.word(i-3) == "into" {
			r.Stored = r.Stored || slices.ContainsFunc(r.named("", t.text, false), (*topology.Table).HasTimeDefault)
		}
	}
}

// timeDefaultTypes has the types of the columns to which COPY can give a default, by OID, each with its function for the binary format.
var timeDefaultTypes = map[uint32]string{
	1184: "timestamptz_send", 1114: "timestamp_send", 1082: "date_send", 1083: "time_send", 1266: "timetz_send",
	20: "int8send", 23: "int4send", 701: "float8send", 1700: "numeric_send", 25: "textsend", 1043: "textsend",
}

// addTimeDefaults has the rows of COPY … FROM take their defaults with the time from the proxy. It reports whether there are such defaults.
func (c *CopyStmt) addTimeDefaults() bool {
	var list []string
	for _, i := range c.omitted {
		column := &c.Table.Columns[i]
		send := timeDefaultTypes[column.Type]
		if column.TimeDefault == "" || column.Default != topology.Stable || send == "" || slices.Contains(c.Drawn, i) {
			continue
		}
		value := "CAST((" + column.TimeDefault + ") AS pg_catalog." + strings.TrimRight(strings.TrimSuffix(send, "send"), "_") + ")"
		if c.Format == copydata.Binary {
			value = "pg_catalog.encode(pg_catalog." + send + "(" + value + "), 'hex')"
		}
		list, c.Drawn = append(list, value), append(c.Drawn, i)
	}
	if c.Times = len(list); c.Times > 0 { // JSON has one format for times under each DateStyle
		c.TimesQuery = "SELECT v, v IS NULL FROM pg_catalog.json_array_elements_text(pg_catalog.json_build_array(" + strings.Join(list, ", ") + ")) AS v"
	}
	return c.Times > 0
}
