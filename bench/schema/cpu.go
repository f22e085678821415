package main

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"shardproxy/bench/usage"
	"shardproxy/e2e/harness"
)

// spent is the CPU time of a cluster. Shards that share a server have its time at the first of them.
type spent struct {
	proxy, catalog time.Duration
	shards         []time.Duration
}

// spentBy returns the CPU time that a dev cluster has used so far.
func spentBy(cluster harness.Dev) (s spent, err error) {
	all, err := readProcesses()
	if err != nil {
		return s, err
	}
	if s.proxy, err = usage.CPU(cluster.Proxies[0].PID); err != nil {
		return s, err
	}
	counted := make(map[int]bool)
	s.shards = make([]time.Duration, len(cluster.Shards))
	for i, shard := range cluster.Shards {
		if pid := shard.Primary().PID; !counted[pid] {
			s.shards[i], counted[pid] = all.server(pid), true
		}
	}
	for pid, p := range all {
		if p.parent == cluster.Proxies[0].PID && !counted[pid] {
			s.catalog += all.server(pid)
		}
	}
	return s, nil
}

func (s spent) since(before spent) spent {
	used := spent{s.proxy - before.proxy, s.catalog - before.catalog, slices.Clone(s.shards)}
	for i := range used.shards {
		used.shards[i] -= before.shards[i]
	}
	return used
}

func (s spent) total() time.Duration {
	sum := s.proxy + s.catalog
	for _, d := range s.shards {
		sum += d
	}
	return sum
}

// eachOther returns the mean of the shards but the first.
func (s spent) eachOther() time.Duration {
	return (s.total() - s.proxy - s.catalog - s.shards[0]) / time.Duration(len(s.shards)-1)
}

// processes has the processes of the machine, by PID.
type processes map[int]process

type process struct {
	parent int
	ended  time.Duration // the CPU time of its children that have ended
}

func readProcesses() (processes, error) {
	files, err := filepath.Glob("/proc/[0-9]*/stat")
	all := make(processes, len(files))
	for _, file := range files {
		text, _ := os.ReadFile(file)
		fields := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:])) // from the third one of proc(5)
		if len(fields) < 15 {
			continue // it has ended
		}
		number := func(text string) int { n, _ := strconv.Atoi(text); return n }
		all[number(filepath.Base(filepath.Dir(file)))] = process{number(fields[1]), time.Duration(number(fields[13])+number(fields[14])) * time.Second / 100}
	}
	return all, err
}

// server returns the CPU time of a postmaster with its backends, also those that have ended.
func (all processes) server(postmaster int) time.Duration {
	sum := all[postmaster].ended
	for pid, p := range all {
		if pid == postmaster || p.parent == postmaster {
			d, _ := usage.CPU(pid) // 0 if it has just ended
			sum += d
		}
	}
	return sum
}
