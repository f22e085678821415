package globalindex

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"shardproxy/router/shardkey"
	"shardproxy/shard/fence"
	"shardproxy/topology"
)

// Sweep finds and removes the entries of one index that have no row (docs/decisions/0070-entries-go-first.md).
//
//	a writer   locks the entry on the row's shard ──► adds the entry, or gives it a new version ──► commits the row, which frees the lock
//	a Sweep    Read: the entry's version ──► Check: neither the lock nor the row is there ──► Remove: only that version
//
// So a writer that locks before Check is seen, and the entry of a later writer is not removed.
type Sweep struct {
	Index
	Snap   *topology.Snapshot
	Secret fence.Secret

	Ask   Asker // for Check, it must take a new snapshot for each call
	Await Asker // asks for rows within a client's transaction, and waits for their writers; nil: Ask asks, as the service user, and does not wait
}

// Asker runs a call on the primary of a shard. All parameters are of type bytea.
type Asker func(ctx context.Context, shard topology.ShardID, call Call) ([][]string, error)

// ErrSkipped is the error by which an Asker lets a Sweep go on with the other shards. The entries of that call count as Busy.
var ErrSkipped = errors.New("the shard was skipped")

// Stored is an entry that a shard has.
type Stored struct {
	Entry   string
	State   State
	SameKey bool // it has the shard key of the entry for which Read has found it

	version string
}

// Place returns the hash of the entry's values.
func (e *Stored) Place() int64 { return placeOf(e.Entry) }

// State says whether an entry has its row. Of the answers of several shards, the highest one counts.
type State uint8

const (
	Stale   State = iota // it has neither a row nor a writer
	Unknown              // it is not checked yet, or row level security or an old snapshot may hide the row
	Busy                 // its row is being written, or a shard cannot tell now
	Live                 // it has its row
)

// IsSwept reports whether entries of the index may have no row.
func (x *Index) IsSwept(schema *topology.Schema) bool {
	return schema.Levels.EarlyEntries() && !x.Unique.Late
}

// Run removes those of some entries that are Stale. It returns their number, and the entries that are Busy.
func (s *Sweep) Run(ctx context.Context, entries []string) (removed int, busy []string, err error) {
	list, err := s.Read(ctx, entries)
	if err == nil {
		err = s.Check(ctx, list)
	}
	if err == nil && Any(list, Stale) {
		err = s.confirmIndex(ctx)
	}
	if err == nil {
		removed, err = s.Remove(ctx, list)
	}
	for _, e := range list {
		if e.State == Busy {
			busy = append(busy, e.Entry)
		}
	}
	return removed, busy, err
}

// confirmIndex returns ErrSkipped if the index has been replaced. Its table may have another placement, so that Check has asked the wrong shards.
func (s *Sweep) confirmIndex(ctx context.Context) error {
	sql := fmt.Sprintf("SELECT 1 FROM pg_catalog.pg_index WHERE indexrelid OPERATOR(pg_catalog.=) '%d'", s.Unique.OID)
	rows, err := s.Ask(ctx, topology.FirstShard, Call{SQL: sql})
	if err == nil && len(rows) == 0 {
		return fmt.Errorf("index %s has been replaced: %w", s.Unique.Name, ErrSkipped)
	}
	return err
}

// Read returns the stored entries that have the values of some entries. Above READ COMMITTED, those of Ask's own transaction are Live.
func (s *Sweep) Read(ctx context.Context, entries []string) (list []*Stored, err error) {
	items := make([]item, len(entries))
	for i, e := range entries {
		items[i] = item{text: e, hash: topology.HashInt(placeOf(e))}
	}
	err = s.each(ctx, s.Ask, s.Entries(), "read", items, func(of item, answer, version string) {
		switch answer {
		case "busy":
			list = append(list, &Stored{Entry: of.text, State: Busy})
		case "own":
			list = append(list, &Stored{Entry: entryIn(version), State: Live})
		default:
			list = append(list, &Stored{Entry: entryIn(version), State: Unknown, SameKey: answer == "same key", version: version})
		}
	})
	return list, err
}

// ReadPlaces returns the stored entries with some places. If a transaction may be changing a place, it returns a further entry for it, which is Busy.
func (s *Sweep) ReadPlaces(ctx context.Context, places ...int64) (list []*Stored, err error) {
	items := make([]item, len(places))
	for i, place := range places {
		items[i] = itemOfPlace(nil, place)
	}
	err = s.each(ctx, s.Ask, s.Entries(), "place", items, func(of item, answer, version string) {
		if answer == "busy" {
			list = append(list, &Stored{Entry: "(" + of.text + ",)", State: Busy})
		} else {
			list = append(list, &Stored{Entry: entryIn(version), State: Unknown, version: version})
		}
	})
	return list, err
}

