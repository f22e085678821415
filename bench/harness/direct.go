package main

import (
	"context"
	"slices"
	"time"

	"shardproxy/internal/postgres"
)

// step is what some shards are sent at the same time, by the number of the shard; "" is nothing. The next step begins when all have answered.
type step []string

// repeatDirect runs steps on the n shards for the window, without a proxy, and gives the median of their time in ms.
// That is about the least that any proxy needs on this machine.
func repeatDirect(ctx context.Context, e *environment, n int, window time.Duration, steps ...step) (float64, error) {
	clients := make([]*client, n)
	for i := range clients {
		c, err := e.shard(i, n).connect(ctx, nil, 256<<10)
		if err != nil {
			return 0, err
		}
		defer c.Close()
		defer context.AfterFunc(ctx, func() { _ = c.Close() })()
		if _, err := c.query(ctx, "SET shardproxy.epoch = 1"); err != nil { // the fence refuses writes without it
			return 0, err
		}
		clients[i] = c
	}
	return medianTime(window, func() error {
		for _, s := range steps {
			if err := s.run(ctx, clients); err != nil {
				return err
			}
		}
		return nil
	})
}

func (s step) run(ctx context.Context, clients []*client) error {
	for i, sql := range s {
		if sql != "" {
			if _, err := clients[i].Write(queryMessage(sql)); err != nil {
				return err
			}
		}
	}
	for i, sql := range s {
		if sql != "" {
			if _, err := clients[i].answer(ctx); err != nil {
				return err
			}
		}
	}
	return nil
}

// shard is the database of shard i of n.
func (e *environment) shard(i, n int) endpoint {
	at := endpoint{Host: e.server.Host(), Port: e.server.Port(), User: postgres.Superuser, Database: wholeDatabase}
	if n > 1 {
		at.Database = shardDatabase(i, n)
	}
	return at
}

// medianTime calls once for the window, at least five times, and gives the median of its time in ms.
func medianTime(window time.Duration, once func() error) (float64, error) {
	var took []float64
	for end := time.Now().Add(window); len(took) < 5 || time.Now().Before(end); {
		began := time.Now()
		if err := once(); err != nil {
			return 0, err
		}
		took = append(took, float64(time.Since(began).Microseconds())/1000)
	}
	slices.Sort(took)
	return took[len(took)/2], nil
}
