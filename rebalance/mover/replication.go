package mover

import (
	"context"
	"fmt"
	"net"
	"time"

	"shardproxy/wire"
	"shardproxy/wire/replication"
	"shardproxy/wire/wal"
)

// startReplication begins the stream of the move's slot at lsn. The caller closes the connection.
func (m *Mover) startReplication(ctx context.Context, lsn wal.LSN) (*replication.Client, net.Conn, error) {
	session, err := m.replicate(ctx, Source)
	if err != nil {
		return nil, nil, err
	}
	conn := session.Conn()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	var client *replication.Client
	if err = session.SyncConn(ctx); err == nil { // from here on, pgconn must not read
		_, err = session.Hijack()
	}
	if err == nil {
		client, err = replication.Start(wire.NewStream(conn),
			replication.StartSQL(m.name, lsn, map[string]string{"proto_version": "1", "publication_names": m.name}))
	}
	if err != nil {
		_ = conn.Close()
		return nil, nil, fmt.Errorf("starting the stream of %s: %w", m.name, ended(ctx, err))
	}
	return client, conn, nil
}

// receive gives the source's messages to r, until r fails or the stream ends.
func (s *Stream) receive(ctx context.Context, client *replication.Client, r *receiver) error {
	for {
		m, err := client.Receive()
		if err != nil {
			return ended(ctx, fmt.Errorf("receiving from the source: %w", err))
		}
		s.received.Store(max(s.received.Load(), uint64(m.End)))
		if m.Data != nil {
			err = r.message(ctx, m.Data)
		} else {
			err = r.idle(ctx, m.End)
		}
		if err != nil {
			return err
		}
	}
}

// report reports the positions to the source until ctx ends. Only a position that is durable on the target counts as flushed.
func (s *Stream) report(ctx context.Context, client *replication.Client) error {
	client.ReportSoon()
	err := client.Report(ctx.Done(), func(bool) replication.Status {
		durable := wal.LSN(s.durable.Load())
		return replication.Status{Written: max(wal.LSN(s.received.Load()), durable), Flushed: durable, Applied: max(wal.LSN(s.applied.Load()), durable)}
	})
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return fmt.Errorf("reporting to the source: %w", err)
}

// hangUp ends the session of a stream. Without Terminate, the source would log an unexpected end.
func hangUp(conn net.Conn) {
	_ = conn.SetWriteDeadline(time.Now().Add(time.Second))
	_, _ = conn.Write(wire.AppendEmpty(nil, 'X')) // if this fails, the source notices the closed connection
	_ = conn.Close()
}