// Any reports whether an entry has a state.
func Any(list []*Stored, state State) bool {
	return slices.ContainsFunc(list, func(e *Stored) bool { return e.State == state })
}

// Only returns the entries with a state.
func Only(list []*Stored, state State) []*Stored {
	return slices.DeleteFunc(slices.Clone(list), func(e *Stored) bool { return e.State != state })
}

// Check asks the shards of the rows for the state of the entries that are Unknown. After an error the states mean nothing.
func (s *Sweep) Check(ctx context.Context, list []*Stored) error {
	if s.Await != nil {
		return s.check(ctx, s.Await, "await", Only(list, Unknown))
	}
	if err := s.check(ctx, s.Ask, "check", Only(list, Unknown)); err != nil {
		return err
	}
	return s.check(ctx, s.Ask, checkAsCaller, Only(list, Unknown))
}

// Look is Check by the snapshot of Ask, which waits for the writers. That snapshot may be old, so Remove must not follow.
func (s *Sweep) Look(ctx context.Context, list []*Stored) error {
	return s.check(ctx, s.Ask, "look", Only(list, Unknown))
}

// HaveRows reports for each of some entries whether the transaction of ask sees its row on a shard.
func HaveRows(ctx context.Context, ask Asker, secret fence.Secret, shard topology.ShardID, name string, entries []string) ([]bool, error) {
	rows, err := ask(ctx, shard, sweepCall(secret, name, "check", entries, nil))
	have := make([]bool, len(entries))
	for _, row := range rows {
		have[parseCount(row[0])] = row[1] == "row"
	}
	return have, err
}

// checkAsCaller is the action that uses the rights of the service user, who may bypass the row level security that binds the table's owner.
const checkAsCaller = "check as caller"

func (s *Sweep) check(ctx context.Context, ask Asker, action string, list []*Stored) error {
	for _, e := range list {
		e.State = Stale
	}
	rows, before, err := s.locate(ctx, list)
	if err != nil {
		return err
	}
	states := map[string]State{"stale": Stale, "unknown": Unknown, "busy": Busy, "row": Live}
	err = s.each(ctx, ask, s.Entries(), action, rows, func(of item, answer, _ string) { of.stored.State = max(of.stored.State, states[answer]) })
	if err != nil {
		return err
	}
	list = slices.DeleteFunc(Only(list, Stale), func(e *Stored) bool { return before[e] == "" })
	_, after, err := s.locate(ctx, list)
	for _, e := range list {
		if before[e] != after[e] { // a parent may have taken the row to another shard
			e.State = Busy
		}
	}
	return err
}

// locate returns the key hashes at which the rows of entries may be. The entry of a child row leads there through the entries of its parents.
// way has their versions.
func (s *Sweep) locate(ctx context.Context, list []*Stored) (rows []item, way map[*Stored]string, err error) {
	action := "place"
	if s.Await != nil {
		action = "await place"
	}
	way = make(map[*Stored]string)
	var found []item
	for _, e := range list {
		found = append(found, item{stored: e, text: e.Entry})
	}
	for t := s.Table; ; t = s.Snap.Schema.Tables[t.Colocation.Table] {
		var parents []item
		finder := s.Snap.Schema.Finder(t)
		for _, f := range found {
			key, null, _ := CutEntry(f.text)
			switch hash, state := shardkey.HashParam(t.KeyType, []byte(key), false, 0, shardkey.Use{}); {
			case null:
				rows = append(rows, item{f.stored, f.stored.Entry, topology.NullKey})
			case state != shardkey.OK:
				return nil, nil, shardkey.ValueError(state)
			case t.Colocation == nil:
				rows = append(rows, item{f.stored, f.stored.Entry, hash})
			case finder == nil:
				f.stored.State = Busy
			default:
				parents = append(parents, itemOfPlace(f.stored, hash.Signed()))
			}
		}
		if found = nil; parents == nil {
			return rows, way, nil
		}
		err := s.each(ctx, s.Ask, finder.Name, action, parents, func(of item, answer, version string) {
			if answer == "busy" {
				of.stored.State = Busy
				return
			}
			way[of.stored] += version
			found = append(found, item{stored: of.stored, text: entryIn(version)})
		})
		if err != nil {
			return nil, nil, err
		}
	}
}

