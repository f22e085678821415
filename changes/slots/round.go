package slots

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"shardproxy/topology"
	"shardproxy/topology/inspect"
	"shardproxy/wire/wal"
)

// Round is a stretch of a stream, stored as one row before the consumer gets any of it. It begins at the position Base, and lays Pieces end to end.
type Round struct {
	Base   wal.LSN
	Epoch  topology.Epoch // of the map that has its shards
	Pieces []Piece
}

// Piece is the next Length bytes of a WAL (Start.WAL).
type Piece struct {
	WAL    string
	Length uint64
}

// roundsMax is how many Rounds are read at a time.
const roundsMax = 256

// Append stores the next Round of a stream. It fails with 23505 if another proxy has stored a Round there.
func Append(ctx context.Context, first inspect.Query, name string, r Round) error {
	var text []byte
	for _, p := range r.Pieces {
		text = fmt.Appendf(text, "%s\t%d\t", p.WAL, p.Length)
	}
	_, err := first(ctx, fmt.Sprintf("%sINSERT INTO shardproxy.stream_rounds VALUES (%s, '%s', %d, %s)",
		durable, topology.Literal(name), r.Base, r.Epoch, topology.Literal(string(text))))
	return err
}

// Rounds returns the next Rounds of a stream from a position on, none at the end.
func Rounds(ctx context.Context, first inspect.Query, name string, from wal.LSN) ([]Round, error) {
	rows, err := first(ctx, fmt.Sprintf("SELECT base, pieces, epoch FROM shardproxy.stream_rounds WHERE name = %s AND base >= '%s' ORDER BY base LIMIT %d",
		topology.Literal(name), from, roundsMax))
	if err != nil {
		return nil, err
	}
	list := make([]Round, len(rows))
	for i, row := range rows {
		r := &list[i]
		epoch, _ := strconv.ParseUint(row[2], 10, 64) // the column is a bigint
		r.Epoch = topology.Epoch(epoch)
		r.Base, err = wal.ParseLSN(row[0])
		for words := strings.Split(row[1], "\t"); len(words) > 1 && err == nil; words = words[2:] {
			p := Piece{WAL: words[0]}
			p.Length, err = strconv.ParseUint(words[1], 10, 64)
			r.Pieces = append(r.Pieces, p)
		}
		if err != nil {
			return nil, fmt.Errorf("the row of %q at %s in shardproxy.stream_rounds: %w", name, row[0], err)
		}
	}
	return list, nil
}
