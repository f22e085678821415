// Package marker writes and reads markers: the logical messages that shardproxy leaves in the WAL of a shard.
// They give a stream of changes the facts that the rows alone lack:
//
//	a move            ─ Move, Tick, After ─►
//	two-phase commit  ─ Decides, Part ─────►  the WAL of a shard ─► package changes
//	a schema change   ─ Hide, Show, Tables ►
package marker

import (
	"fmt"
	"strconv"
	"strings"

	"shardproxy/topology"
	"shardproxy/wire/wal"
)

// The prefixes of the messages. A message with MovePrefix begins each transaction that a move writes, and has the name of the move.
const (
	MovePrefix = "shardproxy"
	Prefix     = "shardproxy_changes"
)

// Kind is the first word of a marker. Readers skip a Kind that they do not know.
type Kind string

const (
	// Tick is a position that a consumer must be able to confirm, although it has no change: the stream has an empty transaction there.
	Tick Kind = "tick"
	// After says that what follows must come after Marker.LSN in the WAL of Marker.Shards[0], from which key ranges have moved here.
	After Kind = "after"
	// Decides stands in the part of the transaction Marker.GID that commits first. Marker.Shards have the other parts.
	Decides Kind = "decides"
	// Part stands in each other part. Marker.Shards[0] decides.
	Part Kind = "part"
	// Hide and Show enclose writes that only bring rows to another shard.
	Hide Kind = "hide"
	Show Kind = "show"
	// Tables says that tables have got another placement or name.
	Tables Kind = "tables"
	// Probe only gives its writer a position that the stream reaches at once.
	Probe Kind = "probe"
)

// Marker is one message. Kind says which other fields count. Tabs stand between its words, as the name of a shard may have blanks.
type Marker struct {
	Kind   Kind
	GID    string
	LSN    wal.LSN
	Epoch  topology.Epoch // of a map that has Shards
	Shards []string
}

// Call returns the SQL expression that writes the marker as a part of its transaction. Its value is the position of the marker.
func (m Marker) Call() string {
	words := []string{string(m.Kind)}
	switch m.Kind {
	case After:
		words = append(words, fmt.Sprint(uint64(m.Epoch)), m.LSN.String())
	case Decides, Part:
		words = append(words, fmt.Sprint(uint64(m.Epoch)), m.GID)
	}
	return "pg_catalog.pg_logical_emit_message(true, '" + Prefix + "', " + topology.Literal(strings.Join(append(words, m.Shards...), "\t")) + ")"
}

// SQL returns a statement that writes the marker, and gives no row.
func (m Marker) SQL() string { return "SELECT " + m.Call() + " OFFSET 1" }

// Parse reads the content of a message with Prefix. It returns the zero Marker if words are missing.
func Parse(content []byte) Marker {
	words := strings.Split(string(content), "\t")
	m := Marker{Kind: Kind(words[0])}
	if m.Kind != After && m.Kind != Decides && m.Kind != Part {
		return m
	}
	if len(words) < 4 {
		return Marker{}
	}
	epoch, err := strconv.ParseUint(words[1], 10, 64)
	m.Epoch, m.Shards = topology.Epoch(epoch), words[3:]
	if m.Kind != After {
		m.GID = words[2]
	} else if err == nil {
		m.LSN, err = wal.ParseLSN(words[2])
	}
	if err != nil {
		return Marker{}
	}
	return m
}

// Before returns the marker as SQL to stand before another statement, or "" if the schema says that there are no streams.
func (k Kind) Before(schema *topology.Schema) string {
	if !schema.Streamed {
		return ""
	}
	return Marker{Kind: k}.SQL() + "; "
}
