package mover

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"golang.org/x/sync/errgroup"

	"shardproxy/internal/sleep"
	"shardproxy/internal/sqlstate"
	"shardproxy/topology"
	"shardproxy/wire/replication"
	"shardproxy/wire/wal"
)

const (
	// queueBytes is how much received data may wait for the target.
	queueBytes = 8 << 20
	// A stream without changes for the target stores its position after this time, or after this much WAL, so that the source can delete the WAL.
	idleFlush      = 10 * time.Second
	idleFlushBytes = 16 << 20
	// If an update finds no row on the target, the updates of that table are applied one by one for the next carefulBytes of the WAL.
	carefulBytes = 16 << 20
	// activePatience is how long a stream waits until an earlier one does not use the slot any more.
	activePatience = 10 * time.Second
)

// StreamOptions are the options of a stream. The zero value is a good choice.
type StreamOptions struct {
	// StopAt, if not 0, is the position at which the stream ends. It has then applied all transactions that committed before, and none
	// that committed later. There are two exceptions: a row that came into the ranges may have TOAST values from later (replace.go), and a row
	// that has given up a unique value later may be missing (taken.go).
	StopAt wal.LSN
}

// StreamStatus says how far a stream is. All positions are those of the source's WAL.
type StreamStatus struct {
	Received wal.LSN // up to here the source has sent everything
	Applied  wal.LSN // the target has all transactions that committed before
	Durable  wal.LSN // like Applied, and the position is stored on the target
	// Lag is the number of bytes between Received and Applied.
	Lag          int64
	Changes      int64 // rows written
	Skipped      int64 // rows of other ranges
	Transactions int64 // on the target
	Missed       int64 // updates that found no row, which were then inserted
	LeftOut      int64 // rows that were left out because they have given up a unique value on the source; their next change inserts them (taken.go)
	// Doubtful is the number of rows that may have values from after Applied, until the stream comes to their last change (replace.go). When
	// nobody writes to the source any more and everything is applied, all values are right.
	Doubtful int64
}

// Stream applies on the target what is written on the source. While it runs, any goroutine may call its other methods.
type Stream struct {
	mover   *Mover
	options StreamOptions

	received, applied, durable                                atomic.Uint64
	changes, skipped, transactions, misses, leftOut, doubtful atomic.Int64

	watch watch

	// By table: up to which position updates are applied one by one (careful), and changes behind savepoints (apart). Only Run uses them.
	careful, apart map[int]wal.LSN
	released       stall // the last stall for which the outdated copies were released (release.go). Only Run uses it

	mu       sync.Mutex
	progress chan struct{} // closed and replaced when applied has grown or the stream has ended
	ended    error         // why the last Run ended; nil while it runs and before the first
}

// NewStream makes a stream; Run starts it.
func (m *Mover) NewStream(options StreamOptions) *Stream {
	return &Stream{mover: m, options: options, progress: make(chan struct{}), careful: map[int]wal.LSN{}, apart: map[int]wal.LSN{}}
}

// Status returns the present status. It may be called at any time.
func (s *Stream) Status() StreamStatus {
	st := StreamStatus{
		Received: wal.LSN(s.received.Load()), Applied: wal.LSN(s.applied.Load()), Durable: wal.LSN(s.durable.Load()),
		Changes: s.changes.Load(), Skipped: s.skipped.Load(), Transactions: s.transactions.Load(),
		Missed: s.misses.Load(), LeftOut: s.leftOut.Load(), Doubtful: s.doubtful.Load(),
	}
	st.Lag = max(0, int64(st.Received)-int64(st.Applied))
	return st
}

// Applied returns the position before which all transactions are applied.
func (s *Stream) Applied() wal.LSN { return wal.LSN(s.applied.Load()) }

// Run runs the stream until ctx ends or there is an error. It begins at the position that the target has stored. After an error that is not
// Permanent, it may be called again. It returns nil when StopAt is reached.
func (s *Stream) Run(ctx context.Context) error {
	s.begin()
	began := time.Now()
	var err error
	for again := true; again; {
		err = s.run(ctx, s.apply)
		if released, failed := s.releaseFor(ctx, err); released {
			continue
		} else if failed != nil {
			err = failed
		}
		var missed errMissed
		var met errUniqueConflict
		var taken ErrTaken
		switch {
		case errors.As(err, &missed):
			// Later changes may depend on that update, and were sent already. So the transaction is rolled back. From its beginning on, the
			// updates of that table are applied one by one.
			s.misses.Add(1)
			s.careful[missed.table] = missed.lsn + carefulBytes
		case errors.As(err, &met):
			s.apart[met.table] = met.lsn + carefulBytes
		case errors.As(err, &taken) && time.Since(began) < takenPatience:
			again = sleep.For(ctx, takenPause) == nil
		default:
			again = false
		}
	}
	if errors.Is(err, errStopped) {
		err = nil
	}
	if sqlstate.Of(err) == "23503" {
		err = fmt.Errorf("a foreign key of the target that is not DEFERRABLE is checked row by row: %w; %w", errNeedsReplica, err)
	}
	s.end(err)
	return err
}

