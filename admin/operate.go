package admin

import (
	"context"
	"errors"
	"fmt"

	"shardproxy/admin/form"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/wire"
)

// Control steers the work of a proxy: a *proxy.Server. The shard "" stands for all shards.
type Control interface {
	Pause(ctx context.Context, shard string) error
	Resume(shard string) error
	Reconnect(shard string) error
	Kill(ctx context.Context) (clients int)
	KillClient(ctx context.Context, id uint32) bool
}

// Shutdown says what the process waits for before it ends.
type Shutdown uint8

const (
	ShutdownNow            Shutdown = iota // for nothing: it cuts off all clients
	ShutdownWaitForServers                 // for running transactions to end, as after SIGTERM
	ShutdownWaitForClients                 // for all clients to leave by themselves
)

func (s Shutdown) String() string {
	return [...]string{"SHUTDOWN", "SHUTDOWN WAIT_FOR_SERVERS", "SHUTDOWN WAIT_FOR_CLIENTS"}[s]
}

// operations returns the verbs that steer the proxy. They have PgBouncer's names.
func operations() []verb {
	return []verb{
		operation(new(form.Pause).Name(), "[database | SHARD name]",
			"hold back new work, and return when no connection is in use and all are closed", readPause),
		operation(new(form.Resume).Name(), "[database | SHARD name]", "end what PAUSE or KILL has begun", readResume),
		operation(new(form.Reconnect).Name(), "[database | SHARD name]",
			"close each connection to the nodes when it is released, idle ones at once", readReconnect),
		operation("KILL", "[database]", "cut off all clients and close all connections; new work waits for RESUME", readKill),
		operation(new(form.KillClient).Name(), "id", "cut off one client, by its id in SHOW CLIENTS, and close its connections", readKillClient),
		operation(new(form.Shutdown).Name(), "[WAIT_FOR_CLIENTS | WAIT_FOR_SERVERS]",
			"end the process: at once, or when clients have left, or when transactions have ended", readShutdown),
	}
}

// operation returns a verb that takes effect at once, and answers with its name only.
func operation(name, args, help string, read func(a *arguments) action) verb {
	return verb{name: name, args: args, help: help, role: RoleAdmin, alone: true, act: func(a *arguments) (action, *wire.Error) {
		act := read(a)
		return act, a.done()
	}}
}

// over returns the verb with its shard, as a person would type it.
func over(verb, shard string) string {
	if shard == "" {
		return verb
	}
	return verb + " SHARD " + shard
}

func readPause(a *arguments) action {
	shard := take[form.Pause](a).Shard
	return func(ctx context.Context, s *session) outcome {
		what := over("PAUSE", shard)
		s.done(what+" begins", nil)
		paused := s.patiently(ctx, func(ctx context.Context) error { return s.console.cfg.Control.Pause(ctx, shard) })
		return s.done(what, controlError(paused, shard))
	}
}

func readResume(a *arguments) action {
	shard := take[form.Resume](a).Shard
	return func(_ context.Context, s *session) outcome {
		return s.done(over("RESUME", shard), controlError(s.console.cfg.Control.Resume(shard), shard))
	}
}

func readReconnect(a *arguments) action {
	shard := take[form.Reconnect](a).Shard
	return func(_ context.Context, s *session) outcome {
		return s.done(over("RECONNECT", shard), controlError(s.console.cfg.Control.Reconnect(shard), shard))
	}
}

func readKill(a *arguments) action {
	var of form.Scope
	of.Arguments(reader{a})
	if of.Shard != "" {
		a.fail(a.from, "clients are not those of one shard")
	}
	return func(ctx context.Context, s *session) outcome {
		n := s.console.cfg.Control.Kill(ctx)
		return s.done(fmt.Sprintf("KILL (%d clients)", n), nil)
	}
}

func readKillClient(a *arguments) action {
	id := take[form.KillClient](a).ID
	return func(ctx context.Context, s *session) outcome {
		var failed *wire.Error
		if !s.console.kill(id) && !s.console.cfg.Control.KillClient(ctx, id) {
			failed = wire.Errorf(wire.CodeUndefinedObject, "client %d does not exist", id).WithHint("SHOW CLIENTS lists them.")
		}
		return s.done(fmt.Sprintf("KILL_CLIENT %d", id), failed)
	}
}

func readShutdown(a *arguments) action {
	how := ShutdownNow
	switch c := take[form.Shutdown](a); {
	case c.WaitForServers:
		how = ShutdownWaitForServers
	case c.WaitForClients:
		how = ShutdownWaitForClients
	}
	return func(_ context.Context, s *session) outcome {
		o := s.done(how.String(), nil)
		s.console.cfg.Process.Shutdown(how)
		return o
	}
}

// done logs a command and returns its outcome.
func (s *session) done(command string, failed *wire.Error) outcome {
	s.log("console command", "command", command, s.console.src.Snapshot().Epoch, failed)
	return outcome{err: failed}
}

// controlError returns the error for a client whose command failed.
func controlError(err error, shard string) *wire.Error {
	whom := "the proxy"
	if shard != "" {
		whom = fmt.Sprintf("shard \"%s\"", shard)
	}
	switch {
	case err == nil:
		return nil
	case errors.Is(err, cluster.ErrNoShard):
		return wire.Errorf(wire.CodeUndefinedObject, "shard \"%s\" does not exist", shard).WithHint("SHOW SHARDS lists them.")
	case errors.Is(err, backend.ErrPaused):
		return wire.Errorf(wire.CodeObjectNotInPrerequisite, "%s is paused already", whom)
	case errors.Is(err, backend.ErrNotPaused):
		return wire.Errorf(wire.CodeObjectNotInPrerequisite, "%s is not paused", whom)
	case errors.Is(err, backend.ErrResumed):
		return wire.Errorf(wire.CodeQueryCanceled, "canceling PAUSE due to RESUME")
	case errors.Is(err, errCanceled), errors.Is(err, errClientGone):
		return wire.Errorf(wire.CodeQueryCanceled, "%v", err)
	case errors.Is(err, context.Canceled):
		return wire.Errorf(wire.CodeAdminShutdown, "canceling PAUSE: the console closes")
	}
	return wire.Errorf(wire.CodeInternalError, "%v", err)
}
