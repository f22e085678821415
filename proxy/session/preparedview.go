package session

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"shardproxy/proxy/lane"
	"shardproxy/wire"
)

// preparedRow is a row of pg_prepared_statements. Backends share the plans of a statement, so no session can tell how often its own were used.
type preparedRow struct {
	Name           string    `json:"name"`
	Statement      string    `json:"statement"`
	PrepareTime    time.Time `json:"prepare_time"`
	ParameterTypes []string  `json:"parameter_types"`
	FromSQL        bool      `json:"from_sql"`
	GenericPlans   int64     `json:"generic_plans"`
	CustomPlans    int64     `json:"custom_plans"`
}

// preparedStatements gives the rows that the client expects in pg_prepared_statements, oldest first, as JSON.
func (s *sequences) preparedStatements(ctx context.Context) (string, error) {
	rows := make([]preparedRow, 0, len(s.names.prepared))
	for _, name := range slices.SortedFunc(maps.Keys(s.names.prepared), func(x, y string) int {
		return cmp.Or(cmp.Compare(s.names.prepared[x].made, s.names.prepared[y].made), cmp.Compare(x, y))
	}) {
		p := s.names.prepared[name]
		row := preparedRow{Name: name, Statement: p.filled.ClientText(p.sql), PrepareTime: time.Unix(0, p.made), FromSQL: p.command != ""}
		if row.FromSQL {
			row.Statement = p.command
		}
		var err error
		if row.ParameterTypes, err = s.parameterTypes(ctx, p); err != nil {
			return "", err
		}
		rows = append(rows, row)
	}
	text, err := json.Marshal(rows)
	return string(text), err
}

// parameterTypes gives the names of the types of a prepared statement's parameters. A shard is asked, which may have to find them first.
func (s *sequences) parameterTypes(ctx context.Context, p *prepared) ([]string, error) {
	if p.template.Params == 0 && len(p.types) == 0 {
		return []string{}, nil
	}
	if err := s.branches.ReceiveAll(); err != nil {
		return nil, err
	}
	b, err := s.branches.ClaimOne(ctx, s.branches.Home.AnyShard())
	if err != nil {
		return nil, err
	}
	b.AskDescription(p.statement, lane.ParseHidden)
	err = b.Receive()
	types := b.Params
	b.Sync()
	if failed := b.Receive(); err == nil {
		err = failed
	}
	if err != nil {
		return nil, err
	}
	if p.drawn != nil {
		types = types[:4*p.drawn.params]
	}
	oids := make([]uint32, len(types)/4)
	for i := range oids {
		oids[i] = binary.BigEndian.Uint32(types[4*i:])
	}
	named, err := s.fanout.TypesNamed(b, oids)
	if err != nil {
		return nil, err
	}
	names := make([]string, len(oids))
	for i, oid := range oids {
		if names[i] = named[oid].Name; names[i] == "" {
			return nil, wire.Errorf(wire.CodeUndefinedObject, "the type of a parameter of a prepared statement does not exist")
		}
	}
	return names, nil
}
