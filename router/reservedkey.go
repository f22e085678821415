package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// A function may insert a row whose shard key comes from a sequence: INSERT INTO users (email) VALUES (…) RETURNING id INTO new_id. The proxy finds the number
// before it routes the call (Entries.Numbers), and the function runs on the shard of that key. This takes a function that certainly takes no second number.

// drawsKey reports whether the shard key of a new row is a number that the body of a function takes from a sequence.
func (a *findings) drawsKey(table *topology.Table) bool {
	return a.bodies > 0 && table.KeyType == topology.KeyInt && table.Colocation == nil && table.Columns[table.Key].Draws != ""
}

// reservedKey is the shard key of such a row.
func (a *reader) reservedKey(table *topology.Table) keySource {
	c := &table.Columns[table.Key]
	i := a.reserve(Draw{Sequence: c.Draws, Identity: c.Identity})
	l := a.t.Effects.Reservations[i]
	if l.Key = true; l.calls > 1 || a.repeated > 0 ||
		slices.ContainsFunc(a.callers[:max(len(a.callers)-1, 0)], func(n *pg.Node) bool { return !a.callsOnce(n) }) {
		a.refuse(severalKeys(l))
	}
	return keySource{origin: fromReservation, keyType: table.KeyType, index: int32(i)}
}

// reserved gives the shard key of the new row if it is such a number.
func (a *insertReader) reserved() *node {
	if a.table == nil || !a.table.Kind.ByKey() {
		return nil
	}
	key := a.target.row.key()
	if len(key.among) == 1 && len(key.among[0]) == 1 && key.among[0][0].origin == fromReservation {
		return key
	}
	return nil
}

func severalKeys(l *Reservation) *Error {
	return &Error{
		Code: codeNotSupported, Message: "a function may take several numbers from sequence " + l.Sequence + ", and they decide on which shards its rows are",
		Hint: "Insert one such row in a call, and call the function by itself: SELECT f(…).",
	}
}

// callsOnce reports whether a statement certainly calls each function of users in it no more than once.
func (a *catalog) callsOnce(n *pg.Node) bool {
	s := n.GetSelectStmt()
	if s == nil || sqltree.Contains(n, func(n *pg.Node) bool {
		return n.GetRangeVar() != nil || n.GetRangeSubselect() != nil || n.GetRangeTableFunc() != nil ||
			n.GetSelectStmt().GetLarg() != nil || len(n.GetSelectStmt().GetValuesLists()) > 1
	}) {
		return false
	}
	function := func(n *pg.Node) topology.Function {
		return a.schema.Functions[sqltree.Last(sqltree.Names(n.GetFuncCall().GetFuncname()))]
	}
	if len(s.FromClause) == 0 { // a set makes PostgreSQL evaluate everything beside it, and around it, for each of its rows
		sets := 0
		sqltree.Walk(n, func(n *pg.Node) {
			if function(n).SetOf {
				sets++
			}
		})
		return sets == 0 || sets == 1 && len(s.TargetList) == 1 && function(s.TargetList[0].GetResTarget().GetVal()).SetOf
	}
	from := s.FromClause[0].GetRangeFunction()
	if len(s.FromClause) > 1 || from == nil || len(from.Functions) != 1 {
		return false
	}
	rest := s.FromClause
	s.FromClause = nil
	calls := sqltree.Contains(n, func(n *pg.Node) bool {
		return n.GetFuncCall() != nil && !function(n).Builtin || n.GetRangeFunction() != nil
	})
	s.FromClause = rest
	return !calls
}

// number gives the number that a function is to take from a sequence, or notes that it is not known yet.
func (e *Entries) number(l *Reservation) (number int64, known bool) {
	if e == nil {
		return 0, false
	}
	if number, known = e.Numbers[l.Sequence]; !known {
		e.Lacking = append(e.Lacking, l)
	}
	return number, known
}
