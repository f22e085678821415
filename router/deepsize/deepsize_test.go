package deepsize

import (
	"reflect"
	"strings"
	"testing"
)

type node struct {
	name  string
	next  *node
	list  []string
	table map[string][]byte
	other any
}

func TestCounter(t *testing.T) {
	const size = 100_000
	text := strings.Repeat("x", size)
	ring := &node{name: strings.Clone(text)}
	ring.next = &node{next: ring, other: ring}
	for name, test := range map[string]struct {
		value any
		want  int
	}{
		"nil":                {(*node)(nil), 0},
		"a ring":             {ring, size},
		"parts of the text":  {&node{name: text[5:6], list: []string{text[:1], text}}, size},
		"an empty part":      {&node{name: text[5:5]}, 0},
		"unused capacity":    {&node{table: map[string][]byte{"a": make([]byte, 1, size)}}, size},
		"in an interface":    {&node{other: &node{list: []string{strings.Clone(text)}}}, size},
		"what others share":  {&node{other: new([size]byte)}, 0},
		"what nobody shares": {&node{other: new([size]int8)}, size},
	} {
		c := Counter{Text: text, Shared: func(p reflect.Type) bool { return p == reflect.TypeFor[*[size]byte]() }}
		if c.Add(test.value); c.Bytes < test.want || c.Bytes > test.want+size/10 {
			t.Errorf("%s: %d bytes, want a little above %d", name, c.Bytes, test.want)
		}
	}
}
