package changes

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/topology"
	"shardproxy/wire"
	"shardproxy/wire/replication"
)

const (
	messageMax = 1 << 30 // PostgreSQL's own limit
	shardsMax  = 8       // shards that are asked at the same time
)

// link is a session's own connection to the primary of a shard.
type link struct {
	*wire.ServerConn
	stream *wire.Stream
	shard  topology.Shard
	first  bool // shard is the first shard of the map
	node   backend.Key
	status byte // of the last ReadyForQuery
	spent  bool // the link has had a stream. PostgreSQL would end a second one at once
	unbind func() bool
}

// linkError says that the connection to a shard is lost. The session ends with it.
type linkError struct {
	shard string
	err   error
}

func (e *linkError) Error() string { return fmt.Sprintf("shard %s: %v", e.shard, e.err) }
func (e *linkError) Unwrap() error { return e.err }

// dial opens a link, which is closed when ctx ends.
func dial(ctx context.Context, c *cluster.Cluster, snap *topology.Snapshot, id topology.ShardID, role string, params map[string]string) (*link, error) {
	l := &link{shard: snap.Shards[id], first: id == 0, status: 'I'}
	if err := awaitPrimary(ctx, c, &l.shard); err != nil {
		return nil, l.lost(err)
	}
	node := c.Watch.Primary(&l.shard)
	l.node = backend.Key{Address: node.Address(), Database: node.Database, User: role}
	var err error
	if l.ServerConn, err = c.Dialer.DialWith(ctx, l.node, params); err != nil {
		return nil, l.lost(err)
	}
	l.stream = wire.NewStream(l.Conn)
	l.unbind = context.AfterFunc(ctx, func() { _ = l.Conn.Close() })
	return l, nil
}

// awaitPrimary waits until the proxy knows the primary of a shard. It fails for a shard that is kept out, as the pools do.
func awaitPrimary(ctx context.Context, c *cluster.Cluster, shard *topology.Shard) error {
	ctx, cancel := context.WithTimeout(ctx, backend.ServiceTime)
	defer cancel()
	return c.Service.On(ctx, shard, func(*backend.Conn) error { return nil })
}

func (l *link) lost(err error) error { return &linkError{l.shard.Name, err} }

func (l *link) close() {
	l.unbind()
	_ = l.Conn.SetWriteDeadline(time.Now().Add(backend.Farewell))
	_, _ = l.Conn.Write(wire.AppendEmpty(nil, 'X')) // if this fails, the shard notices the closed connection
	_ = l.Conn.Close()
}

// exchange sends a simple Query, and gives each message of the answer to take, except for an error. It returns at ReadyForQuery, or when a stream
// begins. The error is the shard's *wire.Error, or a *linkError.
func (l *link) exchange(sql string, take func(message []byte)) error {
	l.stream.SetAppended(wire.AppendQuery(l.stream.Append(), sql))
	return l.readAnswer(take)
}

// start starts a stream. Its errors are those of exchange.
func (l *link) start(sql string) (*replication.Client, error) {
	client, err := replication.Start(l.stream, sql)
	if refusal, ok := err.(*wire.Error); ok && !refusal.Fatal() {
		return nil, cmp.Or(l.readAnswer(func([]byte) {}), err)
	} else if err != nil {
		return nil, l.lost(err)
	}
	l.spent = true
	return client, nil
}

func (l *link) readAnswer(take func(message []byte)) error {
	var refused error
	for {
		if err := l.stream.Flush(); err != nil {
			return l.lost(err)
		}
		m, err := l.stream.Next(messageMax)
		if err != nil {
			return l.lost(err)
		}
		switch m[0] {
		case 'Z':
			l.status = m[len(m)-1]
			return refused
		case 'W':
			l.spent = true
			return nil
		case 'G':
			l.stream.SetAppended(wire.AppendCopyFail(l.stream.Append(), "a replication connection of shardproxy only reads"))
		case 'E':
			e, err := wire.DecodeError(m[5:])
			switch {
			case err != nil:
				return l.lost(err)
			case e.Fatal():
				return l.lost(e)
			}
			refused = e
		default:
			take(m)
		}
	}
}

// rows returns the rows of a simple Query. NULL is "".
func (l *link) rows(sql string) (rows [][]string, err error) {
	var malformed error
	err = l.exchange(sql, func(m []byte) {
		if m[0] == 'D' && malformed == nil {
			var row []string
			row, malformed = wire.DataRow(m[5:])
			rows = append(rows, row)
		}
	})
	if malformed != nil {
		return nil, l.lost(malformed)
	}
	return rows, err
}

// each calls f with each index of a list, for several at the same time. It returns the first error, after all calls have ended.
func each[T any](list []T, f func(i int) error) error {
	var g errgroup.Group
	g.SetLimit(shardsMax)
	for i := range list {
		g.Go(func() error { return f(i) })
	}
	return g.Wait()
}
