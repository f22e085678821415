package slots

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"shardproxy/topology"
	"shardproxy/topology/inspect"
	"shardproxy/wire/wal"
)

// Stream is the row of a consumer that reads one stream over all shards. The functions of this file take a query of the first shard.
type Stream struct {
	Name      string
	Follows   string           // the stream whose Rounds this one uses, "" if it has its own
	Starts    map[string]Start // by shard
	Restart   Cut              // where reading begins again
	Confirmed wal.LSN          // the consumer has everything before this position of the stream
}

// Start says where the replication slot of a shard was made.
type Start struct {
	WAL string  `json:"log"` // names the WAL of the shard in Cuts and Pieces. A new replication slot gets a new name, as its positions may be lower
	LSN wal.LSN `json:"lsn"`

	// If a transaction has a part before Early on one shard, its other parts are before Settled on theirs. By that a stream knows early that a part
	// lies before its replication slot. Both are 0 if that is not known.
	Early   wal.LSN `json:"early,omitempty"`
	Settled wal.LSN `json:"settled,omitempty"`

	// Snapshot is that of the consumer's first copy, if it was taken after LSN. The stream leaves out the transactions that it sees.
	Snapshot *Snapshot `json:"snapshot,omitempty"`
}

// CopyEnd returns the position before which all transactions of the first copy have committed.
func (s Start) CopyEnd() wal.LSN {
	if s.Snapshot != nil {
		return s.Snapshot.Until
	}
	return s.LSN
}

// Cut is a position of a stream, with the position that each WAL has there. A WAL that is missing has position 0.
type Cut struct {
	At   wal.LSN            `json:"at"`
	WALs map[string]wal.LSN `json:"logs"`
}

// Slot returns the name of the stream's replication slot on a shard. On the first shard it is the consumer's own name, so that a consumer
// finds it in pg_replication_slots.
func (s *Stream) Slot(shard string, first bool) string {
	if first {
		return s.Name
	}
	return Name(s.Name, shard)
}

// ErrNoStream says that no consumer of that name reads one stream over all shards.
var ErrNoStream = errors.New("there is no such stream")

// Streams returns all streams by name. The first shard must have the tables: see topology.Schema.Streamed.
func Streams(ctx context.Context, first inspect.Query) ([]Stream, error) {
	return loadStreams(ctx, first, "SELECT "+streamColumns+" FROM shardproxy.streams ORDER BY name")
}

// Load returns one stream, or ErrNoStream.
func Load(ctx context.Context, first inspect.Query, name string) (Stream, error) {
	return onlyStream(loadStreams(ctx, first, "SELECT "+streamColumns+" FROM shardproxy.streams WHERE name = "+topology.Literal(name)))
}

const streamColumns = "name, follows, starts, restart, confirmed"

func onlyStream(list []Stream, err error) (Stream, error) {
	switch {
	case err != nil:
		return Stream{}, err
	case len(list) == 0:
		return Stream{}, ErrNoStream
	}
	return list[0], nil
}

func loadStreams(ctx context.Context, first inspect.Query, sql string) ([]Stream, error) {
	rows, err := first(ctx, sql)
	if err != nil {
		return nil, err
	}
	list := make([]Stream, len(rows))
	for i, row := range rows {
		s := &list[i]
		s.Name, s.Follows = row[0], row[1]
		s.Confirmed, err = wal.ParseLSN(row[4])
		if err := errors.Join(err, json.Unmarshal([]byte(row[2]), &s.Starts), json.Unmarshal([]byte(row[3]), &s.Restart)); err != nil {
			return nil, fmt.Errorf("the row of %q in shardproxy.streams: %w", s.Name, err)
		}
	}
	return list, nil
}

// durable begins a simple Query whose writes must outlast a crash, whatever the server's setting is.
const durable = "SET LOCAL synchronous_commit = on; "

func jsonLiteral(v any) string {
	text, _ := json.Marshal(v) // maps of strings and numbers cannot fail
	return topology.Literal(string(text))
}

// Reserve stores a stream without Starts, unless there is one of that name.
func Reserve(ctx context.Context, first inspect.Query, name string) error {
	_, err := first(ctx, fmt.Sprintf("%sINSERT INTO shardproxy.streams (%s) VALUES (%s, '', '{}', %s, '0/0') ON CONFLICT DO NOTHING",
		durable, streamColumns, topology.Literal(name), jsonLiteral(Cut{WALs: map[string]wal.LSN{}})))
	return err
}

// Create stores a new stream, in place of its reservation or of a stream whose replication slots have gone.
func Create(ctx context.Context, first inspect.Query, s *Stream) error {
	_, err := first(ctx, fmt.Sprintf("%s%s; INSERT INTO shardproxy.streams (%s) VALUES (%s, '', %s, %s, '%s')",
		durable, forgetSQL(s.Name), streamColumns, topology.Literal(s.Name), jsonLiteral(s.Starts), jsonLiteral(s.Restart), s.Confirmed))
	return err
}

// Follow stores a new stream that begins at the Restart of another one. From now on, the other stream keeps the Rounds that the new one needs.
// The caller then makes the replication slots, and calls SetStarts.
func Follow(ctx context.Context, first inspect.Query, name, leader string) (Stream, error) {
	return onlyStream(loadStreams(ctx, first, fmt.Sprintf(`%s%s; INSERT INTO shardproxy.streams (%s)
		SELECT %s, name, starts, restart, '0/0'::pg_lsn + (restart->>'at')::numeric FROM shardproxy.streams WHERE name = %s FOR SHARE RETURNING %[3]s`,
		durable, forgetSQL(name), streamColumns, topology.Literal(name), topology.Literal(leader))))
}

// SetStarts changes the Starts of some shards. It does nothing if there is no such stream.
func SetStarts(ctx context.Context, first inspect.Query, name string, starts map[string]Start) error {
	_, err := first(ctx, fmt.Sprintf("%sUPDATE shardproxy.streams SET starts = starts || %s WHERE name = %s",
		durable, jsonLiteral(starts), topology.Literal(name)))
	return err
}

// Started tells the stream of a consumer, if it has one, that a shard has got a new replication slot at a position.
func Started(ctx context.Context, first inspect.Query, consumer, shard string, at wal.LSN) error {
	return SetStarts(ctx, first, consumer, map[string]Start{shard: {WAL: shard + "@" + at.String(), LSN: at}})
}

// Confirm stores what the consumer has confirmed, and deletes the Rounds that no stream needs any more.
func Confirm(ctx context.Context, first inspect.Query, name string, confirmed wal.LSN, restart Cut) error {
	_, err := first(ctx, fmt.Sprintf(`%sUPDATE shardproxy.streams SET confirmed = '%s', restart = %s WHERE name = %s AND confirmed <= '%[2]s';
		DELETE FROM shardproxy.stream_rounds WHERE name = %[4]s
		AND base < (SELECT '0/0'::pg_lsn + min((restart->>'at')::numeric) FROM shardproxy.streams WHERE %[4]s IN (name, follows))`,
		durable, confirmed, jsonLiteral(restart), topology.Literal(name)))
	return err
}

// Forget deletes what the first shard has of a consumer: its stream with the Rounds, and its Copies. Its replication slots are not touched.
func Forget(ctx context.Context, first inspect.Query, name string) error {
	_, err := first(ctx, forgetSQL(name))
	return err
}

func forgetSQL(name string) string {
	return "DELETE FROM shardproxy.stream_copies WHERE consumer = " + topology.Literal(name) +
		"; DELETE FROM shardproxy.streams WHERE name = " + topology.Literal(name)
}
