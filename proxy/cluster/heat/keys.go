package heat

import (
	"math/rand/v2"
	"sync"
	"time"

	"shardproxy/router"
	"shardproxy/topology"
)

const (
	samplesMax = 16 << 10    // 1.5 MB; a key with 1 % of the load has 160 of them
	keysFor    = time.Minute // older samples do not count
	keyMax     = 71          // bytes of a key's text: a SHA-256 in hexadecimal fits
)

// Keys has the last samples of shard keys.
type Keys struct {
	mu      sync.Mutex // guards the fields below
	samples []sample   // a ring, once it is full
	taken   int        // number of samples since the start
	first   int64      // time of the first one
}

// sample is one key of one statement.
type sample struct {
	at    int64 // nanoseconds since 1970
	hash  topology.KeyHash
	table *topology.Table // nil: the text is not known
	size  uint8
	text  [keyMax]byte
}

// Note takes one of the keys of a statement as a sample, once in Every calls. t.Route has found the keys in a.
func (k *Keys) Note(t *router.Template, a *router.Args, keys []topology.KeyHash) {
	if len(keys) == 0 || rand.Uint32N(Every) != 0 {
		return
	}
	s := sample{at: time.Now().UnixNano(), hash: keys[rand.IntN(len(keys))]}
	table, size := t.KeyText(a, s.hash, s.text[:])
	s.table, s.size = table, uint8(size)
	k.add(&s)
}

func (k *Keys) add(s *sample) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.taken == 0 {
		k.first = s.at
	}
	if k.taken < samplesMax {
		k.samples = append(k.samples, *s)
	} else {
		k.samples[k.taken%samplesMax] = *s
	}
	k.taken++
}

// recent returns the samples that count at a moment, and the time that they cover.
func (k *Keys) recent(now time.Time) ([]sample, time.Duration) {
	list := make([]sample, 0, samplesMax)
	from := now.Add(-keysFor).UnixNano()
	k.mu.Lock()
	defer k.mu.Unlock()
	from = max(from, k.first)
	if k.taken > samplesMax {
		from = max(from, k.samples[k.taken%samplesMax].at)
	}
	for i := range k.samples {
		if k.samples[i].at >= from {
			list = append(list, k.samples[i])
		}
	}
	return list, max(time.Duration(now.UnixNano()-from), 100*time.Millisecond) // a first sample alone has no rate
}
