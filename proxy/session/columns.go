package session

import (
	"strconv"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/router"
	"shardproxy/wire"
)

// typeInfo is what pg_type says of a type.
type typeInfo struct {
	name     string
	collated bool // its values have a collation
	pseudo   bool // a pseudo-type such as record: its text cannot be read back
}

// typedColumns gives the columns of a result with their types, and the numbers of those that have a collation.
// The collations themselves are not in the columns: values that are only stored need none. A type whose text cannot be read back is an error.
func (s *answers) typedColumns(l *lane, fields []wire.Field) (columns []router.Column, collated []int, err error) {
	types, err := s.typesNamed(l, wire.TypesOfFields(fields))
	if err != nil {
		return nil, nil, err
	}
	columns = make([]router.Column, len(fields))
	for i, f := range fields {
		of := types[f.Type]
		if of.pseudo || of.name == "" {
			refused := router.NotCombinable("a column of type " + of.name + " cannot be read again from its text")
			refused.Hint = "Cast the value to text or to a named type, or add a condition on the shard key."
			return nil, nil, refused
		}
		columns[i] = router.Column{Name: f.Name, OID: f.Type, Type: of.name}
		if of.collated {
			collated = append(collated, i)
		}
	}
	return columns, collated, nil
}

// typesNamed gives the types with these OIDs. The lane's shard is asked; for types that come with PostgreSQL only once
// in the life of the proxy.
func (s *answers) typesNamed(l *lane, oids []uint32) (map[uint32]typeInfo, error) {
	types := map[uint32]typeInfo{}
	var unknown []string
	for _, oid := range oids {
		if known, ok := s.cluster.Types.Load(oid); ok {
			types[oid] = known.(typeInfo)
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
	s.ask(l, &backend.Statement{SQL: sql}, bindNothing)
	if err := s.receive(l); err != nil {
		return nil, err
	}
	for _, row := range l.rows {
		oid := uint32(parseUint(row[0]))
		types[oid] = typeInfo{name: row[1], collated: row[2] == "t", pseudo: row[3] == "t"}
		if oid < wire.OIDFirstOwn {
			s.cluster.Types.Store(oid, types[oid])
		}
	}
	return types, nil
}

// parseUint reads a number that a shard has sent as text. Any other text gives 0.
func parseUint(s string) uint64 {
	n, _ := strconv.ParseUint(s, 10, 64)
	return n
}
