package router

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"shardproxy/router/shardkey"
	"shardproxy/router/sqltext"
	"shardproxy/topology"
)

// Config of a Router. All limits are in force for every statement, cached or not.
type Config struct {
	// CacheEntries bounds the plan cache. A plan counts one for each 2 KB that it takes, and at
	// least one, so that the bound is one of memory as well.
	CacheEntries int
	// MaxTokens bounds how deep a tree a statement's operators, casts, subscripts, joins and
	// brackets can build (see guard). The C parser recurses over that tree; PostgreSQL
	// itself gives 54001 at about 5,000.
	MaxTokens int
	// MaxBytes bounds a statement's text: of a long literal the parser makes some six copies.
	MaxBytes int
}

// DefaultConfig returns limits that no ordinary statement reaches. The fields say what they protect.
func DefaultConfig() Config {
	return Config{CacheEntries: 20_000, MaxTokens: 2_000, MaxBytes: 64 << 20}
}

// Validate reports the first limit that is out of bounds.
func (c Config) Validate() error {
	switch {
	case c.CacheEntries < 1:
		return fmt.Errorf("router: CacheEntries is %d, must be at least 1", c.CacheEntries)
	case c.MaxTokens < 1 || c.MaxTokens > sqltext.MaxTokensCeiling:
		return fmt.Errorf("router: MaxTokens is %d, must be 1 … %d, what the parser's C stack was measured to hold", c.MaxTokens, sqltext.MaxTokensCeiling)
	case c.MaxBytes < 1 || c.MaxBytes > maxBytesCeiling:
		return fmt.Errorf("router: MaxBytes is %d, must be 1 … %d", c.MaxBytes, maxBytesCeiling)
	}
	return nil
}

const maxBytesCeiling = 1 << 30 // PostgreSQL's own limit of a message

// Env holds the settings of a session on which the analysis of a statement depends.
//
// ID stands for the content in the plan cache: two Envs of one ID must be equal, also between
// sessions.
type Env struct {
	ID         uint64
	SearchPath []string // schemas in order, without quotes, "$user" resolved
	StdStrings bool     // standard_conforming_strings
	Bound      bool     // the session is bound to one shard (SET shardproxy.key, shardproxy.shard)
	Asks       bool     // all shards are asked, and no global index is used
	Blind      bool     // with Asks: parameters choose no shard either, because one value cannot be read
	NoViews    bool     // the session may not read views of users (restrict_nonsystem_relation_kind)

	Temporaries *topology.Temporaries // the session's temporary objects, nil for none
}

// Router gives statements their Templates. It is safe for concurrent use.
//
//	text ──normalise──► key ──► plan cache ──hit──► Template
//	                              │ miss                ▲
//	                              ├─► long list ► stretch
//	                            guard ──► analyse ──────┘
type Router struct {
	config  Config
	cache   *planCache
	analyse func(*topology.Snapshot, *Env, string, []Literal) (*Template, bool, error)
}

// New makes a Router with an empty plan cache.
func New(config Config) (*Router, error) {
	if err := config.Validate(); err != nil {
		return nil, err
	}
	cache, err := newPlanCache(config.CacheEntries)
	if err != nil {
		return nil, err
	}
	return &Router{config: config, cache: cache, analyse: analyse}, nil
}

