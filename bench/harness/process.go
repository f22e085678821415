package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"shardproxy/bench/usage"
	"shardproxy/internal/child"
)

const (
	readyTimeout = 20 * time.Second
	stopTimeout  = 5 * time.Second
)

// process is a proxy under test. A child ends by stop, or with the harness.
type process struct {
	name string
	id   int

	// The rest is zero for a given proxy, which is no child.
	cmd    *exec.Cmd
	log    string        // file with its output
	exited chan struct{} // closed when it has ended and err is set
	err    error
}

// startProcess starts argv with its output in a file of dir, as user when that is not nil.
func startProcess(name, dir string, user *syscall.Credential, argv ...string) (*process, error) {
	log, err := os.Create(filepath.Join(dir, name+".log"))
	if err != nil {
		return nil, err
	}
	defer log.Close()
	p := &process{name: name, cmd: exec.Command(argv[0], argv[1:]...), log: log.Name(), exited: make(chan struct{})}
	p.cmd.Stdout, p.cmd.Stderr = log, log
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Credential: user}
	if err := child.Start(p.cmd, syscall.SIGKILL, func(err error) {
		p.err = err
		close(p.exited)
	}); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	p.id = p.cmd.Process.Pid
	return p, nil
}

// stop ends a child and returns when it is gone.
func (p *process) stop() {
	if p.cmd == nil {
		return
	}
	_ = p.cmd.Process.Signal(syscall.SIGTERM) // fails only if it has ended
	select {
	case <-p.exited:
	case <-time.After(stopTimeout):
		_ = p.cmd.Process.Kill()
		<-p.exited
	}
}

// failure says that the process ended by itself, with the last it wrote.
func (p *process) failure() error {
	out, _ := os.ReadFile(p.log)
	lines := strings.Split(strings.TrimSpace(string(out)), "\n")
	return fmt.Errorf("%s ended: %w\n%s", p.name, cmp.Or(p.err, errors.New("exit status 0")), strings.Join(lines[max(0, len(lines)-10):], "\n"))
}

// waitReady returns once a query through address is answered.
func (p *process) waitReady(ctx context.Context, at endpoint) error { return p.await(ctx, at.try) }

// await repeats try until it succeeds, or the process ends.
func (p *process) await(ctx context.Context, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	for {
		err := try(ctx)
		if err == nil {
			return nil
		}
		select {
		case <-p.exited:
			return p.failure()
		case <-ctx.Done():
			return fmt.Errorf("%s is not ready: %w", p.name, err)
		case <-time.After(50 * time.Millisecond):
		}
	}
}

func (p *process) cpu() (time.Duration, error) { return usage.CPU(p.id) }

// memory is what a process holds, in bytes.
type memory struct {
	RSS  int64 `json:"rss"`
	Peak int64 `json:"peak"` // the largest RSS of its life
}

func (p *process) memory() (memory, error) {
	rss, peak, err := usage.Memory(p.id)
	return memory{RSS: rss, Peak: peak}, err
}

// freePort finds a port of 127.0.0.1 that nobody listens on.
func freePort(ctx context.Context) (int, error) {
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return 0, err
	}
	defer l.Close()
	return l.Addr().(*net.TCPAddr).Port, nil
}

// raiseFileLimit lets the harness and its children hold n sockets and more.
func raiseFileLimit(n int) error {
	want := uint64(n + 2000)
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return err
	}
	limit.Max = max(limit.Max, want) // above the hard limit only root may go
	limit.Cur = limit.Max
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return fmt.Errorf("%d idle clients need a higher limit of open files (ulimit -n %d): %w", n, want, err)
	}
	return nil
}
