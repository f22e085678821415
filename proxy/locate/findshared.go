package locate

import (
	"context"
	"slices"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/entries"
	"shardproxy/router"
)

// sharedPlacesMax bounds a look-up on a shared connection, for whose end other sessions wait.
const sharedPlacesMax = 256

// sharedLookUp is a look-up in one table on one shard, by a connection that sessions share.
type sharedLookUp struct {
	wanted  []router.Entry
	table   *entries.Table
	careful bool // it first asks for prepared transactions, which may have further or newer entries
	request *entries.Request
}

// findShared reads sorted entries on all their shards at the same time. It returns those that the session has to read on its own backends.
func (s *Locator) findShared(ctx context.Context, wanted []router.Entry) (left []router.Entry, err error) {
	if !s.mayShare() {
		return wanted, nil
	}
	var sent []sharedLookUp
	for len(wanted) > 0 {
		first, n := wanted[0], s.together(wanted)
		l := sharedLookUp{wanted: wanted[:n], table: s.cluster.Entries.Table(first.Entries.Name)}
		if wanted = wanted[n:]; l.table == nil || n > sharedPlacesMax || first.Entries.RepeatsEntries() || !s.branches.MayShare(s.ownerOf(first), false) {
			left = append(left, l.wanted...)
			continue
		}
		l.careful = l.table.Missed.Load() || s.branches.HoldsLocks()
		sent = append(sent, s.sendLookUp(ctx, l))
	}
	for i := 0; i < len(sent); i++ {
		l, known := sent[i], s.stmt.Entries.Known
		answered, err := s.branches.AwaitShared(ctx, s.ownerOf(l.wanted[0]), l.request)
		steps := l.request.Steps
		if answered {
			err = noteEntries(known, l.wanted, steps[len(steps)-1].Rows)
		}
		if err != nil {
			return nil, err
		}
		missed := slices.ContainsFunc(l.wanted, func(e router.Entry) bool { return len(known[e]) == 0 })
		switch l.table.Missed.Store(missed); {
		case !answered, l.careful && len(steps[0].Rows) > 0 && (missed || s.branches.HoldsLocks()):
			left = append(left, l.wanted...)
			for _, e := range l.wanted {
				delete(known, e)
			}
		case missed && !l.careful:
			l.careful = true
			sent = append(sent, s.sendLookUp(ctx, l))
		}
	}
	return left, nil
}

// mayShare reports whether a look-up has to wait neither for a hold nor for the prepared entries of a relocation.
func (s *Locator) mayShare() bool {
	return !s.stmt.Snap.AnyHeld() && s.stmt.History.Retries.Followed.Unsettled == 0
}

func (s *Locator) sendLookUp(ctx context.Context, l sharedLookUp) sharedLookUp {
	steps := []*backend.Step{l.table.Find(placesOf(l.wanted))}
	if l.careful {
		steps = slices.Insert(steps, 0, entries.Prepared())
	}
	l.request = s.branches.SendShared(ctx, s.ownerOf(l.wanted[0]), false, steps...)
	return l
}
