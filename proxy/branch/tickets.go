package branch

import (
	"slices"

	"shardproxy/proxy/lane"
	"shardproxy/proxy/parameters"
	"shardproxy/shard/fence"
	"shardproxy/wire"
)

// useTickets comes before the commit of a serializable transaction. On several shards it updates the ticket of each, in the order of the map. Any two such
// transactions then conflict on a shard that both use, so a cycle over shards shows on one of them, where PostgreSQL finds it. A transaction that has only
// read from a cut just reads the tickets.
func (tx *Transaction) useTickets() error {
	if tx.Snapshots.level != parameters.Serializable {
		return nil
	}
	branches := slices.DeleteFunc(slices.Clone(tx.set.All), func(on *Branch) bool { return !on.Begun || !on.read && !on.Wrote })
	if len(branches) < 2 {
		return nil
	}
	wrote := slices.ContainsFunc(branches, func(on *Branch) bool { return on.Wrote })
	changed := slices.ContainsFunc(branches, func(on *Branch) bool { return on.Changed })
	if tx.params.Modes().ReadOnly && !changed || !wrote && !tx.Snapshots.Joined {
		for _, on := range branches {
			on.Query(fence.ReadTicket, lane.QueryHidden)
		}
		return ticketError(tx.set.exchange(branches))
	}
	slices.SortFunc(branches, func(a, b *Branch) int { return int(a.Shard - b.Shard) })
	for _, on := range branches {
		on.Query(fence.TakeTicket, lane.QueryHidden)
		on.Wrote, on.Changed, on.onlyEntries = true, true, on.onlyEntries && on.Wrote
		if err := on.Receive(); err != nil {
			return ticketError(err)
		}
	}
	return nil
}

// ticketError removes the names of our objects from a shard's error about its ticket.
func ticketError(err error) error {
	if e, ok := err.(*lane.ServerError); ok && e.Code == wire.CodeSerializationFailure {
		e.Message, e.Where = "could not serialize access due to read/write dependencies among transactions", ""
		e.Hint = "The transaction might succeed if retried."
	}
	return err
}
