package main

import (
	"fmt"
	"os"
	"time"

	"shardproxy/bench/usage"
)

// process is the ID of the proxy's process.
type process int

func (p process) cpu() (time.Duration, error) { return usage.CPU(int(p)) }

// peak returns the largest resident memory of the process since the last call, in MB.
func (p process) peak() (int, error) {
	_, peak, err := usage.Memory(int(p))
	if err != nil {
		return 0, err
	}
	return int(peak >> 20), os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", p), []byte("5"), 0)
}
