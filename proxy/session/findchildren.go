package session

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"

	"shardproxy/proxy/execute"
	"shardproxy/router"
	"shardproxy/shard/fence"
	"shardproxy/topology"
)

// parentFollowsMax is how often parents are looked up while they keep changing their shard. After that, all shards are asked for their children.
const parentFollowsMax = 4

// findChildren is find for the entries of one Finder whose table has counterparts: it asks the shards of the parents for the shard keys of their children.
// A parent without counterparts has no children, or has just left with its counterparts.
func (s *planner) findChildren(ctx context.Context, wanted []router.Entry) (certain bool, err error) {
	schema, known := s.stmt.snap.Schema, s.stmt.entries.Known
	keys := strings.TrimSuffix(wanted[0].Entries.Name, topology.HereSuffix)
	locator, search := schema.ParentLocator(keys), childSearch{planner: s, referrers: schema.Counted(keys)}
	if len(s.tx.wanted) > 0 || locator == nil || search.referrers == nil { // rows of the transaction may still lack their parents
		return false, nil
	}
	if len(locator.Of) > 0 && !locator.Of[0].Triggers && (s.followsRows() || s.doubtsEntries()) {
		search.movable = locator.Of
	}
	joined := s.firstBegun()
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
	// A parent may have been deleted since the transaction took an earlier snapshot, which still has its children. Where snapshots agree, confirmEntries
	// sees to that.
	lacks := slices.ContainsFunc(wanted, func(e router.Entry) bool { return len(known[e]) == 0 })
	return !lacks || joined == nil || s.tx.snapshots.begun || s.backends.readsCommitted(joined), s.tx.takeUnreported()
}

// childSearch is the attempts of one findChildren.
type childSearch struct {
	*planner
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
		hashes[i], s.stmt.entries.Known[e] = topology.FromSigned(e.Place), []topology.KeyHash{}
	}
	parents, err := s.locate(ctx, locator, hashes, read)
	if parents == nil {
		return false, err
	}
	places := make(map[topology.ShardID][]string)
	for i, list := range parents {
		for _, hash := range list {
			shard := s.stmt.snap.Owner(hash)
			places[shard] = append(places[shard], strconv.FormatInt(wanted[i].Place, 10))
		}
	}
	for _, shard := range slices.Sorted(maps.Keys(places)) {
		certain := false
		err := s.onPrimary(ctx, shard, func(l *lane, receive func() error) (err error) {
			certain, err = s.readCounterparts(ctx, l, receive, wanted[0].Finder, places[shard])
			return err
		})
		if err != nil || !certain {
			return false, err
		}
	}
	return true, nil
}

// readCounterparts notes the shard keys of the children of some parents of one shard.
func (s *childSearch) readCounterparts(ctx context.Context, l *lane, receive func() error, finder router.Finder, places []string) (certain bool, err error) {
	if err := s.answers.call(l, s.answers.caller().Find(finder.Entries.Name, []byte("{"+strings.Join(places, ",")+"}"))); err != nil {
		return false, err
	}
	if err := receive(); err != nil {
		return false, err
	}
	known, present := s.stmt.entries.Known, make(map[string]bool)
	for _, row := range l.rows {
		tagged := func(r topology.Referrer) bool { return int64(r.Tag) == parseInt(row[1]) }
		if !slices.ContainsFunc(s.referrers, tagged) {
			return false, nil
		}
		present[row[0]] = true
		if slices.ContainsFunc(s.referrers, func(r topology.Referrer) bool { return tagged(r) && r.Table.TableName == finder.Of.TableName }) {
			e := router.Entry{Finder: finder, Place: parseInt(row[0])}
			known[e] = append(known[e], topology.FromSigned(parseInt(row[2])))
		}
	}
	if len(present) < len(places) && s.movable != nil {
		err = s.askForRelocations(ctx, l, receive)
	}
	return true, err
}

// askForRelocations sets left if parents may have left a shard since their look-up.
func (s *childSearch) askForRelocations(ctx context.Context, l *lane, receive func() error) (err error) {
	tags := fence.TagsOf(s.currentSchema(), s.movable)
	var rows [][]string
	if s.followsRows() && !s.tx.snapshots.own {
		s.answers.ask(l, relocationState, bindTexts(string(tags)))
		err = receive()
		rows = l.rows
	} else {
		rows, err = s.askStatesAsService(ctx, []topology.ShardID{l.shard}, tags)
	}
	if err == nil && s.noteState(l.shard, tags, rows[0][0], &s.states) {
		s.left = true
	}
	return err
}
