package main

import (
	"fmt"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// process is the ID of the proxy's process.
type process int

// cpu is the processor time that all its threads have used so far. See clock_getcpuclockid(3).
func (p process) cpu() (time.Duration, error) {
	const cpuClockSched = 2
	var ts unix.Timespec
	err := unix.ClockGettime(int32(^p<<3|cpuClockSched), &ts)
	return time.Duration(ts.Nano()), err
}

// peak returns its largest resident memory since the last call, in MB.
func (p process) peak() (int, error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p))
	if err != nil {
		return 0, err
	}
	var kb int
	_, line, _ := strings.Cut(string(status), "VmHWM:")
	if _, err := fmt.Sscan(line, &kb); err != nil {
		return 0, fmt.Errorf("VmHWM of process %d: %w", p, err)
	}
	return kb >> 10, os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", p), []byte("5"), 0)
}
