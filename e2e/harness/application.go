package harness

import (
	"context"
	"errors"
	"net"
	"os"
)

// Application is the running web server of an application.
type Application struct {
	URL string
	*process
}

// StartApplication starts a server, which ends with this process, and returns once it listens. env gives the settings for an address on which it shall listen.
func StartApplication(ctx context.Context, env func(host, port string) []string, program string, args ...string) (*Application, error) {
	address, _, err := freePorts()
	if err != nil {
		return nil, err
	}
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	dir, err := TempDir()
	if err != nil {
		return nil, err
	}
	p, err := launch(dir, env(host, port), program, args...)
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	a := &Application{URL: "http://" + address, process: p}
	if err := p.await(ctx, applicationPatience, func() bool { return listens(address) }); err != nil {
		return nil, errors.Join(err, a.Stop())
	}
	return a, nil
}

// Stop kills the server, and removes its folder. It reports a server that had ended before.
func (a *Application) Stop() error { return a.Kill() }
