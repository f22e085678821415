package changes

import (
	"encoding/binary"
	"hash/maphash"
	"slices"

	"shardproxy/wire/pgoutput"
)

// The WALs do not tell in which order a transaction has written on its shards. That order only matters in two cases.
// A TRUNCATE is in each part, but the consumer must get it once, between all that came before and all that came after.
// And a row that changes its shard is inserted on the new shard before it is deleted on the old one, with the same key.

// keysMax is how many deleted keys are in memory at a time: some 20 MB. More of them take several passes.
const keysMax = 1 << 18

// span is some records of a part: from up to, but not including, to.
type span struct {
	part     *transaction
	from, to int
}

// interleave gives send the records of the parts of one transaction, in an order in which one server could have written them.
func interleave(parts []*transaction, send func(*transaction, record) error) error {
	if len(parts) == 1 {
		return span{parts[0], 0, parts[0].records}.send(send)
	}
	if i := slices.IndexFunc(parts, func(p *transaction) bool { return p.source.first }); i > 0 {
		parts[0], parts[i] = parts[i], parts[0] // its TRUNCATE also names the reference tables
	}
	rest, truncates := make([]span, len(parts)), make([][]truncation, len(parts))
	for i, p := range parts {
		rest[i], truncates[i] = span{p, 0, p.records}, p.truncates
	}
	for lead := range parts {
		for len(truncates[lead]) > 0 {
			next := truncates[lead][0]
			var before []span
			for i := range parts {
				if len(truncates[i]) > 0 && shareTable(truncates[i][0], next) {
					at := truncates[i][0].record
					before = append(before, span{parts[i], rest[i].from, at})
					rest[i].from, truncates[i] = at+1, truncates[i][1:]
				}
			}
			if err := sendByKeys(before, send); err != nil {
				return err
			}
			if err := (span{parts[lead], next.record, next.record + 1}).send(send); err != nil {
				return err
			}
		}
	}
	return sendByKeys(rest, send)
}

func (s span) send(send func(*transaction, record) error) error {
	return s.part.scan(s.from, s.to, func(_ int, r record) error { return send(s.part, r) })
}

func shareTable(a, b truncation) bool {
	return slices.ContainsFunc(a.relations, func(x *relation) bool {
		return slices.ContainsFunc(b.relations, func(y *relation) bool { return x.name == y.name })
	})
}

// turn says when a record is sent. Only the records of a key that some part deletes are reordered.
type turn int8

const (
	early turn = iota - 1 // the record belongs to a row that was there before, and that this part deletes
	inPlace
	late // the record belongs to the row that has the key in the end
)

// sendByKeys sends spans without a TRUNCATE, so that each key is deleted before it is inserted again.
func sendByKeys(spans []span, send func(*transaction, record) error) error {
	turns, deletes, contested := make([][]turn, len(spans)), 0, false
	for _, s := range spans {
		deletes += s.part.deletes
		contested = contested || s.part.deletes > 0 &&
			slices.ContainsFunc(spans, func(other span) bool { return other.part != s.part && other.part.inserts > 0 })
	}
	order := []turn{inPlace}
	if contested {
		order = []turn{early, inPlace, late}
		for i, s := range spans {
			turns[i] = make([]turn, s.to-s.from)
		}
		k := keyer{seed: maphash.MakeSeed(), passes: uint64(deletes/keysMax + 1)}
		for ; k.pass < k.passes; k.pass++ {
			if err := k.assign(spans, turns); err != nil {
				return err
			}
		}
	}
	for _, now := range order {
		for i, s := range spans {
			err := s.part.scan(s.from, s.to, func(n int, r record) error {
				if contested && turns[i][n-s.from] != now {
					return nil
				}
				return send(s.part, r)
			})
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// keyer finds the turns of the keys whose hashes belong to one pass.
type keyer struct {
	seed         maphash.Seed
	pass, passes uint64
	message      []byte
}

// deletion has the numbers of the first and the last record that delete a key in one span.
type deletion struct {
	first, last int
	inserted    bool // the span inserts the key before first
}

func (k *keyer) assign(spans []span, turns [][]turn) error {
	deleted := make(map[uint64]bool)
	deletions := make([]map[uint64]deletion, len(spans))
	// Tables in which an UPDATE changes a key. That ties the records of two keys together, so no record of such a table is reordered.
	rekeyed := make(map[*relation]bool)
	for i, s := range spans {
		deletions[i] = make(map[uint64]deletion)
		err := k.scan(s, func(n int, r record, key, newKey uint64) {
			if key != newKey {
				rekeyed[s.part.relations[r.index]] = true
			}
			if r.kind == 'D' && key%k.passes == k.pass {
				d, again := deletions[i][key]
				if d.last = n; !again {
					d.first = n
				}
				deletions[i][key], deleted[key] = d, true
			}
		})
		if err != nil {
			return err
		}
	}
	for i, s := range spans {
		err := k.scan(s, func(n int, r record, key, _ uint64) {
			switch d, here := deletions[i][key]; {
			case !deleted[key] || rekeyed[s.part.relations[r.index]]:
			case !here || n > d.last:
				turns[i][n-s.from] = late
			case n > d.first || d.inserted:
			case r.kind == 'I':
				d.inserted = true
				deletions[i][key] = d
			default:
				turns[i][n-s.from] = early
			}
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// scan calls f for each row of a span, with the hashes of its key before and after the change.
func (k *keyer) scan(s span, f func(n int, r record, key, newKey uint64)) error {
	return s.part.scan(s.from, s.to, func(n int, r record) error {
		if r.kind != 'I' && r.kind != 'U' && r.kind != 'D' {
			return nil
		}
		k.message = append(append(k.message[:0], r.kind, 0, 0, 0, 0), r.body...)
		m, err := pgoutput.Decode(k.message)
		if err != nil {
			return err
		}
		row, table := m.(pgoutput.Row), s.part.relations[r.index]
		switch {
		case row.Old == nil:
			row.Old = row.New
		case row.New == nil:
			row.New = row.Old
		}
		f(n, r, k.hash(table, row.Old), k.hash(table, row.New))
		return nil
	})
}

func (k *keyer) hash(table *relation, row []pgoutput.Datum) uint64 {
	var h maphash.Hash
	h.SetSeed(k.seed)
	maphash.WriteComparable(&h, table.name)
	for _, i := range table.key {
		var size [4]byte
		binary.BigEndian.PutUint32(size[:], uint32(len(row[i].Value)))
		_, _ = h.Write(size[:]) // never fails
		_, _ = h.Write(row[i].Value)
	}
	return h.Sum64()
}
