package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/internal/sqlstate"
	"shardproxy/internal/timelimit"
	"shardproxy/operate/upgrade"
	"shardproxy/shard/fence"
	"shardproxy/topology"
)

const (
	prepareAgain  = time.Second     // pause after a failure that may pass
	progressEvery = 5 * time.Second // between two lines of the log about a step that takes long
	devMendTime   = time.Minute     // for a dev cluster that lacks nothing essential. Even a slow machine needs less
)

// prepareNew gives a new cluster its fences and global indexes. The proxies do that, and not shardctl init, because the service user must own what is
// installed. A cluster from before stays as it is.
func (s *service) prepareNew(ctx context.Context) error {
	if s.keeper == nil {
		return nil
	}
	wanted := false
	return s.untilPrepared(ctx, func() (err error) {
		if s.server.Snapshot().Schema.Prepared() {
			return nil
		}
		if !wanted && s.keeper.Trouble() == "" { // a cluster from before must start from its state file while the catalog is away
			wanted, err = s.keeper.Catalog().WantsPreparing(ctx)
		}
		if !wanted {
			return err
		}
		if use, err := s.earlierUse(ctx); err != nil {
			return err
		} else if use != "" { // a fence would lock out clients that write to the shards directly, and the feature level would lock out older proxies
			s.log.Warn("the cluster is in use, so it gets neither fences nor global indexes by itself: run shardctl fence install, then shardctl upgrade",
				"because", use)
			return nil
		}
		return s.install(ctx, true)
	})
}

// serveDev is serve for a dev cluster. It calls ready only when the shards have their fences and global indexes, and fails if it ends before that.
func serveDev(ctx context.Context, file string, ready func()) error {
	early := errors.New("stopped while starting")
	err := serve(ctx, file, nil, (*service).prepareDev, func() {
		early = nil
		ready()
	})
	return cmp.Or(err, early)
}

// prepareDev is prepareNew for a dev cluster. It also upgrades a folder of an older version, and adapts the fences to new rules.
func (s *service) prepareDev(ctx context.Context) error {
	if !s.server.Snapshot().Schema.Prepared() || s.server.Snapshot().Schema.UpgradeDue() {
		isNew := fences{s}.isNew(ctx, s.server.Snapshot())
		return s.untilPrepared(ctx, func() error { return s.install(ctx, isNew) })
	}
	limited, cancel := context.WithTimeout(ctx, timelimit.Of(devMendTime))
	defer cancel()
	if err := s.install(limited, false); err != nil && ctx.Err() == nil {
		s.log.Warn("the fences and global indexes could not be checked; shardctl doctor says more", "error", err)
	}
	return nil
}

// untilPrepared repeats prepare while it fails for a reason that may pass.
func (s *service) untilPrepared(ctx context.Context, prepare func() error) error {
	for {
		err := prepare()
		if err == nil {
			return nil
		}
		if mayPass(err) && ctx.Err() == nil {
			s.log.Warn("clients wait until the shards have their fences and global indexes", "error", err)
			if sleep.For(ctx, prepareAgain) == nil {
				continue
			}
		}
		return fmt.Errorf("the shards cannot get their fences and global indexes: %w; remove the cause and start again", err)
	}
}

// mayPass reports whether err is that of a server which is away or busy.
func mayPass(err error) bool {
	if code := sqlstate.Of(err); code != "" {
		return strings.Contains("08 40 53 57", code[:min(2, len(code))]) || code == "55P03" || code == "25006" // 25006: a replica, during a failover
	}
	return errors.As(err, new(net.Error)) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) ||
		errors.Is(err, fence.ErrBusy) || errors.Is(err, errCutover)
}

// earlierUse returns a sign that the cluster was in use before it was prepared, "" if there is none.
func (s *service) earlierUse(ctx context.Context) (string, error) {
	err := s.upgrader().Proxies.RefuseOlder(ctx)
	if older, ok := errors.AsType[*upgrade.OlderProxiesError](err); ok {
		return "older proxies run: " + strings.Join(older.Names, "; "), nil
	} else if err != nil {
		return "", err
	}
	for _, t := range s.server.Snapshot().Schema.Tables {
		if t.Kind != topology.Sharded {
			continue
		}
		if found, err := s.server.HasRows(ctx, t); found || err != nil {
			return "table " + t.String() + " has rows", err
		}
	}
	return "", nil
}

// install does what shardctl fence install and shardctl upgrade do. It goes on where an earlier call has failed, and several proxies may run it at once.
func (s *service) install(ctx context.Context, isNew bool) error {
	f, u := fences{s}, s.upgrader()
	u.New = isNew
	if f.isNew(ctx, s.server.Snapshot()) {
		u.LeaseTime = 0 // no proxy can have a lease yet
	}
	err := s.withProgress(ctx, "installing the fences", func() (failed error) {
		for _, r := range f.installAll(ctx) {
			for _, p := range r.Problems {
				s.log.Warn("a fence is not complete", "shard", r.Shard, "problem", p.String(), "hint", p.Hint)
			}
			failed = cmp.Or(failed, r.Err)
		}
		return failed
	})
	if err != nil {
		return err
	}
	return s.withProgress(ctx, "building the global indexes", func() error {
		results, err := u.Upgrade(ctx, false, func(step string) { s.log.Info("building the global indexes", "step", step) })
		for _, r := range results {
			if r.Err != nil {
				err = cmp.Or(err, fmt.Errorf("index %s: %w", r.Unique.Name, r.Err))
			} else if len(r.Problems) > 0 { // only a running proxy can remove the duplicates
				s.log.Warn("a unique index holds on each shard by itself; shardctl unique build says more",
					"index", r.Unique.Name, "duplicates", len(r.Problems))
			}
		}
		return cmp.Or(err, s.server.Schema.Reload(ctx))
	})
}

// withProgress runs a step, and logs its name periodically while it lasts.
func (s *service) withProgress(ctx context.Context, name string, step func() error) error {
	var logging sync.WaitGroup
	defer logging.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	began := time.Now()
	logging.Go(func() {
		for range sleep.Ticks(ctx, progressEvery) {
			s.log.Info("still "+name, "since", time.Since(began).Round(time.Second))
		}
	})
	return step()
}
