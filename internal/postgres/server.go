package postgres

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"sync"
	"syscall"
	"time"

	"shardproxy/internal/timelimit"
)

// Superuser is the database role that Init creates.
const Superuser = "postgres"

const (
	stopPatience  = 10 * time.Second // how long a server may take to stop before it is forced
	startPatience = 60 * time.Second // includes crash recovery
	portAttempts  = 10               // another process may take a free port before the server does
)

// Config is the configuration of a server.
type Config struct {
	Binaries Binaries
	Name     string            // application_name of a replica; letters, digits and _
	Dir      string            // the data folder; its parent must exist
	Log      string            // file to which the server's log is appended
	Port     int               // preferred port; another free one is used if it is 0 or taken
	Settings map[string]string // override the defaults
	HBA      string            // content of pg_hba.conf; by default all connections from 127.0.0.1 are trusted
	// Ephemeral servers do not sync to disk, and end with this process, even if it is killed.
	Ephemeral bool
	// Primary and Slot say which server a replica follows, and by which replication slot. Slot may be "".
	Primary *Server
	Slot    string
}

// Server is a PostgreSQL server on 127.0.0.1. It is safe for concurrent use: calls of Start, Stop and Kill run one
// after the other.
type Server struct {
	cfg Config
	who account

	mu   sync.Mutex
	port int
	run  *running // nil until the first Start
}

// running is one run of the postmaster.
type running struct {
	pid   int
	ended chan struct{} // closed when the process has ended and was reaped
	err   error         // how it ended; valid after ended is closed
}

// New checks cfg and returns a server that does not run yet.
func New(cfg Config) (*Server, error) {
	who, err := serverAccount()
	if err != nil {
		return nil, err
	}
	if cfg.Dir, err = filepath.Abs(cfg.Dir); err != nil {
		return nil, err
	}
	if cfg.Log == "" {
		return nil, errors.New("postgres: no log file given")
	}
	return &Server{cfg: cfg, who: who, port: cfg.Port}, nil
}

// Initialized reports whether the data folder has a database cluster.
func (s *Server) Initialized() bool {
	_, err := os.Stat(filepath.Join(s.cfg.Dir, "PG_VERSION"))
	return err == nil
}

// Clone fills the data folder with a copy of cfg.Primary, which must be running, and makes it a streaming replica. If
// cfg.Slot is set, Clone creates that replication slot on the primary.
func (s *Server) Clone(ctx context.Context) error {
	p := s.cfg.Primary
	if p == nil {
		return errors.New("postgres: Clone needs a primary")
	}
	if err := s.makeDir(); err != nil {
		return err
	}
	if clients := clientVersion(s.cfg.Binaries.Dir); clients != 0 && clients < s.cfg.Binaries.Major {
		return s.cloneFiles(ctx)
	}
	args := []string{
		"-D", s.cfg.Dir, "-h", p.Host(), "-p", strconv.Itoa(p.Port()), "-U", Superuser,
		"--wal-method=stream", "--checkpoint=fast", "--no-sync",
	}
	if s.cfg.Slot != "" {
		args = append(args, "--create-slot", "--slot="+s.cfg.Slot)
	}
	if err := s.cfg.Binaries.run(ctx, s.who, "pg_basebackup", args...); err != nil {
		return err
	}
	return s.write("standby.signal", "")
}

// Follow replaces the data of the server by a new copy of primary, as a streaming replica with this name. It kills
// the server if it runs. Call Start afterwards.
func (s *Server) Follow(ctx context.Context, primary *Server, name string) error {
	if err := s.Kill(); err != nil {
		return err
	}
	if err := os.RemoveAll(s.cfg.Dir); err != nil {
		return err
	}
	s.cfg.Primary, s.cfg.Name, s.cfg.Slot = primary, name, name
	return s.Clone(ctx)
}

func (s *Server) makeDir() error {
	if err := CanEnter(filepath.Dir(s.cfg.Dir)); err != nil {
		return err
	}
	if err := os.Mkdir(s.cfg.Dir, 0o700); err != nil && !os.IsExist(err) {
		return err
	}
	return s.who.own(s.cfg.Dir)
}

