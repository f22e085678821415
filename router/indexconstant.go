package router

import (
	"slices"
	"strconv"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/shardkey"
	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// indexConstant is a value of a hashQuery, or an array of values, that the proxy can hash if its spelling is a usual one.
type indexConstant struct {
	of      *shardkey.IndexType
	array   bool
	origin  keyOrigin // fromLiteral, fromParam, fromNull or fromHash
	index   int32
	keyword topology.KeyHash // with fromHash: of TRUE or FALSE
}

// indexConstants reads the values of a hashQuery for a column of entries. The result is nil if one of them always needs a shard.
func (a *placer) indexConstants(column *topology.Column, values []*pg.Node, array bool) (list []indexConstant) {
	if e := values[0].GetAArrayExpr(); array && e != nil {
		values, array = e.Elements, false
	}
	for _, n := range values {
		c := indexConstant{of: shardkey.IndexTypeOf(column.Type), array: array}
		if f := n.GetFuncCall(); isLower(f) && !array && topology.KeyTypeOf(column.Type) == topology.KeyText && !column.Fuzzy {
			c.of, n = shardkey.Lowered(), f.Args[0]
		}
		if c.of == nil || !a.findOrigin(&c, n) {
			return nil
		}
		list = append(list, c)
	}
	return list
}

func isLower(f *pg.FuncCall) bool {
	name := sqltree.Names(f.GetFuncname())
	return len(f.GetArgs()) == 1 && (slices.Equal(name, []string{"lower"}) || slices.Equal(name, []string{"pg_catalog", "lower"}))
}

// findOrigin notes in c where the value of n stands. It returns false unless n is a constant, as it stands or cast to the type of c.
func (a *placer) findOrigin(c *indexConstant, n *pg.Node) (ok bool) {
	if name, array := typeName(n.GetTypeCast().GetTypeName()); name == c.of.Name && array == c.array {
		n = n.GetTypeCast().Arg
	}
	switch v := n.GetAConst(); {
	case n.GetParamRef() != nil:
		c.origin, c.index = fromParam, n.GetParamRef().Number-1
		ok = c.index >= 0
	case v.GetIsnull():
		c.origin, ok = fromNull, true
	case v.GetBoolval() != nil && c.of.Name == "bool":
		c.origin = fromHash
		c.keyword, ok = c.of.Hash(strconv.AppendBool(nil, v.GetBoolval().Boolval), false, 0)
	case v.GetSval() != nil:
		c.origin = fromLiteral
		c.index, _, ok = a.literalAt(v.Location)
	}
	return ok
}

// appendHashes appends the hashes of the values that are not NULL. It returns false if one is not certain.
func (c *indexConstant) appendHashes(dst []topology.KeyHash, a *Args) (_ []topology.KeyHash, ok bool) {
	var value []byte
	var isBinary, null bool
	var declared uint32
	switch c.origin {
	case fromNull:
		return dst, true
	case fromHash:
		return append(dst, c.keyword), true
	case fromParam:
		if value, isBinary, null, ok = a.Params.Param(int(c.index)); ok {
			declared = a.Params.ParamType(int(c.index))
		}
	default:
		if l := a.Literals[c.index]; l.Kind == sqltext.String || l.Kind == sqltext.Escape || l.Kind == sqltext.Dollar {
			value, ok = l.Text(a.SQL, nil)
		}
	}
	if !ok || null { // the declared type of a NULL may become that of a whole list
		return dst, ok && declared == 0
	}
	if c.array {
		hashes, ok := c.of.HashElements(value, isBinary, declared)
		return append(dst, hashes...), ok
	}
	hash, ok := c.of.Hash(value, isBinary, declared)
	return append(dst, hash), ok
}
