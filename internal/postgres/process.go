package postgres

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"shardproxy/internal/sleep"
)

// poll is how often the state of another process is checked. There is no event for a server that has become ready,
// nor for the end of a process that is not a child.
const poll = 5 * time.Millisecond

// pidFile is the content of postmaster.pid, in which a running server describes itself.
type pidFile struct {
	pid    int
	port   int
	shmID  int    // ID of the System V shared memory; 0: none yet
	status string // "starting", "stopping", "ready", "standby"
}

// readPIDFile reads the lines that PostgreSQL's miscadmin.h lists (LOCK_FILE_LINE_…). A file that is still being
// written has fewer lines.
func readPIDFile(dir string) (pidFile, error) {
	data, err := os.ReadFile(filepath.Join(dir, "postmaster.pid"))
	if err != nil {
		return pidFile{}, err
	}
	lines := strings.Split(string(data), "\n")
	line := func(n int) string {
		if n > len(lines) {
			return ""
		}
		return strings.TrimSpace(lines[n-1])
	}
	var f pidFile
	f.pid, err = strconv.Atoi(line(1))
	if err != nil {
		return pidFile{}, fmt.Errorf("%s/postmaster.pid: %w", dir, err)
	}
	f.port, _ = strconv.Atoi(line(4)) // 0 while the line is not written yet
	if words := strings.Fields(line(7)); len(words) == 2 {
		f.shmID, _ = strconv.Atoi(words[1])
	}
	f.status = line(8)
	return f, nil
}

// processesOf returns the running PostgreSQL processes whose working folder is the data folder dir. A postmaster and
// all its children change into their data folder, and no other server does.
func processesOf(dir string) []int {
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return nil
	}
	procs, _ := filepath.Glob("/proc/[0-9]*")
	var pids []int
	for _, proc := range procs {
		if cwd, err := os.Readlink(proc + "/cwd"); err != nil || cwd != dir { // a zombie has no cwd
			continue
		}
		comm, err := os.ReadFile(proc + "/comm")
		if err != nil || !bytes.HasPrefix(comm, []byte("postgres")) {
			continue
		}
		if pid, err := strconv.Atoi(filepath.Base(proc)); err == nil {
			pids = append(pids, pid)
		}
	}
	return pids
}

// killAll kills all processes of the data folder, without a chance to clean up, and returns when none is left.
func killAll(ctx context.Context, dir string) error {
	for {
		pids := processesOf(dir)
		if len(pids) == 0 {
			return nil
		}
		if f, err := readPIDFile(dir); err == nil {
			for _, pid := range pids {
				if pid == f.pid {
					_ = syscall.Kill(pid, syscall.SIGSTOP) // so that it starts no more children
				}
			}
		}
		for _, pid := range pids {
			_ = syscall.Kill(pid, syscall.SIGKILL) // the process may have ended already
		}
		if err := sleep.For(ctx, poll); err != nil {
			return fmt.Errorf("kill the processes of %s: %w", dir, err)
		}
	}
}

// EndStale ends a server on the data folder that this process has not started: an earlier run left it behind, or a
// person has started it.
func (s *Server) EndStale(ctx context.Context) error { return endStale(ctx, s.cfg.Dir) }

// endStale ends a server that an earlier process left on the data folder, because it was killed before it could stop
// the server. It also removes a postmaster.pid without a process.
func endStale(ctx context.Context, dir string) error {
	f, err := readPIDFile(dir)
	if os.IsNotExist(err) {
		return killAll(ctx, dir) // children may outlive their postmaster
	}
	for _, pid := range processesOf(dir) {
		if err == nil && pid == f.pid {
			_ = syscall.Kill(pid, syscall.SIGINT)
			gentle, cancel := context.WithTimeout(ctx, stopPatience)
			waitGone(gentle, dir)
			cancel()
		}
	}
	if err := killAll(ctx, dir); err != nil {
		return err
	}
	removeSharedMemory(f)
	if err := os.Remove(filepath.Join(dir, "postmaster.pid")); err != nil && !os.IsNotExist(err) {
		return fmt.Errorf("remove the stale postmaster.pid: %w", err)
	}
	return nil
}

func waitGone(ctx context.Context, dir string) {
	for len(processesOf(dir)) > 0 && sleep.For(ctx, poll) == nil {
	}
}

// removeSharedMemory frees the System V segment of a server that was killed, which the kernel would keep. If a
// process is attached to the segment, it belongs to another server by now.
func removeSharedMemory(f pidFile) {
	if f.shmID <= 0 {
		return
	}
	var desc unix.SysvShmDesc
	if _, err := unix.SysvShmCtl(f.shmID, unix.IPC_STAT, &desc); err == nil && desc.Nattch == 0 {
		_, _ = unix.SysvShmCtl(f.shmID, unix.IPC_RMID, nil) // if this fails, a few bytes stay until the next reboot
	}
}
