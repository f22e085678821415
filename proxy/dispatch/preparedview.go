package dispatch

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"shardproxy/proxy/session"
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
func (s *Sequences) preparedStatements(ctx context.Context) (string, error) {
	rows := make([]preparedRow, 0, len(s.Names.Prepared))
	for _, name := range slices.SortedFunc(maps.Keys(s.Names.Prepared), func(x, y string) int {
		return cmp.Or(cmp.Compare(s.Names.Prepared[x].Made, s.Names.Prepared[y].Made), cmp.Compare(x, y))
	}) {
		p := s.Names.Prepared[name]
		row := preparedRow{Name: name, Statement: p.Filled.ClientText(p.SQL), PrepareTime: time.Unix(0, p.Made), FromSQL: p.Command != ""}
		if row.FromSQL {
			row.Statement = p.Command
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
func (s *Sequences) parameterTypes(ctx context.Context, p *session.Prepared) ([]string, error) {
	if p.Template.Params == 0 && len(p.Types) == 0 {
		return []string{}, nil
	}
	if err := s.Answers.ReceiveAll(); err != nil {
		return nil, err
	}
	l, err := s.Planner.ClaimLane(ctx, s.Backends.AnyShard())
	if err != nil {
		return nil, err
	}
	s.Answers.AskDescription(l, p.Statement, session.ParseHidden)
	err = s.Answers.Receive(l)
	types := l.Params
	l.Sync()
	if failed := s.Answers.Receive(l); err == nil {
		err = failed
	}
	if err != nil {
		return nil, err
	}
	if p.Drawn != nil {
		types = types[:4*p.Drawn.Params]
	}
	oids := make([]uint32, len(types)/4)
	for i := range oids {
		oids[i] = binary.BigEndian.Uint32(types[4*i:])
	}
	named, err := s.Answers.TypesNamed(l, oids)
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
