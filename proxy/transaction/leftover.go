package transaction

import (
	"context"
	"errors"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/wire"
)

// leftover is a prepared transaction that its session could not end, as it had lost the shard. Its outcome is decided. Other transactions would wait
// for its locks until Recover takes it for one whose proxy has gone.
type leftover struct {
	shard  string // its name
	sql    string
	role   string    // that prepared it
	before time.Time // then it is left to Recover
}

const (
	leftoversMax  = 1000 // at a time; what is beyond is left to Recover
	leftoverAgain = 100 * time.Millisecond
)

// LeaveOver has sql, which is COMMIT PREPARED or ROLLBACK PREPARED, run on a shard as soon as the shard has a primary. role has prepared the transaction.
func (r *Recovery) LeaveOver(shard, sql, role string) {
	select {
	case r.leftovers <- leftover{shard: shard, sql: sql, role: role, before: time.Now().Add(recoverAfter)}:
	default:
	}
}

// endLeftovers ends what is left over, until ctx ends.
func (r *Recovery) endLeftovers(ctx context.Context) {
	var list []leftover
	var again <-chan time.Time // fires when the list is to be tried again; nil while the list is empty
	for {
		select {
		case l := <-r.leftovers:
			list = append(list, l)
			if again == nil {
				again = time.After(leftoverAgain)
			}
			continue
		case <-again:
			again = nil
		case <-ctx.Done():
			return
		}
		kept := list[:0]
		for _, l := range list {
			if !r.endLeftover(ctx, l) && time.Now().Before(l.before) {
				kept = append(kept, l)
			}
		}
		list = kept
		if len(list) > 0 {
			again = time.After(leftoverAgain)
		}
	}
}

// endLeftover runs the statement of a leftover, and reports whether nothing is left to do.
func (r *Recovery) endLeftover(ctx context.Context, l leftover) (ended bool) {
	snap := r.Snapshot()
	shard, there := snap.ShardByName(l.shard)
	if !there {
		return true
	}
	if r.Sessions.HeldBack(l.shard) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	err := r.Service.OnAs(ctx, l.role, &snap.Shards[shard], func(c *backend.Conn) error {
		_, err := c.Rows(ctx, l.sql)
		return err
	})
	var refused *wire.Error
	gone := errors.As(err, &refused) && refused.Code == wire.CodeUndefinedObject // or it was not prepared
	if err != nil && !gone {
		return false
	}
	r.Committed(l.shard)
	return true
}