// Start starts the server, and returns when it accepts connections; a replica must also answer reads. If an earlier
// process was killed and has left a server on the folder, Start ends that server first.
func (s *Server) Start(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.run != nil && !s.run.hasEnded() {
		return fmt.Errorf("postgres: %s is running", s.cfg.Dir)
	}
	ctx, cancel := context.WithTimeout(ctx, timelimit.Of(startPatience))
	defer cancel()
	if err := endStale(ctx, s.cfg.Dir); err != nil {
		return err
	}
	wish := s.port
	for range portAttempts {
		port, release, err := reservePort(wish)
		if err != nil {
			return err
		}
		err = s.startOn(ctx, port, release)
		if err == nil {
			s.port = port
			return nil
		}
		if !errors.Is(err, errPortTaken) {
			return err
		}
		wish = 0
	}
	return fmt.Errorf("postgres: no free port for %s after %d attempts", s.cfg.Dir, portAttempts)
}

// reservePort listens on the preferred port, or on a free one, until release is called. The port stays the server's while it is stopped.
func reservePort(wish int) (port int, release func(), err error) {
	var l net.Listener
	if wish != 0 {
		l, err = net.Listen("tcp4", net.JoinHostPort("127.0.0.1", strconv.Itoa(wish)))
	}
	if wish == 0 || err != nil {
		l, err = ListenQuiet("127.0.0.1")
	}
	if err != nil {
		return 0, nil, err
	}
	return l.Addr().(*net.TCPAddr).Port, func() { _ = l.Close() }, nil
}

var errPortTaken = errors.New("another process has taken the port")

func (s *Server) startOn(ctx context.Context, port int, release func()) error {
	defer release()
	if err := s.writeConf(port); err != nil {
		return err
	}
	log, err := os.OpenFile(s.cfg.Log, os.O_CREATE|os.O_RDWR|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	defer log.Close()
	from, err := log.Stat()
	if err != nil {
		return err
	}
	cmd := exec.Command(filepath.Join(s.cfg.Binaries.Dir, "postgres"), "-D", s.cfg.Dir)
	s.who.apply(cmd)
	cmd.Stdout, cmd.Stderr = log, log
	release()
	run, err := launch(cmd, s.cfg.Ephemeral)
	if err != nil {
		return fmt.Errorf("start %s: %w", cmd.Path, err)
	}
	s.run = run
	if err := s.waitReady(ctx, run); err != nil {
		_ = s.end(run, syscall.SIGQUIT) // the error that matters is why the server did not start
		tail := readFrom(s.cfg.Log, from.Size())
		if bytes.Contains(tail, []byte("Address already in use")) {
			return errPortTaken
		}
		return fmt.Errorf("start of the server in %s: %w\n%s", s.cfg.Dir, err, tail)
	}
	return nil
}

// launch starts the postmaster, and a goroutine that reaps it. For an ephemeral server, the kernel sends SIGQUIT
// (immediate shutdown) when the thread that started it ends. So the goroutine keeps its thread until the server has
// ended.
func launch(cmd *exec.Cmd, ephemeral bool) (*running, error) {
	run := &running{ended: make(chan struct{})}
	started := make(chan error, 1)
	go func() {
		if ephemeral {
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			cmd.SysProcAttr.Pdeathsig = syscall.SIGQUIT
		}
		if err := cmd.Start(); err != nil {
			started <- err
			return
		}
		run.pid = cmd.Process.Pid
		started <- nil
		run.err = cmd.Wait()
		close(run.ended)
	}()
	if err := <-started; err != nil {
		return nil, err
	}
	return run, nil
}

func (r *running) hasEnded() bool {
	select {
	case <-r.ended:
		return true
	default:
		return false
	}
}

// waitReady waits until postmaster.pid says that the server is ready, as pg_ctl does.
func (s *Server) waitReady(ctx context.Context, run *running) error {
	for {
		f, err := readPIDFile(s.cfg.Dir)
		if err == nil && f.pid == run.pid && (f.status == "ready" || f.status == "standby") {
			return nil
		}
		select {
		case <-run.ended:
			return fmt.Errorf("it ended: %w", run.err)
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(poll):
		}
	}
}

// readFrom returns what was appended to a file since it had size bytes, at most the last 4 KB.
func readFrom(path string, size int64) []byte {
	data, err := os.ReadFile(path)
	if err != nil || int64(len(data)) < size {
		return nil
	}
	data = data[size:]
	return bytes.TrimSpace(data[max(0, len(data)-4096):])
}
