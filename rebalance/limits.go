package rebalance

import (
	"time"

	"shardproxy/topology"
)

// The timeouts and pauses of a move.
const (
	// HoldBudget is how long clients may wait for a cutover in the worst case. After that, everything goes back to the
	// old owner.
	HoldBudget = 2 * time.Second
	// AckWait is how long the coordinator waits for proxies after a change of the map. A proxy that does not answer may
	// be cut off: the fence refuses its writes.
	AckWait = 500 * time.Millisecond
	// LeaseWait is one second longer than a lease, for statements that were sent in its last moment. After that, no
	// proxy reads from the old owner by an older map.
	LeaseWait = topology.LeaseTime + time.Second
	// SoakTime is how long the old owner follows the new one, unless an operator orders `finish`.
	SoakTime = 10 * time.Minute

	// CutoverPause is the pause after a fence did not get its lock while clients wait. The fence's lock_timeout is 100
	// ms.
	CutoverPause = 20 * time.Millisecond
	returnPause  = 500 * time.Millisecond // the longest pause between attempts to give the ranges back to the old owner
	// RetryPause is the pause after a task has failed. It doubles with each failure, up to RetryPauseMax.
	RetryPause = 200 * time.Millisecond
	// RetryPauseMax is also the longest time by which a cutover is put off if something is in its way.
	RetryPauseMax = 30 * time.Second
)

const (
	// attemptsMax bounds how often the copy begins anew.
	attemptsMax = 10
	// alarmAfter is the number of failures after which an operator must look at the move: of one task, or of cutovers
	// in a row.
	alarmAfter = 10
)

// backoff returns the pause after this number of failures.
func backoff(failures int) time.Duration {
	pause := RetryPause
	for i := 1; i < failures && pause < RetryPauseMax; i++ {
		pause *= 2
	}
	return min(pause, RetryPauseMax)
}