// releaseFor releases the outdated copies if err says that the stream waits for a unique value, unless it has done so at this position already.
func (s *Stream) releaseFor(ctx context.Context, err error) (released bool, _ error) {
	var taken ErrTaken
	if !errors.As(err, &taken) {
		return false, nil
	}
	now := stall{durable: wal.LSN(s.durable.Load()), at: taken.at}
	if now == s.released {
		return false, nil
	}
	err = s.run(ctx, func(ctx context.Context, in *queue, a *applier, _ *replication.Client) error {
		return a.release(ctx, in, now.at)
	})
	if !errors.Is(err, errReleased) {
		return false, err
	}
	s.released = now
	return true, nil
}

// consumer takes the changes of one run from the queue.
type consumer func(ctx context.Context, in *queue, a *applier, rep *replication.Client) error

func (s *Stream) begin() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ended = nil
}

func (s *Stream) end(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ended = err; err == nil {
		s.ended = errStopped
	}
	close(s.progress)
	s.progress = make(chan struct{})
}

func (s *Stream) run(ctx context.Context, consume consumer) error {
	m := s.mover
	target, replica, err := m.writer(ctx, Target)
	if err != nil {
		return err
	}
	defer closeSession(target.PgConn())
	if err := m.claim(ctx, target); err != nil {
		return err
	}
	source, err := m.connect(ctx, Source)
	if err != nil {
		return err
	}
	defer source.Close(context.WithoutCancel(ctx))
	p, err := m.readProgress(ctx, target)
	if err == nil && !p.copied {
		err = ErrNotPrepared
	}
	if err != nil {
		return err
	}
	if err := m.takeSlot(ctx, source, p.lsn); err != nil {
		return err
	}
	// From here on only the watch uses this connection.
	now, err := s.watch.open(ctx, m, source, p.shape)
	if err != nil {
		return err
	}
	defer s.watch.close()
	a := &applier{mover: m, conn: target, replica: replica, shape: now, durable: p.lsn, fetch: &fetcher{mover: m}}
	a.careful = func(c *change) bool { return c.lsn <= max(s.careful[c.table.index], s.apart[c.table.index]) }
	a.apart = func(c *change) bool { return c.lsn <= s.apart[c.table.index] }
	a.leftOut = func() { s.leftOut.Add(1) }
	defer a.fetch.close()
	if err := a.loadDoubtful(ctx); err != nil {
		return err
	}
	s.doubtful.Store(int64(len(a.doubtful)))
	tables, err := trackAll(now)
	if err != nil {
		return err
	}
	a.source = tables
	if a.tables, err = m.onTarget(ctx, target, tables); err != nil {
		return err
	}
	found := &parentKeys{fetch: &fetcher{mover: m}, known: map[string]topology.KeyHash{}}
	defer found.fetch.close()
	for _, k := range tables {
		k.parentKeys = found
	}
	rep, conn, err := m.startReplication(ctx, p.lsn)
	if err != nil {
		return err
	}
	defer hangUp(conn)
	s.applied.Store(uint64(p.lsn))
	s.durable.Store(uint64(p.lsn))
	out := newQueue(queueBytes)
	r := &receiver{
		mover: m, tables: tables, shape: now, relations: map[uint32]*relation{}, resolve: m.resolver(now),
		out: out, skipped: &s.skipped, parentKeys: found, stopAt: s.options.StopAt,
	}
	return s.pump(ctx, rep, conn, r, a, consume)
}

// closeSession ends a session without waiting for a server that does not answer.
func closeSession(conn *pgconn.PgConn) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = conn.Close(ctx)
}

