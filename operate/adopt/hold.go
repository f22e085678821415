package adopt

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/internal/sqlstate"
	"shardproxy/topology"
	"shardproxy/topology/catalog"
)

const (
	holder = "adopt" // the name of the holder in the map's holds

	// lockTime is the longest wait for locks. It is below the usual deadlock_timeout, so PostgreSQL never ends a client's transaction in place of ours.
	lockTime  = "400ms"
	lockTries = 40
	lockPause = 500 * time.Millisecond // between two tries, for the clients that have waited

	hearTime = 200 * time.Millisecond // time for a map to get from the console's proxy to the other proxies
	hearMax  = topology.HoldTime
)

// patiently runs f again while the locks of clients are in its way.
func patiently(ctx context.Context, f func() error) (err error) {
	for range lockTries {
		if err = f(); !sqlstate.Is(err, "55P03", "57014", "40P01") || sleep.For(ctx, lockPause) != nil {
			return err
		}
	}
	return fmt.Errorf("long transactions keep the tables busy, see pg_stat_activity: %w", err)
}

// change runs statements in one transaction on the first shard.
func (a *Adoption) change(ctx context.Context, statements ...string) error {
	_, err := a.query(ctx, "BEGIN; SET LOCAL lock_timeout = '"+lockTime+"'; SET LOCAL search_path = pg_catalog, pg_temp; "+
		strings.Join(statements, "; ")+"; COMMIT")
	if err != nil {
		_, _ = a.query(ctx, "ROLLBACK") // if the connection is lost, so is the transaction
	}
	return err
}

// changeHeld is change for statements after which the proxies must plan in another way. Statements of clients that use the tables wait at the proxies meanwhile
// (topology.TableHold). When the hold ends, each proxy reads the schema again.
func (a *Adoption) changeHeld(ctx context.Context, tables []topology.TableName, statements ...string) error {
	if len(tables) > 0 {
		names := make([]string, len(tables))
		for i, t := range tables {
			names[i] = t.SQL()
		}
		lock := "SET LOCAL statement_timeout = '" + lockTime + "'; LOCK TABLE " + strings.Join(names, ", ") + "; SET LOCAL statement_timeout = 0"
		statements = append([]string{lock}, statements...)
	}
	return patiently(ctx, func() (err error) {
		defer func() { err = errors.Join(err, a.endHolds(context.WithoutCancel(ctx))) }()
		if err := a.hold(ctx, tables, 0); err != nil {
			return err
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		done := make(chan error, 1)
		go func() { done <- a.change(ctx, statements...) }()
		for turn := 1; ; turn++ {
			select {
			case err := <-done:
				return err
			case <-time.After(topology.TableHoldTime / 4):
				if err := a.hold(ctx, tables, turn); err != nil {
					cancel()
					return errors.Join(err, <-done)
				}
			}
		}
	})
}

// hold begins or renews the holds of tables.
func (a *Adoption) hold(ctx context.Context, tables []topology.TableName, turn int) error {
	return a.changeRules(ctx, func(rules *topology.KeyRules) (changes topology.Batch, _ error) {
		for t := range rules.Held() {
			if rules.Holder(t) != holder {
				return nil, fmt.Errorf("the rows of %v are getting another place: repeat the command when that has ended", t)
			}
		}
		for _, t := range tables {
			changes = append(changes, rules.HoldTable(t, topology.HoldAll, holder, turn))
		}
		return changes, nil
	})
}

// endHolds ends the holds of an Adoption, also of one that was killed.
func (a *Adoption) endHolds(ctx context.Context) error {
	return a.changeRules(ctx, func(rules *topology.KeyRules) (changes topology.Batch, _ error) {
		for t := range rules.Held() {
			if rules.Holder(t) == holder {
				changes = append(changes, rules.Unhold(t))
			}
		}
		return changes, nil
	})
}

// changeRules changes the rules in the catalog, and waits until the proxies know.
func (a *Adoption) changeRules(ctx context.Context, of func(*topology.KeyRules) (topology.Batch, error)) error {
	for {
		snap, err := a.catalog.Load(ctx)
		if err != nil {
			return err
		}
		changes, err := of(&snap.Rules)
		if len(changes) == 0 {
			return err
		}
		snap, err = a.catalog.Commit(ctx, snap, changes, a.Actor)
		if err == nil {
			a.awaitEpoch(ctx, snap.Epoch)
		}
		if !errors.As(err, &catalog.ErrConflict{}) {
			return err
		}
	}
}

// awaitEpoch waits until the proxy has a map. It gives up without an error:
// a proxy that misses a hold can do no harm to rows, as the shard refuses its statements.
func (a *Adoption) awaitEpoch(ctx context.Context, epoch topology.Epoch) {
	for began := time.Now(); time.Since(began) < hearMax && sleep.For(ctx, hearTime/10) == nil; {
		epochs, err := a.Shardctl.Column("SHOW EPOCH", "epoch")
		if err != nil {
			return
		}
		if has, _ := strconv.ParseUint(epochs[0], 10, 64); topology.Epoch(has) >= epoch {
			break
		}
	}
	_ = sleep.For(ctx, hearTime)
}
