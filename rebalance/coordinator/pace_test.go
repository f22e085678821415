package coordinator

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/topology/catalog"
)

// TestLeaseOnASlowMachine renews a lease for an hour of simulated time. The requests take the given times in turn.
func TestLeaseOnASlowMachine(t *testing.T) {
	const s = time.Second
	for _, test := range []struct {
		delays []time.Duration
		losses int
	}{
		{[]time.Duration{s / 100}, 0},
		{[]time.Duration{s, 2 * s, s / 10, 7 * s, s, 20 * s}, 0},
		{[]time.Duration{s, 2 * s, s / 10, 7 * s, 20 * s}, 1}, // the request for the longer lease is itself too slow
		{[]time.Duration{4 * s}, 1},
		{[]time.Duration{s / 10, s / 10, 45 * s}, 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			var p pace
			losses := -1 // the end of ctx is no loss
			for requests := 0; ctx.Err() == nil; losses++ {
				ends := time.Now().Add(p.leaseTime())
				_ = p.keepLease(ctx, ends, func(ctx context.Context, lasts time.Duration) error {
					asked := time.Now()
					err := sleep.For(ctx, test.delays[requests%len(test.delays)])
					if requests++; err == nil {
						ends = asked.Add(lasts)
					}
					return err
				})
				if left := time.Until(ends); left < leaseMargin {
					t.Errorf("delays %v: the coordinator stops %v before the end of its lease, want %v at least", test.delays, left, leaseMargin)
				}
			}
			if losses != test.losses {
				t.Errorf("delays %v: the lease was lost %d times, want %d", test.delays, losses, test.losses)
			}
			calm, cancel := context.WithTimeout(t.Context(), 5*paceMemory)
			defer cancel()
			_ = p.keepLease(calm, time.Now().Add(leaseTime), func(context.Context, time.Duration) error { return nil })
			if got := p.leaseTime(); got != leaseTime {
				t.Errorf("delays %v: the lease after a calm time = %v, want %v", test.delays, got, leaseTime)
			}
		})
	}
}

// TestRenewalNeverShortensALease: the holder counts on the longer lease, also if a request for a shorter one arrives later.
func TestRenewalNeverShortensALease(t *testing.T) {
	c := newCluster(t)
	lease, err := c.catalog.TakeLease(t.Context(), "p1", 2*time.Hour)
	if err = errors.Join(err, c.catalog.RenewLease(t.Context(), lease, leaseTime, nil)); err != nil {
		t.Fatal(err)
	}
	var held catalog.ErrLeaseHeld
	if _, err := c.catalog.TakeLease(t.Context(), "p2", leaseTime); !errors.As(err, &held) || held.For < time.Hour {
		t.Errorf("TakeLease = %v, want that p1 holds the lease for more than an hour", err)
	}
}
