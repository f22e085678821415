package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"shardproxy/bench/testbed"
	"shardproxy/e2e/harness"
)

// result is one application on one size of cluster.
type result struct {
	application             string
	shards, users, requests int
	plain, cluster          cost // not measured with an adviser
	before                  round
	after                   *round // after the advice; nil if it was not asked for
	steps                   int    // of the advice
}

// round is one count of everyday requests.
type round struct {
	plain     load
	cluster   []load  // by shard
	predicted float64 // the gain by shardctl advise; 0 if it was not asked
}

// load is what one shard has executed.
type load struct {
	statements int
	byText     map[string]int
}

func (r *round) busiest() load {
	return slices.MaxFunc(r.cluster, func(a, b load) int { return a.statements - b.statements })
}

// gain returns the gain by statements.
func (r *round) gain() float64 { return float64(r.plain.statements) / float64(r.busiest().statements) }

// total returns the statements of all shards.
func (r *round) total() (statements int) {
	for _, l := range r.cluster {
		statements += l.statements
	}
	return statements
}

// measure runs the application on a new PostgreSQL and on a new cluster, which has no rule for its tables. With an adviser, the users then make as many
// requests again, and the cluster follows the advice in between.
func (r *result) measure(ctx context.Context, o options, binary string, start startFunc, adviser *adviser) error {
	rounds := []*round{&r.before}
	if adviser != nil {
		r.after = new(round)
		rounds = append(rounds, r.after)
	}
	plain, err := testbed.StartPlain(ctx)
	if err != nil {
		return err
	}
	err = r.run(ctx, o, plain, &r.plain, start, func(count countFunc) error {
		for _, round := range rounds {
			loads, err := count()
			if err != nil {
				return err
			}
			round.plain = loads[0]
		}
		return nil
	})
	if err := errors.Join(err, plain.Stop()); err != nil {
		return fmt.Errorf("on one PostgreSQL: %w", err)
	}
	cluster, err := testbed.StartCluster(ctx, binary, r.shards)
	if err != nil {
		return err
	}
	err = r.run(ctx, o, cluster, &r.cluster, start, func(count countFunc) (err error) {
		if adviser != nil {
			return adviser.countAround(ctx, cluster.DSN, r, count)
		}
		r.before.cluster, err = count()
		return err
	})
	if slow := cluster.Stop(); slow != nil { // the counts are right all the same, and may have taken minutes
		fmt.Fprintln(os.Stderr, "gain:", slow)
	}
	return err
}

// countFunc returns what each shard executes while the users make their everyday requests.
type countFunc func() ([]load, error)

// run sets the application up, and calls use while it runs. Without -advise, it then measures c.
func (r *result) run(ctx context.Context, o options, db *testbed.System, c *cost, start startFunc, use func(countFunc) error) (err error) {
	var relay *testbed.Relay
	if !o.advise {
		if relay, err = db.InsertRelay(ctx); err != nil { // a running application cannot change its DSN
			return err
		}
	}
	w, err := start(ctx, db.DSN, r.users)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, w.stop()) }()
	users := newUsers(r.users)
	for _, s := range w.setUp() {
		if err := s.run(ctx, users); err != nil {
			return fmt.Errorf("set up: %w", err)
		}
	}
	if err := db.Vacuum(ctx); err != nil {
		return err
	}
	err = use(func() ([]load, error) {
		log, err := db.LogStatements(ctx)
		if err != nil {
			return nil, err
		}
		if err := everyday(w.mix(), o.requests).run(ctx, users); err != nil {
			return nil, err
		}
		loads := make([]load, db.Shards())
		for i := range loads {
			loads[i].byText = map[string]int{}
		}
		return loads, log.Read(func(s harness.Statement) {
			// PREPARE TRANSACTION and COMMIT PREPARED are commands of their own, and count.
			if !slices.Contains([]string{"BEGIN", "START", "COMMIT", "SET"}, s.Command()) {
				loads[s.Shard].statements++
				loads[s.Shard].byText[s.Text]++
			}
		})
	})
	if err != nil || o.advise {
		return err
	}
	return c.measure(ctx, o, db, relay, w.mix(), users)
}

// errSkipped says that an application cannot be installed here. The others are measured all the same.
var errSkipped = errors.New("skipped")
