package locate

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/lane"
	"shardproxy/router"
	"shardproxy/shard/fence"
	"shardproxy/topology"
)

// parentFollowsMax is how often parents are looked up while they keep changing their shard. After that, all shards are asked for their children.
const parentFollowsMax = 4

// findChildren is find for the entries of one Finder whose table has counterparts: it asks the shards of the parents for the shard keys of their children.
// A parent without counterparts has no children, or has just left with its counterparts.
func (s *Locator) findChildren(ctx context.Context, wanted []router.Entry) (certain bool, err error) {
	schema, known := s.stmt.Snap.Schema, s.stmt.Entries.Known
	keys := strings.TrimSuffix(wanted[0].Entries.Name, topology.HereSuffix)
	locator, search := schema.ParentLocator(keys), childSearch{Locator: s, referrers: schema.Counted(keys)}
	if s.constraints().LacksParents() || locator == nil || search.referrers == nil { // rows of the transaction may still lack their parents
		return false, nil
	}
	if len(locator.Of) > 0 && !locator.Of[0].Triggers && (s.followsRows() || s.DoubtsEntries()) {
		search.movable = locator.Of
	}
	joined := s.branches.FirstBegun()
	certain, err = search.run(ctx, locator, wanted, known)
	for times := 1; certain && search.left; times++ {
		if times == parentFollowsMax || !s.followsRows() {
			return false, nil
		}
		certain, err = search.run(ctx, locator, wanted, nil)
	}
	if !certain {
		return false, err
	}
	// A parent may have been deleted since the transaction took an earlier snapshot, which still has its children.
	// Where snapshots agree, branch.Cuts.ConfirmEntries sees to that.
	lacks := slices.ContainsFunc(wanted, func(e router.Entry) bool { return len(known[e]) == 0 })
	return !lacks || joined == nil || s.tx.Snapshots.Begun || s.tx.ReadsCommitted(joined), s.tx.TakeUnreported()
}

// childSearch is the attempts of one findChildren.
type childSearch struct {
	*Locator
	referrers []topology.Referrer
	movable   []*topology.Table // the tables of the parents; nil if a parent cannot leave its shard and keep its key
	states    execute.RelocationStates
	left      bool // a parent may have left its shard during the last attempt
}

// run is one attempt. read has entries of parents that need not be read again.
func (s *childSearch) run(ctx context.Context, locator *topology.Locator, wanted []router.Entry, read map[router.Entry][]topology.KeyHash) (bool, error) {
	s.left = false
	hashes := make([]topology.KeyHash, len(wanted))
	for i, e := range wanted {
		hashes[i], s.stmt.Entries.Known[e] = topology.FromSigned(e.Place), []topology.KeyHash{}
	}
	parents, err := s.Locate(ctx, locator, hashes, read)
	if parents == nil {
		return false, err
	}
	places := make(map[topology.ShardID][]string)
	for i, list := range parents {
		for _, hash := range list {
			shard := s.stmt.Snap.Owner(hash)
			places[shard] = append(places[shard], strconv.FormatInt(wanted[i].Place, 10))
		}
	}
	for _, shard := range slices.Sorted(maps.Keys(places)) {
		certain := false
		err := s.branches.OnPrimary(ctx, shard, func(b *branch.Branch, receive func() error) (err error) {
			certain, err = s.readCounterparts(ctx, b, receive, wanted[0].Finder, places[shard])
			return err
		})
		if err != nil || !certain {
			return false, err
		}
	}
	return true, nil
}

// readCounterparts notes the shard keys of the children of some parents of one shard.
func (s *childSearch) readCounterparts(
	ctx context.Context, b *branch.Branch, receive func() error, finder router.Finder, places []string,
) (certain bool, err error) {
	if err := b.Call(s.branches.Caller().Find(finder.Entries.Name, []byte("{"+strings.Join(places, ",")+"}"))); err != nil {
		return false, err
	}
	if err := receive(); err != nil {
		return false, err
	}
	known, present := s.stmt.Entries.Known, make(map[string]bool)
	for _, row := range b.Rows {
		tagged := func(r topology.Referrer) bool { return int64(r.Tag) == backend.ParseInt(row[1]) }
		if !slices.ContainsFunc(s.referrers, tagged) {
			return false, nil
		}
		present[row[0]] = true
		if slices.ContainsFunc(s.referrers, func(r topology.Referrer) bool { return tagged(r) && r.Table.TableName == finder.Of.TableName }) {
			e := router.Entry{Finder: finder, Place: backend.ParseInt(row[0])}
			known[e] = append(known[e], topology.FromSigned(backend.ParseInt(row[2])))
		}
	}
	if len(present) < len(places) && s.movable != nil {
		err = s.askForRelocations(ctx, b, receive)
	}
	return true, err
}

// askForRelocations sets left if parents may have left a shard since their look-up.
func (s *childSearch) askForRelocations(ctx context.Context, b *branch.Branch, receive func() error) (err error) {
	tags := fence.TagsOf(s.branches.Schema.Current(), s.movable)
	var rows [][]string
	if s.followsRows() && !s.tx.Snapshots.Own {
		b.Ask(relocationState, lane.BindTexts(string(tags)))
		err = receive()
		rows = b.Rows
	} else {
		rows, err = s.askStatesAsService(ctx, []topology.ShardID{b.Shard}, tags)
	}
	if err == nil && s.noteState(b.Shard, tags, rows[0][0], &s.states) {
		s.left = true
	}
	return err
}
