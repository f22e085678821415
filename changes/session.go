package changes

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"maps"
	"slices"
	"sync"

	"shardproxy/changes/slots"
	"shardproxy/internal/sleep"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/topology"
	"shardproxy/wire"
	"shardproxy/wire/replication"
	"shardproxy/wire/wal"
)

// session is the life of one client. in and out are the two directions of its connection, which have a goroutine each during a stream.
type session struct {
	Login
	server  *Server
	cluster *cluster.Cluster
	in, out *wire.Stream
	links   []*link // to the named shard; or to all, the first shard first

	temporary []string // the streams over all shards that end with the session
	exporting bool     // the links are in transactions that only keep an exported cut. The client does not know of them
}

// open connects to the shards.
func (s *session) open(ctx context.Context) error {
	snap := s.cluster.Snapshot()
	if s.Shard == "" {
		return s.linkAll(ctx, snap)
	}
	id, ok := snap.ShardByName(s.Shard)
	if !ok {
		return wire.Errorf(wire.CodeInvalidCatalogName, "database \"%s\" does not exist", s.Database).
			WithHint("There is no shard \"%s\": shardctl shards lists them.", s.Shard)
	}
	l, err := s.dial(ctx, snap, id, true)
	if err == nil && !s.Replication { // no pool limits such a connection, so it is only for roles that may replicate
		l.close()
		l, err = s.dial(ctx, snap, id, false)
	}
	if err == nil {
		s.links = []*link{l}
	}
	return err
}

func (s *session) dial(ctx context.Context, snap *topology.Snapshot, id topology.ShardID, replicates bool) (*link, error) {
	params := maps.Clone(s.Settings)
	params["default_transaction_read_only"] = "on" // a write would bypass the routing
	if replicates {
		params["replication"], params["wal_sender_timeout"] = "database", replication.SenderTimeout
	}
	return dial(ctx, s.cluster, snap, id, s.User.ServerUser, params)
}

// linkAll updates links, so that there is one to each shard of a map. It leaves out shards that are still joining.
func (s *session) linkAll(ctx context.Context, snap *topology.Snapshot) error {
	old := make(map[string]*link)
	for _, l := range s.links {
		old[l.shard.Name] = l
	}
	links := make([]*link, len(snap.Shards))
	for i := range links {
		links[i] = old[snap.Shards[i].Name]
		delete(old, snap.Shards[i].Name)
	}
	for _, l := range old {
		l.close()
	}
	err := each(links, func(i int) (err error) {
		if links[i] == nil && snap.Shards[i].State != topology.ShardJoining {
			links[i], err = s.dial(ctx, snap, topology.ShardID(i), true)
		}
		return err
	})
	s.links = slices.DeleteFunc(links, func(l *link) bool { return l == nil })
	return err
}

// hasEachShard reports whether there is a link to each shard of a map.
func (s *session) hasEachShard(snap *topology.Snapshot) bool {
	return slices.EqualFunc(s.links, snap.Shards, func(l *link, shard topology.Shard) bool { return l.shard.Name == shard.Name })
}

func (s *session) close(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), backend.Farewell)
	defer cancel()
	for _, name := range s.temporary {
		_ = slots.Forget(ctx, askFirst(s.cluster), name) // a row that stays is listed by SHOW STREAMS
	}
	for _, l := range s.links {
		l.close()
	}
}

// run greets the client, and answers its queries. It returns io.EOF when the client has left.
func (s *session) run(ctx context.Context, key wire.CancelKey) error {
	out := s.out.Append()
	for _, name := range slices.Sorted(maps.Keys(s.links[0].Params)) {
		out = wire.AppendParameterStatus(out, name, s.links[0].Params[name])
	}
	s.out.SetAppended(append(binary.BigEndian.AppendUint32(wire.AppendHead(out, 'K', 8), key.PID), key.Secret...))
	for {
		s.out.Write(wire.AppendReadyForQuery(nil, s.status()))
		if err := s.out.Flush(); err != nil {
			return err
		}
		if !s.Replication {
			return s.relay(ctx)
		}
		sql, err := s.nextQuery()
		if err != nil {
			return err
		}
		switch err := s.execute(ctx, sql).(type) {
		case nil:
		case *wire.Error:
			s.out.Write(err.Append(nil))
		default:
			return err
		}
	}
}

