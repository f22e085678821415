package entries

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/transaction"
	"shardproxy/shard/fence"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
)

// Table has the statements for the complete entries of one index.
type Table struct {
	globalindex.Index
	Name   string
	Parent string      // of a child table: the name of the entries that lead to its parents
	Missed atomic.Bool // the last look-up has missed, so the next one is likely to need Prepared

	add, renew, findOne, findMany *backend.Statement
}

// tables are the Tables of one schema. Each is made on first use.
type tables struct {
	schema  *topology.Schema
	byName  map[string]func() *Table
	filling bool
}

// Table returns the table of entries with a name in the proxy's schema. It is nil if there is none, or if it still lacks entries.
func (s *Store) Table(name string) *Table {
	if made := s.current().byName[name]; made != nil {
		return made()
	}
	return nil
}

// IsFilling reports whether an index still gets its entries. An entry without a row would pass for a duplicate there.
func (s *Store) IsFilling() bool { return s.current().filling }

func (s *Store) current() *tables {
	schema, known := s.cfg.Snapshot().Schema, s.tables.Load()
	if known == nil || known.schema != schema {
		known = &tables{schema: schema, byName: make(map[string]func() *Table)}
		for _, x := range globalindex.All(schema) {
			if schema.Entries(x.Table, x.Unique) != nil {
				known.byName[x.Entries()] = sync.OnceValue(func() *Table { return newTable(schema, x) })
			} else if schema.FillingEntries(x.Table, x.Unique) != nil {
				known.filling = true
			}
		}
		s.tables.Store(known)
	}
	return known
}

func newTable(schema *topology.Schema, x globalindex.Index) *Table {
	name := globalindex.Function(x.Entries())
	find := "SELECT shardproxy_place, concat(shardproxy_key), shardproxy_key IS NULL FROM " + name + " WHERE shardproxy_place = "
	t := &Table{
		Index: x, Name: x.Entries(), renew: named(globalindex.RenewSQL(x.Entries())), findOne: named(find + "$1"), findMany: named(find + "ANY ($1)"),
		add: addTo(name),
	}
	if finder := schema.Finder(x.Table); finder != nil {
		t.Parent = finder.Name
	}
	return t
}

// addTo returns the statement that adds a row to a table, unless the row conflicts with another one or a restore point is being set.
func addTo(table string) *backend.Statement {
	return named(transaction.MeetBarrier + "INSERT INTO " + table + " SELECT * FROM CAST($1::text AS " + table + ") WHERE " + transaction.NoBarrier +
		" ON CONFLICT DO NOTHING")
}

// named names a statement by its text, so that backends keep it when the schema changes.
func named(sql string) *backend.Statement {
	return &backend.Statement{Name: fmt.Sprintf("%s%.12x", backend.StatementPrefix, sha256.Sum256([]byte(sql))), SQL: sql}
}

// Add returns the step that adds an entry, unless its values have one. The writer of the row must hold the entry's lock: see globalindex.Sweep.
func (t *Table) Add(entry string) *backend.Step {
	return &backend.Step{Statement: t.add, Args: []string{entry}}
}

// Renew is Add for an entry that an earlier row with the same shard key has left behind.
func (t *Table) Renew(secret fence.Secret, entry string) *backend.Step {
	return &backend.Step{Statement: t.renew, Args: globalindex.RenewArguments(secret, t.Name, entry)}
}

// AddCounterpart is Table.Add for a counterpart of a table of keys: see globalindex.LockedParent.
func AddCounterpart(keys, counterpart string) *backend.Step {
	return &backend.Step{Statement: addTo(globalindex.Function(keys + topology.HereSuffix)), Args: []string{counterpart}}
}

// FindCounterparts is globalindex.Caller.Find for a table of counterparts, as a step that gives up to so many rows. places is an array.
func FindCounterparts(here *topology.Table, places string, most int) *backend.Step {
	return &backend.Step{Statement: named(globalindex.CounterpartsSQL(here, most)), Args: []string{places}}
}

// HasWritten reports whether a step that adds or renews a row has written it.
func HasWritten(step *backend.Step) bool { return strings.HasSuffix(step.Tag, " 1") }

// Find is globalindex.Caller.Find as a step.
func (t *Table) Find(places string) *backend.Step {
	if places[0] == '{' {
		return &backend.Step{Statement: t.findMany, Args: []string{places}}
	}
	return &backend.Step{Statement: t.findOne, Args: []string{places}}
}

var prepared = named("SELECT FROM pg_prepared_xact() p WHERE p.dbid = (SELECT oid FROM pg_database WHERE datname = current_database()) LIMIT 1")

// Prepared returns the step that gives a row if the shard has a prepared transaction. If it gives none, a later Find sees the entries of all visible rows.
func Prepared() *backend.Step { return &backend.Step{Statement: prepared} }
