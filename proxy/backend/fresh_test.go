package backend

import (
	"testing"
	"time"

	"shardproxy/wire/wal"
)

// TestHistory writes 100 bytes a second for six hours. The reported lag of a replica is never less than its true lag,
// and at most a tenth and 2 s more.
func TestHistory(t *testing.T) {
	begin := time.Now()
	at := func(second int) time.Time { return begin.Add(time.Duration(second) * time.Second) }
	var h history
	const last = 6 * 3600
	for i := range last + 1 {
		h.add(walSample{at(i), wal.LSN(100 * i)})
	}
	if len(h) > historyMax {
		t.Errorf("the history keeps %d marks, want at most %d", len(h), historyMax)
	}
	for _, behind := range []int{0, 1, 10, 60, 600, 3600, 5 * 3600} {
		fresh := h.upTo(wal.LSN(100 * (last - behind)))
		told := int(at(last).Sub(fresh) / time.Second)
		if told < behind || told > behind+behind/10+2 {
			t.Errorf("upTo for a replica %d s behind = %d s ago, want between that and a tenth more", behind, told)
		}
		lag, bytes := h.lag(wal.LSN(100 * (last - behind)))
		if lag != time.Duration(behind)*time.Second || bytes != uint64(100*behind) {
			t.Errorf("lag of a replica %d s behind = %v, %d bytes, want %d s, %d bytes", behind, lag, bytes, behind, 100*behind)
		}
	}
	if fresh := (history{{at(5), 500}}).upTo(499); !fresh.IsZero() {
		t.Errorf("upTo a position before the first mark = %v, want the zero time", fresh)
	}

	// While nothing is written, a replica that has the whole log stays fresh.
	h.add(walSample{at(last + 100), 100 * last})
	if fresh := h.upTo(100 * last); fresh != at(last+100) {
		t.Errorf("after 100 s without a write, upTo = %v after the last write, want 100 s", fresh.Sub(at(last)))
	}
}