// Template is what is known of one statement before its literals and parameters are looked at.
// sql may end in a semicolon, and may alias a buffer that is reused afterwards. sc receives the
// literals and the hint. A hit of the plan cache neither parses nor allocates.
//
// The error is an *Error where the statement breaks a limit (54001, 54000), or else an internal
// fault; what cannot be routed is a Template of kind Reject.
func (r *Router) Template(snap *topology.Snapshot, env *Env, sql string, sc *Scratch) (*Template, error) {
	if len(sql) > r.config.MaxBytes {
		return nil, &Error{
			Code:    "54000",
			Message: "statement is too long",
			Detail:  fmt.Sprintf("It has %d bytes, the limit is %d.", len(sql), r.config.MaxBytes),
			Hint:    "Use COPY, several statements, or raise router.max_bytes.",
		}
	}
	cacheable := sqltext.Normalise(sc, sql, env.StdStrings, env.ID, schemaVersion(snap))
	if cacheable {
		if t, ok := r.cache.get(sc.Key); ok {
			return t, nil
		}
		if t, ok := r.cache.get(sc.KeyWithLiterals(sql)); ok {
			return t, nil
		}
	}
	if t := r.bySample(snap, env, sql, sc); t != nil {
		return t, nil
	}
	sql = strings.Clone(sql)
	t, keep, err := r.plan(snap, env, sql, sc)
	switch {
	case err != nil || !cacheable:
	case keep:
		r.cache.put(sc.Key, t, sql, schemaVersion(snap))
	case t.runsAsRows():
		r.cache.put(sc.KeyWithLiterals(sql), t, sql, schemaVersion(snap))
	}
	return t, err
}

// bySample returns the Template of a statement with a long list, or nil: see stretcher.
func (r *Router) bySample(snap *topology.Snapshot, env *Env, sql string, whole *Scratch) *Template {
	if !env.StdStrings || whole.Hint.Present || whole.SaysNow {
		return nil
	}
	list := sqltext.FindList(sql, whole.Literals)
	if list == nil || !utf8.ValidString(sql) {
		return nil
	}
	var sc Scratch
	short := list.Shortened(sql)
	if !sqltext.Normalise(&sc, short, true, env.ID, schemaVersion(snap)) {
		return nil
	}
	key := append(sc.Key, 0) // a short list has other Habits
	sample, ok := r.cache.get(key)
	if !ok {
		if sample, ok, _ = r.plan(snap, env, short, &sc); !ok { // the whole statement gets the error
			return nil
		}
		r.cache.put(key, sample, short, schemaVersion(snap))
	}
	return stretched(sample, list, sql)
}

// plan makes a Template, which may hold parts of sql. keep says that it holds for all texts of sc.Key.
func (r *Router) plan(snap *topology.Snapshot, env *Env, sql string, sc *Scratch) (t *Template, keep bool, err error) {
	if err := sqltext.Guard(sql, env.StdStrings, r.config.MaxTokens); err != nil {
		return nil, false, err
	}
	text, literals := sql, sc.Literals
	if sc.Slashed {
		var refused *Template
		if text, literals, refused = standardStrings(text, literals); refused != nil {
			return refused, false, nil
		}
	}
	if t, keep, err = r.analyse(snap, env, text, literals); err != nil {
		return nil, false, err
	}
	if snap != nil && snap.Schema != nil {
		if reads := noteResidue(t, snap.Schema, env, text, env.Bound || t.Routing.strays && sqltext.FindHint(text, true).Present); reads {
			var same bool
			t, same = bySettings(t, snap, env, text, literals)
			keep = keep && same
		}
		noteTime(t, snap.Schema, env, text)
	}
	if t.Routing.calls {
		t = scripted(t, snap, env, text)
	}
	t.Shape = sqltext.Shape(sql, env.StdStrings, t.Params)
	return t, keep, nil
}

func schemaVersion(snap *topology.Snapshot) uint64 {
	if snap == nil || snap.Schema == nil {
		return 0
	}
	return snap.Schema.Version
}

