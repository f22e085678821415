package session

import (
	"cmp"
	"context"
	"encoding/binary"
	"math"
	"slices"
	"strconv"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/router"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// LooksUp reports whether a statement failed because LookUp has to find its shards first.
func LooksUp(err error) bool {
	refused, ok := err.(*router.Error)
	return ok && refused == router.LookUp
}

// LookUp reads the entries that the current statement needs to find its shards (router.LookUp), from the primaries. The statement is then planned
// again. certain is false if entries may be missing: then all shards are asked for the rows.
func (s *Planner) LookUp(ctx context.Context) (certain bool, err error) {
	e := &s.Stmt.Entries
	if err := s.answers.ReceiveAll(); err != nil {
		return false, err
	}
	if e.Unread {
		e.Take()
		e.Unread, s.Stmt.Looked, s.parameters.Env = false, true, s.Cluster.Envs.Blind(s.parameters.Env)
		return false, nil
	}
	reads := s.Reads.Now
	s.Reads.Now = topology.ReadMode{}
	defer func() { s.Reads.Now = reads }()
	if len(e.Lacking) > 0 {
		err := s.findNumbers(ctx)
		if s.Stmt.Looked = true; err != nil || len(e.Wanted)+len(e.Unhashed) == 0 && !e.Unclear {
			return true, err
		}
	}
	// A transaction with one snapshot for each shard takes them at different times. So its entries may be older or newer than its rows.
	latest := e.Finds && !s.parameters.Env.Asks && (s.Tx.Open || len(s.Lanes) > 0)
	unhashed, needed := e.Unhashed, e.Needed
	certain = !e.Unclear && len(e.Wanted)+len(unhashed) > 0
	if e.Known == nil {
		e.Known = make(map[router.Entry][]topology.KeyHash)
	}
	wanted := e.Take()
	if certain && len(unhashed) > 0 {
		certain, err = s.hashValues(ctx, unhashed)
	} else if certain {
		certain, err = s.find(ctx, wanted, latest)
	}
	if err != nil {
		return false, err
	}
	for _, w := range wanted {
		if keys := e.Known[w]; certain && needed && len(keys) == 1 {
			s.Cluster.LookUpCache.Note(w, keys[0])
		} else if needed && keys != nil {
			s.Cluster.LookUpCache.Forget(w.Entries.Name, w.Place)
		}
	}
	if !certain && needed && !latest {
		return false, wire.Errorf(wire.CodeSerializationFailure, "a transaction that may have written the row to which this one refers is still being committed").
			WithHint("Run the transaction again.")
	}
	if !certain && needed { // the next plan needs them again
		clear(e.Known)
	}
	if !certain {
		s.parameters.Env = s.Cluster.Envs.Asking(s.parameters.Env)
	}
	s.Stmt.Looked = true
	return certain, nil
}

// hashValues has a shard hash values that the proxy cannot hash. It returns false if a value has another type than the index.
func (s *Planner) hashValues(ctx context.Context, list []router.Values) (fit bool, err error) {
	e := &s.Stmt.Entries
	if e.Hashes == nil {
		e.Hashes = make(map[string][]topology.KeyHash)
	}
	for _, v := range list {
		var types, formats, values []byte
		for _, p := range v.Params {
			size := uint32(len(p.Value))
			if p.Null {
				size = math.MaxUint32
			}
			types = binary.BigEndian.AppendUint32(types, p.Type)
			formats = binary.BigEndian.AppendUint16(formats, p.Format)
			values = append(binary.BigEndian.AppendUint32(values, size), p.Value...)
		}
		count := binary.BigEndian.AppendUint16(nil, uint16(len(v.Params)))
		st := &backend.Statement{SQL: v.SQL, Types: wire.Portable(types)}
		err := s.onPrimary(ctx, s.backends.AnyShard(), func(l *Lane, receive func() error) error {
			restore := l.Restore
			l.Restore = func(e *wire.Error) { e.Position = 0 } // an invalid value is the statement's error, but the text is not the client's
			defer func() { l.Restore = restore }()
			s.answers.Ask(l, st, slices.Concat(count, formats, count, values, PlainResult))
			if err := receive(); err != nil {
				return err
			}
			hashes := make([]topology.KeyHash, len(l.Rows))
			for i, row := range l.Rows {
				hash, err := strconv.ParseInt(row[0], 10, 64)
				if err != nil || row[1] != "t" {
					return err
				}
				hashes[i] = topology.FromSigned(hash)
			}
			e.Hashes[v.Key()] = hashes
			return nil
		})
		if err != nil || e.Hashes[v.Key()] == nil {
			return false, err
		}
	}
	return true, nil
}

// onPrimary calls ask with the lane of a shard, and releases a backend that only ask has needed. receive waits for the answers to what ask has sent.
func (s *Planner) onPrimary(ctx context.Context, shard topology.ShardID, ask func(l *Lane, receive func() error) error) error {
	had := slices.ContainsFunc(s.Lanes, func(l *Lane) bool { return l.Shard == shard && l.Node == nil })
	l, err := s.backends.Lane(ctx, shard)
	if err != nil {
		return err
	}
	err = ask(l, func() error {
		if !had || !s.Extended {
			l.Sync()
		}
		return s.answers.Receive(l)
	})
	if err == nil && !had && !s.Tx.Open && !l.Pinned {
		s.inUse.Drop(l)
	}
	return err
}

// find reads entries, and notes the shard keys of their rows. It returns false if it cannot be certain that all are there. With
// latest, it also does so in a transaction above READ COMMITTED.
func (s *Planner) find(ctx context.Context, wanted []router.Entry, latest bool) (certain bool, err error) {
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
		err = s.onPrimary(ctx, owner(left[0]), func(l *Lane, receive func() error) (err error) {
			certain, err = s.readEntries(l, receive, left[:n], latest)
			return err
		})
		if e, ok := err.(*ServerError); ok && (e.Code == wire.CodeUndefinedTable || e.Code == wire.CodeUndefinedFunction) && !s.Tx.Open { // the index has just been dropped
			return false, nil
		}
		left, latest = left[n:], false
	}
	if err != nil || !certain {
		return false, err
	}
	return s.findParents(ctx, wanted)
}

