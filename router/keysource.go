package router

import (
	"sort"
	"strconv"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/shardkey"
	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// constantReader reads constants and parameters as values of shard keys.
type constantReader struct {
	*statementText
	*catalog
	params map[*pg.ParamRef]paramUse

	takesSettings bool            // an expression of settings counts as a constant: see bySettings
	inTrigger     bool            // the node is in the function of a trigger, or in one that it calls
	asOwner       bool            // the node is in a view or function that runs with its owner's rights
	settings      []*settingQuery // see keyBy
}

// keyOrigin says where the value of a shard key is found when a statement runs.
type keyOrigin uint8

const (
	fromLiteral      keyOrigin = iota + 1 // literal index of the statement
	fromParam                             // parameter index (0-based)
	fromNull                              // NULL: equal to no key
	fromArrayLiteral                      // every element of the array that literal index spells
	fromArrayParam                        // every element of the array parameter index
	fromHash                              // hash itself: known when the statement was analysed
	fromEntry                             // the keys that Routing.lookups[index] finds
	fromMeeting                           // the key of the row that Routing.meetings[index] finds, or else its own
	fromReservation                       // the only number that a function takes from Effects.Reservations[index]
	fromSetting                           // the value that a shard gives for keySource.setting
)

// keySource is one value, or one array of values, that a shard key is compared with or set to.
type keySource struct {
	origin   keyOrigin
	keyType  topology.KeyType
	negative bool // a minus sign stands before the literal
	mixed    bool // of a parameter: other places of the statement may give it another type
	listed   bool // of a parameter: it is in a list, whose other values may take its type
	compared bool // of a parameter: it stands in a condition, which a plan with Env.Blind does without
	optional bool // it is an element of unnest: a plan with Env.Blind does without it, whatever it is
	wide     bool // of a hash: its key is a text beyond ASCII
	several  bool // of a lookup: it is one of several values
	null     shardkey.NullRule
	index    int32
	use      shardkey.Use
	hash     topology.KeyHash
	setting  *settingQuery
	home     *Finder // finds the row whose place this one has: see topology.Colocation
}

// stored gives s as the shard key of a new row.
func (a *reader) stored(table *topology.Table, s keySource) keySource {
	s.null, s.use = shardkey.NullRuleOf(table), shardkey.Into(&table.Columns[table.Key])
	if s.null == shardkey.NullRefused && a.nullKey == nil {
		a.nullKey = shardkey.NullError(table)
	}
	if s.null == shardkey.NullRefused && s.origin == fromNull {
		a.refuse(shardkey.NullError(table))
	}
	return s
}

// storedFrom takes the fact that the shard key of a new row in table has the value of column from. It returns false where the row may belong to
// another shard all the same.
func (a *reader) storedFrom(table *topology.Table, key *node, from output) bool {
	n, to := from.node, shardkey.Into(&table.Columns[table.Key])
	switch {
	case n == nil || n.keyType != table.KeyType || n.relation == nil && n.among[0][0].optional, // routing leaves out the NULLs of an array
		from.nulled && shardkey.NullRuleOf(table) == shardkey.NullPlaced:
		return false
	case n.relation == nil: // constants
		for _, set := range n.among {
			own := make(keySet, len(set))
			for i := range set {
				own[i] = a.stored(table, set[i])
			}
			key.among = append(key.among, own)
		}
	case mayAlter(to, n):
		return false
	default:
		key.follows = append(key.follows, n)
	}
	return true
}

// keySet holds the values that the shard keys of some rows are limited to.
type keySet []keySource

// many reports whether s may stand for keys on several shards.
func (s keySet) many() bool {
	return len(s) > 1 || s[0].origin == fromArrayLiteral || s[0].origin == fromArrayParam || s[0].several
}

// literalAt finds the literal that the grammar places at location. The grammar makes minus signs part of a number, so negative says whether
// those before the literal change its sign. ok is false where no such literal is known, or where the text does not show its sign.
func (a *constantReader) literalAt(location int32) (index int32, negative, ok bool) {
	if a.viewDepth > 0 || location < 0 || int(location) >= len(a.sql) {
		return 0, false, false
	}
	loc := int(location)
	i := sort.Search(len(a.lits), func(i int) bool { return a.lits[i].Start >= loc })
	if i == len(a.lits) {
		return 0, false, false
	}
	for _, c := range sqltext.Bytes(a.sql[loc:a.lits[i].Start]) {
		switch {
		case c == '-':
			negative = !negative
		case c != '(' && !sqltext.IsBlank(c):
			return 0, false, false
		}
	}
	return int32(i), negative, true
}

// constant reads n as one constant for a key of type t: a literal or parameter, as it stands or cast to a type with the same equality.
// PostgreSQL must find the constant equal to a key just when the proxy does.
func (a *constantReader) constant(n *pg.Node, t topology.KeyType) (keySource, bool) {
	if a.takesSettings && n.GetAConst() == nil {
		if s, ok := a.settingKey(n, t); ok {
			return s, true
		}
	}
	switch v := n.GetNode().(type) {
	case *pg.Node_AConst:
		return a.literal(v.AConst, t)
	case *pg.Node_ParamRef:
		return keySource{origin: fromParam, keyType: t, index: v.ParamRef.Number - 1}, v.ParamRef.Number > 0
	case *pg.Node_TypeCast:
		name, array := typeName(v.TypeCast.TypeName)
		if array || keyTypeNamed(name) != t {
			return keySource{}, false
		}
		switch v.TypeCast.Arg.GetNode().(type) {
		case *pg.Node_AConst, *pg.Node_ParamRef:
			s, ok := a.constant(v.TypeCast.Arg, t)
			s.use.Converts = true
			return s, ok
		}
	case *pg.Node_AExpr:
		return a.signed(v.AExpr, t)
	}
	return keySource{}, false
}

// assigned is constant for a value that is stored in a key, to which PostgreSQL converts any number.
func (a *constantReader) assigned(n *pg.Node, t topology.KeyType) (keySource, bool) {
	c := n.GetAConst()
	if s, ok := a.constant(n, t); ok || t == topology.KeyUUID || c.GetIval() == nil && c.GetFval() == nil {
		return s, ok
	}
	index, negative, ok := a.literalAt(c.Location)
	return keySource{origin: fromLiteral, keyType: t, negative: negative, index: index}, ok
}

// inCondition notes that a condition compares a key with these constants. It returns false if the plan has to do without them.
func (a *reader) inCondition(set keySet) bool {
	for i := range set {
		if set[i].compared = set[i].origin == fromParam || set[i].origin == fromArrayParam; set[i].compared && a.env.Blind {
			return false
		}
	}
	return true
}

// unread is the error for a value that is Unknown or Foreign. If it is optional, or a parameter in a condition, all shards can be asked instead.
func (s *keySource) unread(a *Args, state shardkey.State) *Error {
	if s.optional && a.Entries != nil {
		a.Entries.Unread = true
		return LookUp
	}
	if s.compared && state == shardkey.Unknown && a.Entries != nil && a.Params != nil {
		if _, _, _, ok := a.Params.Param(int(s.index)); ok {
			a.Entries.Unread = true
			return LookUp
		}
	}
	return shardkey.ValueError(state)
}

// signed reads -(5::bigint), as -5::bigint binds, and +5. (+'5' is a float8.)
func (a *constantReader) signed(e *pg.A_Expr, t topology.KeyType) (keySource, bool) {
	if e.Kind != pg.A_Expr_Kind_AEXPR_OP || e.Lexpr != nil || t != topology.KeyInt {
		return keySource{}, false
	}
	s, ok := a.constant(e.Rexpr, t)
	integer := ok && s.origin == fromLiteral && a.lits[s.index].Kind == sqltext.Integer
	switch sign := a.operator(e.Name); {
	case sign == "-" && integer:
		s.negative = !s.negative
		return s, true
	case sign == "+" && (integer || ok && e.Rexpr.GetTypeCast() != nil):
		return s, true
	}
	return keySource{}, false
}

func (a *constantReader) literal(c *pg.A_Const, t topology.KeyType) (keySource, bool) {
	if c.Isnull {
		return keySource{origin: fromNull, keyType: t}, true
	}
	if a.viewDepth > 0 {
		return written(c, t)
	}
	index, negative, ok := a.literalAt(c.Location)
	if !ok {
		return keySource{}, false
	}
	s := keySource{origin: fromLiteral, keyType: t, negative: negative, index: index}
	switch a.lits[index].Kind {
	case sqltext.Integer:
		return s, t == topology.KeyInt || t == topology.KeyNumeric
	case sqltext.String, sqltext.Escape, sqltext.Dollar, sqltext.Unicode:
		return s, !negative
	}
	return keySource{}, false
}

// written reads a constant that does not stand in the statement's text, but in a view or function.
func written(c *pg.A_Const, t topology.KeyType) (keySource, bool) {
	text := c.GetSval().GetSval()
	switch {
	case c.GetIval() != nil && t == topology.KeyInt:
		text = strconv.Itoa(int(c.GetIval().Ival))
	case c.GetFval() != nil && t == topology.KeyInt: // more than an int4 holds
		text = c.GetFval().Fval
	case c.GetSval() == nil || strings.HasSuffix(text, " "): // which varchar(n) may cut
		return keySource{}, false
	}
	hash, state := shardkey.HashInput(t, []byte(text), shardkey.Use{})
	// A column may round a number with a fraction or an exponent.
	return keySource{origin: fromHash, keyType: t, hash: hash, wide: !shardkey.IsASCII(text)},
		state == shardkey.OK && (t != topology.KeyNumeric || !strings.ContainsAny(text, ".eE"))
}

// constants reads n as an array of constants: ARRAY[…], '{…}' or a parameter, as it stands or
// cast to an array type of the same equality.
func (a *constantReader) constants(n *pg.Node, t topology.KeyType) (keySet, bool) {
	switch v := n.GetNode().(type) {
	case *pg.Node_ParamRef:
		return keySet{{origin: fromArrayParam, keyType: t, index: v.ParamRef.Number - 1}}, v.ParamRef.Number > 0
	case *pg.Node_AConst:
		s, ok := a.literal(v.AConst, t)
		if !ok || s.origin == fromNull {
			return keySet{s}, ok
		}
		if s.origin != fromLiteral || a.lits[s.index].Kind == sqltext.Integer { // that of a view is not in the statement's text
			return nil, false
		}
		s.origin = fromArrayLiteral
		return keySet{s}, true
	case *pg.Node_AArrayExpr:
		return a.constantList(v.AArrayExpr.Elements, t)
	case *pg.Node_TypeCast:
		name, array := typeName(v.TypeCast.TypeName)
		if !array || keyTypeNamed(name) != t {
			return nil, false
		}
		switch v.TypeCast.Arg.GetNode().(type) {
		case *pg.Node_AConst, *pg.Node_ParamRef, *pg.Node_AArrayExpr:
			set, ok := a.constants(v.TypeCast.Arg, t)
			for i := range set {
				set[i].use.Converts = true
			}
			return set, ok
		}
	}
	return nil, false
}

// constantList reads all nodes as constants. An empty list is none.
func (a *constantReader) constantList(nodes []*pg.Node, t topology.KeyType) (keySet, bool) {
	set := make(keySet, len(nodes))
	for i, n := range nodes {
		var ok bool
		if set[i], ok = a.constant(n, t); !ok {
			return nil, false
		}
		set[i].listed = len(nodes) > 1 && n.GetParamRef() != nil
	}
	return set, len(set) > 0
}

// unseenOperator refuses an operator that may read or change rows.
func (a *reader) unseenOperator(nodes []*pg.Node) {
	name := sqltree.Last(sqltree.Names(nodes))
	if o, ok := a.schema.Operators[name]; ok && o.Volatility != topology.Immutable && (len(nodes) == 1 || builtinOperator(nodes) == "") {
		a.t.Traits.Write = a.t.Traits.Write || o.Volatility == topology.Volatile
		a.primary("operator " + name + " may do what the proxy cannot see")
		a.refuse(&Error{
			Code: codeNotSupported, Message: "operator " + name + " may read or change rows that the proxy cannot see",
			Hint: "Declare its function IMMUTABLE if it reads no table. " + hintComment,
		})
	}
}
