package main

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"shardproxy/internal/child"
	"shardproxy/internal/devcluster"
	"shardproxy/internal/timelimit"
)

const (
	proxyStartPatience = 30 * time.Second
	proxyStopPatience  = 10 * time.Second      // longer than the drain_timeout in the proxies' configuration
	proxyPoll          = 10 * time.Millisecond // there is no event for another process that begins to listen
)

// startProxies runs the first proxy in this process, and each other one as a process of its own, all in g. It returns
// when all of them listen.
func startProxies(ctx context.Context, g *errgroup.Group, serve serveFunc, addresses []address, configs []string) ([]devcluster.ProxyInfo, error) {
	ready := make(chan struct{})
	g.Go(func() error { return serve(ctx, configs[0], func() { close(ready) }) })
	select {
	case <-ready:
	case <-ctx.Done():
		return nil, context.Cause(ctx) // the proxy's own error, if that has ended ctx
	}
	a := addresses[0]
	proxies := []devcluster.ProxyInfo{devcluster.NewProxyInfo(a.host, a.port, a.http, os.Getpid())}
	for i, a := range addresses[1:] {
		pid, err := startProxy(ctx, g, a, configs[i+1])
		if err != nil {
			return nil, err
		}
		proxies = append(proxies, devcluster.NewProxyInfo(a.host, a.port, a.http, pid))
	}
	return proxies, nil
}

// startProxy runs `serve` of this program in a new process, and waits until it listens.
func startProxy(ctx context.Context, g *errgroup.Group, a address, config string) (pid int, err error) {
	self, err := os.Executable()
	if err != nil {
		return 0, err
	}
	cmd := exec.CommandContext(ctx, self, "serve", "--config", config)
	cmd.Stdout, cmd.Stderr = os.Stderr, os.Stderr
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = proxyStopPatience
	ended := make(chan struct{})
	var result error // of the process; valid after ended
	if err := child.Start(cmd, syscall.SIGTERM, func(err error) {
		result = err
		close(ended)
	}); err != nil {
		return 0, err
	}
	g.Go(func() error {
		<-ended
		if ctx.Err() == nil { // the other proxies keep running: a user may have killed this one to try out a failure
			slog.Warn("a proxy has ended", "address", net.JoinHostPort(a.host, strconv.Itoa(a.port)), "error", result)
		}
		return nil
	})
	return cmd.Process.Pid, waitListening(ctx, net.JoinHostPort(a.host, strconv.Itoa(a.port)), ended)
}

// waitListening dials until a connection succeeds.
func waitListening(ctx context.Context, hostport string, ended <-chan struct{}) error {
	ctx, cancel := context.WithTimeout(ctx, timelimit.Of(proxyStartPatience))
	defer cancel()
	var d net.Dialer
	for {
		conn, err := d.DialContext(ctx, "tcp", hostport)
		if err == nil {
			return conn.Close()
		}
		select {
		case <-ended:
			return fmt.Errorf("the proxy for %s ended at once", hostport)
		case <-ctx.Done():
			return fmt.Errorf("the proxy for %s does not listen: %w", hostport, err)
		case <-time.After(proxyPoll):
		}
	}
}
