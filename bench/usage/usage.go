// Package usage reads from the kernel how much processor time and memory a process uses, for the benchmarks.
package usage

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// CPU returns the processor time, user and system, that a process has used so far: the sum of the
// kernel's schedstat over all its threads, ended threads included, in nanoseconds
// (utime and stime of /proc/PID/stat only tick every 10 ms). See clock_getcpuclockid(3).
func CPU(pid int) (time.Duration, error) {
	const cpuClockSched = 2
	var ts unix.Timespec
	if err := unix.ClockGettime(int32(^pid<<3|cpuClockSched), &ts); err != nil {
		return 0, fmt.Errorf("read the CPU time of process %d, which may have ended: %w", pid, err)
	}
	return time.Duration(ts.Nano()), nil
}

// Memory returns the resident memory of a process in bytes, now and at its largest.
func Memory(pid int) (rss, peak int64, err error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, 0, err
	}
	rss, err1 := statusBytes(string(status), "VmRSS:")
	peak, err2 := statusBytes(string(status), "VmHWM:")
	return rss, peak, errors.Join(err1, err2)
}

// statusBytes reads a line like "VmRSS:	    1234 kB" of /proc/PID/status.
func statusBytes(status, key string) (int64, error) {
	_, after, ok := strings.Cut(status, key)
	if !ok {
		return 0, fmt.Errorf("no %s in /proc/PID/status", key)
	}
	line, _, _ := strings.Cut(after, "\n")
	kb, err := strconv.ParseInt(strings.TrimSpace(strings.TrimSuffix(line, "kB")), 10, 64)
	return kb << 10, err
}
