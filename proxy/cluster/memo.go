package cluster

// memo is a map of values that can be made again. When it is full, by entries or by bytes, it forgets all of them. The
// zero value is empty. Its owner guards it.
type memo[V any] struct {
	of    map[string]V
	bytes int
}

const (
	memoMax      = 10_000
	memoBytesMax = 8 << 20
)

// put keeps a value that takes so many bytes, unless it would fill the memo by itself.
func (m *memo[V]) put(key string, value V, bytes int) {
	if bytes += len(key); bytes > memoBytesMax {
		return
	}
	if m.of == nil || len(m.of) >= memoMax || m.bytes+bytes > memoBytesMax {
		m.of, m.bytes = make(map[string]V), 0
	}
	m.of[key] = value
	m.bytes += bytes
}
