package session

import (
	"context"
	"strings"

	"shardproxy/proxy/lane"
	"shardproxy/router"
)

// introspect plans a statement that reads the system catalogs. It also gives the text for the shards, which reads their views instead.
func (s *runner) introspect(ctx context.Context, t *router.Template, sql string) (*router.Template, string, error) {
	s.branches.Home.Stay()
	text, inserted := t.Refusal.Looks.Fill(sql)
	s.stmt.Filled = lane.FilledText{SQL: strings.Clone(sql), Shape: t.Shape, Inserted: inserted}
	t, err := s.template(ctx, text)
	return t, text, err
}
