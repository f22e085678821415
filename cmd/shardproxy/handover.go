package main

import (
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"shardproxy/internal/sleep"
	"shardproxy/wire"
)

// At SIGUSR2, a new process takes over from this one. It runs the program that is on disk by then, with the same
// arguments. It has the same listeners, so that clients that connect meanwhile wait for a moment at most.
//
//	this process                              the new one
//	starts it                           ──►   reads the configuration, learns from a shard
//	leaves gossip, moves, HTTP          ◄──   is ready
//	                                    ──►   takes all that, says so, and accepts clients
//	drains                              ◄──
//	cancels what it still runs          ◄──   gets cancel requests of sessions that it does not know
//
// If the new process ends before it has taken over, this process goes on. If this process has left gossip, moves and
// HTTP by then, it cannot start them a second time, so it starts another new process.

// elderVariable is the environment variable with the file descriptor of the connection to the process that this one replaces.
const elderVariable = "SHARDPROXY_ELDER_FD"

// readyPatience is how long a new process may take until it is ready.
const readyPatience = time.Minute

// startAgain is the pause before another new process is started, after one was ready and has ended.
const startAgain = time.Second

// handOver starts the process that takes over, and returns when it has done so. After an error, this process goes on
// as before.
func (s *service) handOver(ctx context.Context) error {
	for _, shard := range s.server.Snapshot().Shards {
		if s.server.Paused(shard.Name) {
			return fmt.Errorf("shard %s is paused, of which the new process would not know: RESUME first", shard.Name)
		}
	}
	var files []*os.File
	defer func() {
		for _, f := range files {
			_ = f.Close()
		}
	}()
	for _, l := range s.listening() {
		f, err := fileOf(l)
		if err != nil {
			return err
		}
		files = append(files, f)
	}
	for {
		err := s.giveWay(ctx, files)
		if err == nil || s.stopAlone != nil || ctx.Err() != nil {
			return err
		}
		s.log.Error("the new process has ended when it took over, another one is started", "error", err)
		_ = sleep.For(ctx, startAgain)
	}
}

// giveWay starts a process that gets the listeners in files. When that process is ready, giveWay ends the parts of
// which only one process may run, and sets stopAlone to nil.
func (s *service) giveWay(ctx context.Context, files []*os.File) error {
	ours, theirs, err := socketPair()
	if err != nil {
		return err
	}
	cmd := exec.Command(program(), os.Args[1:]...) //nolint:gosec,noctx // this program; the new process outlives this one
	cmd.Stdout, cmd.Stderr, cmd.ExtraFiles = os.Stdout, os.Stderr, append(slices.Clone(files), theirs)
	cmd.Env = append(os.Environ(), fmt.Sprintf("LISTEN_FDS=%d", len(files)), fmt.Sprintf("%s=%d", elderVariable, firstFile+len(files)))
	err = cmd.Start()
	_ = theirs.Close() // so that a read fails when the new process ends
	if err != nil {
		return errors.Join(err, ours.Close())
	}
	go func() { _ = cmd.Wait() }() // reaps the new process if it ends before this one
	requests := gob.NewDecoder(ours)
	said := func() error { return requests.Decode(new(wire.CancelKey)) }
	_ = ours.SetReadDeadline(time.Now().Add(readyPatience))
	goesOn := context.AfterFunc(ctx, func() { _ = ours.SetReadDeadline(time.Unix(1, 0)) }) // if this process has to end, so does the new one
	err = said()
	if !goesOn() {
		err = ctx.Err()
	}
	if err != nil {
		_ = cmd.Process.Kill()
		return errors.Join(fmt.Errorf("the new process has not become ready: %w", err), ours.Close())
	}
	s.log.Info("another process takes over", "pid", cmd.Process.Pid)
	if s.stopAlone != nil {
		s.stopAlone()
		s.alone.Wait()
		s.stopAlone = nil
	}
	_ = ours.SetReadDeadline(time.Now().Add(readyPatience))
	if _, err = ours.Write([]byte{1}); err == nil {
		err = said()
	}
	if err != nil {
		_ = cmd.Process.Kill()
		return errors.Join(err, ours.Close())
	}
	_ = ours.SetReadDeadline(time.Time{})
	for _, l := range s.listeners {
		if u, ok := l.(*net.UnixListener); ok {
			u.SetUnlinkOnClose(false)
		}
	}
	go func() {
		for key := (wire.CancelKey{}); requests.Decode(&key) == nil; key = (wire.CancelKey{}) {
			s.server.Cancel(context.WithoutCancel(ctx), key)
		}
	}()
	tellSystemd(fmt.Sprintf("MAINPID=%d", cmd.Process.Pid))
	return nil
}

