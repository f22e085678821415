package replay

import (
	"cmp"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"reflect"
	"sync"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/internal/timelimit"
	"shardproxy/internal/waves"
	"shardproxy/proxy/backend"
	"shardproxy/topology"
	"shardproxy/wire"
)

const (
	idleEvery    = 5 * time.Second // how often a proxy of a large cluster asks for entries that no peer has announced
	pendingEvery = time.Second     // the same while shards lack entries, and how often a rollout stores its Progress

	// rolloutLock ("shardrol" in ASCII) ends with the connection, also if its proxy hangs. It only saves work:
	// the position of a shard keeps an entry from running twice.
	rolloutLock = "SET idle_session_timeout = '1min'; SELECT pg_catalog.pg_try_advisory_lock(8316003855879729004)"
)

// Run follows the journal, and applies its entries, until ctx ends.
func (j *Journal) Run(ctx context.Context) error {
	var work sync.WaitGroup
	defer work.Wait()
	work.Go(func() { j.follow(ctx) })
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case shard := <-j.wanted:
			work.Go(func() { j.attempt(ctx, shard) })
		}
	}
}

// due reports whether a rollout has work.
func (s *State) due() bool { return s.Done < s.Head || s.Retries != s.Retried }

func (j *Journal) follow(ctx context.Context) {
	var err error
	for {
		pause := idleEvery
		if j.State().due() {
			pause = pendingEvery
		}
		select {
		case <-ctx.Done():
			return
		case <-j.news:
		case <-time.After(pause):
			if err == nil && !j.State().due() && (!j.InUse() || !j.Watch.InUse(j.Snapshot().Shards[0].Name)) {
				continue
			}
		}
		if err = j.Refresh(ctx); err == nil && j.State().due() {
			first := &j.Snapshot().Shards[0]
			err = j.on(ctx, j.Role(), first, func(c *backend.Conn) error { return j.rollOut(ctx, c, first.Name) })
		}
		if err != nil && ctx.Err() == nil {
			j.Log.Debug("following the journal of schema changes", "error", err)
		}
	}
}

// rollOut passes over the shards again and again until all have all entries, unless another proxy does so. first is a connection to the first shard, which has
// this name. The rollout ends when that shard is removed.
func (j *Journal) rollOut(ctx context.Context, first *backend.Conn, name string) error {
	if rows, err := first.Rows(ctx, rolloutLock); err != nil || rows[0][0] != "t" {
		return err
	}
	var passing sync.WaitGroup
	defer passing.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	passed, again := make(chan struct{}, 1), make(chan struct{}, 1)
	passing.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-again:
				j.pass(ctx)
				sleep.Wake(passed)
			}
		}
	})
	for passes := true; j.Snapshot().Shards[0].Name == name; {
		if err := j.store(ctx, first); err != nil || !j.State().due() {
			return err
		}
		if passes {
			sleep.Wake(again)
		}
		passes = true
		select {
		case <-ctx.Done():
		case <-j.news:
		case <-time.After(pendingEvery):
		case <-passed:
			passes = false
		}
	}
	return nil
}

// lacking returns the shards that are not known to have all entries. A shard that joins gets its schema by other means.
func (j *Journal) lacking(state *State) (list []*topology.Shard) {
	snap := j.Snapshot()
	for i := range snap.Shards {
		if s := j.standingOf(&snap.Shards[i]); (!s.asked || s.position < state.Head) && snap.Shards[i].State != topology.ShardJoining {
			list = append(list, &snap.Shards[i])
		}
	}
	return list
}

func (j *Journal) pass(ctx context.Context) {
	_ = waves.Each(ctx, j.Width(), j.lacking(j.State()), j.server, func(ctx context.Context, shard *topology.Shard) error {
		if !j.State().Paused {
			j.attempt(ctx, shard)
		}
		return nil
	})
}

// store reads the state, and stores the Progress.
func (j *Journal) store(ctx context.Context, first *backend.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, timelimit.Of(idleEvery)) // a primary that hangs may have been replaced
	defer cancel()
	if err := j.Read(ctx, first); err != nil {
		return err
	}
	state := j.State()
	p := j.progress(state)
	if reflect.DeepEqual(p, state.Progress) {
		return nil
	}
	text, err := json.Marshal(p)
	if err == nil {
		_, err = first.Rows(ctx, "UPDATE shardproxy.journal_rollout SET progress = pg_catalog.decode($1, 'hex')", hex.EncodeToString(text))
	}
	return cmp.Or(err, j.Read(ctx, first))
}

func (j *Journal) progress(state *State) Progress {
	p := Progress{Done: state.Head, Required: state.Head, Retries: state.Retried}
	for _, shard := range j.lacking(state) {
		s := j.standingOf(shard)
		if !s.asked {
			p.Retries = state.Retries
		}
		if s.position >= state.Head {
			continue
		}
		if p.Behind == nil {
			p.Behind, p.Troubles = make(map[int64]int), make(map[int64]string)
		}
		next, away := s.position+1, errors.Is(s.trouble, ErrAway)
		p.Behind[next]++
		if p.Done = min(p.Done, s.position); !away {
			p.Required = max(state.Required, min(p.Required, s.position))
		}
		if s.trouble != nil && (!away || p.Troubles[next] == "") {
			p.Troubles[next] = s.trouble.Error()
		}
	}
	if len(p.Troubles) == 0 {
		p.Troubles = nil // as it is read
	}
	return p
}

// Lacking returns how many shards lack an entry, and why one of them does; "" if it only waits for its turn.
func (s *State) Lacking(entry int64) (shards int, why string) {
	for next := s.Done + 1; next <= entry; next++ {
		shards, why = shards+s.Behind[next], cmp.Or(s.Troubles[next], why)
	}
	return shards, why
}

// ErrLost says that a failover of the first shard has lost an entry.
var ErrLost error = wire.Errorf(wire.CodeTransactionUnknown, "the first shard has lost this schema change after its commit").
	WithHint("shardctl schema diff shows the shards that have it.")

// Await waits until all shards that answer have a committed entry.
func (j *Journal) Await(ctx context.Context, e *Entry) error {
	for j.Refresh(ctx) != nil { // a State from before the commit lacks the entry, too
		if sleep.For(ctx, pendingEvery) != nil {
			return context.Cause(ctx)
		}
	}
	for j.Changed(); ; {
		switch now := j.State(); {
		case now.lacks(e.Number, e.Stamp()):
			return ErrLost
		case now.Required >= e.Number:
			return nil
		case sleep.For(ctx, lookEvery) != nil:
			return context.Cause(ctx)
		}
	}
}
