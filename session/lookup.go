package session

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"

	"shardproxy/globalindex"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// LooksUp reports whether a statement failed because LookUp has to find its shards first.
func LooksUp(err error) bool {
	refused, ok := err.(*router.Error)
	return ok && refused == router.LookUp
}

// LookUp reads the entries that the current statement needs to find its shards (router.LookUp), from the primaries. The
// statement is then planned again. If it cannot be certain that all entries are there, all shards are asked for the rows.
func (s *Planner) LookUp(ctx context.Context) error {
	e := &s.Stmt.Entries
	if err := s.answers.ReceiveAll(); err != nil {
		return err
	}
	reads := s.Reads.Now
	s.Reads.Now = topology.ReadMode{}
	defer func() { s.Reads.Now = reads }()
	if len(e.Lacking) > 0 {
		err := s.findNumbers(ctx)
		if s.Stmt.Looked = true; err != nil || len(e.Wanted) == 0 && !e.Unclear {
			return err
		}
	}
	certain, needed := !e.Unclear && len(e.Wanted) > 0, e.Needed
	if e.Known == nil {
		e.Known = make(map[router.Entry][]topology.KeyHash)
	}
	if wanted := e.Take(); certain {
		var err error
		if certain, err = s.find(ctx, wanted); err != nil {
			return err
		}
		for _, w := range wanted {
			if keys := e.Known[w]; needed && len(keys) == 1 {
				s.Cluster.Homes.Note(w, keys[0])
			}
		}
	}
	if !certain && needed {
		return wire.Errorf(wire.CodeSerializationFailure, "a transaction that may have written the row to which this one refers is still being committed").
			WithHint("Run the transaction again.")
	}
	if !certain {
		s.parameters.Env = s.Cluster.Envs.Asking(s.parameters.Env)
	}
	s.Stmt.Looked = true
	return nil
}

// find reads entries, and notes the shard keys of their rows. It returns false if it cannot be certain that all are there.
func (s *Planner) find(ctx context.Context, wanted []router.Entry) (certain bool, err error) {
	owner := func(e router.Entry) topology.ShardID { return s.Stmt.Snap.Owner(topology.HashInt(e.Place)) }
	slices.SortFunc(wanted, func(a, b router.Entry) int {
		return cmp.Or(cmp.Compare(owner(a), owner(b)), strings.Compare(a.Entries.Name, b.Entries.Name), cmp.Compare(a.Place, b.Place))
	})
	wanted = slices.Compact(wanted)
	certain = true
	for left := wanted; len(left) > 0 && certain && err == nil; {
		n := 1
		for n < len(left) && left[n].Entries == left[0].Entries && owner(left[n]) == owner(left[0]) {
			n++
		}
		certain, err = s.readEntries(ctx, owner(left[0]), left[:n])
		left = left[n:]
	}
	if err != nil || !certain {
		return false, err
	}
	return s.findHomes(ctx, wanted)
}

// findHomes is for entries of tables that live with others: what they have as shard keys of their rows leads to the rows with which these live.
func (s *Planner) findHomes(ctx context.Context, found []router.Entry) (certain bool, err error) {
	known := s.Stmt.Entries.Known
	var next []router.Entry
	homes := make(map[router.Entry][]router.Entry)
	for _, e := range found {
		entries := s.Stmt.Snap.Schema.Finder(e.Of)
		if entries == nil {
			continue
		}
		host := router.Finder{Entries: entries, Of: s.Stmt.Snap.Schema.Tables[e.Of.Home.Table]}
		homes[e] = []router.Entry{}
		for _, key := range known[e] {
			if key == topology.NullKey { // it refers to none
				continue
			}
			home := router.Entry{Finder: host, Place: key.Signed()}
			if homes[e] = append(homes[e], home); known[home] == nil {
				next = append(next, home)
			}
		}
	}
	if len(next) > 0 {
		if certain, err = s.find(ctx, next); err != nil || !certain {
			return certain, err
		}
	}
	for e, list := range homes {
		keys := slices.DeleteFunc(slices.Clone(known[e]), func(key topology.KeyHash) bool { return key != topology.NullKey })
		for _, home := range list {
			keys = append(keys, known[home]...)
		}
		known[e] = keys
	}
	return true, nil
}

// LookedUp calls place, and does so again after what it needs was looked up: it may be in a step of a statement that must not
// begin anew. If all shards have to be asked, that is all the same what has to happen.
func (s *Planner) LookedUp(ctx context.Context, place func() error) error {
	err := place()
	if !LooksUp(err) || s.Stmt.Entries.Unclear {
		return err
	}
	if failed := s.LookUp(ctx); failed != nil || s.parameters.Env.Asks {
		return cmp.Or(failed, err)
	}
	return place()
}

// readEntries reads entries of one table from their shard. It returns false if some are missing that may only not be
// committed yet: the proxy that wrote them has died between the two phases of a commit.
func (s *Planner) readEntries(ctx context.Context, shard topology.ShardID, wanted []router.Entry) (certain bool, err error) {
	had := slices.ContainsFunc(s.Lanes, func(l *Lane) bool { return l.Shard == shard && l.Node == nil })
	l, err := s.backends.Lane(ctx, shard)
	if err != nil {
		return false, err
	}
	entries, places := wanted[0].Entries, make([]string, len(wanted))
	for i, e := range wanted {
		places[i] = strconv.FormatInt(e.Place, 10)
	}
	bind, err := (&wire.Bind{}).With(nil, nil, [][]byte{[]byte("{" + strings.Join(places, ",") + "}")}, PlainResult)
	if err != nil {
		return false, err
	}
	s.answers.Ask(l, s.Cluster.Schema.Statement(globalindex.Find(entries.Name)), bind)
	if !had || !s.Extended {
		l.Sync()
	}
	err = s.answers.Receive(l)
	if e, ok := err.(*ServerError); ok && e.Code == wire.CodeUndefinedTable && !s.Tx.Open { // the index has just been dropped
		return false, nil
	}
	if err != nil {
		return false, err
	}
	known := s.Stmt.Entries.Known
	for _, row := range l.Rows {
		place, err := strconv.ParseInt(row[0], 10, 64)
		if err != nil {
			return false, err
		}
		hash, err := RowKey(entries, row[1], row[2] == "t")
		if err != nil {
			return false, err
		}
		e := router.Entry{Finder: wanted[0].Finder, Place: place}
		known[e] = append(known[e], hash)
	}
	certain = true
	for _, e := range wanted {
		if known[e] == nil {
			known[e], certain = []topology.KeyHash{}, false
		}
	}
	if !certain {
		rows, err := s.answers.Run(l, globalindex.Unsettled)
		if err != nil {
			return false, err
		}
		certain = len(rows) == 0
	}
	if !had && !s.Tx.Open && !l.Pinned {
		s.inUse.Drop(l)
	}
	return certain, nil
}
