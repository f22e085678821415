package execute

import (
	"context"
	"slices"
	"strconv"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/rowbuf"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

var mayLockFirst = &backend.Statement{Name: backend.StatementPrefix + "may_lock", SQL: router.MayLockFirst}

// lockFirst locks the rows of an UPDATE or DELETE in one cut, and returns the fragments that write them: see router.LockFirst. It returns the
// given fragments if the statement must run as it is written.
func (x *executor) lockFirst(ctx context.Context, fragments []Fragment) ([]Fragment, error) {
	if len(fragments) < 2 || !x.Template.LocksFirst() {
		return fragments, nil
	}
	if state := x.shards.State(); len(fragments) > state.ShardsAtOnce || !state.BindsCuts {
		return fragments, nil
	}
	x.first = fragments[0].Shard
	if may, err := x.describeLockedWrite(ctx); !may || err != nil {
		return fragments, err
	}
	locks, writes := make([]Fragment, len(fragments)), slices.Clone(fragments)
	var texts router.LockFirst
	for i, f := range fragments {
		if i == 0 || f.SQL != fragments[i-1].SQL {
			texts = x.Template.LockFirst(f.SQL)
		}
		var err error
		if locks[i], err = x.fragment(f.Shard, &texts.Lock, nil, asText); err == nil {
			err = x.lockTable(ctx, f.Shard)
		}
		if err != nil {
			return nil, err
		}
		locks[i].Into, locks[i].Effect, locks[i].Reused = rowbuf.Small(), Locks, f.SQL == x.SQL
		writes[i].rewrite(texts.Write)
	}
	if err := x.shards.Collect(ctx, locks); err != nil {
		return nil, err
	}
	var needed []Fragment
	for i, lock := range locks {
		rows, err := strconv.Atoi(lock.Into.Strings()[0][0])
		switch {
		case err != nil:
			return nil, wire.AsProtocol(err)
		case rows > router.LockedMax:
			needed = append(needed, fragments[i])
		case rows > 0, x.Template.Written[0].Triggers: // triggers FOR EACH STATEMENT fire without a row, too
			needed = append(needed, writes[i])
		}
	}
	if needed == nil { // one shard checks the privileges, and gives the command tag
		return writes[:1], nil
	}
	return needed, nil
}

// describeLockedWrite sets the types of the parameters, and reports whether the role may lock the rows by a query.
func (x *executor) describeLockedWrite(ctx context.Context) (may bool, err error) {
	rights := Fragment{Shard: x.first, Prepared: mayLockFirst, Into: rowbuf.Small()}
	if rights.Bind, err = (&wire.Bind{}).WithTexts(nil, nil, [][]byte{[]byte(x.Template.Written[0].SQL())}, asText); err != nil {
		return false, wire.AsProtocol(err)
	}
	if err := x.shards.Queue(ctx, rights); err != nil {
		return false, err
	}
	if x.params, _, err = x.shards.Describe(ctx, x.first, x.original(), true); err != nil {
		return false, err
	}
	return slices.ContainsFunc(rights.Into.Strings(), func(row []string) bool { return row[0] == "t" }), nil
}

// lockTable has a shard parse the write, which takes the table lock. Taking that lock only after the lock of a read could be a deadlock with DDL.
// The first shard has described the statement, and so has the lock.
func (x *executor) lockTable(ctx context.Context, shard topology.ShardID) error {
	if shard == x.first {
		return nil
	}
	return x.shards.Queue(ctx, Fragment{Shard: shard, Prepared: &backend.Statement{SQL: x.SQL, Types: wire.Portable(x.params)}})
}
