//go:build race

package loop

import "syscall"

// With the race detector, every transfer uses package syscall, which tells the detector the order of reads and
// writes.
const longTransfer = 0

// noteWrite tells the race detector about a write that the runner makes for a task.
func noteWrite() { _, _ = syscall.Write(-1, nil) }
