package fanout

import (
	"strconv"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/lane"
	"shardproxy/router"
	"shardproxy/wire"
)

// TypeInfo is what pg_type says of a type.
type TypeInfo struct {
	Name     string
	collated bool // its values have a collation
	pseudo   bool // a pseudo-type such as record: its text cannot be read back
}

// TypedColumns gives the columns of a result with their types, and the numbers of those that have a collation.
// The collations themselves are not in the columns: values that are only stored need none. A type whose text cannot be read back is an error.
func (s *Sender) TypedColumns(b *branch.Branch, fields []wire.Field) (columns []router.Column, collated []int, err error) {
	types, err := s.TypesNamed(b, wire.TypesOfFields(fields))
	if err != nil {
		return nil, nil, err
	}
	columns = make([]router.Column, len(fields))
	for i, f := range fields {
		of := types[f.Type]
		if of.pseudo || of.Name == "" {
			refused := router.NotCombinable("a column of type " + of.Name + " cannot be read again from its text")
			refused.Hint = "Cast the value to text or to a named type, or add a condition on the shard key."
			return nil, nil, refused
		}
		columns[i] = router.Column{Name: f.Name, OID: f.Type, Type: of.Name}
		if of.collated {
			collated = append(collated, i)
		}
	}
	return columns, collated, nil
}

// TypesNamed gives the types with these OIDs. The branch's shard is asked; for types that come with PostgreSQL only once
// in the life of the proxy.
func (s *Sender) TypesNamed(b *branch.Branch, oids []uint32) (map[uint32]TypeInfo, error) {
	types := map[uint32]TypeInfo{}
	var unknown []string
	for _, oid := range oids {
		if known, ok := s.cluster.Types.Load(oid); ok {
			types[oid] = known.(TypeInfo)
		} else {
			unknown = append(unknown, strconv.FormatUint(uint64(oid), 10))
		}
	}
	if len(unknown) == 0 {
		return types, nil
	}
	const name = "CASE WHEN t.typnamespace = 'pg_catalog'::pg_catalog.regnamespace" +
		" THEN 'pg_catalog.' || pg_catalog.quote_ident(t.typname) ELSE pg_catalog.format_type(t.oid, -1) END"
	sql := "SELECT t.oid, " + name + ", t.typcollation <> 0, t.typtype = 'p' FROM pg_catalog.pg_type t WHERE t.oid IN (" + strings.Join(unknown, ", ") + ")"
	b.Ask(&backend.Statement{SQL: sql}, lane.BindNothing)
	if err := b.Receive(); err != nil {
		return nil, err
	}
	for _, row := range b.Rows {
		oid := uint32(backend.ParseUint(row[0]))
		types[oid] = TypeInfo{Name: row[1], collated: row[2] == "t", pseudo: row[3] == "t"}
		if oid < wire.OIDFirstOwn {
			s.cluster.Types.Store(oid, types[oid])
		}
	}
	return types, nil
}