// standardStrings rewrites a statement of a session with standard_conforming_strings off for
// the grammar, which only reads the standard: each '…' with a backslash becomes E'…'. Positions
// move by that, which no Template of a plannable statement depends on; others are refused.
func standardStrings(sql string, literals []Literal) (string, []Literal, *Template) {
	moved := make([]Literal, 0, len(literals))
	refused := !sqltext.Plannable(sql, false)
	var text []byte
	from := 0
	lx := sqltext.Lexer{SQL: sql}
	for tok := lx.Next(); tok != sqltext.TokEnd; tok = lx.Next() {
		if !tok.Literal() {
			continue
		}
		l := literals[len(moved)]
		if lx.Slashed {
			refused = refused || tok == sqltext.TokNational
			text = append(append(text, sql[from:lx.Start]...), 'E')
			from = lx.Start
			l.Start--
		}
		shift := len(text) - from
		l.Start, l.End = l.Start+shift, l.End+shift
		moved = append(moved, l)
	}
	if refused {
		return "", nil, &Template{Kind: Reject, Refusal: Refusal{Reason: &Error{
			Code:    "0A000",
			Message: "backslash escapes in '…' are not supported in this statement",
			Hint:    "Write E'…', or SET standard_conforming_strings = on.",
		}}}
	}
	return string(append(text, sql[from:]...)), moved, nil
}

// ParamSource is the parameters of one execution.
type ParamSource interface {
	// Param gives parameter i (0-based). ok is false where there is none.
	Param(i int) (value []byte, binary, null, ok bool)
	// ParamType is the OID of the type that the client declared for it, 0 where it declared none.
	ParamType(i int) uint32
}

// Args holds the values that differ between two executions of one Template.
type Args struct {
	SQL         string
	Literals    []Literal        // of SQL, as Scratch has them
	Params      ParamSource      // nil in the simple protocol
	IgnoresHold bool             // keys that are held are routed to their owner all the same
	Foreign     bool             // the client's encoding is not the server's: a text key beyond ASCII is refused
	AnyShard    topology.ShardID // answers if the keys lead to no shard

	Keys        Keys         // Route adds what it finds
	Entries     *Entries     // nil: no entries can be looked up
	LookUpCache *LookUpCache // with Entries; may be nil
}

// Keys has the hashes of the shard keys of the rows that statements read or change. The zero value means that the keys are not known.
type Keys struct {
	List []topology.KeyHash // at most keysMax, some perhaps twice
	More bool               // rows of other keys are read or changed too
}

const keysMax = 100

// Known reports whether List has the keys of all rows.
func (k *Keys) Known() bool { return len(k.List) > 0 && !k.More }

// Reset is for the next statement. The memory is kept.
func (k *Keys) Reset() { k.List, k.More = k.List[:0], false }

// Clone gives them in memory of their own.
func (k *Keys) Clone() Keys { return Keys{slices.Clone(k.List), k.More} }

// Add adds the keys of another statement.
func (k *Keys) Add(other Keys) {
	k.More = k.More || !other.Known()
	for _, key := range other.List {
		if !k.More && !slices.Contains(k.List, key) {
			k.Note(key)
		}
	}
}

// Note adds one key.
func (k *Keys) Note(key topology.KeyHash) {
	switch n := len(k.List); {
	case n > 0 && k.List[n-1] == key:
	case n == keysMax:
		k.More = true
	default:
		k.List = append(k.List, key)
	}
}

// Route gives the shards that a Keyed or Insert statement runs on, in ascending order, appended to
// dst: at least one. The statement is refused where they are several and !Combine, so nothing more
// is to be checked. For one literal or parameter nothing is allocated.
func (t *Template) Route(snap *topology.Snapshot, a *Args, dst []topology.ShardID) ([]topology.ShardID, *Error) {
	if t.Kind == Insert {
		a.Entries.placeAnew()
	}
	return t.route(snap, a, dst)
}

