package admin

import (
	"context"
	"strings"

	"shardproxy/proxy/transaction"
	"shardproxy/wire"
)

const helpTransactions = "prepared transactions of commits over several shards, on all shards, and what recovery will do with each"

// transactionVerb returns the verb SHOW TRANSACTIONS, which asks all shards.
func transactionVerb() verb {
	return verb{
		name: "SHOW TRANSACTIONS", help: helpTransactions, role: RoleStats,
		fields: fields("shard gid owner age_ms# participants recovery"), read: readTransactions,
	}
}

func readTransactions(a *arguments) (reply, *wire.Error) {
	return func(ctx context.Context, s *session) (rows [][]any, refused *wire.Error) {
		var list []transaction.Prepared
		err := s.patiently(ctx, func(ctx context.Context) error {
			list = s.console.src.PreparedTransactions(ctx)
			return ctx.Err()
		})
		if err != nil {
			return nil, wire.Errorf(wire.CodeQueryCanceled, "canceling statement due to user request")
		}
		for _, p := range list {
			if p.Err != nil {
				rows = append(rows, []any{p.Shard, nil, nil, nil, nil, "not known: the shard cannot be asked: " + p.Err.Error()})
				continue
			}
			rows = append(rows, []any{p.Shard, p.GID, p.Owner, p.Age.Milliseconds(), orNull(strings.Join(p.Participants, ", ")), p.Next})
		}
		return rows, nil
	}, a.done()
}

// refuseDecider returns an error if a shard decides a transaction that is prepared on another one. Without that shard, recovery could not learn the outcome.
func (s *session) refuseDecider(ctx context.Context, shard string) *wire.Error {
	for _, p := range s.console.src.PreparedTransactions(ctx) {
		if len(p.Participants) > 0 && p.Participants[0] == shard && p.Shard != shard {
			return wire.Errorf(wire.CodeObjectInUse, "shard %s decides a prepared transaction: %s", shard, p.GID).
				WithHint("Repeat the command when shardctl transactions no longer lists it. If the shard is lost, end that transaction on shard %s by hand.",
					p.Shard)
		}
	}
	return nil
}
