package output

import (
	"encoding/binary"
	"iter"
	"strings"

	"shardproxy/wire"
)

// Messages is a run of protocol messages, each with its type and length.
type Messages []byte

const headBytes = 5 // type and length

// All yields each complete message.
func (ms Messages) All() iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for rest := ms; len(rest) >= headBytes; {
			size := 1 + int(binary.BigEndian.Uint32(rest[1:]))
			if size < headBytes || size > len(rest) || !yield(rest[:size]) {
				return
			}
			rest = rest[size:]
		}
	}
}

// Only returns a copy of the messages whose type is a letter of types.
func (ms Messages) Only(types string) Messages { return ms.filter(types, true) }

// Without returns a copy of the messages whose type is no letter of types.
func (ms Messages) Without(types string) Messages { return ms.filter(types, false) }

func (ms Messages) filter(types string, listed bool) (kept Messages) {
	for m := range ms.All() {
		if (strings.IndexByte(types, m[0]) >= 0) == listed {
			kept = append(kept, m...)
		}
	}
	return kept
}

// Last returns the body of the last message of a type, or nil.
func (ms Messages) Last(typ byte) (body []byte) {
	for m := range ms.All() {
		if m[0] == typ {
			body = m[headBytes:]
		}
	}
	return body
}

// Has reports whether there is a message of a type.
func (ms Messages) Has(typ byte) bool { return ms.Last(typ) != nil }

// Tag returns the last command tag, or "".
func (ms Messages) Tag() string { return strings.TrimSuffix(string(ms.Last('C')), "\x00") }

// Rows decodes the DataRow messages. null stands for NULL.
func (ms Messages) Rows(null string) (rows [][]string, _ error) {
	for m := range ms.All() {
		if m[0] != 'D' {
			continue
		}
		row, err := wire.DataRowWith(m[headBytes:], null)
		if err != nil {
			return nil, err
		}
		rows = append(rows, row)
	}
	return rows, nil
}

// leadingNotices returns the length in bytes of the notices before the first other message.
func (ms Messages) leadingNotices() (n int) {
	for m := range ms.All() {
		if m[0] != 'N' {
			break
		}
		n += len(m)
	}
	return n
}