// route is Route for one of several new rows: those before it keep their shards.
func (t *Template) route(snap *topology.Snapshot, a *Args, dst []topology.ShardID) ([]topology.ShardID, *Error) {
	from := len(dst)
	a.Keys.More = a.Keys.More || t.Routing.strays
	if t.Routing.shard != "" {
		for i := range snap.Shards {
			if snap.Shards[i].Name == t.Routing.shard {
				if (t.Traits.Write || t.Effects.Opaque) && !a.IgnoresHold && snap.ReceivesHeld(topology.ShardID(i)) {
					return dst, Held
				}
				return append(dst, topology.ShardID(i)), nil
			}
		}
		return dst, &Error{
			Code: codeUndefined, Message: "shard " + quoteName(t.Routing.shard) + " does not exist", Hint: "SHOW SHARDS in the admin console lists them.",
		}
	}
	var err *Error
	if t.across.relocation != nil && t.across.relocation.to == nil && snap.AnyHeld() && !a.IgnoresHold { // it may be the new key
		return dst, Held
	}
	if t.Kind == Insert {
		if dst, err = t.routeSet(snap, a, t.Routing.rows, dst, from); err != nil {
			return dst, err
		}
		if len(dst)-from > 1 && t.fails(a) {
			dst = dst[:from+1]
		}
	} else if t.Routing.noRepartition != nil && a.Entries != nil && a.Entries.Met != nil {
		return dst, t.Routing.noRepartition
	} else {
		if a.Entries != nil {
			a.Entries.loose, a.Entries.read = false, false
		}
		for _, set := range t.Routing.keys {
			if dst, err = t.routeSet(snap, a, set, dst, from); err != nil {
				if err == LookUp && a.Entries != nil {
					a.Entries.Finds = true
				}
				return dst, err
			}
		}
		if a.Entries != nil && (a.Entries.read || a.Entries.loose) {
			if dst, err = t.widen(snap, a.Entries, dst, from); err != nil {
				return dst, err
			}
		}
	}
	switch n := len(dst) - from; {
	case n == 0: // no key, or none that the server would take: any shard knows the answer
		dst = append(dst, a.AnyShard)
	case n == 1:
	case !t.Routing.Combine:
		return dst[:from], t.Refusal.Reason
	default:
		slices.Sort(dst[from:])
	}
	return dst, nil
}

// fails reports whether one row of an Insert is certain to be refused, which refuses the whole statement. Then one shard may run it all.
func (t *Template) fails(a *Args) bool {
	for i := range t.Routing.rows {
		if s := &t.Routing.rows[i]; s.null == shardkey.NullFails && (s.origin == fromNull || s.origin == fromParam) {
			if _, state := s.hash1(a); state == shardkey.IsNull {
				return true
			}
		}
	}
	return false
}

// routeSet adds the owners of a set's keys to dst[from:], each once.
func (t *Template) routeSet(snap *topology.Snapshot, a *Args, set keySet, dst []topology.ShardID, from int) ([]topology.ShardID, *Error) {
	var unknown *Error // LookUp: all that is to be looked up is found at once
	for i := range set {
		s := &set[i]
		if s.origin == fromEntry || s.origin == fromMeeting {
			var err *Error
			if s.origin == fromEntry {
				dst, err = t.Routing.lookups[s.index].route(snap, a, dst, from)
			} else {
				dst, err = t.Routing.meetings[s.index].route(t, snap, a, dst, from)
			}
			if err == LookUp {
				unknown = err
			} else if err != nil {
				return dst, err
			}
			continue
		}
		if s.origin == fromArrayLiteral || s.origin == fromArrayParam {
			var err *Error
			if dst, err = routeArray(snap, a, s, dst, from); err == LookUp {
				unknown = err
			} else if err != nil {
				return dst, err
			}
			continue
		}
		hash, state := s.hash1(a)
		if s.origin == fromReservation {
			number, known := a.Entries.number(t.Effects.Reservations[s.index])
			if !known {
				unknown = LookUp
				continue
			}
			hash, state = topology.HashInt(number), shardkey.OK
		}
		home := s.home
		if state == shardkey.IsNull && s.null == shardkey.NullPlaced {
			hash, state, home = topology.NullKey, shardkey.OK, nil
		}
		switch {
		case state == shardkey.OK && home != nil:
			var err *Error
			if dst, err = t.routeByParent(snap, a, s, hash, dst, from); err == LookUp {
				unknown = err
			} else if err != nil {
				return dst, err
			}
		case state == shardkey.OK && snap.Held(hash) && !a.IgnoresHold:
			return dst, Held
		case state == shardkey.OK && a.Entries != nil && a.Entries.Met != nil:
			a.Keys.Note(hash)
			shard, err := a.Entries.met(t, snap, a, hash, snap.Owner(hash))
			if err == LookUp {
				unknown = err
			} else if err != nil {
				return dst, err
			}
			dst = addShard(dst, from, shard)
		case state == shardkey.OK:
			a.Keys.Note(hash)
			dst = addShard(dst, from, snap.Owner(hash))
		case state == shardkey.Unknown && s.origin == fromSetting && a.Entries != nil && len(a.Entries.Unset) > 0:
			unknown = LookUp
		case state == shardkey.Unknown && s.origin == fromSetting && t.Refusal.Reason != nil:
			return dst, t.Refusal.Reason
		case state == shardkey.Unknown, state == shardkey.Foreign:
			return dst, s.unread(a, state)
		case state == shardkey.IsNull && s.null == shardkey.NullRefused:
			return dst, t.Routing.nullKey
		}
	}
	return dst, unknown
}