// Remove removes the entries that are Stale, unless they have changed since Read, and returns how many it has removed.
func (s *Sweep) Remove(ctx context.Context, list []*Stored) (removed int, err error) {
	var items []item
	for _, e := range Only(list, Stale) {
		items = append(items, item{e, e.version, topology.HashInt(placeOf(e.Entry))})
	}
	err = s.each(ctx, s.Ask, s.Entries(), "remove", items, func(of item, answer, _ string) {
		if answer == "busy" {
			of.stored.State = Busy
		} else {
			removed++
		}
	})
	return removed, err
}

// item is an argument of an action, for the shard that owns hash.
type item struct {
	stored *Stored
	text   string
	hash   topology.KeyHash
}

func itemOfPlace(e *Stored, place int64) item {
	return item{e, strconv.FormatInt(place, 10), topology.HashInt(place)}
}

// entryIn returns the entry without the transaction id that stands before it.
func entryIn(version string) string { return strings.TrimLeft(version, "0123456789") }

// each runs an action on the shards of some items, and passes each row of the answers to take. If a shard no longer owns an item, the answer is "busy".
func (s *Sweep) each(ctx context.Context, ask Asker, entries, action string, items []item, take func(of item, answer, version string)) error {
	byShard := make(map[topology.ShardID][]item)
	for _, it := range items {
		owner := s.Snap.Owner(it.hash)
		byShard[owner] = append(byShard[owner], it)
	}
	for _, shard := range slices.Sorted(maps.Keys(byShard)) {
		items := byShard[shard]
		texts, hashes := make([]string, len(items)), make([]string, len(items))
		for i, it := range items {
			texts[i], hashes[i] = it.text, strconv.FormatInt(it.hash.Signed(), 10)
		}
		rows, err := ask(ctx, shard, sweepCall(s.Secret, entries, action, texts, hashes))
		if errors.Is(err, ErrSkipped) || len(rows) > 0 && rows[len(rows)-1][0] == "" {
			for _, it := range items {
				take(it, "busy", "")
			}
			continue
		} else if err != nil {
			return err
		}
		for _, row := range rows {
			version, err := hex.DecodeString(row[2])
			if err != nil {
				return err
			}
			take(items[parseCount(row[0])], row[1], string(version))
		}
	}
	return nil
}

// sweepCall returns the call of an action, which means the same in every client encoding. A last row of NULLs says that the shard does not own all hashes.
func sweepCall(secret fence.Secret, entries, action string, texts, hashes []string) Call {
	list := []byte(arrayText(texts))
	params, proof := [][]byte{list}, ""
	if action != checkAsCaller {
		params, proof = append(params, secret.Prove("sweep "+entries, []byte(action), list)), ", $2::pg_catalog.bytea"
	}
	return Call{fmt.Sprintf(`SELECT n, answer, pg_catalog.encode(pg_catalog.convert_to(stored, pg_catalog.getdatabaseencoding()), 'hex')
		FROM %s('%s'::pg_catalog.text, pg_catalog.convert_from($1::pg_catalog.bytea, pg_catalog.getdatabaseencoding()) COLLATE pg_catalog."default"%s)
		AS f(n, answer, stored) UNION ALL SELECT NULL, NULL, NULL FROM pg_catalog.unnest('{%s}'::pg_catalog.int8[]) h WHERE NOT shardproxy.owns(h)`,
		Function(entries), action, proof, strings.Join(hashes, ",")), params}
}

// Inline returns the call of a Sweep as one text.
func (c Call) Inline() string {
	sql := c.SQL
	for i, p := range c.Params {
		sql = strings.Replace(sql, "$"+strconv.Itoa(i+1)+"::pg_catalog.bytea", "pg_catalog.decode('"+hex.EncodeToString(p)+"', 'hex')", 1)
	}
	return sql
}

// RenewSQL returns the query that gives a stored entry a new version. It gives a row if the shard has that very entry. RenewArguments are its parameters.
func RenewSQL(entries string) string {
	return "SELECT FROM " + Function(entries) + "('renew'::text, $1::text, decode($2, 'hex'))"
}

// RenewArguments returns the parameters of RenewSQL, as texts.
func RenewArguments(secret fence.Secret, entries, entry string) []string {
	list := arrayText([]string{entry})
	return []string{list, hex.EncodeToString(secret.Prove("sweep "+entries, []byte("renew"), []byte(list)))}
}

var arrayEscapes = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

// arrayText returns an array of texts as PostgreSQL reads it.
func arrayText(list []string) string {
	quoted := make([]string, len(list))
	for i, text := range list {
		quoted[i] = `"` + arrayEscapes.Replace(text) + `"`
	}
	return "{" + strings.Join(quoted, ",") + "}"
}
