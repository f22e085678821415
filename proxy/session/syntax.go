package session

import (
	"context"
	"strings"

	"shardproxy/router"
	"shardproxy/wire"
)

// syntax has a shard parse, but not run, a text that the router's grammar does not know. The shard's error is PostgreSQL's own.
func (s *runner) syntax(ctx context.Context, t *router.Template, sql string) error {
	if err := s.parseOnly(ctx, sql); err != nil {
		return err
	}
	if t.Refusal.Unread != nil {
		return s.run(ctx, new(s.textRequest(t.Refusal.Unread, sql)))
	}
	if isCopy(sql) {
		return s.copier.ProbeCopy(ctx, sql)
	}
	if t.Refusal.Reason != nil && t.Refusal.Reason.Code != wire.CodeSyntaxError {
		return t.Refusal.Reason
	}
	newer := wire.Errorf(wire.CodeFeatureNotSupported, "this statement has syntax that is newer than the grammar of shardproxy").
		WithHint("Write it without, or name its shard: /* shardproxy: key=… */ in front of it.")
	if t.Refusal.Reason != nil {
		newer.Detail, newer.Position = "To the grammar of PostgreSQL 17 it has a "+t.Refusal.Reason.Message+".", t.Refusal.Reason.Position
	}
	return newer
}

// isCopy reports whether a statement is COPY, whose names and options PostgreSQL checks only when it runs.
func isCopy(sql string) bool {
	verb := strings.TrimLeft(sql, " \t\r\n")
	return len(verb) > 4 && strings.EqualFold(verb[:4], "COPY")
}
