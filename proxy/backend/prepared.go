package backend

import (
	"math"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/maypok86/otter/v2"
)

// StatementPrefix begins the names of prepared statements on backends.
const StatementPrefix = "shardproxy_"

// Statement is a prepared statement as backends know it: clients that prepare the same text share one name for it.
type Statement struct {
	Name  string
	SQL   string
	Types []byte // declared parameter types, 4 bytes each
	Token uint64 // of a client's unnamed statement: it tells one Parse from another, see Conn.Unnamed; else 0

	store      *Statements                 // nil: not interned
	key        string                      // its key in store; SQL is a substring of the key
	generation uint64                      // see Intern; 0: not interned
	reading    *Settings                   // see Intern
	described  atomic.Pointer[Description] // all backends that hold the statement must agree on it
	outdated   atomic.Bool                 // a backend now describes the same text differently
}

// Description is what a server says of a prepared statement. Clients rely on it for as long as they keep the
// statement.
type Description struct {
	Shard   string // shard that gave it; types that a database has made itself have other OIDs on each shard
	Params  []byte // types of the parameters, 4 bytes each
	Columns []byte // RowDescription or NoData, the whole message
}

// Interned reports whether clients share the statement on the backends.
func (s *Statement) Interned() bool { return s.generation != 0 }

// Generation returns the generation that Intern was called with.
func (s *Statement) Generation() uint64 { return s.generation }

// Reading returns the settings that Intern was called with.
func (s *Statement) Reading() *Settings { return s.reading }

// Description returns the description that clients rely on, nil where no server has described the statement yet.
func (s *Statement) Description() *Description { return s.described.Load() }

// Describe keeps d, unless the statement has a description already. It returns the description that holds.
func (s *Statement) Describe(d *Description) *Description {
	if s.described.CompareAndSwap(nil, d) {
		if s.store != nil && s.weight() > statementBytes {
			s.store.weighAgain(s)
		}
		return d
	}
	return s.described.Load()
}

// Renew forgets the description, because the client prepares an unnamed statement of the same text again.
func (s *Statement) Renew() {
	if s.described.Load() != nil {
		s.described.Store(nil)
	}
}

// As returns an unnamed statement with another text, which must have the same description as s.
func (s *Statement) As(sql string) *Statement {
	as := &Statement{SQL: sql, Types: s.Types}
	as.described.Store(s.described.Load())
	return as
}

// Outdate makes Intern return a new statement for the text from now on. Clients that hold s keep s and its
// description.
func (s *Statement) Outdate() { s.outdated.Store(true) }

// Statements interns prepared statements, so that clients that prepare the same text share one statement on the
// backends. Its size is bounded in bytes. A statement that was dropped from it stays valid for the clients that hold it.
type Statements struct {
	cache *otter.Cache[string, *Statement]
	last  atomic.Uint64
}

const (
	statementBytes = 2 << 10 // the least that a statement weighs
	fixedBytes     = 400     // a Statement, its Description and its entry in the cache, without their texts
)

// NewStatements returns a store for at most size statements. A statement counts one for each 2 KB that it takes, and at least one.
func NewStatements(size int) *Statements {
	return &Statements{cache: otter.Must(&otter.Options[string, *Statement]{
		MaximumWeight: uint64(size) * statementBytes,
		Weigher:       func(_ string, s *Statement) uint32 { return s.weight() },
	})}
}

func (s *Statement) weight() uint32 {
	bytes := fixedBytes + 2*len(s.key) - len(s.SQL) // the types and settings are stored twice: in the key and in fields
	if d := s.described.Load(); d != nil {
		bytes += cap(d.Params) + cap(d.Columns)
	}
	return uint32(min(max(bytes, statementBytes), math.MaxUint32))
}

// weighAgain updates the cache's weight of a statement that has grown.
func (t *Statements) weighAgain(s *Statement) {
	t.cache.ComputeIfPresent(s.key, func(held *Statement) (*Statement, otter.ComputeOp) { return held, otter.WriteOp })
}

// Len returns about how much of the store's size is in use.
func (t *Statements) Len() int {
	t.cache.CleanUp() // counts the latest changes
	return int((t.cache.WeightedSize() + statementBytes - 1) / statementBytes)
}

// ForgetBefore drops the statements of earlier generations, which no new client asks for.
func (t *Statements) ForgetBefore(generation uint64) {
	for key, s := range t.cache.All() {
		if s.generation < generation {
			t.cache.Invalidate(key)
		}
	}
	t.cache.CleanUp() // releases the references in the cache's buffers
}

// Intern returns the statement with this text and these parameter types. A change of the schema changes generation,
// so that statements from before and after it are not shared. reading has the settings that decide how PostgreSQL
// reads the text.
func (t *Statements) Intern(sql string, types []byte, generation uint64, reading *Settings) *Statement {
	var key strings.Builder
	key.Grow(len(sql) + len(types) + 40*len(reading.list) + 20)
	key.WriteString(sql)
	key.WriteByte(0)
	key.Write(types)
	key.WriteString(strconv.FormatUint(generation, 36))
	key.WriteByte(0)
	for _, e := range reading.list {
		key.WriteString(e.Name + "\x00")
		key.WriteString(e.Value + "\x00")
	}
	old, ok := t.cache.GetIfPresent(key.String())
	if ok && !old.outdated.Load() {
		return old
	}
	s := &Statement{
		Name:       StatementPrefix + strconv.FormatUint(t.last.Add(1), 36),
		SQL:        key.String()[:len(sql)],
		store:      t,
		key:        key.String(),
		Types:      append([]byte(nil), types...),
		generation: generation,
		reading:    reading,
	}
	if ok {
		t.cache.Set(key.String(), s)
	} else if other, stored := t.cache.SetIfAbsent(key.String(), s); !stored {
		return other
	}
	return s
}

// Own returns a new statement that no other session shares.
func (t *Statements) Own(sql string, types []byte) *Statement {
	return &Statement{Name: StatementPrefix + strconv.FormatUint(t.last.Add(1), 36), SQL: sql, Types: types}
}