// replaceOnSignal waits for SIGUSR2, until another process has taken over or ctx ends.
func (s *service) replaceOnSignal(ctx context.Context, signals <-chan os.Signal) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-signals:
			err := s.handOver(ctx)
			if err == nil {
				close(s.replaced)
				return
			}
			if ctx.Err() == nil {
				s.log.Error("no other process could take over, this one goes on", "error", err)
			}
		}
	}
}

// program returns the path from which this process was started. The file there may be a newer program by now.
func program() string {
	if path, err := exec.LookPath(os.Args[0]); err == nil {
		if path, err = filepath.Abs(path); err == nil {
			return path
		}
	}
	return os.Args[0]
}

// fileOf returns a file for a listener. It does not use the listener's own method File, after which Accept would
// block a thread.
func fileOf(l net.Listener) (*os.File, error) {
	raw, err := l.(syscall.Conn).SyscallConn()
	if err != nil {
		return nil, err
	}
	var fd int
	var dup error
	if err := raw.Control(func(own uintptr) { fd, dup = unix.FcntlInt(own, unix.F_DUPFD_CLOEXEC, 0) }); err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), l.Addr().String()), dup
}

func socketPair() (ours net.Conn, theirs *os.File, err error) {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, nil, err
	}
	own := os.NewFile(uintptr(fds[0]), "successor")
	defer own.Close()
	ours, err = net.FileConn(own)
	return ours, os.NewFile(uintptr(fds[1]), "elder"), err
}

// elder is the process that this one takes over from.
type elder struct {
	conn net.Conn
	send *gob.Encoder
}

// findElder returns nil if this process does not take over from another one.
func findElder() (*elder, error) {
	fd, err := strconv.Atoi(os.Getenv(elderVariable))
	if err != nil {
		return nil, nil
	}
	_ = os.Unsetenv(elderVariable) // so that child processes do not get it
	f := os.NewFile(uintptr(fd), "elder")
	defer f.Close()
	conn, err := net.FileConn(f)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", elderVariable, err)
	}
	return &elder{conn: conn, send: gob.NewEncoder(conn)}, nil
}

// takeOver says that this process is ready, waits until the elder gives way, and confirms that this process still
// runs.
func (e *elder) takeOver() error {
	if err := e.send.Encode(wire.CancelKey{}); err != nil {
		return err
	}
	if _, err := e.conn.Read(make([]byte, 1)); err != nil {
		return err
	}
	return e.send.Encode(wire.CancelKey{})
}

// cancel sends the elder a cancel request for a session that this process does not know. gob.Encoder is safe for
// concurrent use.
func (e *elder) cancel(key wire.CancelKey) { _ = e.send.Encode(key) }

// awaitEnd waits until the elder or ctx has ended.
func (e *elder) awaitEnd(ctx context.Context) {
	defer context.AfterFunc(ctx, func() { _ = e.conn.Close() })()
	_, _ = e.conn.Read(make([]byte, 1)) // the elder sends nothing more, so the read ends with its process
}

// tellSystemd sends a state to systemd, for units with Type=notify.
func tellSystemd(state string) {
	if address := os.Getenv("NOTIFY_SOCKET"); address != "" {
		if conn, err := net.Dial("unixgram", address); err == nil { //nolint:noctx // a datagram socket does not wait
			_, _ = conn.Write([]byte(state))
			_ = conn.Close()
		}
	}
}
