package entries

import (
	"context"

	"shardproxy/proxy/backend"
	"shardproxy/topology"
	"shardproxy/wire/loop"
)

// Request is the steps of one session for one shard. Their results and Err are valid once Done is closed.
type Request struct {
	Shard  *backend.Shard
	Epoch  topology.Epoch // the stamp of the session's map
	Steps  []*backend.Step
	Writes bool
	Task   *loop.Task // is woken with Done; may be nil

	Done chan struct{}
	Err  error // the steps may have taken effect all the same
}

// lineKey keeps look-ups apart from writes, which wait for the disk.
type lineKey struct {
	shard  *backend.Shard
	writes bool
}

// line exists while it has requests.
type line struct {
	task    *loop.Task
	waiting []*Request
}

const (
	// batchBytes bounds a batch, so that the kernel takes all of it before the proxy reads an answer. A step counts stepBytes beside its arguments.
	batchBytes = 32 << 10
	stepBytes  = 100
)

// Send queues a request.
func (s *Store) Send(r *Request) {
	r.Done = make(chan struct{})
	key := lineKey{r.Shard, r.Writes}
	s.mu.Lock()
	l, served := s.lines[key]
	if !served {
		l = new(line)
		l.task, s.lines[key] = s.cfg.Pools.Loop.NewTask(func() bool { s.serve(key, l); return false }), l
	}
	l.waiting = append(l.waiting, r)
	s.mu.Unlock()
	if !served {
		l.task.Wake()
	}
}

// serve runs batches until the line is empty.
func (s *Store) serve(key lineKey, l *line) {
	for batch := s.take(key, l); batch != nil; batch = s.take(key, l) {
		var steps []*backend.Step
		epoch := batch[0].Epoch
		for _, r := range batch {
			steps, epoch = append(steps, r.Steps...), min(epoch, r.Epoch)
		}
		err := s.on(s.life, key.shard, epoch, l.task, func(ctx context.Context, c *backend.Conn) error { return c.Batch(ctx, steps) })
		if err != nil {
			s.cfg.Log.Debug("sessions use their own connections for entries", "shard", key.shard.Name, "error", err)
		}
		for _, r := range batch {
			r.Err = err
			close(r.Done)
			r.Task.Wake()
		}
	}
}

// take returns the next batch. If no request waits, it ends the line.
func (s *Store) take(key lineKey, l *line) (batch []*Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(l.waiting) == 0 {
		delete(s.lines, key)
		return nil
	}
	n := 0
	for bytes := 0; n < len(l.waiting) && bytes < batchBytes; n++ {
		for _, step := range l.waiting[n].Steps {
			bytes += stepBytes
			for _, arg := range step.Args {
				bytes += len(arg)
			}
		}
	}
	batch, l.waiting = l.waiting[:n:n], l.waiting[n:]
	return batch
}