// status returns the transaction status for the client.
func (s *session) status() byte {
	if s.exporting {
		return 'I'
	}
	return s.links[0].status
}

func (s *session) nextQuery() (string, error) {
	for {
		m, err := s.in.Next(s.cluster.Live().QueryBytes)
		switch {
		case errors.Is(err, wire.ErrTooLong), errors.Is(err, wire.ErrMalformed):
			return "", wire.Errorf(wire.CodeProtocolViolation, "%v", err)
		case err != nil:
			return "", err
		}
		switch m[0] {
		case 'Q':
			return wire.QueryText(slices.Clone(m[5:])) // the name of a replication slot outlives the buffer
		case 'X':
			return "", io.EOF
		case 'd', 'c', 'f': // left over from a stream
		default:
			return "", wire.Errorf(wire.CodeProtocolViolation, "extended query protocol not supported in a replication connection")
		}
	}
}

// execute answers one Query. The session goes on after a *wire.Error, and ends with any other error.
func (s *session) execute(ctx context.Context, sql string) error {
	if err := s.endExport(); err != nil {
		return err
	}
	c, err := parseCommand(sql)
	switch {
	case err != nil:
		return err
	case c == nil:
		return s.runSQL(ctx, sql)
	case s.Shard == "" && s.links[0].status == 'I':
		if err := s.linkAll(ctx, s.cluster.Snapshot()); err != nil {
			return err
		}
	}
	switch c.verb {
	case identifySystem:
		return s.identify()
	case createSlot:
		return s.whileThere(ctx, func(ctx context.Context) error { return s.answerCreate(ctx, c) })
	case dropSlot:
		return s.whileThere(ctx, func(ctx context.Context) error { return s.answerDrop(ctx, c) })
	case alterSlot:
		return s.alter(c)
	}
	return s.start(ctx, c)
}

// whileThere runs a command that may wait long, and stops it when the client hangs up. The client may try again at once, and the first try must not
// change the replication slots of the second.
func (s *session) whileThere(ctx context.Context, command func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel()
	watching.Go(func() {
		for !wire.HungUp(s.in.Conn()) {
			if sleep.For(ctx, pollEvery) != nil {
				return
			}
		}
		cancel()
		for _, l := range s.links {
			_ = l.Conn.Close()
		}
		s.cancelLinks(ctx)
	})
	return command(ctx)
}

// cancelLinks cancels what the shards run, also after the end of ctx.
func (s *session) cancelLinks(ctx context.Context) {
	ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), backend.Farewell)
	defer stop()
	_ = each(s.links, func(i int) error { return s.cluster.Dialer.Cancel(ctx, s.links[i].node, s.links[i].Key) })
}

// identify answers IDENTIFY_SYSTEM. The position of all shards is the sum of theirs.
func (s *session) identify() error {
	rows := make([][]string, len(s.links))
	err := each(s.links, func(i int) error {
		answer, err := s.links[i].rows(identifySystem)
		if err == nil {
			rows[i] = answer[0]
		}
		return err
	})
	if err != nil {
		return err
	}
	var sum wal.LSN
	for _, row := range rows {
		at, err := wal.ParseLSN(row[2])
		if err != nil {
			return err
		}
		sum += at
	}
	fields := texts("systemid", "timeline", "xlogpos", "dbname")
	fields[1].Type = wire.OIDInt8
	s.answer(identifySystem, fields, rows[0][0], rows[0][1], sum.String(), s.Database)
	return nil
}

func texts(names ...string) []wire.Field {
	fields := make([]wire.Field, len(names))
	for i, name := range names {
		fields[i] = wire.Field{Name: name, Type: wire.OIDText}
	}
	return fields
}

// answer sends one row, in which "" is NULL.
func (s *session) answer(tag string, fields []wire.Field, values ...string) {
	row := binary.BigEndian.AppendUint16(nil, uint16(len(values)))
	for _, v := range values {
		if v == "" {
			row = binary.BigEndian.AppendUint32(row, 1<<32-1)
		} else {
			row = append(binary.BigEndian.AppendUint32(row, uint32(len(v))), v...)
		}
	}
	out := append(wire.AppendHead(wire.AppendRowDescription(nil, fields), 'D', len(row)), row...)
	s.out.Write(wire.AppendCommandComplete(out, tag))
}
