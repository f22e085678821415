package pgtest

import (
	"cmp"
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"testing"
)

const (
	seedEnv   = "SHARDPROXY_SEED" // make full and make soak set a new one for each run
	fixedSeed = "1"
)

// Seed returns the seed for a test with random input, and logs how to get it again. It is the same in each run unless the environment says otherwise.
func Seed(t testing.TB) uint64 {
	t.Helper()
	seed, err := strconv.ParseUint(cmp.Or(os.Getenv(seedEnv), fixedSeed), 10, 64)
	if err != nil {
		t.Fatalf("%s: %v", seedEnv, err)
	}
	t.Logf("%s=%d", seedEnv, seed)
	return seed
}

// Random returns random numbers by Seed, which several goroutines may draw at once.
func Random(t testing.TB) *rand.Rand {
	t.Helper()
	return rand.New(&lockedSource{source: rand.NewPCG(Seed(t), 0)})
}

type lockedSource struct {
	mu     sync.Mutex // guards source
	source rand.Source
}

func (s *lockedSource) Uint64() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.source.Uint64()
}
