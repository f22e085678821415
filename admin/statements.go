package admin

import (
	"context"
	"encoding/json"

	"shardproxy/wire"
)

// adviceVerbs returns the verbs from which shardctl advise gets its input.
func adviceVerbs() []verb {
	return []verb{
		{
			name: "SHOW STATEMENTS", help: "the statements that all proxies have seen, without literals; a call counts half after a day",
			role: RoleStats, fields: fields("calls# statement"), read: func(a *arguments) (reply, *wire.Error) { return statementsOfAll(false), a.done() },
		},
		{
			name: "RESET STATEMENTS", help: "SHOW STATEMENTS, after which the calls begin at 0 again",
			role: RoleAdmin, fields: fields("calls# statement"), alone: true, read: func(a *arguments) (reply, *wire.Error) {
				return statementsOfAll(true), a.done()
			},
		},
		{
			name: "DESCRIBE SCHEMA", help: "what the planner knows of tables and functions, as JSON for shardctl advise; the format may change",
			role: RoleStats, fields: fields("description"), read: func(a *arguments) (reply, *wire.Error) { return describeSchema, a.done() },
		},
	}
}

func statementsOfAll(reset bool) reply {
	return func(ctx context.Context, s *session) (rows [][]any, _ *wire.Error) {
		list, missing := s.console.cfg.Heat.Shapes.OfAll(ctx, s.console.cfg.Gather, reset)
		if missing > 0 {
			s.write(warning(codeWarning, "the statements of some proxies are missing").
				WithHint("SHOW PEERS lists the proxies. Those of an older version count none.").AppendNotice(nil))
		}
		for _, one := range list {
			rows = append(rows, []any{one.Calls, one.Text})
		}
		return rows, nil
	}
}

func describeSchema(_ context.Context, s *session) ([][]any, *wire.Error) {
	text, err := json.Marshal(s.console.src.Snapshot().Schema.Description())
	if err != nil {
		return nil, wire.Errorf(wire.CodeInternalError, "describing the schema: %v", err)
	}
	return [][]any{{string(text)}}, nil
}
