package router

import (
	"encoding/hex"
	"strconv"

	"shardproxy/router/shardkey"
	"shardproxy/topology"
)

// KeyText finds the key that Route has hashed to hash, and writes it into room as an operator would type it. table has
// a shard key of its type. table is nil if the key is longer than room, or is not a literal or parameter of its own.
func (t *Template) KeyText(a *Args, hash topology.KeyHash, room []byte) (table *topology.Table, size int) {
	var scratch [64]byte
	for n := range len(t.Routing.keys) + 1 {
		set := t.Routing.rows
		if n < len(t.Routing.keys) {
			set = t.Routing.keys[n]
		}
		for i := range set {
			s := &set[i]
			text, ok := s.text(a, scratch[:0])
			if !ok || len(text) > len(room) {
				continue
			}
			if h, state := shardkey.HashInput(s.keyType, text, shardkey.Use{}); state == shardkey.OK && h == hash {
				return t.tableWithKey(s.keyType), copy(room, text)
			}
		}
	}
	return nil, 0
}

func (t *Template) tableWithKey(keyType topology.KeyType) *topology.Table {
	for _, table := range t.Tables {
		if table.Kind.ByKey() && table.KeyType == keyType && table.Colocation == nil {
			return table
		}
	}
	return nil
}

// text returns what a single value probably reads as: the caller compares its hash. It may use buf.
func (s *keySource) text(a *Args, buf []byte) ([]byte, bool) {
	switch {
	case s.origin == fromLiteral && s.negative:
		l := a.Literals[s.index]
		return append(append(buf, '-'), a.SQL[l.Start:l.End]...), true
	case s.origin == fromLiteral:
		return a.Literals[s.index].Text(a.SQL, buf)
	case s.origin != fromParam || a.Params == nil:
		return nil, false
	}
	value, binary, null, ok := a.Params.Param(int(s.index))
	switch {
	case binary && s.keyType == topology.KeyUUID && len(value) == 16:
		for _, part := range [...][]byte{value[:4], value[4:6], value[6:8], value[8:10]} {
			buf = append(hex.AppendEncode(buf, part), '-')
		}
		value = hex.AppendEncode(buf, value[10:])
	case binary && s.keyType == topology.KeyInt && len(value) > 0:
		n := int64(int8(value[0]))
		for _, b := range value[1:] {
			n = n<<8 | int64(b)
		}
		value = strconv.AppendInt(buf, n, 10)
	}
	return value, ok && !null
}
