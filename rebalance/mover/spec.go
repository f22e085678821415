package mover

import (
	"errors"
	"fmt"
	"hash/fnv"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"shardproxy/shard/fence"
	"shardproxy/topology"
)

// Table is one sharded table whose rows move.
type Table struct {
	topology.TableName
	Key        string // the column of the shard key
	KeyType    topology.KeyType
	Colocation *Colocation `json:"Home,omitempty"` // the rows are co-located with those of another table; nil: the hash of the key decides
}

// Colocation says with which rows of another table the rows of a table live: see topology.Colocation.
type Colocation struct {
	topology.Colocation
	Hash string // SQL of the key hash of the other table's row, NULL if there is no such row. colocationKey stands in it for the key
}

// colocationKey stands for the key in Colocation.Hash.
const colocationKey = "$key"

// TablesOf returns the tables of a schema whose rows move.
func TablesOf(schema *topology.Schema) (list []Table) {
	for _, t := range fence.Tables(schema) {
		if t.Key == "" {
			continue
		}
		table := Table{TableName: t.TableName, Key: t.Key, KeyType: t.KeyType}
		if of := schema.Tables[t.TableName]; of.Colocation != nil {
			table.Colocation = &Colocation{*of.Colocation, schema.ParentKeySQL(of, colocationKey)}
		}
		list = append(list, table)
	}
	return list
}

// Spec says what moves from where to where. Columns, primary keys and partitions are read from the databases.
type Spec struct {
	Cluster string // name of the cluster; with ID it makes the name of the slot
	ID      int64  // of the move, above 0
	// Tables has all sharded tables. It may also list partitions, which move with their table.
	Tables []Table
	Ranges []topology.KeyRange // the owner is ignored
	// Source and Target say how to connect to the primaries. There must be no pooler in between, because replication, exported snapshots
	// and session locks need a session of their own. Passwords and TLS settings are also taken from them.
	Source, Target *pgx.ConnConfig
}

// Side is one of the two databases.
type Side uint8

const (
	Source Side = iota // has the rows
	Target             // gets them
)

func (s Side) String() string { return [...]string{"source", "target"}[s] }

// Mover copies the rows of one move in one direction. Its methods may be called again after any error. Only one of
// the methods that write may run at a time.
type Mover struct {
	spec    Spec
	name    string // name of the slot, the publication and the progress row; the key of the lock is made from it, too
	reverse bool
	ranges  ranges
}

// New checks the spec. It makes no connection.
func New(spec Spec) (*Mover, error) {
	switch {
	case spec.ID <= 0:
		return nil, errors.New("a move needs a number above 0")
	case spec.Source == nil || spec.Target == nil:
		return nil, errors.New("a move needs a source and a target")
	case len(spec.Tables) == 0:
		return nil, errors.New("a move needs tables")
	}
	for _, t := range spec.Tables {
		if t.Key == "" || t.KeyType == topology.KeyNone {
			return nil, fmt.Errorf("table %s has no shard key", t.TableName)
		}
	}
	r, err := newRanges(spec.Ranges)
	if err != nil {
		return nil, err
	}
	spec.Tables = slices.Clone(spec.Tables)
	return &Mover{spec: spec, name: moveName(spec.Cluster, spec.ID), ranges: r}, nil
}

// Reverse returns the mover for the way back: it brings to the source what is written on the target after the cutover.
func (m *Mover) Reverse() *Mover {
	back := *m
	back.spec.Source, back.spec.Target = m.spec.Target, m.spec.Source
	back.reverse = !m.reverse
	if back.name = moveName(m.spec.Cluster, m.spec.ID); back.reverse {
		back.name += "_back"
	}
	return &back
}

// Spec returns a copy of the spec that the mover was made from.
func (m *Mover) Spec() Spec {
	spec := m.spec
	spec.Tables, spec.Ranges = slices.Clone(spec.Tables), slices.Clone(spec.Ranges)
	return spec
}

// Name returns the name of the replication slot, the publication and the progress row. The move must be in the journal before Prepare makes them.
func (m *Mover) Name() string { return m.name }

// markerText returns the text by which the streams of this move recognise the mover's transactions.
// It is the same for both directions, so that neither stream contains what the other one has written.
func (m *Mover) markerText() string { return moveName(m.spec.Cluster, m.spec.ID) }

// NamePrefix is the beginning of the names of all moves. By it one finds what a cluster that does not exist any more has left.
const NamePrefix = "shardproxy_move_"

// Apart is added to the number of a move to get the number of a mover that only compares its rows.
const Apart = 1 << 40

// moveName returns a name that a replication slot may have: at most 63 lower-case letters, digits and _. If the name of
// the cluster does not fit, a hash takes its place.
func moveName(cluster string, id int64) string {
	const room = 20 // 63 - prefix - "_" - 19 digits - "_back" leaves 22
	fits := len(cluster) <= room && strings.Trim(cluster, "abcdefghijklmnopqrstuvwxyz0123456789") == ""
	if !fits {
		h := fnv.New64a()
		h.Write([]byte(cluster))
		cluster = fmt.Sprintf("x%016x", h.Sum64())
	}
	return fmt.Sprintf("%s%s_%d", NamePrefix, cluster, id)
}

func (m *Mover) config(side Side) *pgx.ConnConfig {
	if side == Source {
		return m.spec.Source
	}
	return m.spec.Target
}

func quote(parts ...string) string { return pgx.Identifier(parts).Sanitize() }

// literal quotes a string for SQL; backslashes are plain because our sessions set standard_conforming_strings.
func literal(s string) string { return "'" + strings.ReplaceAll(s, "'", "''") + "'" }
