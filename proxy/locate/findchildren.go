package locate

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/entries"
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
	if certain, err = search.tryRemembered(ctx, locator, wanted); !certain && err == nil {
		certain, err = search.run(ctx, locator, wanted, known)
	}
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

// tryRemembered asks the shard on which the proxy has last seen the only parent. Counterparts prove that the parent is still there.
func (s *childSearch) tryRemembered(ctx context.Context, locator *topology.Locator, wanted []router.Entry) (found bool, err error) {
	parent, single := onlyParent(locator, wanted)
	wrote := slices.ContainsFunc(s.branches.All, func(b *branch.Branch) bool { return b.Wrote }) // a deferred key lets counterparts outlast their parent
	if !single || wrote || s.stmt.Entries.Known[parent] != nil || !s.followsRows() || s.tx.Snapshots.Kept || s.stmt.Snap.AnyHeld() {
		return false, nil
	}
	key, ok := s.cluster.LookUpCache.Find(parent)
	shard := s.stmt.Snap.Owner(key)
	if !ok || s.stmt.HasCopies(shard) || s.cluster.Pools.HeldBack(s.client.ShardName(shard)) {
		return false, nil
	}
	s.stmt.Entries.Known[wanted[0]] = []topology.KeyHash{}
	present, certain, err := s.readCounterparts(ctx, s.askCounterparts(ctx, shard, wanted[0].Finder, []string{strconv.FormatInt(parent.Place, 10)}))
	if found = certain && present > 0 && !s.stmt.HasCopies(shard); !found { // the wait for a backend may have been long
		s.cluster.LookUpCache.Forget(parent.Entries.Name, parent.Place)
	}
	return found, err
}

// onlyParent returns the entry that leads to the parent, if the children of one parent are wanted.
func onlyParent(locator *topology.Locator, wanted []router.Entry) (router.Entry, bool) {
	if len(wanted) != 1 || len(locator.Entries) != 1 || locator.Entries[0].RepeatsEntries() {
		return router.Entry{}, false
	}
	return router.Entry{Finder: router.Finder{Entries: locator.Entries[0], Of: locator.Of[0]}, Place: wanted[0].Place}, true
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
	var asked []counterpartQuery
	for _, shard := range slices.Sorted(maps.Keys(places)) {
		asked = append(asked, s.askCounterparts(ctx, shard, wanted[0].Finder, places[shard]))
	}
	for _, q := range asked {
		present, certain, err := s.readCounterparts(ctx, q)
		if certain && present < len(places[q.shard]) && s.movable != nil {
			err = s.branches.OnPrimary(ctx, q.shard, func(b *branch.Branch, receive func() error) error { return s.askForRelocations(ctx, b, receive) })
		}
		if err != nil || !certain {
			return false, err
		}
	}
	if parent, single := onlyParent(locator, wanted); single && len(parents[0]) == 1 && len(s.stmt.Entries.Known[wanted[0]]) > 0 {
		s.cluster.LookUpCache.Note(parent.Entries.Name, parent.Place, parents[0][0])
	}
	return true, nil
}

// counterpartQuery asks one shard for the counterparts of some parents.
type counterpartQuery struct {
	shard   topology.ShardID
	finder  router.Finder
	places  string
	request *entries.Request // nil: the session has to ask on its own backend
}

// sharedCounterpartsMax bounds an answer on a shared connection, for whose end other sessions wait.
const sharedCounterpartsMax = 1000

// askCounterparts sends the query by a connection that sessions share, unless the session may have to see its own counterparts, or to wait for prepared ones.
func (s *childSearch) askCounterparts(ctx context.Context, shard topology.ShardID, finder router.Finder, places []string) counterpartQuery {
	q := counterpartQuery{shard: shard, finder: finder, places: "{" + strings.Join(places, ",") + "}"}
	if b := s.branches.On(shard); (b == nil || !b.Wrote) && !s.branches.HoldsLocks() && s.mayShare() && s.branches.MayShare(shard, false) &&
		len(places) <= sharedPlacesMax {
		q.request = s.branches.SendShared(ctx, shard, false, entries.FindCounterparts(finder.Entries, q.places, sharedCounterpartsMax))
	}
	return q
}

// rowsOf returns the answer to a query.
func (s *childSearch) rowsOf(ctx context.Context, q counterpartQuery) (rows [][]string, err error) {
	if q.request != nil {
		answered, err := s.branches.AwaitShared(ctx, q.shard, q.request)
		if err != nil {
			return nil, err
		} else if answered && len(q.request.Steps[0].Rows) < sharedCounterpartsMax {
			return q.request.Steps[0].Rows, nil
		}
	}
	err = s.branches.OnPrimary(ctx, q.shard, func(b *branch.Branch, receive func() error) error {
		if err := b.Call(s.branches.Caller().Find(q.finder.Entries.Name, []byte(q.places))); err != nil {
			return err
		}
		err := receive()
		rows = b.Rows
		return err
	})
	return rows, err
}

// readCounterparts notes the shard keys of the children that a query finds. It returns how many of the parents have counterparts.
func (s *childSearch) readCounterparts(ctx context.Context, q counterpartQuery) (parents int, certain bool, _ error) {
	rows, err := s.rowsOf(ctx, q)
	if err != nil {
		return 0, false, err
	}
	s.noteSeen(q, rows)
	known, finder, present := s.stmt.Entries.Known, q.finder, make(map[string]bool)
	for _, row := range rows {
		tagged := func(r topology.Referrer) bool { return int64(r.Tag) == backend.ParseInt(row[1]) }
		if !slices.ContainsFunc(s.referrers, tagged) {
			return 0, false, nil
		}
		present[row[0]] = true
		if slices.ContainsFunc(s.referrers, func(r topology.Referrer) bool { return tagged(r) && r.Table.TableName == finder.Of.TableName }) {
			e := router.Entry{Finder: finder, Place: backend.ParseInt(row[0])}
			known[e] = append(known[e], topology.FromSigned(backend.ParseInt(row[2])))
		}
	}
	return len(present), true, nil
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
