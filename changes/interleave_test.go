package changes

import (
	"encoding/binary"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"

	"shardproxy/topology"
	"shardproxy/wire/pgoutput"
)

// writer writes the parts of one transaction on a table (key, value).
type writer struct {
	t     *testing.T
	parts []*transaction
	disk  spiller
}

func newWriter(t *testing.T, shards int) *writer {
	w := &writer{t: t}
	for i := range shards {
		table := &relation{name: topology.TableName{Name: "t"}, key: []int{0}}
		w.parts = append(w.parts, &transaction{source: &source{link: &link{first: i == 1}}, relations: []*relation{table}})
	}
	t.Cleanup(func() {
		for _, p := range w.parts {
			p.release()
		}
		if w.disk.file.release(); w.disk.file != nil && w.disk.file.users.Load() != 0 {
			t.Errorf("the temporary file still has %d users", w.disk.file.users.Load())
		}
	})
	return w
}

func (w *writer) write(shard int, kind byte, key, value string) {
	p, body := w.parts[shard], []byte{'N', 0, 2}
	switch kind {
	case 'I':
		p.inserts++
	case 'D':
		p.deletes, body[0] = p.deletes+1, 'K'
	case 'T':
		p.truncates = append(p.truncates, truncation{p.records, p.relations})
	}
	for _, v := range []string{key, value} {
		body = append(binary.BigEndian.AppendUint32(append(body, 't'), uint32(len(v))), v...)
	}
	if err := p.add(record{kind: kind, body: body}, &w.disk); err != nil {
		w.t.Fatal(err)
	}
}

// replay applies the transaction to rows, as strictly as a subscription does.
func (w *writer) replay(rows map[string]string) error {
	return interleave(w.parts, func(_ *transaction, r record) error {
		if r.kind == 'T' {
			clear(rows)
			return nil
		}
		m, err := pgoutput.Decode(append([]byte{r.kind, 0, 0, 0, 0}, r.body...))
		if err != nil {
			return err
		}
		row := append(m.(pgoutput.Row).Old, m.(pgoutput.Row).New...)
		key := string(row[0].Value)
		if _, there := rows[key]; there == (r.kind == 'I') {
			return fmt.Errorf("%c of key %s; the row is there: %v", r.kind, key, there)
		}
		if rows[key] = string(row[1].Value); r.kind == 'D' {
			delete(rows, key)
		}
		return nil
	})
}

// TestInterleave lets transactions insert, update, delete, truncate, and bring rows to other shards. A consumer must come to the same rows.
func TestInterleave(t *testing.T) {
	for seed := range uint64(2000) {
		const shards = 3
		random, w := rand.New(rand.NewPCG(seed, 0)), newWriter(t, shards)
		got, place := map[string]string{"0": "old", "1": "old", "2": "old"}, map[string]int{"0": 0, "1": 1, "2": 2}
		want := maps.Clone(got)
		for step := range random.IntN(16) {
			key, value, to := fmt.Sprint(random.IntN(4)), fmt.Sprint(step), random.IntN(shards)
			_, there := want[key]
			switch dice := random.IntN(20); {
			case dice == 0:
				for shard := range shards {
					w.write(shard, 'T', "", "")
				}
				clear(want)
			case !there:
				w.write(to, 'I', key, value)
				want[key], place[key] = value, to
			case dice < 6:
				w.write(place[key], 'D', key, "")
				delete(want, key)
			case to == place[key]:
				w.write(to, 'U', key, value)
				want[key] = value
			default:
				w.write(to, 'I', key, value)
				w.write(place[key], 'D', key, "")
				want[key], place[key] = value, to
			}
		}
		if err := w.replay(got); err != nil || !maps.Equal(got, want) {
			t.Fatalf("seed %d: the consumer has %v, %v; want %v", seed, got, err, want)
		}
	}
}

// TestInterleaveFromDisk lets more rows change their shard, in both directions, than one pass has keys.
func TestInterleaveFromDisk(t *testing.T) {
	w, rows := newWriter(t, 2), make(map[string]string)
	for _, kind := range []byte{'I', 'D'} {
		for i := range keysMax + 2 {
			key := fmt.Sprint(i)
			rows[key] = "old"
			w.write((i+strings.IndexByte("ID", kind))%2, kind, key, "new")
		}
	}
	if p := w.parts[0]; len(p.chunks) == 0 || len(p.buffer) > chunkBytes {
		t.Errorf("a part of %d bytes has %d chunks on disk, and %d bytes in memory", p.size, len(p.chunks), len(p.buffer))
	}
	if err := w.replay(rows); err != nil || len(rows) != keysMax+2 || rows["7"] != "new" {
		t.Errorf("the consumer has %d rows, row 7 is %q, %v; want %d new ones", len(rows), rows["7"], err, keysMax+2)
	}
}
