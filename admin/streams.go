package admin

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"shardproxy/admin/form"
	"shardproxy/changes/consumers"
	"shardproxy/topology"
	"shardproxy/wire"
)

// streams returns the verbs for the consumers of changes.
func streams() []verb {
	return []verb{
		{
			name: "SHOW STREAMS", help: "the consumers of changes, with their replication slot on each shard",
			role: RoleStats, fields: fields("consumer kind shard slot state behind_bytes# retained_bytes#"),
			read: func(a *arguments) (reply, *wire.Error) { return showStreams, a.done() },
		},
		{
			name: new(form.DropStream).Name(), args: "consumer", help: "drop the replication slots of a consumer on all shards",
			role: RoleAdmin, alone: true, act: readDropStream,
		},
	}
}

// onConsumers runs f, which asks shards about their consumers.
func (s *session) onConsumers(ctx context.Context, f func(context.Context, *consumers.Cluster) error) *wire.Error {
	if s.console.cfg.Consumers == nil {
		return wire.Errorf(wire.CodeFeatureNotSupported, "this console has no access to the shards")
	}
	err := s.patiently(ctx, func(ctx context.Context) error { return f(ctx, s.console.cfg.Consumers) })
	if refused, ok := errors.AsType[*wire.Error](err); ok || err == nil {
		return refused
	}
	return wire.Errorf(wire.CodeQueryCanceled, "%v", err)
}

func (s *session) warn(hint, format string, args ...any) {
	s.write(warning(codeWarning, fmt.Sprintf(format, args...)).WithHint("%s", hint).AppendNotice(nil))
}

func showStreams(ctx context.Context, s *session) (rows [][]any, refused *wire.Error) {
	var list []consumers.Slot
	var partly error
	refused = s.onConsumers(ctx, func(ctx context.Context, c *consumers.Cluster) error {
		list, partly = c.Slots(ctx)
		return ctx.Err()
	})
	if refused != nil {
		return nil, refused
	}
	if partly != nil {
		s.warn("DOCTOR examines all shards.", "the list may be incomplete: %v", partly)
	}
	for _, slot := range list {
		var behind, retained any
		if slot.Usable() {
			behind, retained = slot.Behind, slot.Retained
		}
		rows = append(rows, []any{slot.Consumer, string(slot.Kind), slot.Shard, slot.Name, string(slot.State), behind, retained})
	}
	return rows, nil
}

func readDropStream(a *arguments) (action, *wire.Error) {
	typed := take[form.DropStream](a)
	return func(ctx context.Context, s *session) outcome {
		return s.done(form.Text(typed), s.onConsumers(ctx, func(ctx context.Context, c *consumers.Cluster) error { return c.Drop(ctx, typed.Consumer) }))
	}, a.done()
}

func readRemoveShard(a *arguments) (reply, *wire.Error) {
	c := topology.RemoveShard{Name: take[form.RemoveShard](a).Shard}
	return func(ctx context.Context, s *session) ([][]any, *wire.Error) { return s.removeShard(ctx, c) }, a.done()
}

// removeShard removes a shard once the consumers have all its changes, and drops their replication slots there.
func (s *session) removeShard(ctx context.Context, c topology.RemoveShard) ([][]any, *wire.Error) {
	before := s.console.src.Snapshot()
	if joiner := s.console.cfg.Joiner; joiner != nil && c.Name == before.Shards[0].Name {
		return s.changeShards(ctx, topology.RemoveFirstShard{Name: c.Name, At: before.Epoch}, "removed", func(ctx context.Context) (*topology.Snapshot, error) {
			return joiner.RemoveFirst(ctx, c.Name, s.actor(), s.notify)
		})
	}
	id, _ := before.ShardByName(c.Name)
	_, err := before.Apply(c)
	if err == nil {
		if refused := s.refuseDecider(ctx, c.Name); refused != nil {
			return nil, refused
		}
	}
	if err != nil || !before.Schema.Streamed || s.console.cfg.Operator == nil || before.Shards[id].State == topology.ShardJoining {
		return s.change(ctx, c)
	}
	shard := &before.Shards[id]
	var list []consumers.Slot
	var silent error
	refused := s.onConsumers(ctx, func(ctx context.Context, cluster *consumers.Cluster) (err error) {
		if list, err = cluster.AwaitConfirmed(ctx, shard, consumers.ConfirmTime); errors.Is(err, consumers.ErrNoAnswer) {
			silent, err = err, nil
		}
		return err
	})
	if refused != nil {
		return nil, refused
	}
	rows, refused := s.change(ctx, c)
	if refused != nil {
		return nil, refused
	}
	const hint = "Replication slots keep log on its server. Drop them there with pg_drop_replication_slot, or drop the database."
	switch left, err := s.console.cfg.Consumers.Release(ctx, shard, list); {
	case silent != nil:
		s.warn(hint, "consumers may lack the last changes of shard %s: %v", c.Name, silent)
	case err != nil:
		s.warn(hint, "shard %s still has replication slots: %s: %v", c.Name, strings.Join(left, ", "), err)
	case len(left) > 0:
		s.warn(hint, "shard %s still has replication slots of no known consumer: %s", c.Name, strings.Join(left, ", "))
	}
	return rows, nil
}
