package sleep

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestForEndsWithItsTimeOrItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		began := time.Now()
		if err := For(ctx, 2*time.Second); err != nil || time.Since(began) != 2*time.Second {
			t.Errorf("For(2s) = %v after %v, want nil after 2s", err, time.Since(began))
		}
		if err := For(ctx, time.Hour); !errors.Is(err, context.DeadlineExceeded) || time.Since(began) != 3*time.Second {
			t.Errorf("For(1h) = %v after %v, want the context's error after 3s", err, time.Since(began))
		}
	})
}

func TestTicksEndWithTheContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		began := time.Now()
		var got []time.Duration
		for now := range Ticks(ctx, 2*time.Second) {
			got = append(got, now.Sub(began))
		}
		if want := []time.Duration{2 * time.Second, 4 * time.Second}; !slices.Equal(got, want) {
			t.Errorf("Ticks(2s) within 5s = %v, want %v", got, want)
		}
	})
}
