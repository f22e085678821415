package main

import (
	"context"
	"fmt"
	"math/rand/v2"

	"golang.org/x/sync/errgroup"
)

// application is a program whose gain is measured. install may create the folder dir.
type application struct {
	name    string
	install func(ctx context.Context, dir string) (startFunc, error)
}

// startFunc starts an application for so many users on an empty database, and creates its tables.
type startFunc func(ctx context.Context, dsn string, users int) (workload, error)

// workload is a running application, with what its users know.
type workload interface {
	// setUp lists the steps before the count. A step has ended for all users when the next begins.
	setUp() []step
	// mix lists the everyday requests.
	mix() []request
	stop() error
}

// user is one person. Only one goroutine acts for a user at a time.
type user struct {
	index int // from 0
	*rand.Rand
}

type action func(ctx context.Context, u user) error

// step is a part of the set-up. Users sign up in turn, so that they have the same ids in each run.
type step struct {
	inTurn bool
	do     action
}

type request struct {
	name    string
	percent int
	do      action
}

// newUsers returns users whose random choices are the same in each run.
func newUsers(count int) []user {
	users := make([]user, count)
	for i := range users {
		users[i] = user{i, rand.New(rand.NewPCG(1, uint64(i)))}
	}
	return users
}

// run lets each user take the step.
func (s step) run(ctx context.Context, users []user) error {
	group, ctx := errgroup.WithContext(ctx)
	if s.inTurn {
		group.SetLimit(1)
	}
	for _, u := range users {
		group.Go(func() error { return s.do(ctx, u) })
	}
	return group.Wait()
}

// everyday returns the step in which all users work at the same time, each with so many requests of the mix.
func everyday(mix []request, requests int) step {
	var weighted []request
	for _, r := range mix {
		for range r.percent {
			weighted = append(weighted, r)
		}
	}
	return step{do: func(ctx context.Context, u user) error {
		for range requests {
			r := pick(u, weighted)
			if err := r.do(ctx, u); err != nil {
				return fmt.Errorf("%s, by user %d: %w", r.name, u.index, err)
			}
		}
		return nil
	}}
}

func pick[T any](u user, list []T) T { return list[u.IntN(len(list))] }

// other returns the index of another one of so many users.
func (u user) other(users int) int { return (u.index + 1 + u.IntN(users-1)) % users }

func (u user) email() string { return fmt.Sprintf("user%d@example.com", u.index) }
