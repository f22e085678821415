// Package timelimit lets tests stretch the time limits of the product in one place, so that a busy machine slows a test down and does not fail it.
//
// Use Of only for a timeout after which the product gives up on work that should have succeeded. Do not use it for
// periods, or for times on which proxies must agree, such as leases and holds.
package timelimit

import (
	"os"
	"strconv"
	"sync"
	"testing"
	"time"
)

// Env names the environment variable with the factor, a whole number. It reaches the proxies and commands that a test starts.
const Env = "SHARDPROXY_TEST_STRETCH"

// InTests is the factor in a test binary without Env.
const InTests = 10

// Factor returns Env, or else InTests in a test binary and 1 in the product. This package reads the environment itself, because a factor in the Config of each
// package would have to be handed through all of them for the sake of tests.
var Factor = sync.OnceValue(func() int {
	if n, err := strconv.Atoi(os.Getenv(Env)); err == nil && n > 0 {
		return n
	}
	if testing.Testing() {
		return InTests
	}
	return 1
})

// Of returns the limit d multiplied by Factor.
func Of(d time.Duration) time.Duration { return d * time.Duration(Factor()) }
