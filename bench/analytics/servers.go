package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"shardproxy/bench/usage"
	"shardproxy/e2e/harness"
)

// servers is one side of the comparison: one PostgreSQL or a cluster.
type servers struct {
	client
	proxyPID int // 0 for one PostgreSQL
	spent    func() (usage.Spent, error)
	stop     func() error
}

// openPlain returns one PostgreSQL that has the data set. Its CPU time counts as that of one shard.
func openPlain(ctx context.Context, o options, set dataSet) (*servers, error) {
	return open(ctx, o, set, fmt.Sprintf("%s-%v-plain", set.name, set.scale), func(keep string) (*servers, error) {
		plain, err := harness.StartPlainIn(ctx, keep)
		if err != nil {
			return nil, err
		}
		return &servers{client: client{dsn: plain.DSN()}, stop: plain.Stop, spent: func() (usage.Spent, error) {
			all, err := usage.ReadProcesses()
			return usage.Spent{Shards: []time.Duration{all.Server(plain.PID())}}, err
		}}, nil
	})
}

// openCluster returns a cluster that has the data set in the placement of w.
func openCluster(ctx context.Context, o options, set dataSet, w workload) (*servers, error) {
	return open(ctx, o, set, fmt.Sprintf("%s-%v-%d-shards", w.name, set.scale, o.shards), func(keep string) (*servers, error) {
		args := append(w.placementFlags(set.tables), "--servers", strconv.Itoa(o.shards))
		cluster, err := harness.StartCluster(ctx, harness.Options{Binary: o.binary, Shards: o.shards, Args: args, Keep: keep})
		if err != nil {
			return nil, err
		}
		return &servers{
			client: client{dsn: cluster.DSN()}, proxyPID: cluster.Proxies[0].PID, stop: cluster.Stop,
			spent: func() (usage.Spent, error) { return usage.SpentBy(cluster.Dev) },
		}, nil
	})
}

// open starts servers and loads the data set. With -keep, the servers live in the folder name, and a file beside it says that they are loaded.
func open(ctx context.Context, o options, set dataSet, name string, start func(keep string) (*servers, error)) (*servers, error) {
	var dir string
	if o.keep != "" {
		dir = filepath.Join(o.keep, name)
		if _, err := os.Stat(dir + ".loaded"); err == nil {
			return start(dir)
		}
		if err := errors.Join(os.MkdirAll(o.keep, 0o755), os.RemoveAll(dir)); err != nil { // an interrupted load has left the folder
			return nil, err
		}
	}
	s, err := start(dir)
	if err != nil {
		return nil, err
	}
	begin := time.Now()
	if err = s.load(ctx, set); err == nil && dir != "" {
		err = os.WriteFile(dir+".loaded", nil, 0o644)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("load %s: %w", name, err), s.shutDown(ctx))
	}
	fmt.Fprintf(os.Stderr, "%s: loaded in %.0f s\n", name, time.Since(begin).Seconds())
	return s, nil
}

func (s *servers) shutDown(ctx context.Context) error {
	s.close(ctx)
	return s.stop()
}