// hash1 is the hash of a single value.
func (s *keySource) hash1(a *Args) (topology.KeyHash, shardkey.State) {
	switch s.origin {
	case fromSetting:
		return s.hashSetting(a)
	case fromHash:
		if a.Foreign && s.wide {
			return 0, shardkey.Foreign
		}
		return s.hash, shardkey.OK
	case fromLiteral:
		l := a.Literals[s.index]
		if a.Foreign && s.keyType == topology.KeyText && !shardkey.IsASCII(a.SQL[l.Start:l.End]) {
			return 0, shardkey.Foreign
		}
		return shardkey.HashLiteral(s.keyType, a.SQL, l, s.negative, s.use)
	case fromParam:
		if a.Params == nil {
			return 0, shardkey.Unknown
		}
		value, binary, null, ok := a.Params.Param(int(s.index))
		switch {
		case !ok:
			return 0, shardkey.Unknown
		case null:
			return 0, shardkey.IsNull
		}
		return s.hashValue(a, value, binary, a.Params.ParamType(int(s.index)))
	}
	return 0, shardkey.IsNull
}

// hashValue is the hash of a parameter, or of an element of an array.
func (s *keySource) hashValue(a *Args, value []byte, binary bool, oid uint32) (topology.KeyHash, shardkey.State) {
	if a.Foreign && s.keyType == topology.KeyText && !shardkey.IsASCII(value) {
		return 0, shardkey.Foreign
	}
	hash, state := shardkey.HashParam(s.keyType, value, binary, oid, s.use)
	if s.mixed && (oid == 0 || oid == shardkey.OIDUnknown) && !plain(s.keyType, value, binary) || s.listed && !shardkey.SameEquality(s.keyType, oid) {
		return 0, shardkey.Unknown
	}
	return hash, state
}

// plain reports whether a parameter means the same key of type kt whatever type the server chooses for it. That is so for a number that float4
// holds exactly, a uuid, and a text that no type changes.
func plain(kt topology.KeyType, value []byte, binary bool) bool {
	switch {
	case binary:
		return false
	case kt == topology.KeyInt || kt == topology.KeyNumeric:
		v, state := shardkey.ParseInt(value)
		return state == shardkey.OK && v > -1<<24 && v < 1<<24
	case kt == topology.KeyUUID:
		_, ok := shardkey.ParseUUID(value)
		return ok
	}
	const nameMax = 63 // bytes, of the type name
	return len(value) <= nameMax && (len(value) == 0 || value[len(value)-1] != ' ')
}

// addShard adds a shard to dst[from:] unless it is there.
func addShard(dst []topology.ShardID, from int, shard topology.ShardID) []topology.ShardID {
	for _, have := range dst[from:] {
		if have == shard {
			return dst
		}
	}
	return append(dst, shard)
}

// Held is the error of a statement with a key that a move holds. The statement must be planned again with the next map.
var Held = &Error{
	Code: codeSerialize, Message: "rows of this statement are about to move to another shard",
	Hint: "Run the transaction again.",
}
