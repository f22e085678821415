package replay

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"shardproxy/internal/sqlstate"
	"shardproxy/internal/timelimit"
	"shardproxy/internal/waves"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/transaction"
	"shardproxy/topology"
	"shardproxy/wire"
)

// lockTime ends a wait for a lock, unless the session has a lock_timeout. Clients of the shards before may be waiting meanwhile.
const lockTime = 30 * time.Second

// Parts are the parts of an open transaction on its absent shards.
type Parts struct {
	Journal *Journal
	Absent  []*topology.Shard
	Role    string
	Epoch   topology.Epoch
	Steps   []*transaction.Step
	Found   string // the expression for the row versions that a step which counts has found

	Done    atomic.Int64 // shards that the current call has finished
	Counted atomic.Int64 // by Prepare: see transaction.Step.Counts

	mu       sync.Mutex // guards prepared
	prepared []*topology.Shard
}

// each calls then on each shard, in a transaction that has run the steps.
func (p *Parts) each(ctx context.Context, then func(ctx context.Context, c *backend.Conn, shard *topology.Shard) error) error {
	s := p.Journal.Shards
	p.Done.Store(0)
	steps := append([]*transaction.Step{transaction.Run(beginSQL(p.Epoch) + fmt.Sprintf("SET LOCAL lock_timeout = %d; SET LOCAL application_name = '%s'",
		timelimit.Of(lockTime).Milliseconds(), transaction.WavesApplication))}, p.Steps...)
	return waves.Each(ctx, s.Width(), p.Absent, s.server, func(ctx context.Context, shard *topology.Shard) error {
		defer p.Done.Add(1)
		if err := s.Watch.KeptOut(shard); err != nil {
			return err
		}
		if err := p.Journal.CatchUp(ctx, shard, p.Journal.State().Head, timelimit.Of(lockTime)); err != nil {
			return err
		}
		return s.on(ctx, p.Role, shard, func(c *backend.Conn) error {
			counted, err := run(ctx, c, shard.Name, "", steps)
			if p.Counted.Add(counted); err != nil {
				return err
			}
			return then(ctx, c, shard)
		})
	})
}

// Rehearsal says on which shards some further steps fail.
type Rehearsal struct {
	Rows     map[string]int64  // by the name of such a shard: see transaction.Step.Counts
	Versions map[string]string // likewise: the value of Parts.Found
	Reports  bool              // one of them has something to report to the proxy
	Err      error             // one of their errors, other than transaction.ErrDiffers
}

// Rehearse runs further steps on each shard, and rolls back. It stops early when these have failed on more than most shards.
func (p *Parts) Rehearse(ctx context.Context, most int, further ...*transaction.Step) (Rehearsal, error) {
	r, enough := Rehearsal{Rows: make(map[string]int64), Versions: make(map[string]string)}, errors.New("enough")
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	err := p.each(ctx, func(ctx context.Context, c *backend.Conn, shard *topology.Shard) error {
		counted, failed := run(ctx, c, shard.Name, "", further)
		end, aborted := "ROLLBACK", c.Status != 'T'
		if counted > 0 && !aborted {
			end = "SELECT " + p.Found + "; ROLLBACK"
		}
		versions, err := c.Rows(ctx, end)
		if err != nil || failed == nil {
			return err
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		if len(versions) > 0 {
			r.Versions[shard.Name] = versions[0][0]
		}
		if r.Rows[shard.Name] = counted; !errors.Is(failed, transaction.ErrDiffers) {
			r.Err = failed
		} else if aborted {
			r.Reports = true
		}
		if len(r.Rows) > most {
			stop(enough)
		}
		return nil
	})
	if errors.Is(err, enough) {
		err = nil
	}
	return r, err
}

// Prepare has each shard run the steps, and then the SQL that prepares its part. End must follow, also after an error.
func (p *Parts) Prepare(ctx context.Context, sql func(shard string) string) error {
	return p.each(ctx, func(ctx context.Context, c *backend.Conn, shard *topology.Shard) error {
		if _, err := c.Rows(ctx, "SET CONSTRAINTS ALL IMMEDIATE; RESET SESSION AUTHORIZATION; RESET ROLE"); err != nil {
			return err
		}
		p.mu.Lock()
		p.prepared = append(p.prepared, shard)
		p.mu.Unlock()
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timelimit.Of(backend.ServiceTime)) // End must not overtake it
		defer cancel()
		_, err := c.Rows(ctx, sql(shard.Name))
		return err
	})
}

// End runs COMMIT PREPARED or ROLLBACK PREPARED on the shards that may have a part. It leaves a failure to transaction.Recovery.
func (p *Parts) End(sql func(shard string) string) {
	s := p.Journal.Shards
	p.Done.Store(0)
	_ = waves.Each(context.Background(), s.Width(), p.prepared, s.server, func(ctx context.Context, shard *topology.Shard) error {
		defer p.Done.Add(1)
		ctx, cancel := context.WithTimeout(ctx, timelimit.Of(backend.ServiceTime))
		defer cancel()
		err := s.on(ctx, p.Role, shard, func(c *backend.Conn) error {
			_, err := c.Rows(ctx, sql(shard.Name))
			return err
		})
		if s.Recovery.Committed(shard.Name); err != nil && !sqlstate.Is(err, wire.CodeUndefinedObject) {
			s.Recovery.LeaveOver(shard.Name, sql(shard.Name), p.Role)
			s.Log.Warn("the end of a prepared transaction is left over", "error", err)
		}
		return nil
	})
}
