package session

import (
	"context"
	"strings"

	"shardproxy/router"
)

// introspect plans a statement that reads the system catalogs. It also gives the text for the shards, which reads their views instead.
func (s *planner) introspect(ctx context.Context, t *router.Template, sql string) (*router.Template, string, error) {
	s.home.stays = true
	text, inserted := t.Refusal.Looks.Fill(sql)
	s.stmt.filled = filledText{sql: strings.Clone(sql), shape: t.Shape, inserted: inserted}
	t, err := s.template(ctx, text)
	return t, text, err
}

// catalogNamed returns "pg_catalog." if sql has that prefix at position, or else "". position counts characters from 1.
func catalogNamed(sql string, position int) string {
	const schema = "pg_catalog."
	for i := range sql {
		if position--; position == 0 && len(sql) >= i+len(schema) && strings.EqualFold(sql[i:i+len(schema)], schema) {
			return schema
		}
	}
	return ""
}
