package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// A conversion may call functions of users that no text names: that of a cast, and those in the CHECK of a domain.

// conversion reads the functions in the CHECKs of a type, if it is a domain. to may be nil.
func (a *reader) conversion(to *pg.TypeName, sc *scope) {
	for _, r := range a.domainReaders(to) {
		before := len(a.sharded)
		a.body(r, nil, sc, false)
		a.t.Routing.converts = a.t.Routing.converts || len(a.sharded) > before
	}
}

// domainReaders returns the functions in the CHECKs of a domain that read tables.
func (a *catalog) domainReaders(to *pg.TypeName) (list []*routine) {
	for _, name := range a.schema.Implicit {
		for _, one := range a.schema.Functions[name].Routines {
			if !slices.Contains(one.Domains, sqltree.Last(sqltree.Names(to.GetNames()))) {
				continue
			}
			if r := readRoutine(one.Definition); a.readsTables(r, map[string]bool{}) {
				list = append(list, r)
			}
		}
	}
	return list
}

// checkCast refuses a cast whose function needs certain shards: the proxy does not know the types of expressions, so it cannot tell
// where PostgreSQL uses the cast.
func (a *definer) checkCast(s *pg.CreateCastStmt) {
	name := sqltree.Names(s.GetFunc().GetObjname())
	for _, r := range a.routines(a.schema.Functions[sqltree.Last(name)], name) {
		b := newAnalysis(&topology.Snapshot{Schema: a.schema}, a.env, "", nil)
		if b.body(r, nil, &scope{level: &level{top: true}}, false); len(b.sharded)+len(b.copies) > 0 {
			a.refuse(alone("a cast by "+r.name, "Call the function by its name."))
		}
	}
}
