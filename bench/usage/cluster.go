package usage

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"shardproxy/e2e/harness"
)

// Spent is the CPU time of a cluster. Shards that share a server have its time at the first of them.
type Spent struct {
	Proxy, Catalog time.Duration
	Shards         []time.Duration
}

// SpentBy returns the CPU time that a dev cluster has used so far.
func SpentBy(cluster harness.Dev) (s Spent, err error) {
	all, err := ReadProcesses()
	if err != nil {
		return s, err
	}
	if s.Proxy, err = CPU(cluster.Proxies[0].PID); err != nil {
		return s, err
	}
	counted := make(map[int]bool)
	s.Shards = make([]time.Duration, len(cluster.Shards))
	for i, shard := range cluster.Shards {
		if pid := shard.Primary().PID; !counted[pid] {
			s.Shards[i], counted[pid] = all.Server(pid), true
		}
	}
	for pid, p := range all {
		if p.parent == cluster.Proxies[0].PID && !counted[pid] {
			s.Catalog += all.Server(pid)
		}
	}
	return s, nil
}

// Since returns the time that was used after before.
func (s Spent) Since(before Spent) Spent {
	used := Spent{s.Proxy - before.Proxy, s.Catalog - before.Catalog, slices.Clone(s.Shards)}
	for i := range used.Shards {
		used.Shards[i] -= before.Shards[i]
	}
	return used
}

// Total returns the time of all processes.
func (s Spent) Total() time.Duration {
	sum := s.Proxy + s.Catalog
	for _, d := range s.Shards {
		sum += d
	}
	return sum
}

// EachOther returns the mean of the shards but the first.
func (s Spent) EachOther() time.Duration {
	return (s.Total() - s.Proxy - s.Catalog - s.Shards[0]) / time.Duration(len(s.Shards)-1)
}

// Processes has the processes of the machine, by PID.
type Processes map[int]process

type process struct {
	parent int
	own    time.Duration
	ended  time.Duration // the CPU time of its children that have ended
}

// ReadProcesses lists the processes of the machine. The time of a process that ends meanwhile would be missing, or count twice. So it reads again until no
// parent has got the time of a child, but gives up on a machine where that never stops.
func ReadProcesses() (Processes, error) {
	const attempts = 20
	all, err := readProcesses()
	for i, changed := 0, true; changed && err == nil && i < attempts; i++ {
		var again Processes
		again, err = readProcesses()
		changed = false
		for pid, p := range all {
			changed = changed || again[pid].ended != p.ended
		}
		if changed {
			all = again
		}
	}
	return all, err
}

func readProcesses() (Processes, error) {
	files, err := filepath.Glob("/proc/[0-9]*/stat")
	all := make(Processes, len(files))
	for _, file := range files {
		text, _ := os.ReadFile(file)
		fields := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:])) // from the third one of proc(5)
		if len(fields) < 15 {
			continue // it has ended
		}
		number := func(text string) int { n, _ := strconv.Atoi(text); return n }
		pid := number(filepath.Base(filepath.Dir(file)))
		own, _ := CPU(pid) // 0 if it has just ended
		all[pid] = process{number(fields[1]), own, time.Duration(number(fields[13])+number(fields[14])) * time.Second / 100}
	}
	return all, err
}

// Server returns the CPU time of a postmaster with its backends, also those that have ended.
func (all Processes) Server(postmaster int) time.Duration {
	sum := all[postmaster].ended
	for pid, p := range all {
		if pid == postmaster || p.parent == postmaster {
			sum += p.own
		}
	}
	return sum
}
