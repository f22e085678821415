package drift

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/topology"
	"shardproxy/topology/fingerprint"
	"shardproxy/topology/inspect"
)

// The check compares every shard with the first shard of the map that answers, because statements are planned with that shard's schema.
// The check must be very cheap.
const (
	pause          = 100 * time.Millisecond // between two shards: each look is a connection, and some 0.1 ms a table on the shard
	lookAgainAfter = 5 * time.Minute        // between two checks of one shard: changes that bypass the proxies need not be found within seconds
	settled        = 10 * time.Second       // delay of the check after a schema change through a proxy
	burstMax       = time.Minute            // longest time for which further schema changes postpone the check
	confirmAfter   = 20 * time.Second       // before a second look: longer than a commit that lost its proxy waits for recovery
	lookTime       = 10 * time.Second       // for one look
	poll           = 5 * time.Second        // how often to test whether the schema or the map has changed
	referencesMax  = 3                      // shards that are tried as the one to compare with
	differencesMax = 100                    // differences kept for one shard: in an empty database, all objects are missing
)

// Finding is what this proxy knows of the schema of one shard.
type Finding struct {
	Shard       string
	Checked     time.Time                // when it was last looked at
	Err         error                    // why its schema is not known
	Differences []fingerprint.Difference // from the shard that statements are planned with; none: its schema is the same
}

// Config says with what a Checker works.
type Config struct {
	Service  *backend.Service
	Watch    *backend.Watch
	Snapshot func() *topology.Snapshot
	Mine     func(shard string) bool // reports whether this proxy is to look at a shard, and not a peer; nil: all
	Log      *slog.Logger
}

// Checker looks at the schema of one shard after the other.
type Checker struct {
	Config
	schedule schedule           // only Run uses this field and the next three
	sum      string             // checksum of the schema to compare with
	version  uint64             // of the schema when it was last looked at
	first    map[string]Finding // findings that wait for a second look to confirm them

	mu     sync.Mutex // guards shards
	shards map[string]Finding
}

// NewChecker makes a Checker that has looked at no shard yet.
func NewChecker(cfg Config) *Checker {
	return &Checker{Config: cfg, first: make(map[string]Finding), shards: make(map[string]Finding)}
}

// Findings gives what is known of the shards that this proxy looks after, by name. A difference counts when it was seen twice, some
// time apart: a change of the schema does not come to all shards at once.
func (c *Checker) Findings() []Finding {
	c.mu.Lock()
	list := slices.AppendSeq(make([]Finding, 0, len(c.shards)), maps.Values(c.shards))
	c.mu.Unlock()
	slices.SortFunc(list, func(a, b Finding) int { return cmp.Compare(a.Shard, b.Shard) })
	return list
}

// Run looks at shards until ctx ends. The schema of the map must be known.
func (c *Checker) Run(ctx context.Context) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-timer.C:
		}
		timer.Reset(c.step(ctx))
	}
}

// step looks at one shard, if one is due, and says how long to wait before the next step.
func (c *Checker) step(ctx context.Context) time.Duration {
	snap := c.Snapshot()
	if v := snap.Schema.Version; v != c.version { // also at the start
		c.version = v
		c.schedule.change(time.Now())
	}
	for ctx.Err() == nil {
		shard, again, newLap, wait := c.schedule.next(time.Now(), len(snap.Shards))
		if wait > 0 {
			return min(wait, poll)
		}
		if newLap {
			if c.Watch.InUse(snap.Shards[0].Name) {
				c.sum = ""
			}
			c.forget(snap)
		}
		id := topology.ShardID(shard)
		if again != "" {
			named, known := snap.ShardByName(again)
			if !known {
				continue
			}
			id = named
		}
		if name := snap.Shards[id].Name; c.Mine != nil && !c.Mine(name) {
			c.leave(name)
			continue
		}
		if !c.Watch.InUse(snap.Shards[id].Name) {
			continue // its server may be asleep
		}
		c.lookAfter(ctx, snap, id)
		return pause
	}
	return poll
}

// lookAfter looks at a shard and takes note of what it has found.
func (c *Checker) lookAfter(ctx context.Context, snap *topology.Snapshot, shard topology.ShardID) {
	limited, cancel := context.WithTimeout(ctx, lookTime)
	defer cancel()
	found := Finding{Shard: snap.Shards[shard].Name}
	found.Differences, found.Err = c.compareSchema(limited, snap, shard)
	if ctx.Err() != nil {
		return
	}
	found.Checked, found.Differences = time.Now(), found.Differences[:min(len(found.Differences), differencesMax)]
	was, counts := c.note(found)
	if counts {
		c.tell(was, found)
	}
}

