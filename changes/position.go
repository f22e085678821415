package changes

import (
	"context"
	"encoding/json"
	"slices"
	"strings"

	"shardproxy/changes/slots"
	"shardproxy/proxy/backend"
	"shardproxy/shard/marker"
	"shardproxy/topology"
	"shardproxy/wire/wal"
)

// Positions returns a JSON object. Its "slots" has the columns of pg_replication_slots that hold positions, by the names of the merged streams.
// With current, its "now" is the answer to pg_current_wal_lsn, if there is such a stream. An error is a *wire.Error.
func (v *Server) Positions(ctx context.Context, current bool) (string, error) {
	streams, err := v.leaders(ctx)
	if err != nil {
		return "", statementError(err)
	}
	columns := map[string]any{}
	for _, s := range streams {
		columns[s.Name] = map[string]string{"restart_lsn": s.Restart.At.String(), "confirmed_flush_lsn": s.Confirmed.String()}
	}
	result := map[string]any{"slots": columns}
	if current && len(streams) > 0 {
		snap := v.Cluster.Snapshot()
		sum, err := v.sumAtBarrier(ctx, snap)
		if err != nil {
			return "", statementError(err)
		}
		result["now"] = (sum + retiredBytes(streams, snap)).String()
	}
	text, err := json.Marshal(result)
	return string(text), statementError(err)
}

// leaders returns the merged streams that have their slots, and Rounds of their own.
func (v *Server) leaders(ctx context.Context) ([]slots.Stream, error) {
	if !v.Cluster.Snapshot().Schema.Streamed {
		return nil, nil
	}
	all, err := slots.Streams(ctx, askFirst(v.Cluster))
	return slices.DeleteFunc(all, func(s slots.Stream) bool { return s.Follows != "" || len(s.Starts) == 0 }), err
}

// retiredBytes returns what the WALs of removed shards and of lost slots add to the positions of streams. Where streams differ it is the least amount:
// a consumer that starts too low gets changes twice, and one that starts too high loses some.
func retiredBytes(streams []slots.Stream, snap *topology.Snapshot) (least wal.LSN) {
	for i, s := range streams {
		retired := s.Restart.At
		for _, shard := range snap.Shards {
			retired -= s.Restart.WALs[s.Starts[shard.Name].WAL]
		}
		if i == 0 || retired < least {
			least = retired
		}
	}
	return least
}

// sumAtBarrier returns a sum of the shards' positions that each stream passes after all earlier transactions, and before all later ones.
//
// An arbitrary sum is not enough, as a stream may be ahead on one shard and behind on another. But no shard passes a transaction over all shards before the
// others have reached it: see order. So the positions are taken between the commits of two such transactions.
func (v *Server) sumAtBarrier(ctx context.Context, snap *topology.Snapshot) (sum wal.LSN, err error) {
	ctx, cancel := context.WithTimeout(ctx, backend.ServiceTime)
	defer cancel()
	l, err := v.dialProxy(ctx, nil, nil)
	if err != nil {
		return 0, err
	}
	defer l.close()
	var markers strings.Builder
	for _, shard := range snap.Shards {
		if shard.State != topology.ShardJoining {
			markers.WriteString("/* shardproxy: shard=" + shard.Name + " */ SELECT " + marker.Marker{Kind: marker.Probe}.Call() + ";")
		}
	}
	barrier := "BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE;" + markers.String() + "COMMIT;"
	rows, err := l.rows(barrier + barrier)
	for i := len(rows) / 2; i < len(rows) && err == nil; i++ {
		var at wal.LSN
		at, err = wal.ParseLSN(rows[i][0])
		sum += at
	}
	return sum, err
}
