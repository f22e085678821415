package fence

import (
	_ "embed" // for RelocationsSQL
	"hash/fnv"
	"iter"
	"slices"
	"strconv"
	"strings"

	"shardproxy/topology"
)

// RelocationsSQL gives a shard the table and the functions by which a statement learns that rows have changed their shard. SecretSQL must have run.
//
//go:embed relocations.sql
var RelocationsSQL string

// Tags name some tables in shardproxy.relocations, as the text of an array. Two tables with one tag cause needless repetitions, never a missed row.
type Tags string

// TagsOf returns the tags for the rows of some tables. Partitions have the tag of their topmost table.
func TagsOf(schema *topology.Schema, tables []*topology.Table) Tags {
	var tags []string
	for _, t := range tables {
		if !t.Kind.ByKey() || t.Schema == topology.IndexSchema {
			continue
		}
		for _, part := range schema.WithParts(t) {
			wholes, h := schema.WithWholes(part), fnv.New32a()
			_, _ = h.Write([]byte(wholes[len(wholes)-1].SQL())) // never fails
			tags = append(tags, strconv.Itoa(int(h.Sum32()>>1)))
		}
	}
	slices.Sort(tags) // locks are taken in this order
	return Tags("{" + strings.Join(slices.Compact(tags), ",") + "}")
}

// Each yields the tag of each table.
func (t Tags) Each() iter.Seq[string] { return strings.SplitSeq(strings.Trim(string(t), "{}"), ",") }

// StateSQL is the query for the first column of RelocationState.
func (t Tags) StateSQL() string { return "SELECT shardproxy.relocation_state('" + string(t) + "')" }

// RecordRelocation is the statement by which a transaction notes that it takes rows to or from the shard. It gives no row.
const RecordRelocation = "SELECT WHERE pg_catalog.concat(shardproxy.record_relocation($1::pg_catalog.text, $2::pg_catalog.bytea)) IS NULL"

// RelocationParams returns the parameters of RecordRelocation.
func (s Secret) RelocationParams(tags Tags) [][]byte {
	return [][]byte{[]byte(tags), s.Prove("record relocation", []byte(tags), nil)}
}

// The parameter of these statements is Tags. Each table has a gate, which is an advisory lock. A transaction that may relocate rows shares it.
const (
	tagsParam = "$1::pg_catalog.text::pg_catalog.int4[]"
	stateSQL  = "shardproxy.relocation_state(" + tagsParam + ")"
	eachGate  = "SELECT FROM pg_catalog.unnest(" + tagsParam + ") t WHERE "
	gate      = "(1936880995, t)" // "srlc" in ASCII
	keptState = "'shardproxy.relocation_state'"

	// RelocationState gives the state of the tables, and whether another open transaction may relocate their rows.
	RelocationState = "SELECT " + stateSQL + ", EXISTS (" + eachGate + "CASE WHEN pg_catalog.pg_try_advisory_lock" + gate +
		" THEN NOT pg_catalog.pg_advisory_unlock" + gate + " ELSE true END)"
	// KeepRelocationState keeps the state in the transaction, and gives no row.
	KeepRelocationState = "SELECT WHERE pg_catalog.set_config(" + keptState + ", " + stateSQL + ", true) IS NULL"
	// KeptRelocationState gives the state, and the one that was kept.
	KeptRelocationState = "SELECT " + stateSQL + ", pg_catalog.current_setting(" + keptState + ", true)"

	// EnterGates must run before a transaction locks rows that it may relocate. It gives no row.
	EnterGates = eachGate + "pg_catalog.concat(pg_catalog.pg_advisory_xact_lock_shared" + gate + ") IS NULL"
	// CloseGates keeps others out until the transaction ends, and gives whether no other had entered. It does not wait: a transaction that has entered on one
	// shard may be waiting for the gate of another.
	CloseGates = "SELECT pg_catalog.bool_and(pg_catalog.pg_try_advisory_xact_lock" + gate + ") FROM pg_catalog.unnest(" + tagsParam + ") t"
)
