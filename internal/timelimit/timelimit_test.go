package timelimit

import (
	"os"
	"testing"
	"time"
)

func TestLimitsAreStretchedInTests(t *testing.T) {
	if os.Getenv(Env) != "" {
		t.Skip(Env + " is set")
	}
	if got, want := Of(2*time.Second), 20*time.Second; got != want {
		t.Errorf("Of(2s) = %v, want %v", got, want)
	}
}
