package router

import (
	"encoding/binary"
	"hash/crc32"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"shardproxy/router/sqltext"
	"shardproxy/topology"
)

const (
	repeatedBytesMax = 8 << 10 // a longer text is not worth the copies
	variantsMax      = 8       // so one shape cannot push all other statements out of the backends
)

// Parameterised is a frequent statement with parameters in place of some literals. See docs/decisions/0071-repeated-statements-are-prepared.md.
type Parameterised struct {
	SQL    string
	Types  []byte   // of the parameters, 4 bytes each; 0: the server infers the type
	Values []string // they may alias the client's text
	// TypeCheck is a query of the columns from which the server infers types, or "". SQL is outdated once the result of that query has other types.
	TypeCheck string
	Writes    bool
	Fragile   bool // it has columns or inferred types, so its Bind may fail where the text would not, or with another error

	form *repeatedForm
}

// repeats is what a Template knows of its executions by the simple protocol.
type repeats struct {
	calls atomic.Int64                    // until the first form is made
	forms [4]atomic.Pointer[repeatedForm] // of the statement itself, of its Try, and of its scans
}

// repeatedForm says how the texts of one shape are parameterised. The literals that stay in the text, and its comments, make variants of the shape.
type repeatedForm struct {
	key       string       // of sqltext.Normalise
	uses      []literalUse // one for each literal
	typeCheck string
	writes    bool
	refused   bool

	mu       sync.Mutex
	variants [variantsMax]variant
}

// variant counts the calls of a text. Two texts with one sum only share the count.
type variant struct {
	sum   uint32
	calls int
}

// Parameterise counts a text that shards run for t. ok is true if the text has come threshold times, and means the same with parameters.
func (t *Template) Parameterise(schema *topology.Schema, env *Env, sql string, threshold int, sc *Scratch) (p Parameterised, ok bool) {
	r := &t.habits.repeats // not those of a sample: each length of a list would be another statement
	first := r.forms[0].Load()
	if threshold == 0 || len(sql) > repeatedBytesMax || first == nil && r.calls.Add(1) < int64(threshold) || !t.mayBePrepared(env) ||
		!sqltext.Normalise(sc, sql, true, env.ID, schema.Version) {
		return p, false
	}
	for i := range r.forms {
		form, calls := r.forms[i].Load(), 1
		if form == nil {
			form, calls = newRepeatedForm(&catalog{schema: schema, path: env.SearchPath}, t, sql, sc), threshold
			r.forms[i].Store(form)
		}
		if form.key == string(sc.Key) {
			p, ok = form.fill(sql, sc.Literals)
			p.Fragile = p.Fragile || t.Traits.Returns
			return p, ok && form.count(p.SQL, calls, threshold)
		}
	}
	return p, false
}

// Failed notes that a shard has refused p. The shape must reach the threshold again, so that a statement which always fails is seldom sent twice.
func (p *Parameterised) Failed() {
	if p.form == nil { // p is not from Parameterise
		return
	}
	p.form.mu.Lock()
	defer p.form.mu.Unlock()
	clear(p.form.variants[:])
}

func (t *Template) mayBePrepared(env *Env) bool {
	return env.StdStrings && env.Temporaries == nil && t.runsAsRows() && t.Params == 0 && len(t.Tables) > 0 && !t.Effects.Opaque && !t.Routing.calls &&
		!t.State.Changes() && (t.Effects.Time == nil || !t.Effects.Time.Statement) // each message of the extended protocol sets statement_timestamp()
}

func (f *repeatedForm) fill(sql string, literals []Literal) (Parameterised, bool) {
	if f.refused {
		return Parameterised{}, false
	}
	p := Parameterised{Types: make([]byte, 0, 4*len(literals)), Values: make([]string, 0, len(literals)), TypeCheck: f.typeCheck, Writes: f.writes, form: f}
	var text strings.Builder
	text.Grow(len(sql) + 2*len(literals))
	from := 0
	for i, l := range literals {
		use := f.uses[i]
		if !use.parameter {
			if !use.mayStay(sql, l) {
				return p, false
			}
			continue
		}
		if use.negative {
			l.Start--
		}
		value, oid, ok := use.value(sql, l)
		if !ok {
			return p, false
		}
		p.Values, p.Types = append(p.Values, value), binary.BigEndian.AppendUint32(p.Types, oid)
		p.Fragile = p.Fragile || oid == 0
		text.WriteString(sql[from:l.Start])
		text.WriteByte('$')
		text.WriteString(strconv.Itoa(len(p.Values)))
		from = l.End
	}
	text.WriteString(sql[from:])
	p.SQL = text.String()
	return p, true
}

// count adds calls of a variant, and reports whether the variant is frequent. A text that finds no room takes one call from all others.
func (f *repeatedForm) count(sql string, calls, threshold int) bool {
	sum := crc32.ChecksumIEEE(sqltext.Bytes(sql))
	f.mu.Lock()
	defer f.mu.Unlock()
	at := slices.IndexFunc(f.variants[:], func(v variant) bool { return v.sum == sum })
	if at < 0 {
		at = slices.IndexFunc(f.variants[:], func(v variant) bool { return v.calls == 0 })
	}
	if at < 0 {
		for i := range f.variants {
			f.variants[i].calls--
		}
		return false
	}
	f.variants[at] = variant{sum, min(f.variants[at].calls+calls, 2*threshold)}
	return f.variants[at].calls >= threshold
}
