package changes

import (
	"cmp"
	"context"
	"errors"
	"strconv"

	"shardproxy/internal/sleep"
	"shardproxy/proxy/cluster"
	"shardproxy/wire"
	"shardproxy/wire/replication"
	"shardproxy/wire/wal"
)

// CreateSlot answers pg_create_logical_replication_slot: it makes a merged stream, and returns its first position. An error is a *wire.Error.
func (v *Server) CreateSlot(ctx context.Context, user *cluster.User, name, plugin string, failover bool) (wal.LSN, error) {
	if err := cmp.Or(checkSlotName(name), checkPlugin(plugin)); err != nil {
		return 0, err
	}
	var result made
	err := v.inSession(ctx, user, func(ctx context.Context, s *session) (err error) {
		result, err = s.create(ctx,
			&command{slot: name, snapshot: replication.NoSnapshot, options: map[string]string{"failover": strconv.FormatBool(failover)}})
		return err
	})
	return result.at, err
}

// DropSlot answers pg_drop_replication_slot. It returns the names that the slot had on the shards. An error is a *wire.Error.
func (v *Server) DropSlot(ctx context.Context, user *cluster.User, name string) (dropped []string, err error) {
	if err := checkSlotName(name); err != nil {
		return nil, err
	}
	err = v.inSession(ctx, user, func(ctx context.Context, s *session) error {
		dropped, err = s.drop(ctx, &command{slot: name})
		return err
	})
	return dropped, err
}

// inSession runs a command in a session without a client.
// The end of ctx cancels what the shards run, but leaves the links open, so that the command can undo its work.
func (v *Server) inSession(ctx context.Context, user *cluster.User, command func(context.Context, *session) error) error {
	s := &session{Login: Login{User: user, Replication: true, Settings: map[string]string{}}, server: v, cluster: v.Cluster}
	lasting, end := context.WithCancel(context.WithoutCancel(ctx))
	defer end()
	defer s.close(ctx)
	err := s.open(lasting)
	if err == nil {
		defer context.AfterFunc(ctx, func() {
			s.cancelLinks(ctx)
			_ = sleep.For(lasting, endTime)
			end()
		})()
		err = command(lasting, s)
	}
	return statementError(err)
}

// statementError returns err as an error that ends a statement, but not its session.
func statementError(err error) error {
	if err == nil {
		return nil
	}
	if e, ok := errors.AsType[*wire.Error](err); ok {
		plain := *e
		plain.Severity, plain.SeverityText = wire.SeverityError, ""
		return &plain
	}
	return wire.Errorf(wire.CodeConnectionFailure, "%v", err)
}
