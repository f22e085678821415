package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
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
	prepareAgain   = time.Second           // pause after a failure that may pass
	surveyPause    = 50 * time.Millisecond // for each shard, between two surveys of a proxy that waits for the operator
	surveyPauseMax = 10 * time.Second      // for all shards: clients wait that long after an obstacle has gone
	levelAgain     = 50 * time.Millisecond // between two looks at the schema in force, which ask no server
	progressEvery  = 5 * time.Second       // between two lines of the log about a step that takes long
	devMendTime    = time.Minute           // for a dev cluster that lacks nothing essential. Even a slow machine needs less
)

// prepare returns when this program can serve the cluster. It upgrades a cluster of too low a level where that is safe, and else waits for shardctl upgrade.
// A new cluster takes the same way: shardctl init cannot prepare it, because the service user must own what is installed.
func (s *service) prepare(ctx context.Context) error {
	defer s.server.Level.SetObstacle("")
	for s.server.Snapshot().UpgradeDue() {
		if s.elder == nil {
			tellSystemd("READY=1") // the console works, and systemd must not end a long upgrade
		}
		u, obstacle := s.upgrader(), ""
		err := s.untilPrepared(ctx, func() (err error) {
			obstacle, err = s.upgradeIfSafe(ctx, u)
			return err
		})
		switch {
		case err != nil && (u.New || s.elder != nil || ctx.Err() != nil):
			return err
		case err != nil: // the operator may need the console to remove the cause
			s.noteObstacle(err.Error())
			return s.awaitUpgrade(ctx)
		case obstacle != "" && s.elder != nil:
			return fmt.Errorf("the cluster needs shardctl upgrade, so this version cannot take over from a running process: %s", obstacle)
		case obstacle != "":
			s.noteObstacle(obstacle)
			limited, cancel := context.WithTimeout(ctx, surveyInterval(len(s.server.Snapshot().Shards)))
			_ = s.awaitUpgrade(limited) // the loop asks again
			cancel()
		}
	}
	return nil
}

// surveyInterval returns the pause between two surveys, each of which connects to all shards.
func surveyInterval(shards int) time.Duration {
	return min(max(prepareAgain, surveyPause*time.Duration(shards)), surveyPauseMax)
}

// noteObstacle tells the log, /readyz and clients that the proxy waits for the operator.
func (s *service) noteObstacle(why string) {
	if why != s.server.Level.Obstacle() {
		s.log.Error("this proxy serves no clients until the cluster has its feature level: run shardctl upgrade", "because", why)
		s.server.Level.SetObstacle(why)
	}
}

// upgradeIfSafe upgrades the cluster, or says why the operator must. It sets u.New.
func (s *service) upgradeIfSafe(ctx context.Context, u *upgrade.Upgrader) (obstacle string, err error) {
	snap := s.server.Snapshot()
	if !snap.UpgradeDue() { // another proxy was faster
		return "", nil
	}
	byInit := false
	if s.keeper != nil {
		if byInit, err = s.keeper.Catalog().WantsPreparing(ctx); err != nil {
			return "", err
		}
	}
	tables := fence.Tables(snap.Schema)
	inUse, err := s.anyRows(ctx, snap.Schema, byInit)
	if err != nil {
		return "", err
	}
	if inUse && s.elder != nil {
		return "the upgrade would stop that process from serving", nil
	}
	// Clients of a single database may still write to it directly. shardctl adopt makes its catalog without the mark of init.
	plain := !snap.Schema.HasIndexSchema() && !slices.ContainsFunc(tables, func(t fence.Table) bool { return snap.Schema.Tables[t.TableName].Fenced })
	adopts := len(snap.Shards) == 1 && (snap.Schema.Levels.Adopting || plain && (inUse || s.keeper != nil && !byInit))
	if obstacle, err = u.Obstacle(ctx, inUse && !adopts); obstacle != "" || err != nil {
		return obstacle, err
	}
	s.server.Level.SetObstacle("")
	if adopts {
		return "", u.BeginAdoption(ctx)
	}
	u.New = snap.Schema.Levels.Installed == 0 && !inUse && (byInit || len(tables) == 0)
	return "", s.install(ctx, u)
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

// prepareDev is prepare for a dev cluster, which has no other users. It also adapts the fences to new rules, and takes an available upgrade.
func (s *service) prepareDev(ctx context.Context) error {
	u := s.upgrader()
	if snap := s.server.Snapshot(); snap.UpgradeDue() {
		u.New = snap.Schema.Mode == 0
		return s.untilPrepared(ctx, func() error { return s.install(ctx, u) })
	}
	limited, cancel := context.WithTimeout(ctx, timelimit.Of(devMendTime))
	defer cancel()
	var err error
	for _, r := range (fences{s}).Install(limited) {
		for _, p := range r.Problems {
			s.log.Warn("a fence is not complete", "shard", r.Shard, "problem", p.String(), "hint", p.Hint)
		}
		err = cmp.Or(err, r.Err)
	}
	if err == nil {
		err = s.install(limited, u)
	}
	if err != nil && ctx.Err() == nil {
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
		errors.Is(err, fence.ErrBusy) || errors.Is(err, upgrade.ErrCutover)
}

// anyRows reports whether a table has rows. With onlySharded, the rows of other tables count as a part of the schema of a new cluster.
func (s *service) anyRows(ctx context.Context, schema *topology.Schema, onlySharded bool) (bool, error) {
	for _, t := range schema.Tables {
		if !t.Placed() || onlySharded && t.Kind != topology.Sharded {
			continue
		}
		if found, err := s.server.HasRows(ctx, t); found || err != nil {
			return found, err
		}
	}
	return false, nil
}

// install does what shardctl upgrade does. It goes on where an earlier call has failed, and several proxies may run it at once.
func (s *service) install(ctx context.Context, u *upgrade.Upgrader) error {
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
