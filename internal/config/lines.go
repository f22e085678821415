package config

import (
	"strconv"
	"strings"

	"github.com/pelletier/go-toml/v2/unstable"
)

// findKeys finds the positions of all keys in a valid document. Keys have the form of Problem.Key: elements of lists
// are numbered from 0, as in shards[2].nodes[0].port.
func findKeys(text []byte) *keyFinder {
	k := &keyFinder{lines: map[string]int{}, keys: map[place]string{}, counts: map[string]int{}}
	k.parser.Reset(text)
	for k.parser.NextExpression() {
		node := k.parser.Expression()
		switch node.Kind {
		case unstable.Table:
			k.table = k.enter("", node.Key(), false)
		case unstable.ArrayTable:
			k.table = k.enter("", node.Key(), true)
		case unstable.KeyValue:
			k.keyValue(k.table, node)
		}
	}
	return k
}

// keyFinder reads a document once, from top to bottom.
type keyFinder struct {
	parser unstable.Parser
	lines  map[string]int   // of keys, tables and elements, by path
	keys   map[place]string // the key or table header that begins at a place
	counts map[string]int   // the number of elements so far, by path of the [[list]]
	table  string           // path of the current table
}

// place is a line and a column, both from 1.
type place struct{ line, column int }

// enter appends the parts of a key to path. A part that names a [[list]] means the last element of the list. The last
// part of a [[list]] header begins a new element.
func (k *keyFinder) enter(path string, key unstable.Iterator, list bool) string {
	var start place
	for key.Next() {
		if start.line == 0 {
			at := k.parser.Shape(key.Node().Raw).Start
			start = place{at.Line, at.Column}
		}
		if path != "" {
			path += "."
		}
		path += string(key.Node().Data)
		if list && key.IsLast() {
			k.counts[path]++
		}
		if n := k.counts[path]; n > 0 {
			k.record(path, key.Node())
			path += "[" + strconv.Itoa(n-1) + "]"
		}
		k.record(path, key.Node())
	}
	k.keys[start] = path
	return path
}

func (k *keyFinder) keyValue(path string, node *unstable.Node) {
	path = k.enter(path, node.Key(), false)
	k.value(path, node.Value())
}

func (k *keyFinder) value(path string, node *unstable.Node) {
	children := node.Children()
	switch node.Kind {
	case unstable.InlineTable:
		for children.Next() {
			k.keyValue(path, children.Node())
		}
	case unstable.Array:
		for i := 0; children.Next(); i++ {
			element := path + "[" + strconv.Itoa(i) + "]"
			k.record(element, children.Node())
			k.value(element, children.Node())
		}
	}
}

// record stores the line of path, unless it is known. Inline tables have no text of their own, and get the line of their first key.
func (k *keyFinder) record(path string, node *unstable.Node) {
	if k.lines[path] == 0 && node.Raw.Length > 0 {
		k.lines[path] = k.parser.Shape(node.Raw).Start.Line
	}
}

// keyBefore returns the last key that begins in the line of a place, before that place.
func (k *keyFinder) keyBefore(at place) (key string) {
	best := 0
	for start, name := range k.keys {
		if start.line == at.line && start.column < at.column && start.column > best {
			best, key = start.column, name
		}
	}
	return key
}

// lineOf returns the line of key, or of the nearest table around it that the file has, 0 if there is none.
func (c *Config) lineOf(key string) int {
	for key != "" {
		if line := c.lines[key]; line != 0 {
			return line
		}
		key = key[:max(strings.LastIndexAny(key, ".["), 0)]
	}
	return 0
}
