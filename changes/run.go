package changes

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"shardproxy/changes/slots"
	"shardproxy/internal/sleep"
	"shardproxy/proxy/backend"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
	"shardproxy/wire"
	"shardproxy/wire/replication"
	"shardproxy/wire/wal"
)

const (
	budgetAll   = 16 << 20  // bytes of transactions that wait in one stream, and so about its memory
	budgetLeast = 256 << 10 // for each shard
	endTime     = 10 * time.Second
)

// errDone says that the consumer has ended the stream.
var errDone = errors.New("the consumer has ended the stream")

// run is one START_REPLICATION. Its goroutine takes transactions from the sources, and writes them to the consumer.
type run struct {
	*session
	command  *command
	consumer consumer
	opened   []*source
	arrived  func(*transaction) // is called for each transaction that comes into a queue; may be nil

	wake     chan struct{}
	listened chan error // the result of consumer.listen; nil before the stream begins
	workers  sync.WaitGroup
}

// start answers START_REPLICATION.
func (s *session) start(ctx context.Context, c *command) error {
	if slices.ContainsFunc(s.links, func(l *link) bool { return l.spent }) {
		s.close(ctx)
		s.links, s.temporary = nil, nil
		if err := s.open(ctx); err != nil {
			return fatal(err)
		}
	}
	r := &run{session: s, command: c, wake: make(chan struct{}, 1), consumer: consumer{out: s.out, taken: s.Taken, relations: make(map[uint32][]byte)}}
	stream := r.single
	if s.Shard == "" {
		stream = r.merged
	}
	working, stop := context.WithCancel(ctx)
	defer stop()
	err := safely(s.cluster, func() error { return stream(ctx, working) })
	goesOn := err == errDone || r.listened == nil
	if !goesOn {
		stop()
	}
	ended := r.end(goesOn)
	switch {
	case r.listened == nil && ended == nil && !errors.As(err, new(*linkError)):
		return clientError(err)
	case err == errDone && ended == nil:
		s.out.Write(wire.AppendCommandComplete(wire.AppendCommandComplete(wire.AppendEmpty(nil, 'c'), "COPY 0"), startSlot))
		return nil
	case err == errDone:
		return ended
	}
	return fatal(err)
}

// fatal wraps an error, so that the session ends with it: see session.execute.
func fatal(err error) error { return errors.Join(err) }

// slotState returns the position that a replication slot has confirmed. usable is false if it is missing, or if the shard has deleted its WAL.
func slotState(rows [][]string) (confirmed wal.LSN, usable bool) {
	if len(rows) == 0 {
		return 0, false
	}
	confirmed, err := wal.ParseLSN(rows[0][0])
	return confirmed, err == nil
}

// slotSQL is the query for slotState.
func slotSQL(slot string) string {
	return "SELECT confirmed_flush_lsn FROM pg_catalog.pg_replication_slots WHERE slot_name = " + topology.Literal(slot) +
		" AND plugin = 'pgoutput' AND database = pg_catalog.current_database() AND wal_status IS DISTINCT FROM 'lost'"
}

// open starts the stream of a shard. working ends what its goroutines ask of the shards.
func (r *run) open(working context.Context, l *link, start slots.Start, from wal.LSN) (*source, error) {
	client, err := l.start(replication.StartSQL(r.slotOn(l, r.command.slot), from, r.command.options))
	if err != nil {
		return nil, err
	}
	s := &source{
		link: l, client: client, start: start, budget: max(budgetLeast, budgetAll/int64(len(r.links))), reached: from,
		room: make(chan struct{}, 1), ending: make(chan struct{}),
	}
	d := &decoder{source: s, tables: newTables(r.cluster, l, r.Shard == ""), messages: isOn(r.command.options["messages"])}
	r.workers.Go(func() { s.receive(working, d, r.wake) })
	r.workers.Go(func() { s.report(r.cluster) })
	r.opened = append(r.opened, s)
	return s, nil
}

// begin tells the consumer that the stream begins, and its position in the same packet: a subscription must not act on an older one.
// heard is called by another goroutine whenever the consumer has reported.
func (r *run) begin(position wal.LSN, heard func()) error {
	r.consumer.buffer, r.consumer.position = append(wire.AppendHead(nil, 'W', 3), 0, 0, 0), position
	listened := make(chan error, 1)
	r.listened, r.consumer.askedAt = listened, time.Now()
	r.consumer.silence = time.AfterFunc(silenceMax, func() {
		r.cluster.Config.Log.Warn("a consumer of changes is silent, and is disconnected", "slot", r.command.slot)
		_ = r.in.Conn().Close()
	})
	r.workers.Go(func() {
		listened <- r.consumer.listen(r.in, func() {
			heard()
			sleep.Wake(r.wake)
		})
		sleep.Wake(r.wake)
	})
	return r.consumer.flush()
}

// end ends the streams of the shards, after a last report.
// If the session goes on, its links must be ready for the next command; the error says that one is not.
func (r *run) end(goesOn bool) (err error) {
	patience := endTime
	if !goesOn {
		patience = backend.Farewell
		_ = r.in.Conn().SetReadDeadline(time.Unix(1, 0))
	}
	for _, s := range r.opened {
		_ = s.Conn.SetDeadline(time.Now().Add(patience))
		close(s.ending)
	}
	if r.workers.Wait(); r.consumer.silence != nil {
		r.consumer.silence.Stop()
	}
	for _, s := range r.opened {
		_ = s.Conn.SetDeadline(time.Time{})
		if _, failed := s.collect(); err == nil && !s.gone {
			err = failed
		}
		for len(s.queue) > 0 {
			s.pop()
		}
	}
	return err
}

// collect fills the queues. Its error ends the stream.
func (r *run) collect(ctx context.Context) error {
	select {
	case err := <-r.listened:
		if err == nil {
			return errDone
		}
		return err
	default:
	}
	for _, s := range r.opened {
		arrived, err := s.collect()
		if r.arrived != nil {
			for _, t := range arrived {
				r.arrived(t)
			}
		}
		if err == nil || s.gone {
			continue
		}
		if _, there := r.cluster.Snapshot().ShardByName(s.shard.Name); there || r.Shard != "" {
			return err
		}
		s.gone = true
	}
	return ctx.Err()
}

// wait flushes, waits for news or for the time most, and collects.
func (r *run) wait(ctx context.Context, most time.Duration) error {
	if err := r.consumer.flush(); err != nil {
		return err
	}
	timer := time.NewTimer(most)
	defer timer.Stop()
	select {
	case <-r.wake:
	case <-timer.C:
	case <-ctx.Done():
	}
	return r.collect(ctx)
}

// rest waits for the whole time d, even if transactions arrive, and meanwhile answers the consumer.
func (r *run) rest(ctx context.Context, d time.Duration) (err error) {
	for until := time.Now().Add(d); err == nil && time.Now().Before(until); {
		err = r.wait(ctx, time.Until(until))
	}
	return err
}

// prepared returns the names of the prepared transactions of proxies on a shard.
func prepared(ctx context.Context, shard inspect.Query) (gids []string, err error) {
	rows, err := shard(ctx, "SELECT gid FROM pg_catalog.pg_prepared_xacts WHERE database = pg_catalog.current_database() AND gid LIKE 'shardproxy:%'")
	for _, row := range rows {
		gids = append(gids, row[0])
	}
	return gids, err
}