// compareSchema compares the schema of a shard with that of the reference. It reads the whole schemas only if their checksums differ.
func (c *Checker) compareSchema(ctx context.Context, snap *topology.Snapshot, shard topology.ShardID) ([]fingerprint.Difference, error) {
	if c.sum == "" {
		if _, err := c.readReference(ctx, snap); err != nil {
			return nil, err
		}
	}
	var here *fingerprint.Fingerprint
	same := false
	err := c.Service.OnNode(ctx, c.Watch.Primary(&snap.Shards[shard]), func(query inspect.Query) error {
		sum, err := fingerprint.ReadSum(ctx, query)
		if same = sum == c.sum; err != nil || same {
			return err
		}
		here, err = fingerprint.Read(ctx, query, snap.Shards[shard].Name)
		return err
	})
	if err != nil || same {
		return nil, err
	}
	reference, err := c.readReference(ctx, snap) // read again: it may have changed meanwhile
	if err != nil {
		return nil, err
	}
	return fingerprint.Differences(reference, here), nil
}

// readReference reads the schema that the others are compared with.
func (c *Checker) readReference(ctx context.Context, snap *topology.Snapshot) (f *fingerprint.Fingerprint, err error) {
	var errs []error
	for i := range min(referencesMax, len(snap.Shards)) {
		shard := &snap.Shards[i]
		err := c.Service.OnNode(ctx, c.Watch.Primary(shard), func(query inspect.Query) (err error) {
			f, err = fingerprint.Read(ctx, query, shard.Name)
			return err
		})
		if err == nil {
			c.sum = f.Sum
			return f, nil
		}
		errs = append(errs, err)
	}
	return nil, fmt.Errorf("there is no schema to compare with: %w", errors.Join(errs...))
}

// note records a finding, and reports whether it counts. An unchanged or clean finding counts at once. A second look must confirm any other.
func (c *Checker) note(found Finding) (was Finding, counts bool) {
	c.mu.Lock()
	was = c.shards[found.Shard]
	c.mu.Unlock()
	first, seen := c.first[found.Shard]
	delete(c.first, found.Shard)
	switch well := found.Err == nil && len(found.Differences) == 0; {
	case well, found.Err != nil && was.Err != nil, found.Err == nil && slices.Equal(found.Differences, was.Differences):
	case seen && found.Err != nil && first.Err != nil:
	case seen && found.Err == nil && first.Err == nil && common(first.Differences, found.Differences) != nil:
		found.Differences = common(first.Differences, found.Differences)
	default:
		c.first[found.Shard] = found
		c.schedule.lookAgain(found.Shard, found.Checked)
		return was, false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.shards[found.Shard] = found
	return was, true
}

// common gives the differences that both looks have found.
func common(first, second []fingerprint.Difference) (both []fingerprint.Difference) {
	seen := make(map[fingerprint.Difference]bool, len(first))
	for _, f := range first {
		seen[f] = true
	}
	for _, s := range second {
		if seen[s] {
			both = append(both, s)
		}
	}
	return both
}

// leave forgets a shard that another proxy looks after now.
func (c *Checker) leave(shard string) {
	delete(c.first, shard)
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.shards, shard)
}

// forget forgets the shards that have left the map.
func (c *Checker) forget(snap *topology.Snapshot) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for shard := range c.shards {
		if _, ok := snap.ShardByName(shard); !ok {
			delete(c.shards, shard)
		}
	}
}

// tell logs how a finding differs from the one before. Expressions of the schema, which may hold literals, are not logged.
func (c *Checker) tell(was, is Finding) {
	log := c.Log.With("shard", is.Shard)
	well := func(d Finding) bool { return d.Err == nil && len(d.Differences) == 0 }
	switch {
	case is.Err != nil && was.Err == nil:
		log.Warn("the schema of a shard cannot be read", "error", is.Err)
	case len(is.Differences) > 0 && !slices.Equal(is.Differences, was.Differences):
		d := is.Differences[0]
		log.Warn("the schema of a shard differs from the one that statements are planned with: see shardctl doctor",
			"differences", len(is.Differences), "first", d.Kind+" "+d.Name)
	case well(is) && !well(was):
		log.Info("the schema of a shard is as it should be again")
	}
}
