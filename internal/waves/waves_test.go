package waves

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func serverOf(item string) string { return item }

// TestWidth counts the turns that twelve shards of three servers need.
func TestWidth(t *testing.T) {
	items := slices.Sorted(slices.Values(slices.Repeat([]string{"a", "b", "c"}, 4)))
	for width, turns := range map[Width]time.Duration{{0, 0}: 12, {2, 9}: 6, {9, 1}: 4, {9, 2}: 2, {12, 4}: 1} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			err := Each(t.Context(), width, items, serverOf, func(context.Context, string) error { time.Sleep(time.Second); return nil })
			if got := time.Since(began); err != nil || got != turns*time.Second {
				t.Errorf("Each(%v) = %v after %v, want nil after %d s", width, err, got, turns)
			}
		})
	}
}

func TestErrorEndsAll(t *testing.T) {
	failure := errors.New("failure")
	var calls atomic.Int32
	err := Each(t.Context(), Width{2, 1}, []string{"a", "b", "c", "d"}, serverOf, func(ctx context.Context, item string) error {
		if calls.Add(1); item == "b" {
			return failure
		}
		<-ctx.Done()
		return ctx.Err()
	})
	if err != failure || calls.Load() != 2 {
		t.Errorf("Each = %v after %d calls, want %v after 2", err, calls.Load(), failure)
	}
}
