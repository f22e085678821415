package router

import (
	"shardproxy/router/shardkey"
	"shardproxy/topology"
)

// Type OIDs of arrays of the types that a shard key can be compared with.
var elementOIDs = map[uint32]uint32{
	1005: shardkey.OIDInt2, 1007: shardkey.OIDInt4, 1016: shardkey.OIDInt8, 1009: shardkey.OIDText,
	1015: shardkey.OIDVarchar, 2951: shardkey.OIDUUID, 1014: shardkey.OIDBpchar, 1231: shardkey.OIDNumeric,
}

// routeArray adds the owners of all elements of an array. An array that PostgreSQL would refuse adds none.
func routeArray(snap *topology.Snapshot, a *Args, s *keySource, dst []topology.ShardID, from int) ([]topology.ShardID, *Error) {
	held, parents := false, 0
	var failed *Error
	state := s.elements(a, func(hash topology.KeyHash) {
		if s.home != nil {
			if parents++; parents > placesMax {
				return
			}
			var err *Error
			if dst, err = s.home.owners(snap, a, hash.Signed(), dst, from); err != nil && (failed == nil || err != LookUp) {
				failed = err
			}
			return
		}
		held = held || snap.Held(hash)
		a.Keys.Note(hash)
		dst = addShard(dst, from, snap.Owner(hash))
	})
	if state != shardkey.OK {
		return dst, s.unread(a, state)
	}
	if parents > placesMax {
		if a.Entries != nil {
			a.Entries.Unclear = true
		}
		return dst, LookUp
	}
	if held && !a.IgnoresHold {
		return dst, Held
	}
	return dst, failed
}

// elements calls each with the hashes of an array's elements. A state other than OK says why some are missing.
func (s *keySource) elements(a *Args, each func(topology.KeyHash)) shardkey.State {
	value, isBinary, oid, found := s.array(a)
	switch found {
	case shardkey.IsNull:
		return shardkey.OK
	case shardkey.OK:
	default:
		return found
	}
	worst := shardkey.OK
	element := func(element []byte, isBinary bool, oid uint32) {
		hash, state := s.hashValue(a, element, isBinary, oid)
		switch state {
		case shardkey.OK:
			each(hash)
		case shardkey.Unknown, shardkey.Foreign:
			worst = state
		}
	}
	var whole bool
	if isBinary {
		whole = shardkey.ReadBinaryArray(value, func(e []byte, oid uint32) { element(e, true, oid) })
	} else {
		whole = shardkey.ReadTextArray(value, func(e []byte) { element(e, false, oid) })
	}
	if !whole {
		return shardkey.Unknown
	}
	return worst
}

// array is the array that s stands for. oid is the type of its elements, where the client declared one.
func (s *keySource) array(a *Args) (value []byte, isBinary bool, oid uint32, found shardkey.State) {
	if s.origin == fromArrayLiteral {
		l := a.Literals[s.index]
		value, ok := l.Text(a.SQL, nil)
		switch {
		case !ok:
			return nil, false, 0, shardkey.Unknown
		case a.Foreign && s.keyType == topology.KeyText && !shardkey.IsASCII(a.SQL[l.Start:l.End]):
			return nil, false, 0, shardkey.Foreign
		}
		return value, false, 0, shardkey.OK
	}
	if a.Params == nil {
		return nil, false, 0, shardkey.Unknown
	}
	value, isBinary, null, ok := a.Params.Param(int(s.index))
	if null {
		return nil, false, 0, shardkey.IsNull
	}
	if declared := a.Params.ParamType(int(s.index)); ok && declared != 0 && declared != shardkey.OIDUnknown {
		oid, ok = elementOIDs[declared]
	}
	if !ok {
		return nil, false, 0, shardkey.Unknown
	}
	return value, isBinary, oid, shardkey.OK
}