// findParents is for entries of tables that are co-located with others: what they have as shard keys of their rows leads to the rows with which these are co-located.
func (s *Planner) findParents(ctx context.Context, found []router.Entry) (certain bool, err error) {
	known := s.Stmt.Entries.Known
	var next []router.Entry
	homes := make(map[router.Entry][]router.Entry)
	for _, e := range found {
		entries := s.Stmt.Snap.Schema.Finder(e.Of)
		if entries == nil {
			continue
		}
		host := router.Finder{Entries: entries, Of: s.Stmt.Snap.Schema.Tables[e.Of.Colocation.Table]}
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
		if certain, err = s.find(ctx, next, false); err != nil || !certain {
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
	for {
		err := place()
		if !LooksUp(err) || s.Stmt.Entries.Unclear {
			return err
		}
		if certain, failed := s.LookUp(ctx); !certain || failed != nil {
			return cmp.Or(failed, err)
		}
	}
}

var isolationLevel = &backend.Statement{Name: backend.StatementPrefix + "isolation", SQL: "SELECT pg_catalog.current_setting('transaction_isolation')"}

// unsettled gives a row of one column if entries may be prepared, but not committed.
var unsettled = &backend.Statement{SQL: globalindex.Unsettled}

// readEntries reads entries of one table from their shard. It returns false if some are missing that may only not be
// committed yet: the proxy that wrote them has died between the two phases of a commit. latest is as for find.
func (s *Planner) readEntries(l *Lane, receive func() error, wanted []router.Entry, latest bool) (certain bool, err error) {
	entries, places := wanted[0].Entries, make([]string, len(wanted))
	for i, e := range wanted {
		places[i] = strconv.FormatInt(e.Place, 10)
	}
	parameter := places[0]
	if len(places) > 1 {
		parameter = "{" + strings.Join(places, ",") + "}"
	}
	known := s.Stmt.Entries.Known
	// If an entry is missing, or a further row may have the value, the shard is first asked for prepared transactions. In the other order, a commit between the
	// two questions would hide its entry from both.
	for doubts := entries.RepeatsEntries(); ; doubts, latest = true, false {
		if latest {
			s.answers.Ask(l, isolationLevel, BindNothing)
		}
		if doubts {
			s.answers.Ask(l, unsettled, BindNothing)
		}
		if err := s.answers.Call(l, s.answers.Caller().Find(entries.Name, []byte(parameter))); err != nil {
			return false, err
		}
		if err := receive(); err != nil {
			return false, err
		}
		found := l.Rows
		if latest {
			if !strings.HasPrefix(found[0][0], "read ") { // committed, or uncommitted, which is the same
				return false, nil
			}
			found = found[1:]
		}
		if certain = len(found) == 0 || len(found[0]) > 1; !certain {
			found = found[1:]
		}
		if err := noteEntries(known, wanted, found); err != nil {
			return false, err
		}
		if doubts || !slices.ContainsFunc(wanted, func(e router.Entry) bool { return len(known[e]) == 0 }) {
			return certain, nil
		}
	}
}

// noteEntries sets the shard keys of the rows for all wanted entries. found is what the shard has given.
func noteEntries(known map[router.Entry][]topology.KeyHash, wanted []router.Entry, found [][]string) error {
	for _, e := range wanted {
		known[e] = []topology.KeyHash{}
	}
	for _, row := range found {
		place, err := strconv.ParseInt(row[0], 10, 64)
		if err != nil {
			return err
		}
		hash, err := RowKey(wanted[0].Entries, row[1], row[2] == "t")
		if err != nil {
			return err
		}
		e := router.Entry{Finder: wanted[0].Finder, Place: place}
		known[e] = append(known[e], hash)
	}
	return nil
}