// pump runs the three goroutines of a stream. When one of them ends, it ends the others.
func (s *Stream) pump(ctx context.Context, rep *replication.Client, conn net.Conn, r *receiver, a *applier, consume consumer) error {
	g, ctx := errgroup.WithContext(ctx)
	defer context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })()
	g.Go(func() error { return s.report(ctx, rep) })
	g.Go(func() error {
		err := s.receive(ctx, rep, r)
		r.out.close(err) // changes that were received before are still applied
		if errors.Is(err, errStopped) {
			return nil
		}
		return err
	})
	g.Go(func() error {
		a.start(ctx)
		return consume(ctx, r.out, a, rep)
	})
	return g.Wait()
}

// apply takes changes from the queue to the target until the stream ends.
func (s *Stream) apply(ctx context.Context, in *queue, a *applier, rep *replication.Client) error {
	flushed := time.Now()
	var buffer []change
	for {
		list, err := in.take(ctx, buffer)
		if err != nil {
			return err
		}
		for i := range list {
			c := &list[i]
			switch {
			case c.kind < commitAt:
				err = a.apply(ctx, c)
				s.changes.Add(1)
			case a.inTransaction:
				// The next change may also be a position, between two transactions of the source that share one transaction on the target.
				last := i == len(list)-1 && in.empty()
				if last || a.changes >= batchChanges || a.bytes >= batchBytes {
					err = s.commit(ctx, a, c.lsn, rep)
					flushed = time.Now()
				}
			default:
				s.advance(c.lsn)
				if c.lsn > a.durable && (time.Since(flushed) >= idleFlush || c.lsn-a.durable >= idleFlushBytes) {
					err = s.commit(ctx, a, c.lsn, rep)
					flushed = time.Now()
				}
			}
			if err != nil {
				return err
			}
		}
		clear(list)
		buffer = list
	}
}

func (s *Stream) commit(ctx context.Context, a *applier, lsn wal.LSN, rep *replication.Client) error {
	if err := a.commit(ctx, max(lsn, a.durable)); err != nil {
		return err
	}
	s.transactions.Add(1)
	s.doubtful.Store(int64(len(a.doubtful)))
	s.durable.Store(uint64(a.durable))
	s.advance(a.durable)
	rep.ReportSoon()
	return nil
}

func (s *Stream) advance(lsn wal.LSN) {
	if uint64(lsn) <= s.applied.Load() {
		return
	}
	s.applied.Store(uint64(lsn))
	s.mu.Lock()
	defer s.mu.Unlock()
	close(s.progress)
	s.progress = make(chan struct{})
}

// onTarget returns the tables with the types and operators of the target.
func (m *Mover) onTarget(ctx context.Context, target *pgx.Conn, tables []*tracked) ([]*tracked, error) {
	there, err := m.readShape(ctx, target)
	if err != nil {
		return nil, fmt.Errorf("target: %w", err)
	}
	var list []*tracked
	for _, k := range tables {
		t := there.byName(k.TableName)
		if t == nil {
			return nil, ErrSchemaChanged{k.TableName, "it is gone from the target"}
		}
		if what := differentColumns(k.table, t); what != "" {
			return nil, ErrSchemaChanged{k.TableName, "on the target, " + what}
		}
		list = append(list, k.onTarget(t))
	}
	return list, nil
}

// takeSlot checks that the slot exists and is not ahead of the target. It ends an earlier stream that still uses the slot.
func (m *Mover) takeSlot(ctx context.Context, source *pgx.Conn, lsn wal.LSN) error {
	ctx, cancel := context.WithTimeoutCause(ctx, activePatience, fmt.Errorf("replication slot %s stays active", m.name))
	defer cancel()
	const look = `SELECT active, coalesce(confirmed_flush_lsn, '0/0') > $2::text::pg_lsn, coalesce(wal_status, '') = 'lost', database = current_database()
		FROM pg_replication_slots WHERE slot_name = $1`
	for {
		var active, ahead, lost, here bool
		switch err := source.QueryRow(ctx, look, m.name, lsn.String()).Scan(&active, &ahead, &lost, &here); {
		case errors.Is(err, pgx.ErrNoRows):
			return ErrSlotLost
		case err != nil:
			return ended(ctx, err)
		case lost || !here:
			return ErrSlotLost
		case !active && ahead:
			return ErrSlotAhead
		case !active:
			return nil
		}
		if err := m.endSender(ctx, source); err != nil {
			return fmt.Errorf("ending an earlier stream of %s: %w", m.name, ended(ctx, err))
		}
		if sleep.For(ctx, 20*time.Millisecond) != nil {
			return context.Cause(ctx)
		}
	}
}
